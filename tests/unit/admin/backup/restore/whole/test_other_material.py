"""A result is proved only if no backup or installation that it is compared with has other material for a version."""

import json
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from keystead.admin.backup.common.predecessors import read_predecessors, record_predecessors
from keystead.backup.full import recovery_keys
from keystead.core.domain.change_request import AddDomainKey, AddOperator
from keystead.core.domain_key_rotation.repository import RewrapOutcome
from keystead.host.terminal import ExitStatus
from keystead.persistence.history.journal import SqlJournal
from tests.simulators import backup_host
from tests.simulators.backup_host import change_domain, list_lacking
from tests.simulators.parties import make_person

pytestmark = pytest.mark.slow
site = backup_host.site

REFUSED = ExitStatus.REFUSED


def create_host(site):
    """Return a host whose ``first_key`` permits ending its material."""
    host = site.create_host()
    statement = {"Effect": "Allow", "Principal": "*", "Action": ["kms:*", "keystead:ShredKey"], "Resource": "*"}
    host.first_key = host.create_key(Policy=json.dumps({"Statement": statement}))
    return host


@pytest.fixture
def host(site):
    return create_host(site).set_up()


def list_omissions(report):
    """Return all that keeps a report from saying ``proved``."""
    assert report["proof"] == "proved"
    return list_lacking(report) + report["left_out"]


def rotate(host):
    host.call("RotateKeyOnDemand", host.first_key)


def rewrap(host):
    """Move all keys under a new domain key."""
    old = host.domain.state.newest_key_id
    change_domain(host, AddDomainKey())
    host.run(host.ports.fence.allow_writes(host.domain.state.newest_key_id, host.domain.state.version))
    for listed in host.run(host.ports.resting.list_keys_under_domain_key(old, "", 100)):
        change = host.domain.rewrap_record(listed.resting).change
        host.run(host.ports.rewrap.rewrap(0, [RewrapOutcome(listed, change, left_behind=False)], host.clock.now()))
    host.run(SqlJournal(host.database).sequence_pending_changes(host.clock.now()))


def end_version(host, number):
    materials = host.call("Keystead.ListKeyMaterials", host.first_key)["Materials"]
    host.call("Keystead.EndKeyMaterial", host.first_key, KeyMaterialId=materials[number - 1]["KeyMaterialId"])


def expire_segments(host):
    """Go on until no journal entry is left from the time of the earlier backups."""
    for _ in range(2):
        for _ in range(3):
            host.create_key()
            host.ship()
        host.idle()
        host.back_up(keep=1, keep_days=0)


def restore_file(site, file):
    site.restore("--from", shutil.copy(file, "doubtful.age"), "--data", "scratch")


def test_the_only_file_with_a_version_from_before_a_revert_is_not_declared_redundant(site, host):
    revert = host.take_snapshot()
    rotate(host)
    host.ship()
    file = host.back_up()
    ciphertext = host.call("Encrypt", host.first_key, Plaintext="eA==")["CiphertextBlob"]
    revert()
    host.run(SqlJournal(host.database).start_epoch(host.clock.now()))
    host.start_coordinator()
    host.ship()
    rotate(host)
    expire_segments(host)
    with pytest.raises(AssertionError):
        host.call("Decrypt", host.first_key, CiphertextBlob=ciphertext)

    restore_file(site, file)
    version = f"version 2 of key {host.first_key}"
    assert list_lacking(site.restore("--against", "scratch", status=REFUSED)) == [version]
    assert list_omissions(site.drill("--data", host.data)) == [version]
    scratch = backup_host.BackupHost(site, site.folder / "scratch", host.domain)
    assert scratch.call("Decrypt", host.first_key, CiphertextBlob=ciphertext)["Plaintext"] == "eA=="


