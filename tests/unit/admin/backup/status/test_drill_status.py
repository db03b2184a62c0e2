"""Only a drill tries a secret, and only a drill on the host releases a backup."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from keystead.admin.backup.files import retention
from keystead.admin.backup.status import coverage, drill_status
from keystead.admin.backup.status.automatic_status import check_automatic_backups
from keystead.admin.erasure import copies
from keystead.backup.full import create
from keystead.backup.state.continuous_files import write_policy
from keystead.backup.state.drill_facts import DrillFacts, read_drill_facts
from keystead.core.backup.catalog import DAY_MS
from keystead.core.backup.drills import NO_MEMBER, Drill, DrillLog
from keystead.core.backup.last_backups import ROOT_SECRETS, BackupSecrets, select_last_backups
from keystead.core.backup.ways_back import WayBack, WayKind
from keystead.core.domain.change_request import AddDomainKey
from keystead.host.data_directory import INSTALLATION_FILE
from keystead.host.system import HostDisk
from keystead.persistence.keys.held_keys import record_restore
from keystead.persistence.stores.drill_log import update_drill_log
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site, host = backup_host.site, backup_host.host


def read_facts(host):
    return host.run(read_drill_facts(host.data, host.database))


def list_due(host, days=0):
    facts = read_facts(host)
    ways = check_automatic_backups(host.data, None, drills=facts)[0].ways_back
    return [
        found.code for found in drill_status.find_due_drills(facts, ways, host.data, host.clock.now() + days * DAY_MS)
    ]


def test_a_drill_is_due_at_first_and_after_180_days(site, host):
    assert list_due(host) == ["no-drill"]
    site.drill("--data", host.data)
    assert (list_due(host, 179), list_due(host, 180)) == ([], ["drill-overdue"])
    site.run_command("backup", "drill", "--interval-days", 30, "--data", host.data)
    assert (list_due(host, 29), list_due(host, 30)) == ([], ["drill-required"])


def test_a_recovery_key_that_a_drill_has_left_on_a_production_host_fails_the_check(site, host):
    (site.folder / "recovery.key").rename(site.folder / "from-the-safe")
    site.run_command("backup", "drill", "--recovery-key", "from-the-safe", "--data", host.data)
    (finding,) = coverage.find_recovery_key_warnings(host.data, is_production=True)
    assert ("from-the-safe" in finding.what, finding.severity) == (True, "warning")
    assert finding.next_step.endswith(f"run: shred --remove {(site.folder / 'from-the-safe').resolve()}")
    (site.folder / "from-the-safe").unlink()
    assert not list(coverage.find_recovery_key_warnings(host.data, is_production=True))


def test_a_drill_is_no_success_beside_an_installation_that_it_cannot_read(site, host):
    (host.data / INSTALLATION_FILE).write_text("damaged")
    site.drill("--data", host.data, status=6)
    assert "it is not known whether these are the backups" in site.messages


def test_a_drill_from_before_a_revert_does_not_count(site, host):
    site.drill("--data", host.data)
    host.run(record_restore(host.database, host.clock.now() + 1))
    assert list_due(host) == ["no-drill"]


def test_an_undated_drill_of_an_earlier_version_is_reported_until_a_revert(host):
    def is_drilled():
        (recipient,) = check_automatic_backups(host.data, None, drills=read_facts(host))[0].recipients
        return recipient.drilled

    host.run(record_restore(host.database, host.clock.now()))
    host.set_up("new.key")
    write_policy(host.data, replace(host.policy, drilled=host.policy.recipients))
    assert is_drilled()
    assert not check_automatic_backups(host.data, None)[0].recipients[0].drilled, "only the database shows a revert"
    assert list_due(host) == ["no-drill"]
    host.run(record_restore(host.database, host.clock.now() + 1))
    assert not is_drilled()


def test_a_domain_that_went_back_requires_a_drill_with_its_medium(host):
    earlier = set((host.data / "domain").iterdir())
    progress = host.data / "coordinator/continuous-backup.progress"
    content = progress.read_bytes()
    host.domain.change(AddDomainKey())
    host.domain.publish(HostDisk(host.data / "domain", public=True), host.domain.state.version)
    host.ship()
    for file in set((host.data / "domain").iterdir()) - earlier:
        file.unlink()
    progress.write_bytes(content)
    host.start_coordinator()
    host.ship()
    medium = WayBack(WayKind.RECOVERY_MEMBER, ["medium"], needs_recovery_key=True)
    (finding,) = drill_status.find_due_drills(read_facts(host), [medium], host.data, 0)
    assert (finding.code, list_due(host)) == ("drill-required", ["no-drill"])
    drill = Drill("medium", 1, host.clock.now())
    host.run(update_drill_log(host.database, lambda log: replace(log, drills=(drill,))))
    host.run(record_restore(host.database, drill.time + 1))
    (finding,) = drill_status.find_due_drills(read_facts(host), [medium], host.data, 0)
    assert finding.code == "no-drill"


def test_each_recovery_key_needs_its_own_drill(tmp_path):
    facts = DrillFacts(DrillLog((Drill("", 1, 1, "first"),)), ["first", "second"])
    way = WayBack(WayKind.BACKUP, needs_recovery_key=True, tried=1)
    (finding,) = drill_status.find_due_drills(facts, [way], tmp_path, 1)
    assert finding.what.endswith("second")


def test_a_drill_elsewhere_prints_the_command_that_records_it(site, host):
    site.drill()
    command = site.messages.rpartition("keystead backup ")[2].splitlines()[0].split()
    site.run_command("backup", *command, "--record", "typo", "--data", host.data, status=5)
    assert list_due(host) == ["no-drill"]
    site.run_command("backup", *command, "--data", host.data)
    assert not list_due(host)


def test_only_a_drill_on_the_host_releases_the_last_backup_of_a_replaced_key(site, host):
    (old,) = host.stream.glob("*.age")
    site.drill("--data", host.data)
    host.set_up("new.key")
    (new_key,) = host.keys.fingerprints
    assert list_due(host) == ["no-drill"]
    forged = Drill("", 1, host.clock.now(), new_key)
    host.run(update_drill_log(host.database, lambda log: replace(log, drills=(forged,))))
    site.run_command("backup", "drill", "--record", new_key, "--data", host.data)
    host.back_up(keep=1, keep_days=0)
    assert old.exists()
    lines = copies.describe_backups([], host.data, host.domain.state, read_facts(host))
    assert f"{old.name} stays until a drill passes here with the recovery key {new_key}" in lines[1]
    site.drill("--data", host.data, "--backup", host.stream.name, recovery_key="new.key")
    host.run_round()
    assert not old.exists()


def test_a_job_beside_automatic_backups_learns_of_its_drill(site, host):
    site.target = site.folder / "files"
    site.target.mkdir()
    host.run_job("--keep", 1, recovery_key="old.key")
    host.run_job("--keep", 1)
    site.drill("--data", host.data)
    host.run_job("--keep", 1)
    assert len(list(site.target.iterdir())) == 1


def test_a_job_keeps_the_last_file_of_a_replaced_key_until_a_drill(site):
    host = site.create_host()
    old = site.target / host.run_job("--keep", 1, recovery_key="old.key")["file"]
    host.run_job("--keep", 1)
    (secret,) = site.run_command("backup", "drill", "--interval-days", 0, "--data", host.data)["secrets"]
    site.run_command("backup", "drill", "--record", *secret["names"], "--data", host.data)
    host.run_job("--keep", 1)
    assert f"kept: {old}, until a drill" in site.messages
    assert [kept.file for kept in read_facts(host).kept] == [old.name]
    site.drill("--data", host.data)
    host.run_job("--keep", 1)
    assert len(list(site.target.iterdir())) == 1


def test_no_drill_is_recorded_for_a_forged_domain(site, host):
    backup_host.forge_domain(host.data)
    site.run_command("backup", "drill", "--record", *host.keys.fingerprints, "--data", host.data, status=3)


def test_a_job_keeps_the_last_file_of_a_replaced_key_after_its_directory_has_moved(site):
    host = site.create_host()
    old = site.target / host.run_job("--keep", 1, recovery_key="old.key")["file"]
    host.run_job("--keep", 1)
    site.target = site.target.rename(site.folder / "moved")
    host.run_job("--keep", 1)
    assert f"kept: {site.target / old.name}, until a drill" in site.messages
    assert [kept.file for kept in read_facts(host).kept] == [old.name]
    site.drill("--data", host.data)
    host.run_job("--keep", 1)
    assert len(list(site.target.iterdir())) == 1


def test_a_kept_backup_names_the_removed_key_that_it_needs(site):
    """The new key has passed its drill, so nothing else keeps the operator from destroying the old one."""
    host = site.create_host()
    backups = [
        BackupSecrets("first", 1, has_way_back=True, recipients=("old", "spare"), openers=((ROOT_SECRETS,),)),
        BackupSecrets("second", 2, has_way_back=True, recipients=("old", "spare"), openers=(("medium",),)),
        BackupSecrets("third", 3, has_way_back=True, recipients=("new",), openers=(("medium",),)),
    ]
    kept = select_last_backups(backups, [Drill(NO_MEMBER, 1, 4, "new")])
    state = create.verify_domain(host.data, create.require_installation(host.data).domain)
    for recipients, is_named in ((["new"], True), (["spare"], True), (["new", "old"], False), ([], False)):
        (note,) = drill_status.find_kept_backups(DrillFacts(recipients=recipients, kept=kept), state, host.data)
        assert ("keep the removed recovery key old" in note.what) is is_named


@pytest.fixture(params=["dangling link", "link to a sibling", "empty file", "directory"])
def create_false_backup(request):
    def create_entry(path, sibling):
        match request.param:
            case "dangling link":
                path.symlink_to("archived")
            case "link to a sibling":
                path.symlink_to(sibling.name)
            case "empty file":
                path.touch()
            case "directory":
                path.mkdir()

    return create_entry


@pytest.mark.parametrize("year", [2020, 2090], ids=["oldest", "newest"])
def test_a_job_does_not_count_an_entry_that_holds_no_backup(site, year, create_false_backup):
    host = site.create_host()
    first = site.target / host.run_job()["file"]
    entry = site.target / f"keystead-{year}0101T000000Z.{first.name.partition('Z.')[2]}"
    create_false_backup(entry, first)
    newest = site.target / host.run_job("--keep", 2)["file"]
    assert set(site.target.iterdir()) == {first, entry, newest}


def test_an_entry_that_holds_no_backup_is_not_the_last_file_of_a_replaced_key(site, create_false_backup):
    host = site.create_host()
    readable = site.target / host.run_job(recovery_key="old.key")["file"]
    entry = site.target / host.run_job(recovery_key="old.key")["file"]
    host.run_job()
    entry.unlink()
    create_false_backup(entry, readable)
    host.run_job("--keep", 1)
    assert f"kept: {readable}, until a drill" in site.messages
    assert readable.exists()


def test_a_job_counts_a_link_to_a_backup_in_another_directory(site):
    host = site.create_host()
    link = site.target / host.run_job()["file"]
    archived = link.rename(site.folder / link.name)
    link.symlink_to(archived)
    newest = site.target / host.run_job("--keep", 1)["file"]
    assert list(site.target.iterdir()) == [newest]
    assert archived.exists()


def test_a_job_does_not_take_the_record_of_another_that_ran_in_the_same_second(site, monkeypatch):
    host = site.create_host()
    name = Path(host.run_job(recovery_key="other.key")["file"]).name
    site.target = site.folder / "second"
    site.target.mkdir()
    monkeypatch.setattr(retention, "choose_new_name", lambda _: name)
    host.run_job()
    assert not read_facts(host).kept


def test_a_test_of_the_stored_objects_is_due_like_a_drill_and_stands_for_no_recovery_key(site, host):
    def count_warnings(days=0):
        now = host.clock.now() + days * DAY_MS
        return len(list(coverage.find_object_store_warnings(host.data, read_facts(host).log, now)))

    record = ("backup", "drill", "--record", "stored-objects", "--data", host.data)
    site.run_command(*record, status=5)
    assert count_warnings() == 0
    (host.data / "object-store").mkdir()
    site.drill("--data", host.data)
    assert count_warnings() == 1
    host.run(record_restore(host.database, host.clock.now()))
    site.run_command(*record)
    assert (count_warnings(179), count_warnings(180), list_due(host)) == (0, 1, ["no-drill"])
