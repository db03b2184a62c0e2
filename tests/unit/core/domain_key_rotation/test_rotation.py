"""Tests for the state machine of a rotation, and for the conditions of a drop."""

from itertools import product

import pytest
from msgspec.structs import replace

from keystead.core.domain.change_request import AddDomainKey, RetireDomainKey
from keystead.core.domain.state import DomainState
from keystead.core.domain_key_rotation.rotation import (
    FINAL_STAGES,
    TRANSITIONS,
    Rotation,
    RotationCause,
    RotationEvent,
    RotationLimits,
    RotationStage,
    detect_rotation_event,
    find_dropped_domain_keys,
    find_newly_retired_domain_keys,
    list_reasons_to_keep_old_keys,
)
from keystead.core.failures import FailureCode
from keystead.errors import RotationDenied
from keystead.identifiers import DomainKeyId
from tests.simulators.modules import ModuleDomain

NOW = 1_000_000
NO_DOMAIN_KEYS = frozenset[DomainKeyId]()


@pytest.fixture(scope="module")
def states() -> dict[str, DomainState]:
    """Return the domain before the rotation, with the new key, with the old one retired, and without the old one."""
    domain = ModuleDomain(1).install_domain_key()
    before = domain.state
    domain.install(domain.propose(AddDomainKey()))
    added = domain.state
    domain.install(domain.propose(RetireDomainKey(before.newest_key_id)))
    dropped = replace(domain.state, domain_keys=domain.state.domain_keys[1:])
    return {"before": before, "added": added, "retired": domain.state, "dropped": dropped}


def make_rotation(state: DomainState, stage: RotationStage) -> Rotation:
    """Return a rotation at a stage, which replaces all domain keys of a state."""
    return Rotation(number=1, cause=RotationCause.ORDER, begun=1, old=(state.newest_key_id,), stage=stage)


@pytest.mark.parametrize(("stage", "event"), list(product(RotationStage, RotationEvent)))
def test_only_transitions_in_the_table_are_allowed(
    states: dict[str, DomainState], stage: RotationStage, event: RotationEvent
) -> None:
    """Other events are refused, and finished rotations never change."""
    before = make_rotation(states["before"], stage)
    if (stage, event) in TRANSITIONS:
        assert before.apply_event(event) == replace(before, stage=TRANSITIONS[stage, event])
        assert stage not in FINAL_STAGES
    else:
        with pytest.raises(RotationDenied):
            before.apply_event(event)


def test_every_stage_is_reachable_and_can_finish() -> None:
    """The state machine has no dead ends."""
    reached = set(TRANSITIONS.values()) | {RotationStage.PLANNED}
    assert reached == set(RotationStage)
    for stage in set(RotationStage) - FINAL_STAGES:
        assert _can_reach_final_stage(stage)


def _can_reach_final_stage(stage: RotationStage) -> bool:
    seen, following = set[RotationStage](), {stage}
    while following - seen:
        seen |= following
        following = {after for (before, _), after in TRANSITIONS.items() if before in seen}
    return not seen.isdisjoint(FINAL_STAGES)


EVENT_BY_STAGE_AND_STATE = {
    (RotationStage.PLANNED, "before"): None,
    (RotationStage.PLANNED, "added"): RotationEvent.INSTALLED_EVERYWHERE,
    (RotationStage.RESEALING, "added"): None,
    (RotationStage.RESEALED, "added"): None,
    (RotationStage.RESEALED, "retired"): RotationEvent.OLD_KEYS_RETIRED,
    (RotationStage.RESEALED, "dropped"): RotationEvent.OLD_KEYS_DROPPED,
    (RotationStage.RETIRED, "retired"): None,
    (RotationStage.RETIRED, "added"): RotationEvent.OLD_KEYS_REINSTATED,
    (RotationStage.RETIRED, "dropped"): RotationEvent.OLD_KEYS_DROPPED,
}


@pytest.mark.parametrize(("stage", "name"), list(EVENT_BY_STAGE_AND_STATE))
def test_the_installed_state_advances_a_rotation(
    states: dict[str, DomainState], stage: RotationStage, name: str
) -> None:
    """The key counts as added, retired or dropped once all members have that state."""
    assert (
        detect_rotation_event(make_rotation(states["before"], stage), states[name])
        is EVENT_BY_STAGE_AND_STATE[stage, name]
    )


