"""Data below the lowest format level is migrated at its first start, and the older version can have it back."""

import asyncio
import multiprocessing
import os
import shutil
import signal
import sqlite3
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from contextlib import closing, contextmanager
from itertools import count
from pathlib import Path
from types import SimpleNamespace

import pytest

from keystead.backup.full import create
from keystead.backup.state.continuous_files import read_policy
from keystead.bootstrap.migration import delete_kept_files_when_obsolete, migrate_region
from keystead.bootstrap.runtime import service_config
from keystead.bootstrap.runtime.served_region import require_readable_key_repository
from keystead.bootstrap.runtime.service_config import load_pinned_domains
from keystead.core.domain_key_rotation.rotation import RotationStage
from keystead.core.failpoints import set_failpoint_hook
from keystead.core.format_level import MIN_WRITTEN_FORMAT_LEVEL
from keystead.errors import OperatorError
from keystead.host.config.schema import RegionConfiguration
from keystead.host.data_directory import locate_repository
from keystead.host.endpoint import build_client_environment
from keystead.host.system import HostClock
from keystead.host.terminal import ExitStatus
from keystead.persistence.engines.engine import open_database_context, read_format_level
from keystead.persistence.locking.lease import LeaseGuardedDatabase
from tests.acceptance.probes import wait_until
from tests.acceptance.released import (
    ReleasedInstallation,
    assert_keys_are_unchanged,
    assert_responses_are_unchanged,
    run_database,
    run_service,
    run_successfully,
)
from tests.acceptance.service import (
    UNLIMITED_QUOTAS,
    get_postgresql_server,
    modify_repository,
    only_sqlite,
    run_keystead_command,
)
from tests.backup_files import write_copy
from tests.forking.programs import REAL_KEYSTEAD_COMMAND
from tests.hosts import pages
from tests.release_files import RELEASES, unpack_program

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300), only_sqlite("the tests choose their own database")]

KEPT = Path("coordinator/before-migration")
FILE_EVENTS = {"open", "os.mkdir", "os.remove", "os.rename", "os.rmdir", "sqlite3.connect"}


def unpack(release: int, folder: Path, archive: str = "installation") -> ReleasedInstallation:
    released = ReleasedInstallation(RELEASES / str(release) / f"{archive}.tar.xz", folder)
    released.omit_objects()
    return released


def migrate(data: Path, *, coordinator: str = "coordinator", module: str = "module-1") -> None:
    """Do what a coordinator does first. It looks for older services at the sockets with these names."""
    addresses = f"unix:{data}/run/{coordinator}.sock", [f"unix:{data}/run/{module}.sock"]
    asyncio.run(migrate_region(data / "domain", data / "coordinator", locate_repository(data), *addresses))


def read_level(data: Path) -> int | None:
    return asyncio.run(read_format_level(locate_repository(data)))


def dump_database(file: Path) -> list[str]:
    with closing(sqlite3.connect(file)) as connection:
        return list(connection.iterdump())


@contextmanager
def run_old_program(released: ReleasedInstallation) -> Iterator[SimpleNamespace]:
    """Run ``keystead up`` of the release that made the data."""
    unpack_program(released.release / "program.tar.xz", released.folder / "program")
    options = released.then["options"]
    command = [*REAL_KEYSTEAD_COMMAND, "up", "--data", released.data, "--port", "0", *UNLIMITED_QUOTAS, *options]
    environment = os.environ | {"PYTHONPATH": str(released.folder / "program")}

    def run(*arguments: str) -> str:
        words = [*REAL_KEYSTEAD_COMMAND, *arguments, "--data", released.data]
        return subprocess.run(words, env=environment, capture_output=True, text=True, check=False).stdout

    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
        try:
            output = ""
            while "is ready" not in output:
                line = process.stdout.readline()
                assert line, output
                output += line.decode()
            variables = build_client_environment(released.data)
            endpoint = variables["AWS_ENDPOINT_URL_KMS"]
            yield SimpleNamespace(data=released.data, environment=variables, endpoint=endpoint, run=run)
        finally:
            process.terminate()
            process.communicate()


def migrate_until_killed(data: Path, steps: int) -> None:
    """Die at a step, which is any use of a file in the data directory, or a side of a durable write."""
    remaining = count(steps, -1)

    def step(*_: object) -> None:
        if next(remaining) == 0:
            signal.raise_signal(signal.SIGKILL)

    set_failpoint_hook(step)
    sys.addaudithook(lambda event, values: step() if event in FILE_EVENTS and str(data) in str(values[0]) else None)
    migrate(data)


@pytest.mark.filterwarnings("ignore:.*use of fork")
def test_a_forked_process_leaves_the_database_server_of_the_other_tests_running():
    server = get_postgresql_server()
    process = multiprocessing.get_context("fork").Process()
    process.start()
    process.join()
    assert server.query("SELECT 1") == "1"