@pytest.mark.parametrize("change", [rewrap, lambda host: (rotate(host), end_version(host, 2))], ids=["rewrap", "end"])
def test_a_later_change_of_the_own_version_does_not_hide_that_of_a_clone(site, host, change):
    clone = host.copy("clone")
    clone.call("RotateKeyOnDemand", host.first_key)
    rotate(host)
    change(host)
    expire_segments(host)
    assert list_lacking(site.restore("--against", clone.data, status=REFUSED)) == [f"version 2 of key {host.first_key}"]
    drill = site.drill("--data", clone.data, status=ExitStatus.WAITING)
    assert list_omissions(drill) == [f"version 2 of key {host.first_key}"]


def test_a_choice_names_a_version_that_is_only_in_the_segments_of_the_other_history(site, host):
    other = host.copy("other").set_up()
    other.call("RotateKeyOnDemand", host.first_key)
    other.ship()
    rotate(host)
    expire_segments(host)
    assert list_omissions(site.restore("--backup", host.stream.name)) == [f"version 2 of key {host.first_key}"]


def test_imported_material_is_compared_from_its_first_version(site, host):
    same, different = (host.create_key(Origin="EXTERNAL") for _ in range(2))
    clone = host.copy("clone")
    for number, one in enumerate((clone, host)):
        one.import_material(same, bytes(32))
        one.import_material(different, bytes([number]) * 32)
    expire_segments(host)
    assert list_lacking(site.restore("--against", clone.data, status=REFUSED)) == [f"version 1 of key {different}"]


def test_an_old_file_of_the_own_history_is_redundant_after_changes_of_the_domain(site, host):
    rotate(host)
    host.ship()
    restore_file(site, host.back_up())
    change_domain(host, AddOperator(make_person("ben").operator))
    rewrap(host)
    rotate(host)
    expire_segments(host)
    assert list_omissions(site.restore("--against", "scratch")) == []
    site.restore("--against", "scratch", "--data", "new", status=REFUSED)
    assert "older than the backup" in site.messages

    for file in site.folder.glob("scratch/*/root-slot-*"):
        file.unlink()
    doubt = f"version 2 of key {host.first_key}, if it differs in a copy whose keys do not open"
    assert list_omissions(site.restore("--against", "scratch")) == [doubt]


def test_the_stream_of_a_replaced_host_is_no_omission_after_a_rewrap(site, host):
    rotate(host)
    host.ship()
    successor = site.restore_host("successor").set_up()
    rewrap(successor)
    expire_segments(successor)
    assert list_omissions(site.drill("--data", successor.data)) == []


def test_the_earlier_files_of_a_job_are_no_omission_after_a_rewrap_or_an_ended_version(site):
    host = create_host(site)
    for change in (rotate, rotate, rewrap, lambda host: end_version(host, 2)):
        change(host)
        host.create_key()
        host.run_job()
    report = site.drill("--data", host.data)
    assert list_omissions(report) == []
    assert (report["opened_keys"], report["keys_pending_import"]) == (6, 0)


def test_an_own_earlier_backup_whose_keys_stay_closed_is_no_omission(site, host):
    rotate(host)
    host.ship()
    closed = replace(host.keys, root_secrets=False)
    recovery_keys.write_writer_keys(host.data, closed)
    earlier = host.back_up(keys_digest=closed.digest, keep=1, keep_days=0)
    content = earlier.read_bytes()
    recovery_keys.write_writer_keys(host.data, host.keys)
    rewrap(host)
    host.ship()
    host.back_up(keys_digest=host.keys.digest)
    expire_segments(host)
    host.execute("DELETE FROM journal WHERE position < (SELECT max(position) FROM journal)")
    host.back_up()
    earlier.write_bytes(content)
    assert list_omissions(site.drill("--data", host.data)) == []


def test_the_files_of_a_host_that_has_adopted_its_database_stay_one_history_after_an_accepted_loss(site):
    host = create_host(site)
    host.run_job()
    site.restore("--data", "restored")
    # With the original's database, the restored host would go on in this epoch.
    record_predecessors(host.data, read_predecessors(site.folder / "restored"))
    host.run_job()
    host.run(SqlJournal(host.database).start_epoch(host.clock.now()))
    host.call("DisableKey", host.first_key)
    newest = host.run_job()["file"]
    assert site.restore()["backup"] == Path(newest).name
