"""What the commands say about the ways back of real backups."""

import asyncio

import pytest
from msgspec.structs import replace

from keystead.admin.backup.common import ways
from keystead.admin.backup.status import full_status
from keystead.admin.backup.status.automatic_status import check_automatic_backups
from keystead.admin.backup.status.continuous_status import ContinuousBackupReport
from keystead.admin.erasure.copies import describe_replaced_secrets
from keystead.admin.status import facts
from keystead.backup.full import create
from keystead.core.backup.catalog import Proof
from keystead.core.backup.ways_back import WayBack, WayKind
from keystead.core.domain.change_preview import preview_change
from keystead.core.domain.change_request import AddMember, ChangeRequest
from keystead.core.domain.state import MemberRole, RootSlotKind
from keystead.host import service_names
from keystead.persistence.engines.engine import open_database_context
from tests.backup_files import write_unencrypted_file
from tests.simulators import backup_host
from tests.simulators.bounded_domain import BoundedDomain
from tests.simulators.modules import ModuleDomain

site = backup_host.site
SHIPPING = ContinuousBackupReport(0, failing=False, needs_full_backup=False, host_rolled_back=False)


def change_first_member(state, **fields):
    first, *others = state.members
    return replace(state, members=(replace(first, **fields), *others))


@pytest.mark.slow
@pytest.mark.parametrize("has_leftovers", [False, True], ids=["this version", "version 0.8"])
def test_the_files_of_modules_that_no_longer_run_make_no_backup_restorable(site, monkeypatch, has_leftovers):
    host = site.create_host()
    service_names.write_module_list(host.data, ["module-9"])
    if has_leftovers:
        copy_directory = vars(create)["_copy_directory"]
        monkeypatch.setattr(create, "_copy_directory", lambda *paths, **_: copy_directory(*paths, root_slots=True))
    (entry,) = host.set_up().run_round()
    assert (entry.proof, entry.has_root_secrets) == (Proof.CHECKED, has_leftovers)

    report, _, _ = check_automatic_backups(host.data, SHIPPING)
    assert (report.restorable, report.passed_test) == (False, False)
    drill = site.drill(status=1)
    assert drill["gaps"] == [f"no key opens without {report.also_needs}"]
    assert drill["also_needs"] == report.also_needs == "a separate copy of a module's root-slot-* files"


@pytest.mark.slow
def test_a_jobs_backup_counts_for_production_if_a_recovery_member_opens_it(site):
    host = site.create_host()
    host.run_job()
    host.execute("UPDATE backups SET has_root_secrets = 0, proof = 'checked'")

    async def has_proved_backup(state):
        async with open_database_context(str(host.data / "repository.sqlite")) as database:
            last = await full_status.read_backup_report(database, state)
        return vars(facts)["_has_proved_backup"](None, facts.DatabaseFacts(last_backup=last))

    assert not asyncio.run(has_proved_backup(host.domain.state))
    assert asyncio.run(has_proved_backup(change_first_member(host.domain.state, role=MemberRole.RECOVERY)))


def test_a_way_names_all_that_it_needs_with_its_date_and_its_last_trial():
    way = WayBack(WayKind.RECOVERY_MEMBER, ["safe"], since_version=6, since=0, needs_recovery_key=True, tried=0)
    assert ways.describe_way(way, 5_000) == (
        "the backup + a recovery key + the recovery member safe (a copy of its medium must be from after domain "
        "version 6 renewed it at 1970-01-01T00:00:00+00:00) + its passphrase + the keys of a quorum of operators; "
        "last tried 5 s ago"
    )
    assert ways.describe_way(WayBack(WayKind.BACKUP), 0) == "the backup; not tried yet"


def test_a_way_through_an_earlier_medium_says_how_old_that_must_be():
    way = WayBack(WayKind.RECOVERY_MEMBER, ["safe"], replaced_version=7)
    assert ways.describe_needed_secrets([way]) == (
        "the recovery member safe, with its medium as it was before domain version 7 replaced the modules"
    )


def test_a_drop_asks_for_a_new_backup_of_each_hsm(tmp_path):
    state = change_first_member(ModuleDomain().install_domain_key().state, slot=RootSlotKind.PKCS11)
    assert f"back up the HSMs of {state.members[0].name} again" in str(describe_replaced_secrets(state, tmp_path))


@pytest.mark.parametrize("slot", list(RootSlotKind))
def test_a_new_module_asks_for_a_backup_of_its_hsm(slot):
    domain = BoundedDomain()
    change = AddMember(replace(domain.make_host().member, slot=slot))
    preview = preview_change(domain.state, ChangeRequest(domain.state.domain, domain.hash, change, 0, bytes(16)))
    assert ("back up the HSMs of" in "\n".join(preview.warnings)) == (slot is RootSlotKind.PKCS11)


@pytest.mark.slow
@pytest.mark.parametrize("is_encrypted", [False, True])
def test_the_last_backup_of_a_restored_host_is_the_one_that_it_came_from(site, is_encrypted):
    host = site.create_host()
    write_unencrypted_file(host.data, site.folder / "first", root_slots=True)
    if is_encrypted:
        taken = host.run_job()["taken"]
        site.restore("--data", site.folder / "restored")
    else:
        taken = write_unencrypted_file(host.data, site.folder / "second").taken
        site.run_command("restore", site.folder / "second", "--data", site.folder / "restored", status=6)
    restored = backup_host.BackupHost(site, site.folder / "restored", host.domain)
    last = site.run(full_status.read_backup_report(restored.database, host.domain.state))
    assert (last.taken, last.has_root_secrets, last.encrypted) == (taken, is_encrypted, is_encrypted)
