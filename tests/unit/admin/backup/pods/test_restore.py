"""A restore prints all that a new namespace needs, and a drill compares the target with the running one."""

from base64 import b64decode

import msgspec
import pytest

from keystead.admin.backup.common.survey import survey_target
from keystead.admin.backup.common.volume_target import open_target_of_pods
from keystead.admin.backup.pods import keys
from keystead.admin.cluster.kubectl import Cluster
from keystead.backup.full.recovery_keys import read_recovery_key
from keystead.backup.state import copy_mark
from keystead.backup.state.continuous_files import read_failed_drill, read_policy
from keystead.backup.target.targets import DirectoryTarget
from keystead.bootstrap.pod.volumes import write_files
from keystead.errors import PeerUnavailable
from keystead.host.terminal import ExitStatus
from tests.acceptance.service import get_postgresql_server
from tests.backup_files import write_unencrypted_file
from tests.simulators.backup_host import site
from tests.simulators.backup_pods import TLS_FILES, pods
from tests.unit.admin.backup.key_rows import read_rows, update_index

__all__ = ["pods", "site"]
pytestmark = pytest.mark.slow


def create_database():
    server = get_postgresql_server()
    return server.format_url(server.create_database())


def restore(site, url, *source, status=0):
    options = ("--recovery-key", "recovery.key", "--database", url)
    source = source or ("--from", site.target)
    printed = site.run_command("--namespace", "kms", "restore", *source, *options, status=status)
    return printed and {item["metadata"]["name"]: item.get("data") for item in printed["items"]}


def test_the_objects_keep_what_clients_trust_and_name_the_new_database(pods, site):
    (entry,) = pods.start()
    url = create_database()
    objects = restore(site, url)
    assert "copied 1 keys" in site.messages
    assert next(iter(objects)) == "kms"
    assert {name: b64decode(text) for name, text in objects["keystead-kmip-tls"].items()} == TLS_FILES
    assert objects["keystead-configuration"]["coordinator.toml"].startswith(f'repository = "{url}')
    assert b64decode(objects["keystead-coordinator"][copy_mark.PLACE_FILE]) == copy_mark.RESTORED_PLACE
    secret = msgspec.json.decode(b64decode(objects[keys.SECRET_NAME]["keys"]), type=keys.WriterSecret)
    assert secret.stream_key != pods.secret.stream_key
    assert entry.stream_id in secret.predecessors
    for service in pods.services:
        pin = b64decode(objects[f"keystead-{service}-first-files"][f"keystead-{service}.{keys.PIN_FILE}"])
        assert msgspec.json.decode(pin, type=keys.Pin) == secret.build_pin(service)
    assert restore(site, url, status=ExitStatus.REFUSED) is None


def test_a_restored_directory_without_one_module_becomes_objects(pods, site):
    pods.unpin("module-1")
    pods.start()
    site.restore("--data", "restored")
    objects = restore(site, create_database(), "restored")
    assert "keystead-module-1-first-files" not in objects
    assert "the backup lacks module-1" in site.messages
    assert "keystead --namespace kms host admit" in site.messages
    assert "--wait" not in site.messages


def test_the_advised_secret_lets_the_writer_trust_the_bucket(pods, site):
    pods.start()
    site.restore("--data", "restored")
    settings = b'access_key_id = "a"\nsecret_access_key = "b"\nregion = "r"\nca_bundle = "trust/s3.crt"\n'
    (site.folder / "mine.toml").write_bytes(settings)
    restore(site, create_database(), "restored", "--s3-settings", "mine.toml")
    assert f"--from-file s3.toml=mine.toml --from-file {site.folder}/trust/s3.crt" in site.messages
    mounted = pods.root.absolute() / "etc/keystead-bucket"
    write_files(mounted, {"s3.toml": settings, "s3.crt": b"certificate"})
    assert pods.writer._build_settings(pods.secret).s3.ca_bundle == str(mounted / "s3.crt")  # noqa: SLF001


def test_a_missing_key_is_fetched_through_the_coordinators_pod(pods, site):
    pods.start()
    host = pods.host
    host.call("CreateAlias", host.first_key, AliasName="alias/payroll")
    host.ship()
    update_index(host)
    before = read_rows(host)
    host.delete_rows(host.first_key)
    fetch = ("--namespace", "kms", "backup", "fetch", "--recovery-key", "recovery.key")
    assert site.run_command(*fetch, host.first_key)["fetched"] == [host.first_key]
    assert read_rows(host) == before
    site.run_command(*fetch, "unknown", status=ExitStatus.NOT_FOUND)
    assert "keystead --namespace kms repository losses" in site.messages


def test_a_volume_that_only_the_coordinators_pod_has_is_read_through_that_pod(pods, site, monkeypatch):
    pods.start()
    pods.host.create_key()
    pods.host.ship()
    monkeypatch.setattr(DirectoryTarget, "list_names", None)  # the pod's agent is another process
    with open_target_of_pods(Cluster("kms"), str(site.target), None, None) as source:
        (stream,) = survey_target(source, read_recovery_key(site.folder / "recovery.key")).streams
        (backup,) = stream.backups
        assert b"".join(backup.directory.download(backup.description.name)) == (site.target / backup.path).read_bytes()
        assert stream.last_segment.link.number == stream.last_number > backup.number
        with pytest.raises(PeerUnavailable, match="No such file"):
            source.open_directory("absent").list_names("")


def test_pods_get_no_path_of_the_operators_computer(pods, site):
    pods.start()
    url = create_database()
    local = f"{url}{'&' if '?' in url else '?'}sslmode=disable&sslrootcert=local.crt"
    configuration = restore(site, local)["keystead-configuration"]
    assert "sslmode=disable" in configuration["coordinator.toml"]
    assert "local.crt" not in str(configuration)


def test_a_namespace_with_volumes_is_left_alone(pods, site):
    pods.namespace.put("persistentvolumeclaim", "state-keystead-module-2", {})
    assert restore(site, "postgresql://keystead@db.example/keystead", status=ExitStatus.REFUSED) is None
    assert "still has the volume" in site.messages


def test_a_drill_names_a_key_that_only_the_cluster_has_and_deletes_old_copies_once_it_succeeds(pods, site):
    drill = ("--namespace", "kms", "backup", "drill", "--recovery-key", "recovery.key")
    pods.start()
    assert site.run_command(*drill)["proof"] == "proved"
    assert read_policy(pods.host.data).drilled
    key = pods.host.create_key()
    assert key in str(site.run_command(*drill, status=ExitStatus.FAILED)["gaps"])
    assert key in read_failed_drill(pods.host.data).reason
    pods.host.ship()
    old = site.target / "old.backup"
    write_unencrypted_file(pods.host.data, old)
    assert site.run_command(*drill, "--delete-old-copies", "--yes")["deleted"] == [str(old)]
    assert (old.exists(), read_failed_drill(pods.host.data)) == (False, None)
