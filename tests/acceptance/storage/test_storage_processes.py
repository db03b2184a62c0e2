"""``keystead up --storage`` runs the storage service and its object store like every other role."""

import json
import re
import socket
import tomllib
from pathlib import Path

import psutil
import pytest
from botocore.exceptions import ClientError

from keystead.host.data_directory import OBJECT_STORE_DIRECTORY
from keystead.host.object_store import find_seaweedfs_executable
from tests.acceptance.object_cleanup import Backend
from tests.acceptance.production_hosts import retry_until_success
from tests.acceptance.s3_model.targets import reclaim_space
from tests.acceptance.service import Service, run_keystead_command, running_keystead
from tests.backup_files import write_copy
from tests.cluster.control_plane import poll_until
from tests.forking.programs import allow_forked_services

pytestmark = pytest.mark.slow
OPTIONS = ("--storage", "--storage-port", "0")


@pytest.mark.real_processes
def test_killed_processes_lose_no_object_and_leave_no_orphan(tmp_path: Path) -> None:
    """The object store is started again after it was killed, and dies with ``keystead up``.

    A program that the operator supplies then reads the same objects.
    """
    with running_keystead(tmp_path / "data", *OPTIONS) as service:
        client = service.create_s3_client()
        client.create_bucket(Bucket="documents")
        client.put_object(Bucket="documents", Key="first", Body=b"before")
        former = service.find_object_store()
        former.kill()
        service.wait_for_line("object-store ended (signal 9) and is started again")
        retry_until_success(lambda: client.put_object(Bucket="documents", Key="second", Body=b"after"))
        family = psutil.Process(service.process.pid).children(recursive=True)
        assert service.find_object_store() in family
        service.process.kill()
        assert psutil.wait_procs(family, timeout=30)[1] == []
    supplied = tmp_path / "weed"
    supplied.symlink_to(find_seaweedfs_executable())
    with allow_forked_services(), running_keystead(tmp_path / "data", *OPTIONS, "--weed", str(supplied)) as service:
        assert service.find_object_store().cmdline()[0] == str(supplied)
        client = service.create_s3_client()
        reclaim_space(service)
        found = retry_until_success(
            lambda: [client.get_object(Bucket="documents", Key=name)["Body"].read() for name in ("first", "second")]
        )
    assert found == [b"before", b"after"]


@pytest.mark.real_processes
def test_the_ports_of_the_object_store_stay_reserved_while_it_restarts(tmp_path):
    """Otherwise the kernel could give one to another program, and the object store could not start again."""
    with running_keystead(tmp_path / "data", *OPTIONS) as service:
        ports = json.loads((service.data / OBJECT_STORE_DIRECTORY / "ports.json").read_text())
        store = service.find_object_store()
        supervisor = store.parent()
        supervisor.suspend()
        try:
            store.kill()
            poll_until(lambda: store.status() == psutil.STATUS_ZOMBIE and store.num_threads() == 1, "its exit")
            for port in ports:
                with socket.socket() as other, pytest.raises(OSError, match="Address already in use"):
                    other.bind(("127.0.0.1", port))
        finally:
            supervisor.resume()
        service.wait_for_line("object-store ended (signal 9) and is started again")
        assert retry_until_success(service.create_s3_client().list_buckets)["Buckets"] == []


@pytest.mark.real_processes("storage")
def test_idle_connections_do_not_delay_shutdown(tmp_path: Path) -> None:
    """Clients keep them for later requests. A request in progress may take half a minute."""
    with running_keystead(tmp_path / "data", *OPTIONS) as service:
        client = service.create_s3_client()
        client.list_buckets()
        storage = service.find_process("storage")
        storage.terminate()
        storage.wait(20)
        service.wait_for_line("storage ended")


@pytest.mark.xdist_group("storage")
def test_a_backup_leaves_the_objects_out(storage: Service, tmp_path: Path) -> None:
    """They may be many, and cannot be copied while they change."""
    content = tmp_path / "content"
    run_keystead_command("restore", *write_copy(storage.data, tmp_path), "--data", str(content)).check_returncode()
    assert (content / "installation.toml").exists()
    assert not (content / OBJECT_STORE_DIRECTORY).exists()


@pytest.mark.soak
def test_status_warns_about_stored_lifecycle_rules_until_they_are_corrected(tmp_path: Path) -> None:
    data = tmp_path / "data"
    conditions = {"Prefix": "logs/", "Tag": {"Key": "a", "Value": "b"}}

    def put_rule(client, bucket, rule_filter):
        rule = {"ID": "old", "Status": "Enabled", "Filter": rule_filter, "Expiration": {"Days": 1}}
        client.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})

    def has_warning():
        result = run_keystead_command("status", "--data", str(data))
        return "can delete too much in 1 of the buckets" in result.stdout + result.stderr

    with running_keystead(data, *OPTIONS) as service:
        client = service.create_s3_client()
        for bucket in ("correct", "empty", "invalid"):
            client.create_bucket(Bucket=bucket)
        put_rule(client, "correct", {"Prefix": "logs/"})
        configuration = tomllib.loads((data / "run" / "storage.toml").read_text())
        backend = Backend(configuration["object_store"], data / configuration["object_store_credentials"])
        put_rule(backend.client, "invalid", conditions)
    with running_keystead(data, *OPTIONS) as service:
        poll_until(has_warning, "the warning")
        log = (data / "logs" / "storage.log").read_text()
        assert re.findall(r'"lifecycle_rules_invalid","bucket":"(\w+)"', log) == ["invalid"]
        client = service.create_s3_client()
        (stored,) = client.get_bucket_lifecycle_configuration(Bucket="invalid")["Rules"]
        with pytest.raises(ClientError, match="Put all conditions into one And"):
            put_rule(client, "invalid", stored["Filter"])
        put_rule(client, "invalid", {"And": {"Prefix": "logs/", "Tags": [conditions["Tag"]]}})
        poll_until(lambda: not has_warning(), "the end of the warning")
