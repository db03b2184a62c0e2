"""Backups in the installation's own storage service, and copies of the object store."""

import dataclasses

import pytest
from msgspec.structs import replace

from keystead.admin.backup.common import stored_objects
from keystead.admin.backup.status.automatic_status import check_automatic_backups
from keystead.admin.backup.status.continuous_status import ContinuousBackupReport
from keystead.backup.state import continuous_files, state_files
from keystead.core.backup.catalog import DAY_MS
from keystead.core.identities.store import BucketRecordReencryptionProgress
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.randomness import SystemRandomness
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site, host = backup_host.site, backup_host.host
SHIPPING = ContinuousBackupReport(0, failing=False, needs_full_backup=False, host_rolled_back=False)


def get_own_access_key(host):
    return host.open_users().identities[0].keys[0].id


def test_a_bucket_that_the_installation_serves_is_refused(site, host):
    file = site.folder / "s3.toml"
    file.write_text(
        f'access_key_id = "{get_own_access_key(host)}"\nsecret_access_key = "any"\nendpoint = "http://127.0.0.1:1"\n'
    )
    words = ("backup", "setup", "--to", "s3://backups/keys", "--s3-settings", file, "--data", host.data)
    site.run_command(*words, status=ExitStatus.REFUSED)
    assert "own storage service" in site.messages


@pytest.mark.parametrize("is_own", [False, True])
def test_backups_that_an_earlier_version_has_set_up_there_are_no_way_back(host, is_own):
    s3 = state_files.S3Settings(get_own_access_key(host) if is_own else "OTHER", "any", "us-east-1", None, None)
    continuous_files.write_state_file(host.data, state_files.SETTINGS_FILE, dataclasses.replace(host.settings, s3=s3))
    report, _, _ = check_automatic_backups(host.data, SHIPPING)
    assert (report.restorable, report.passed_test, bool(report.ways_back)) == (not is_own,) * 3
    assert bool(list(stored_objects.find_target_problems(host.data))) is is_own


def test_a_new_key_for_the_buckets_asks_for_a_new_copy_of_the_object_store(site, monkeypatch):
    host = site.create_host()
    HostDisk(host.data / "authentication").write("operator_key", OperatorKey.generate(SystemRandomness(), "").dump())
    replacing = ("principal", "replace-keys", "--data", host.data)
    site.run_command(*replacing)
    assert "object store" not in site.messages
    (host.data / "object-store").mkdir()
    site.run_command(*replacing, "--only", "sessions")
    assert "object store" not in site.messages
    site.run_command(*replacing)
    assert "copy the object store again" in site.messages
    assert "open only with a Keystead backup from before 2" in site.messages

    store = stored_objects.read_identity_store(host.data)
    newest = max(store.bucket_keys, key=lambda key: key.generation)

    def list_steps(resealed_generation, days):
        progress = (BucketRecordReencryptionProgress(bytes(16), resealed_generation),)
        monkeypatch.setattr(stored_objects, "read_identity_store", lambda _: replace(store, storage=progress))
        notes = stored_objects.find_outdated_copies(host.data, host.clock.now() + days * DAY_MS)
        return [note.next_step for note in notes]

    assert "wait a few minutes" in list_steps(newest.generation - 1, 0)[0]
    assert "its buckets are resealed" in list_steps(newest.generation, 13)[0]
    assert list_steps(newest.generation, 15) == []
