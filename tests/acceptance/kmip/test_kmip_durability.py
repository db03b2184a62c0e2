"""KMIP objects and clients survive ``kill -9``, the loss of a host, and a restore."""

import os
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import psutil
import pytest

from keystead.host.config.schema import KmipConfiguration
from keystead.host.config.toml_io import load
from tests.acceptance.backup.shipped_changes import wait_until_shipped
from tests.acceptance.kmip_client import KmipClient
from tests.acceptance.kmip_probes import (
    is_rejected,
    read_all_objects,
    register_secret,
    store_secret,
)
from tests.acceptance.kmip_setup import KMIP_OPTIONS, KmipClientFiles, add_client
from tests.acceptance.probes import wait_until
from tests.acceptance.production_hosts import ProductionHost, retry_until_success, run_json_command
from tests.acceptance.service import Service, read_status_json, run_keystead_command, running_keystead
from tests.acceptance.service_processes import find_free_port
from tests.backup_files import write_copy
from tests.postgresql import running_server

pytestmark = [pytest.mark.soak, pytest.mark.real_processes, pytest.mark.slow, pytest.mark.timeout(600)]


def refresh_port(files: KmipClientFiles, service: Service) -> KmipClientFiles:
    return files._replace(port=load(service.data / "run" / "kmip.toml", KmipConfiguration).port)


def run_successfully(*arguments: object) -> None:
    result = run_keystead_command(*map(str, arguments))
    assert result.returncode == 0, result.stderr


def register_until_killed(files: KmipClientFiles, acknowledged: dict[str, bytes], enough: threading.Event) -> None:
    with suppress(OSError), KmipClient(files) as client:
        for count in range(10_000):
            value = os.urandom(32)
            acknowledged[register_secret(client, value)] = value
            if count == 10:
                enough.set()


def kill_everything(service: Service) -> None:
    """Freeze all processes first, so that none can finish its work or restart another."""
    family = [psutil.Process(service.process.pid), *psutil.Process(service.process.pid).children(recursive=True)]
    for process in family:
        process.suspend()
    service.kill_all()


def test_acknowledged_objects_survive_kill_9_and_a_restore(tmp_path):
    acknowledged: dict[str, bytes] = {}
    data, files = tmp_path / "data", None
    for _ in range(3):
        with running_keystead(data, *KMIP_OPTIONS) as service, ThreadPoolExecutor(3) as pool:
            files = refresh_port(files or add_client(service, "nas", tmp_path / "nas"), service)
            enough = threading.Event()
            writers = [pool.submit(register_until_killed, files, acknowledged, enough) for _ in range(3)]
            assert enough.wait(120)
            kill_everything(service)
            for writer in writers:
                writer.result()
    with running_keystead(data, *KMIP_OPTIONS) as service:
        stored = read_all_objects(refresh_port(files, service))
        assert acknowledged.items() <= stored.items()
        assert read_status_json(data)["keys"] == len(stored), "no key is left without its object"
        backup = write_copy(data, tmp_path)
    run_successfully("restore", *backup, "--data", tmp_path / "restored")
    with running_keystead(tmp_path / "restored", *KMIP_OPTIONS) as service:
        assert read_all_objects(refresh_port(files, service)) == stored, "with the same client.pem and ca.pem"


def test_a_continuous_backup_restores_a_client_and_an_object_from_after_the_full_backup(tmp_path):
    data, changes, key = tmp_path / "data", tmp_path / "changes", tmp_path / "recovery.key"
    changes.mkdir()
    with running_keystead(data, *KMIP_OPTIONS) as service:
        run_successfully("backup", "setup", "--to", changes, "--recovery-key", key, "--data", data)
        files = add_client(service, "nas", tmp_path / "nas")
        objects = store_secret(files)
        wait_until_shipped(data)
        kill_everything(service)
    run_successfully("restore", "--from", changes, "--recovery-key", key, "--data", tmp_path / "restored")
    with running_keystead(tmp_path / "restored", *KMIP_OPTIONS) as service:
        assert read_all_objects(refresh_port(files, service)) == objects