@pytest.mark.filterwarnings("ignore:.*use of fork")
def test_a_migration_that_is_killed_at_any_step_is_completed_by_the_next(tmp_path):
    original = unpack(10, tmp_path / "original").data
    (original / KEPT).mkdir()
    (original / KEPT / "repository.sqlite").write_text("of a migration after which the older version ran again")
    before = dump_database(original / "repository.sqlite")
    for steps in count():
        data = shutil.copytree(original, tmp_path / "data")
        process = multiprocessing.get_context("fork").Process(target=migrate_until_killed, args=(data, steps))
        process.start()
        process.join()
        assert process.exitcode in {0, -signal.SIGKILL}
        if read_level(data) < MIN_WRITTEN_FORMAT_LEVEL:
            assert dump_database(data / "repository.sqlite") == before
        migrate(data)
        assert (read_level(data), (data / "domain/format-level").read_text()) == (12, "12")
        assert read_policy(data).order != read_policy(original).order
        assert dump_database(data / KEPT / "repository.sqlite") == before
        assert (data / KEPT / "domain/format-level").read_text() == "10"
        assert not (data / KEPT).with_suffix(".new").exists()
        if process.exitcode == 0:
            break
        shutil.rmtree(data)
    assert steps > 20


def test_a_full_disk_leaves_the_data_to_the_older_version(tmp_path, monkeypatch):
    def fill_disk(*_):
        raise OSError(28, "No space left on device")

    data = unpack(10, tmp_path).data
    monkeypatch.setattr(shutil, "copy", fill_disk)
    with pytest.raises(OperatorError, match=r"cannot migrate .* the disk is full"):
        migrate(data)
    assert (read_level(data), list(data.glob(f"{KEPT}*"))) == (10, [])


def test_a_failed_migration_names_the_file_that_is_in_its_way(tmp_path):
    data = unpack(10, tmp_path).data
    (data / KEPT).with_suffix(".new").touch()
    with pytest.raises(OperatorError, match=rf"cannot migrate .*{KEPT}\.new: Not a directory"):
        migrate(data)


def test_the_older_version_runs_again_on_the_kept_files(tmp_path):
    """The new version has served requests meanwhile. Its changes are lost, which the continuous backup shows."""
    released = unpack(4, tmp_path)
    with run_service(released) as service:
        assert_responses_are_unchanged(released, service, released.then["calls"])
        lost = service.create_client().create_key()["KeyMetadata"]["KeyId"]
    assert "migrated the data of us-east-1" in "".join(service.lines)
    assert tomllib.loads((released.data / "installation.toml").read_text())["format_level"] == 12
    restoring, moving_trails, accepting = pages.read_commands(pages.OLDER_VERSIONS, "Go back after a migration")
    subprocess.run(["sh", "-ec", f"{restoring}\n{moving_trails}"], cwd=released.data, check=True)
    assert read_level(released.data) == 4
    with run_old_program(released) as old:
        wait_until(lambda: "the loss is accepted" in old.run(*accepting.split()[1:], "--yes"))
        assert_keys_are_unchanged(released, old, by_new_modules=False)
        assert_responses_are_unchanged(released, old, released.then["calls"])
        call = released.make_caller(old, "us-east-1")
        assert lost not in str(call("ListKeys", Limit=1000))
        new = call("CreateKey")["KeyMetadata"]["KeyId"]
    with run_service(released) as service:
        service.create_client().encrypt(KeyId=new, Plaintext=b"migrated again")


def test_nothing_is_migrated_while_an_older_service_runs(tmp_path):
    released = unpack(4, tmp_path)
    with run_old_program(released):
        with pytest.raises(OperatorError, match="still running: the coordinator at"):
            migrate(released.data, module="stopped")
        with pytest.raises(OperatorError, match="still running: the module at") as refusal:
            migrate(released.data, coordinator="stopped")
    assert refusal.value.is_transient
    assert (read_level(released.data), (released.data / KEPT).exists()) == (4, False)


def test_postgresql_is_migrated_once_the_coordinator_of_another_host_has_stopped(tmp_path):
    released = unpack(10, tmp_path, "database")

    async def migrate_beside_leader() -> None:
        async with open_database_context(locate_repository(released.data)) as database:
            lease = LeaseGuardedDatabase(database, "coordinator", "host-b", is_contended=True)
            await lease.acquire()
            renewing = asyncio.create_task(lease.keep_renewing_lease())
            try:
                await asyncio.to_thread(migrate, released.data)
            finally:
                renewing.cancel()

    with run_database(released):
        second = shutil.copytree(released.data, tmp_path / "second")
        with pytest.raises(OperatorError, match="still running: the coordinator of host-b"):
            asyncio.run(migrate_beside_leader())
        assert read_level(released.data) == 10
        for host in (released.data, second):
            migrate(host)
            assert (read_level(host), (host / "domain/format-level").read_text()) == (12, "12")


