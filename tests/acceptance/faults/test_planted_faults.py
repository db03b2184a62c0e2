"""Each service of ``keystead up`` is missing, frozen, crashing or without a usable disk, and no client notices.

Either the first finding of ``status`` names the cause, with a step that works, or the service still does its job.
"""

import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple
from urllib.request import urlopen

import pytest

from keystead.host.service_names import list_run_records
from keystead.host.terminal import ExitStatus
from tests.acceptance.downtime import wait_for_service_process
from tests.acceptance.kmip_setup import KMIP_OPTIONS
from tests.acceptance.probes import wait_until
from tests.acceptance.service import Service, change_settings, read_status_json, run_keystead_command, running_keystead
from tests.acceptance.service_processes import find_free_port
from tests.simulators.soft_hsm import LIBRARY, PASSWORD, make_tokens


class Row(NamedTuple):
    """A service, with the codes of the findings that its faults cause."""

    name: str
    missing: str = "service-missing"
    frozen: str = "service-hanging"
    directory: str = ""
    """The directory that it must be able to write to, if there is one."""


ROWS = (
    Row("module-1", "module-unreachable", "module-slow", "module-1"),
    Row("device-1"),
    Row("coordinator", "coordinator-unreachable", directory="coordinator/journal"),
    Row("authentication", "authentication-unreachable", directory="authentication"),
    Row("cryptography", "front-end-unreachable"),
    Row("keystores", directory="keystores"),
    Row("audit", directory="audit"),
    Row("events", directory="events"),
    Row("storage", directory="object-store"),
    Row("identity"),
    Row("kmip"),
    Row("fetcher"),
    Row("metrics"),
)
pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(600),
    pytest.mark.xdist_group("planted faults"),
    pytest.mark.real_processes(*(row.name for row in ROWS)),
]
each_service = pytest.mark.parametrize("row", ROWS, ids=[row.name for row in ROWS])


@pytest.fixture(scope="module")
def metrics_port() -> int:
    return find_free_port()


@pytest.fixture(scope="module")
def installation(tmp_path_factory: pytest.TempPathFactory, metrics_port: int) -> Iterator[Service]:
    directory = tmp_path_factory.mktemp("faults")
    environment = make_tokens(directory, "modules")
    (directory / "pin").write_text(PASSWORD)
    device, stores, archive = directory / "device.toml", directory / "stores.toml", directory / "archive"
    device.write_text(f'library = "{LIBRARY}"\ntoken = "modules"\npin_file = "pin"\ndomain_keys = false\n')
    stores.touch()
    archive.mkdir()
    options = [*("--device", device) * 2, "--key-stores", stores, "--audit-archive", archive, "--events"]
    options += ["--storage", "--storage-port", 0, "--identity", "--identity-port", 0, *KMIP_OPTIONS]
    options += ["--issuer-host", "localhost", "--metrics-port", metrics_port]
    with running_keystead(directory / "data", *map(str, options), environment=environment) as service:
        yield service


@pytest.fixture
def host(installation: Service) -> Service:
    """Return the installation, once it has recovered from the last test and that test's crashes are long ago."""
    for record in list_run_records(installation.data).values():
        record.write_text('{"should_run": true, "crash_times_ms": [1, 2, 3]}')
    wait_until(lambda: not list_causes(installation))
    return installation


def list_causes(host: Service) -> list[dict]:
    findings = read_status_json(host.data)["findings"]
    return [finding for finding in findings if finding["severity"] != "note" and finding["cause"] is None]


def wait_for_first_finding(host: Service, code: str) -> dict:
    def find_first() -> dict | None:
        causes = list_causes(host)
        print(causes)  # noqa: T201 - shown if the test fails
        return causes[0] if causes and causes[0]["code"] == code else None

    return wait_until(find_first)


def is_answering(host: Service, name: str) -> bool:
    return run_keystead_command("health", "--config", f"{host.data}/run/{name}.toml").returncode == ExitStatus.DONE


def crash(host: Service, name: str) -> None:
    process = wait_for_service_process(host, name)
    process.kill()
    wait_for_service_process(host, name, other_than=process.pid)