@pytest.mark.parametrize(
    ("limits", "age", "operations", "cause"),
    [
        (RotationLimits(), 10**12, 10**12, None),
        (RotationLimits(age=100), 99, 10**12, None),
        (RotationLimits(age=100), 100, 0, RotationCause.AGE),
        (RotationLimits(operations=7), 10**12, 6, None),
        (RotationLimits(operations=7), 0, 7, RotationCause.OPERATIONS),
        (RotationLimits(age=100, operations=7), 100, 7, RotationCause.AGE),
    ],
)
def test_age_and_operations_trigger_a_rotation(
    limits: RotationLimits, age: int, operations: int, cause: RotationCause | None
) -> None:
    """They do at the limit, not below it, and never without a limit."""
    assert limits.get_reason_to_rotate(age, operations) is cause


def test_no_domain_key_is_dropped_that_a_replica_may_need(states: dict[str, DomainState]) -> None:
    """The replica may take over the database, with records from before their rewrap."""
    (reason,) = list_reasons_to_keep_old_keys(
        _make_rotation_ready_for_drop(states), states["retired"], 0, [NO_DOMAIN_KEYS], NOW, ["standby-2"]
    )
    assert "standby-2" in reason.text


def test_a_drop_without_obstacles(states: dict[str, DomainState]) -> None:
    """All keys are rewrapped, the retirement period is over, and a newer backup exists."""
    assert (
        list_reasons_to_keep_old_keys(
            _make_rotation_ready_for_drop(states), states["retired"], 0, [NO_DOMAIN_KEYS], NOW
        )
        == ()
    )


@pytest.mark.parametrize(
    ("changed", "live", "backups", "now", "words"),
    [
        ({"stage": RotationStage.RESEALED}, 0, [NO_DOMAIN_KEYS], NOW - 1, "must be re-encrypted"),
        ({}, 3, [NO_DOMAIN_KEYS], NOW, "3 keys still depend"),
        ({}, 0, [NO_DOMAIN_KEYS], NOW - 1, "retired for 1 s more"),
        ({}, 0, [], NOW, "there is no backup"),
    ],
)
def test_each_missing_condition_is_an_obstacle(
    states: dict[str, DomainState],
    changed: dict[str, RotationStage],
    live: int,
    backups: list[frozenset[DomainKeyId]],
    now: int,
    words: str,
) -> None:
    """Each one is reported in words."""
    (told,) = list_reasons_to_keep_old_keys(
        replace(_make_rotation_ready_for_drop(states), **changed), states["retired"], live, backups, now
    )
    assert words in told.text
    assert (told.code is FailureCode.DROP_NEEDS_BACKUP) == (not backups)


def test_a_backup_that_needs_an_old_domain_key_does_not_count(states: dict[str, DomainState]) -> None:
    """It started after the last rewrap by the clock, but contains earlier records."""
    old, new = states["before"].newest_key_id, states["added"].newest_key_id
    (told,) = list_reasons_to_keep_old_keys(
        _make_rotation_ready_for_drop(states), states["retired"], 0, [frozenset({old, new})], NOW
    )
    assert "does not need the old domain keys" in told.text
    assert (
        list_reasons_to_keep_old_keys(
            _make_rotation_ready_for_drop(states), states["retired"], 0, [frozenset({old, new}), frozenset({new})], NOW
        )
        == ()
    )


def test_only_the_backup_can_be_waived(states: dict[str, DomainState]) -> None:
    """Records that still need the old key remain an obstacle."""
    waived = replace(_make_rotation_ready_for_drop(states), waived=True)
    assert list_reasons_to_keep_old_keys(waived, states["retired"], 0, [], NOW) == ()
    assert len(list_reasons_to_keep_old_keys(waived, states["retired"], 1, [], NOW)) == 1


def test_retired_and_dropped_domain_keys_are_found(states: dict[str, DomainState]) -> None:
    """They are the difference between two states."""
    old = states["before"].newest_key_id
    assert find_newly_retired_domain_keys(states["added"], states["retired"]) == {old}
    assert find_newly_retired_domain_keys(states["retired"], states["dropped"]) == set()
    assert find_dropped_domain_keys(states["retired"], states["dropped"]) == {old}
    assert find_dropped_domain_keys(states["before"], states["added"]) == set()


def _make_rotation_ready_for_drop(states: dict[str, DomainState]) -> Rotation:
    retirement = states["retired"].parameters.retirement_ms
    moved = make_rotation(states["before"], RotationStage.RETIRED)
    return replace(moved, retired=NOW - retirement, rewrapped=5, last_rewrap=NOW - 50_000)