def test_an_existing_domain_admits_the_service_with_the_printed_request(tmp_path):
    data = tmp_path / "data"
    with running_keystead(data):
        assert not (data / "kmip").exists()
    with running_keystead(data, *KMIP_OPTIONS) as service:
        (printed,) = [line for line in service.lines if "add-operator kmip" in line]
        assert any("KMIP service is not ready" in warning for warning in read_status_json(data)["warnings"])
        request = printed.partition("keystead domain request ")[2].partition(";")[0].split()
        run_successfully("domain", "request", "--yes", "--sign-with", data / "operator" / "operator_key", *request)
        files = add_client(service, "nas", tmp_path / "nas")
        assert retry_until_success(lambda: store_secret(files)).items() <= read_all_objects(files).items()


def add_client_on_host(host: ProductionHost, name: str, directory: Path) -> KmipClientFiles:
    report = run_json_command("kmip", "add-client", name, "--output", str(directory), "--data", str(host.state))
    paths = (directory / file for file in ("client.pem", "client.key", "ca.pem"))
    return KmipClientFiles(report["host"], report["port"], *paths, report["arn"], report["fingerprint"])


def test_another_host_serves_the_objects_of_a_lost_host_and_a_backup_restores_them():
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory()))  # short, because it contains sockets
        server = stack.enter_context(running_server())
        first, second, restored = hosts = [ProductionHost(folder / name) for name in "abc"]
        ports = {host: find_free_port() for host in hosts}
        options = {host: ("--kmip", "--kmip-port", str(port)) for host, port in ports.items()}
        for host in hosts:
            stack.callback(host.kill)
        key, invitation = str(folder / "operator_key"), str(folder / "invitation.json")
        database = ("--database", server.format_url(server.create_database()))
        named = ("--name", "host-a", "--address", first.address)
        first.provision("init", "--operator-key", key, *named, *database, *options[first])
        first.start()
        on_first = add_client_on_host(first, "nas", folder / "nas")
        objects = retry_until_success(lambda: store_secret(on_first))

        run_json_command("host", "invite", invitation, "--root", str(first.root))
        named = ("--name", "host-b", "--address", second.address, "--modules", "1")
        joined = second.provision("join", invitation, *named, *options[second])
        second.start()
        run_successfully(
            "domain", "request", "--data", first.state, "--yes", "--sign-with", key, "add-host", joined["application"]
        )
        with on_first.authority.open("a") as trusted:
            trusted.write((second.root / "etc/keystead/kmip.pem").read_text())
        on_second = on_first._replace(port=ports[second])
        assert retry_until_success(lambda: read_all_objects(on_second)) == objects

        # The command asks for a retry until the new host has fetched the identity store's key.
        revoked = retry_until_success(lambda: add_client_on_host(second, "revoked", folder / "revoked"))
        revoked = revoked._replace(authority=on_first.authority)
        wait_until(lambda: not is_rejected(revoked._replace(port=ports[first])))
        run_json_command("kmip", "revoke", "revoked", "--all", "--data", str(first.state))
        wait_until(lambda: is_rejected(revoked))

        # The second host's KMIP service uses the first host's services while its own are down.
        for name in ("module-1", "authentication"):
            second.processes[name].kill()
            second.processes[name].wait()
        assert retry_until_success(lambda: read_all_objects(on_second)) == objects
        second.start()
        run_successfully("health", "--config", first.root / "etc/keystead/kmip.toml")
        objects |= store_secret(on_first)
        backup = write_copy(first.state, folder)
        backed_up = dict(objects)
        first.kill()
        assert retry_until_success(lambda: read_all_objects(on_second)) == objects
        objects |= retry_until_success(lambda: store_secret(on_second))
        assert objects.items() <= read_all_objects(on_second).items()
        second.kill()

        run_successfully("restore", *backup, "--data", restored.state / "incoming")
        restored.provision("init", "--operator-key", key, "--name", "host-a", *options[restored])
        restored.start()
        assert retry_until_success(lambda: read_all_objects(on_first._replace(port=ports[restored]))) == backed_up