@contextmanager
def replace_with_file(path: Path) -> Iterator[None]:
    """Make a directory unusable for root too, or a configuration invalid."""
    saved = path.rename(path.with_name(f"{path.name}.saved"))
    path.write_text("not TOML")
    try:
        yield
    finally:
        path.unlink()
        saved.rename(path)


def test_the_table_has_every_service(host: Service) -> None:
    others = {"module-2", "device-2", "object-store"}
    assert {row.name for row in ROWS} | others == list_run_records(host.data).keys()


@each_service
def test_a_missing_service_is_named_with_the_log_that_says_why(host: Service, row: Row) -> None:
    process = host.find_process(row.name)
    with replace_with_file(host.data / f"run/{row.name}.toml"):
        process.terminate()
        finding = wait_for_first_finding(host, row.missing)
        (logs,) = re.findall(r"logs/[\w*-]+\.log", finding["next_step"])
        wait_until(lambda: any("is not TOML" in log.read_text() for log in host.data.glob(logs)))


@each_service
def test_a_frozen_service_is_named_with_the_command_that_restarts_it(host: Service, row: Row) -> None:
    process = host.find_process(row.name)
    process.suspend()
    command = wait_for_first_finding(host, row.frozen)["next_step"].rpartition(": ")[2]
    assert command == f"kill -KILL {process.pid}"
    subprocess.run(["sh", "-c", command], check=True)
    wait_until(lambda: not list_causes(host))  # one crash is no finding


@each_service
def test_a_service_that_keeps_crashing_is_named_while_it_runs_and_stays_ready(host: Service, row: Row) -> None:
    for _ in range(3):
        crash(host, row.name)
    assert wait_for_first_finding(host, "service-crashing")["what"].startswith(f"{row.name} has crashed 3 times")
    assert is_answering(host, row.name)


@pytest.mark.parametrize("row", [row for row in ROWS if row.directory], ids=lambda row: row.name)
def test_an_unusable_directory_is_named(host: Service, row: Row) -> None:
    with replace_with_file(host.data / row.directory):
        assert f"{host.data / row.directory} ({row.name})" in wait_for_first_finding(host, "disk-unwritable")["what"]


def test_the_services_that_write_nothing_work_without_their_directories(host: Service) -> None:
    with replace_with_file(host.data / "cryptography"), replace_with_file(host.data / "identity"):
        kms = host.create_client()
        kms.encrypt(KeyId=kms.create_key()["KeyMetadata"]["KeyId"], Plaintext=b"served")
        assert all(is_answering(host, row.name) for row in ROWS if not row.directory)


def test_a_frozen_object_store_is_named_and_the_storage_service_stays_ready(host: Service) -> None:
    store = host.find_object_store()
    store.suspend()
    assert f"named {store.name()}, with kill -KILL" in wait_for_first_finding(host, "object-store-failing")["next_step"]
    assert is_answering(host, "storage")
    store.kill()
    wait_until(lambda: not list_causes(host))


def test_crashes_fail_the_check_and_reach_prometheus_but_restarts_do_not(host: Service, metrics_port: int) -> None:
    def read_check() -> str:
        return run_keystead_command("status", "--check", "--data", str(host.data)).stdout

    for _ in range(3):
        process = wait_for_service_process(host, "fetcher")
        process.terminate()
        wait_for_service_process(host, "fetcher", other_than=process.pid)
    assert "crashed" not in read_check()
    for _ in range(3):
        crash(host, "fetcher")
    assert "\n- fetcher has crashed 3 times within 15 minutes; next: read " in read_check()
    wait_until(lambda: is_answering(host, "fetcher"))
    with urlopen(f"http://127.0.0.1:{metrics_port}/metrics") as response:
        assert b'keystead_recent_crashes{process="fetcher"} 3.0' in response.read()


def test_a_service_that_a_later_start_omits_is_not_missing(tmp_path: Path) -> None:
    """Not even if the earlier run was cut short, which a copy of its files stands for."""
    with running_keystead(tmp_path / "data", "--events") as service:
        record = list_run_records(service.data)["events"]
        shutil.copy(record, tmp_path / "record")
    shutil.copy(tmp_path / "record", record)
    change_settings(tmp_path / "data", events=False)
    with running_keystead(tmp_path / "data") as service:
        wait_until(lambda: not list_causes(service))