def test_services_do_not_start_before_the_migration(tmp_path, monkeypatch):
    monkeypatch.setattr(service_config, "MIGRATION_WAIT_SECONDS", 0)
    data = unpack(10, tmp_path).data
    installation = create.require_installation(data)
    regions = [RegionConfiguration(installation.region, str(data / "domain"), installation.domain, [])]
    starts = (
        lambda: load_pinned_domains(regions),
        lambda: asyncio.run(require_readable_key_repository(locate_repository(data))),
    )
    for start in starts:
        with pytest.raises(OperatorError, match="has not migrated") as refusal:
            start()
        assert refusal.value.is_transient
    migrate(data)
    for start in starts:
        start()


def test_a_service_that_starts_with_the_coordinator_waits_for_the_migration(tmp_path, monkeypatch):
    data = unpack(10, tmp_path).data
    installation = create.require_installation(data)

    def read_level_and_then_migrate(_disk):
        level = read_level(data)
        migrate(data)
        return level

    monkeypatch.setattr(service_config, "read_data_format_level", read_level_and_then_migrate)
    regions = [RegionConfiguration(installation.region, str(data / "domain"), installation.domain, [])]
    assert list(load_pinned_domains(regions)) == [installation.region]


def test_a_service_says_that_it_waits_for_the_migration_and_ends_quietly_on_ctrl_c(tmp_path):
    data = unpack(10, tmp_path).data
    program = ["env", "--default-signal=INT", sys.executable, "-m", "keystead"]  # background jobs ignore the signal
    command = [*program, "serve", "authentication", "--config", "run/authentication.toml"]
    with subprocess.Popen(command, cwd=data, stderr=subprocess.PIPE, text=True) as service:
        first_line = service.stderr.readline()
        service.send_signal(signal.SIGINT)
        assert "waiting for the coordinator to migrate" in first_line
        assert (service.stderr.read(), service.wait()) == ("", -signal.SIGINT)


@pytest.mark.parametrize("release", [1, 10])
def test_commands_read_old_data_but_do_not_change_it(tmp_path, release):
    """The first release has no file with the level."""
    data = unpack(release, tmp_path).data
    for command in ("backup now", "principal put user/ada", "repository confirm-clock"):
        ended = run_keystead_command(*command.split(), "--data", str(data))
        assert (ended.returncode, "is not migrated yet" in ended.stderr) == (ExitStatus.REFUSED, True)
    run_successfully("principal", "list", "--data", data)
    assert read_level(data) == release


def test_an_extra_copy_of_old_data_is_migrated_or_refused(tmp_path):
    """The oldest data lacks the tables in which a copy is recorded."""
    refused = run_keystead_command("backup", "--to", str(tmp_path), "--data", str(unpack(3, tmp_path / "3").data))
    assert (refused.returncode, "is not migrated yet" in refused.stderr) == (ExitStatus.REFUSED, True)
    data = unpack(5, tmp_path / "5").data
    run_successfully("restore", *write_copy(data, tmp_path), "--data", tmp_path / "restored")
    assert (read_level(data), (data / "domain/format-level").read_text()) == (5, "5")


def test_a_restore_migrates_its_result_and_keeps_nothing(tmp_path):
    released = unpack(1, tmp_path)
    backup, _ = min(released.then["backups"].items(), key=lambda backup: backup[1])
    data = tmp_path / "restored"
    run_successfully("restore", tmp_path / backup, "--data", data)
    assert (read_level(data), (data / "domain/format-level").read_text()) == (12, "12")
    assert create.require_installation(data).format_level == 12
    assert not (data / KEPT).exists()


def test_kept_files_stay_out_of_backups_and_end_with_the_first_proved_one(tmp_path):
    released = unpack(3, tmp_path)
    with run_service(released):
        assert (released.data / KEPT / "repository.sqlite").exists()
        source = write_copy(released.data, tmp_path)
        wait_until(lambda: not any(released.data.glob(f"{KEPT}*")))
    run_successfully("restore", *source, "--data", tmp_path / "restored")
    assert not (tmp_path / "restored" / KEPT).exists()


def test_automatic_backups_take_a_full_backup_after_the_migration(tmp_path):
    released = unpack(10, tmp_path)
    migrate(released.data)
    assert (released.data / KEPT).exists()
    with run_service(released):
        wait_until(lambda: not (released.data / KEPT).exists())


def test_kept_files_outlast_earlier_and_unproved_backups_but_not_a_drop(tmp_path):
    """After a drop, going back would lose every key."""
    data = unpack(10, tmp_path).data
    migrate(data)

    async def watch(seconds: float) -> None:
        async with open_database_context(locate_repository(data)) as database, asyncio.timeout(seconds):
            await delete_kept_files_when_obsolete(data / "coordinator", database)

    checked = "INSERT INTO backups (id, taken, version, proof) VALUES (x'00', ?, 1, 'checked')"
    modify_repository(data, (checked, [HostClock().now()]))
    with pytest.raises(TimeoutError):
        asyncio.run(watch(1))
    dropped = "INSERT INTO rotations VALUES (99, 1, 0, ?, 0, 0, 0, 0, 0, 0, 0, 0, NULL)"
    modify_repository(data, (dropped, [RotationStage.DROPPED]))
    asyncio.run(watch(60))
    assert list(data.glob(f"{KEPT}*")) == []
