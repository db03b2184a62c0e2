"""Which secrets open a backup, from which version on, and which drills have tried them."""

import pytest
from msgspec.structs import replace

from keystead.core.backup.catalog import Proof
from keystead.core.backup.drills import Drill
from keystead.core.backup.ways_back import Backup, WayBack, WayKind, find_ways_back, has_dependable_way
from keystead.core.domain.state import Holder, MemberRole, RootSlotKind
from tests.simulators.modules import ModuleDomain

STATE = ModuleDomain().install_domain_key().state
FIRST, SECOND = sorted(STATE.members, key=lambda member: member.name)[:2]
IN_MEMORY = replace(SECOND, slot=RootSlotKind.MEMORY)
WITH_HSM = replace(FIRST, slot=RootSlotKind.PKCS11)
MEDIUM = replace(FIRST, role=MemberRole.RECOVERY)


def build_state(member, *versions, removed=0):
    """Return a domain with a module in memory, and a member that got a new sealing key at each of these versions."""
    periods = zip(versions, [*versions[1:], removed], strict=True)
    holders = [Holder(member.id, bytes(32), member.slot, since, until) for since, until in periods]
    holders.append(Holder(IN_MEMORY.id, bytes(32), IN_MEMORY.slot, 1))
    return replace(STATE, version=9, members=(IN_MEMORY,) if removed else (member, IN_MEMORY), holders=tuple(holders))


def test_a_proved_backup_needs_only_the_recovery_key_which_its_proof_has_not_tried():
    backup = Backup(9, has_root_secrets=True, proof=Proof.PROVED, taken=100)
    assert find_ways_back(build_state(FIRST, 1), backup) == [WayBack(WayKind.BACKUP, needs_recovery_key=True)]


@pytest.mark.parametrize("proof", [None, Proof.CHECKED, Proof.FAILED])
def test_the_leftover_root_secret_of_a_removed_module_is_no_way_back(proof):
    assert find_ways_back(build_state(FIRST, 1, removed=5), Backup(5, has_root_secrets=True, proof=proof)) == []


def test_a_backup_from_before_a_removal_has_the_root_secret_of_a_member():
    assert has_dependable_way(find_ways_back(build_state(FIRST, 1, removed=5), Backup(4, has_root_secrets=True)))


def test_root_secrets_that_the_test_did_not_find_are_not_those_of_another_hosts_module():
    (way,) = find_ways_back(build_state(FIRST, 1), Backup(9, has_root_secrets=True, proof=Proof.CHECKED))
    assert way.kind is WayKind.ROOT_SECRET_FILES
    assert not has_dependable_way([way])


def test_a_recovery_members_own_file_is_not_in_a_backup():
    (way,) = find_ways_back(build_state(MEDIUM, 1), Backup(9, has_root_secrets=True))
    assert way == WayBack(WayKind.RECOVERY_MEMBER, [MEDIUM.name])


@pytest.mark.parametrize("member", [WITH_HSM, MEDIUM])
def test_a_secret_outside_the_hosts_opens_only_the_backups_since_its_last_renewal(member):
    state = build_state(member, 2, 4, 6)
    assert [find_ways_back(state, Backup(version)) for version in (1, 5)] == [[], []]
    (way,) = find_ways_back(state, Backup(6), {4: 400, 6: 600})
    assert (way.members, way.since_version, way.since) == ([member.name], 6, 600)


def test_a_backup_of_an_hsm_must_be_younger_than_its_module():
    (way,) = find_ways_back(build_state(WITH_HSM, 3), Backup(9))
    assert way.since_version == 3


def test_the_hsm_of_another_host_does_not_open_this_hosts_backup():
    assert find_ways_back(build_state(WITH_HSM, 1), Backup(9, has_hsm_modules=False)) == []


def test_a_copy_of_root_secret_files_must_be_from_between_two_renewals():
    (way,) = find_ways_back(build_state(FIRST, 1, 4, 6, 8), Backup(5))
    assert (way.since_version, way.replaced_version) == (4, 6)


def test_a_drop_ends_every_way_of_a_backup_that_needs_its_domain_key():
    assert find_ways_back(STATE, Backup(STATE.version, has_root_secrets=True, domain_keys={b"dropped"})) == []


def test_only_a_drill_with_the_present_secret_of_the_same_member_has_tried_a_way():
    state = build_state(MEDIUM, 1, 6)
    others = [Drill("", 9, 900), Drill(SECOND.id.hex(), 9, 900), Drill(MEDIUM.id.hex(), 5, 900)]
    assert find_ways_back(state, Backup(9, proof=Proof.CHECKED), drills=others)[0].tried is None
    assert (
        find_ways_back(state, Backup(9, proof=Proof.CHECKED), drills=[*others, Drill(MEDIUM.id.hex(), 6, 700)])[0].tried
        == 700
    )


def test_a_backup_from_before_a_recovery_needs_a_medium_from_before_it():
    state = build_state(MEDIUM, 1)
    recovered = replace(state, holders=(state.holders[0], replace(state.holders[1], since=7)))
    before, after = (find_ways_back(recovered, Backup(version)) for version in (6, 7))
    assert before == [WayBack(WayKind.RECOVERY_MEMBER, [MEDIUM.name], replaced_version=7)]
    assert (has_dependable_way(before), has_dependable_way(after)) == (False, True)
