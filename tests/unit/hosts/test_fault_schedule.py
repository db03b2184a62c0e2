"""The schedules of the random-fault test, and whom they require to serve."""

import pytest

from tests.hosts.random_faults.schedule import (
    BALANCER,
    ROLES,
    Fault,
    HealStep,
    InjectStep,
    Kind,
    RequireServiceStep,
    find_required_endpoints,
    plan_rounds,
)

PRIMARY, SYNCHRONOUS, STANDBY = ROLES
ISOLATED_PRIMARY = Fault(Kind.ISOLATION, (PRIMARY,))


def cut_link(*roles: str) -> Fault:
    return Fault(Kind.PARTIAL_PARTITION, roles)


def test_the_seed_decides_the_schedule() -> None:
    assert plan_rounds(1, 50) == plan_rounds(1, 50) != plan_rounds(2, 50)


@pytest.mark.parametrize("seed", range(5))
def test_a_schedule_has_every_kind_of_fault_and_overlaps(seed: int) -> None:
    rounds = [[step.fault for step in steps if isinstance(step, InjectStep)] for steps in plan_rounds(seed, 50)]
    assert sum(map(len, rounds)) == 50
    assert {fault.kind for faults in rounds for fault in faults} == set(Kind)
    assert rounds.count([ISOLATED_PRIMARY]) >= 5
    assert sum(len(faults) > 1 for faults in rounds) >= 5


def test_rounds_heal_their_faults_and_require_service_only_of_a_majority() -> None:
    for steps in plan_rounds(0, 1_000):
        active: list[Fault] = []
        for step in steps:
            match step:
                case InjectStep(fault):
                    assert fault not in active
                    active.append(fault)
                case HealStep(fault):
                    active.remove(fault)
                case RequireServiceStep(endpoints):
                    assert endpoints
                    assert endpoints == find_required_endpoints(active)
        assert not active


@pytest.mark.parametrize(
    ("faults", "endpoints"),
    [
        ([], {BALANCER, *ROLES}),
        ([ISOLATED_PRIMARY], {BALANCER, SYNCHRONOUS, STANDBY}),
        ([ISOLATED_PRIMARY, Fault(Kind.FULL_DISK, (PRIMARY,))], {BALANCER, SYNCHRONOUS, STANDBY}),
        ([ISOLATED_PRIMARY, Fault(Kind.FREEZE, (STANDBY,), "etcd")], set()),
        ([Fault(Kind.TOTAL_POWER_CUT, ROLES)], set()),
        ([cut_link(PRIMARY, SYNCHRONOUS)], {BALANCER, STANDBY}),
        ([cut_link(PRIMARY, SYNCHRONOUS), cut_link(PRIMARY, STANDBY)], {BALANCER}),
        ([cut_link(STANDBY, SYNCHRONOUS), ISOLATED_PRIMARY], set()),
    ],
)
def test_required_endpoints(faults: list[Fault], endpoints: set[str]) -> None:
    assert find_required_endpoints(faults) == endpoints


@pytest.mark.parametrize(
    ("fault", "directions"),
    [
        (ISOLATED_PRIMARY, {(PRIMARY, SYNCHRONOUS), (PRIMARY, STANDBY), (SYNCHRONOUS, PRIMARY), (STANDBY, PRIMARY)}),
        (Fault(Kind.ONE_WAY_PACKETS, (PRIMARY,), "outbound"), {(PRIMARY, SYNCHRONOUS), (PRIMARY, STANDBY)}),
        (Fault(Kind.ONE_WAY_CONNECTIONS, (PRIMARY,), "inbound"), {(SYNCHRONOUS, PRIMARY), (STANDBY, PRIMARY)}),
        (cut_link(PRIMARY, STANDBY), {(PRIMARY, STANDBY), (STANDBY, PRIMARY)}),
        (Fault(Kind.POWER_CUT, (PRIMARY,)), set()),
    ],
)
def test_blocked_directions(fault: Fault, directions: set[tuple[str, str]]) -> None:
    assert set(fault.list_blocked_directions()) == directions
