"""The backups of pods restore, whichever volume is lost, and only for the pinned recipients."""

import dataclasses
import shutil

import pytest
from msgspec.structs import replace

from keystead.admin.backup.common.omissions import describe_omissions
from keystead.admin.backup.pods import keys
from keystead.errors import PeerUnavailable
from keystead.host.exit_status import ExitStatus
from keystead.host.system import HostDisk
from keystead.persistence.domain.domain_directory import publish_data_format_level
from tests.simulators.backup_host import forge_domain, site
from tests.simulators.backup_pods import pods

__all__ = ["pods", "site"]
pytestmark = pytest.mark.slow


def test_a_backup_is_proved_and_restores_later_keys(pods, site):
    (entry,) = pods.start()
    assert (entry.proof, entry.has_root_secrets, pods.writer.problem) == ("proved", True, "")
    pods.host.create_key()
    pods.host.ship()
    report = site.restore("--data", "restored")
    assert (report["proof"], report["opened_keys"], report["gaps"]) == ("proved", 2, [])
    assert not list(site.folder.glob(f"restored/*/{keys.PIN_FILE}"))
    assert pods.run_round() == (entry,)


@pytest.mark.parametrize("service", ["module-1", "authentication"])
def test_backups_go_on_without_a_volume_and_include_it_when_it_returns(pods, site, service):
    pods.unpin(service)
    pods.start()
    assert f"the last backup lacks {service} " in pods.writer.problem
    assert describe_omissions(pods.host.data).status is ExitStatus.WAITING
    assert site.drill()["proof"] == "proved"
    assert len(pods.run_round()) == 1
    pods.pin(service)
    pods.run_round()
    assert (len(pods.run_round()), pods.writer.problem) == (2, "")
    assert describe_omissions(pods.host.data).status is ExitStatus.DONE


def test_a_module_whose_files_open_nothing_is_left_out(pods, site):
    for file in pods.host.data.glob("module-1/root-slot-*"):
        file.write_bytes(bytes(file.stat().st_size))
    pods.start()
    assert "module-1 cannot start" in pods.writer.problem
    assert site.drill()["proof"] == "proved"


def test_nothing_is_stored_without_any_module(pods, site):
    pods.unpin(*pods.modules)
    with pytest.raises(PeerUnavailable, match="module-1: it does not answer"):
        pods.start()
    assert not list(site.target.rglob("*.age"))


def test_a_backup_with_a_key_that_does_not_open_does_not_count(pods):
    pods.host.execute("UPDATE key_tokens SET token = zeroblob(length(token))")
    assert not pods.start()[-1].is_usable


def test_the_secret_alone_adds_no_recipient(pods, site):
    pods.put_secret(dataclasses.replace(pods.secret, keys=site.create_writer_keys("other.key")))
    pods.pin("authentication")
    with pytest.raises(PeerUnavailable, match="module-1: its volume pins other recipients"):
        pods.start()


def test_the_secret_alone_adds_no_root_secrets(pods):
    original = pods.secret
    pods.put_secret(original.replace_keys(replace(original.keys, root_secrets=False)))
    pods.pin(*pods.services)
    (entry,) = pods.start()
    assert (entry.proof, entry.has_root_secrets) == ("checked", False)
    pods.put_secret(original)
    with pytest.raises(PeerUnavailable, match="keeps its root secret out"):
        pods.run_round()


def test_a_module_with_a_forged_domain_sends_no_root_secret(pods):
    data = pods.root.with_name("keystead-module-1") / "var/lib/keystead"
    data.unlink()  # the other pods keep the true documents
    shutil.copytree(pods.host.data / "domain", data / "domain")
    shutil.copy(pods.host.data / "installation.toml", data)
    forge_domain(data)
    pods.start()
    assert "lacks module-1" in pods.writer.problem
    assert "failed verification" in pods.writer.problem


def test_one_pod_cannot_answer_for_another(pods):
    keys.write_pin(pods.host.data / "module-1", pods.secret.build_pin("authentication"))
    pods.start()
    assert "lacks module-1" in pods.writer.problem


def test_a_renewed_certificate_is_backed_up_at_once(pods):
    pods.start()
    pods.put_object("keystead-tls", {"tls.crt": b"renewed"})
    assert len(pods.run_round()) == 2


def test_no_backup_is_taken_without_a_secret_that_a_restore_needs(pods):
    shutil.rmtree(pods.root / "objects/keystead-cryptography")
    with pytest.raises(PeerUnavailable, match="has lost keystead-cryptography"):
        pods.start()


def test_a_new_coordinator_volume_continues_the_stream_and_deletes_only_what_it_has_recorded(pods, site):
    (forgotten,) = pods.start()
    pods.lose_coordinator_volume()
    pods.host.create_key()
    pods.start(keep=1, keep_days=0)
    pods.host.idle()
    pods.host.back_up()
    assert (pods.host.stream / forgotten.name).exists()
    pods.host.idle()
    newest = pods.host.back_up()
    (unrecorded,) = set(site.target.rglob("*.age")) - {newest}
    assert unrecorded.name == "full-0000000000000001-000001.age"
    assert site.drill()["opened_keys"] == 2


def test_a_replaced_recovery_key_begins_a_stream_without_a_gap(pods, site):
    pods.start()
    pods.put_secret(pods.secret.replace_keys(site.create_writer_keys("new.key")))
    pods.pin(*pods.services)
    first, second = pods.start()
    assert first.stream_id != second.stream_id
    assert site.restore(recovery_key="new.key")["gaps"] == []


def test_a_rehearsal_stays_out_of_the_target_of_a_running_original(pods):
    (entry,) = pods.start()
    pods.host.idle()
    pods.lose_coordinator_volume()
    pods.put_secret(keys.WriterSecret(pods.secret.keys, predecessors={entry.stream_id: entry.segment_number}))
    writer = pods.create_writer()
    assert not writer.run_round()
    assert "another backup.target" in writer.problem


def test_nothing_is_written_before_the_coordinator_has_migrated_the_data(pods):
    publish_data_format_level(HostDisk(pods.host.data / "domain", public=True), 10)
    writer = pods.create_writer()
    assert not writer.run_round()
    assert "backups wait for the coordinator" in writer.problem


def move_backups(pods, site, name):
    site.target = site.folder / name
    site.target.mkdir(exist_ok=True)
    pods.start()
    pods.host.create_key()
    pods.host.ship()


def test_a_target_that_was_left_does_not_pass_for_complete(pods, site):
    pods.start()
    first = site.target
    move_backups(pods, site, "second")
    assert site.drill()["opened_keys"] == 2
    site.target = first
    (gap,) = site.restore("--dry-run", "--accept-gap")["gaps"]
    assert f"went on with later backups in {site.folder / 'second'}" in gap

    move_backups(pods, site, first.name)
    assert site.drill()["opened_keys"] == 3


def test_a_new_coordinator_volume_continues_in_a_target_to_which_the_backups_have_moved(pods, site):
    pods.start()
    move_backups(pods, site, "second")
    pods.lose_coordinator_volume()
    pods.host.create_key()
    pods.start()
    assert site.drill()["opened_keys"] == 3
