"""Derives rounds of faults from a seed, and decides who must serve clients while some faults are active.

Faults name their hosts by the role that the host's database server has when the round begins.
"""

from collections.abc import Collection, Iterator
from dataclasses import dataclass
from enum import StrEnum
from itertools import combinations
from random import Random

ROLES = ("primary", "synchronous", "standby")
BALANCER = "balancer"
PROCESSES = ("all", "patroni", "postgresql", "etcd", "link", "module", "coordinator", "authentication", "cryptography")
"""What a freeze can stop on a host."""

_ROLE_WEIGHTS = (3, 2, 1)
_FAULTS_PER_ROUND = (1, 2, 2, 3, 3)
_ROUNDS_PER_PRIMARY_ISOLATION = 4
_SHORT_ROUND_PROBABILITY = 0.25
_SHORT_FAULT_SECONDS = (2, 25)
"""Around the time that a failover takes, so that some faults end in the middle of one."""
_LONG_FAULT_SECONDS = (32, 36)
"""Longer than the leader's lease, so that a service which only fails when that expires does not pass."""
_SECONDS_BETWEEN_STEPS = (0, 12)
_SECONDS_AFTER_SERVICE = (3, 8)


class Kind(StrEnum):
    """The kinds of faults."""

    ISOLATION = "isolation"
    ONE_WAY_PACKETS = "one-way partition of packets"
    ONE_WAY_CONNECTIONS = "one-way partition of connections"
    PARTIAL_PARTITION = "partial partition"
    POWER_CUT = "power cut"
    TOTAL_POWER_CUT = "power cut of all hosts"
    FREEZE = "freeze"
    FULL_DISK = "full disk"


_KIND_COUNTS = {
    Kind.ISOLATION: 1,
    Kind.ONE_WAY_PACKETS: 1,
    Kind.ONE_WAY_CONNECTIONS: 1,
    Kind.PARTIAL_PARTITION: 2,
    Kind.POWER_CUT: 3,
    Kind.TOTAL_POWER_CUT: 1,
    Kind.FREEZE: 4,
    Kind.FULL_DISK: 2,
}
"""Kinds are drawn from a shuffled deck with this many cards of each, so that a short run has all of them too."""
_HOST_KINDS = frozenset({Kind.POWER_CUT, Kind.TOTAL_POWER_CUT, Kind.FREEZE, Kind.FULL_DISK})


@dataclass(frozen=True)
class Fault:
    """One fault."""

    kind: Kind
    roles: tuple[str, ...]
    """The host that it hits; both ends of a partial partition; all hosts for a total power cut."""
    detail: str = ""
    """One of ``PROCESSES`` for a freeze; ``inbound`` or ``outbound`` for a one-way partition; ``nearly`` for a disk."""

    def __str__(self) -> str:
        return f"{self.kind}: {', '.join(self.roles)}" + (f" ({self.detail})" if self.detail else "")

    def list_blocked_directions(self) -> list[tuple[str, str]]:
        """Return the pairs of sender and receiver between which it drops packets."""
        if self.kind in _HOST_KINDS:
            return []
        host = self.roles[0]
        peers = self.roles[1:] or [role for role in ROLES if role != host]
        outbound = [] if self.detail == "inbound" else [(host, peer) for peer in peers]
        inbound = [] if self.detail == "outbound" else [(peer, host) for peer in peers]
        return outbound + inbound


@dataclass(frozen=True)
class InjectStep:
    """Begin a fault."""

    fault: Fault


@dataclass(frozen=True)
class HealStep:
    """End a fault."""

    fault: Fault


@dataclass(frozen=True)
class WaitStep:
    """Let clients work."""

    seconds: float


@dataclass(frozen=True)
class RequireServiceStep:
    """Wait until each of some endpoints has served new requests."""

    endpoints: frozenset[str]


@dataclass(frozen=True)
class EtcdLeaderStep:
    """Restart a host's etcd and make it the leader, which is otherwise left to chance."""

    role: str


Step = InjectStep | HealStep | WaitStep | RequireServiceStep | EtcdLeaderStep


def find_required_endpoints(faults: Collection[Fault]) -> frozenset[str]:
    """Return the roles that must serve during some faults, and ``BALANCER``; nothing without a healthy majority."""
    impaired = {role for fault in faults if fault.kind != Kind.PARTIAL_PARTITION for role in fault.roles}
    cut_links = {frozenset(fault.roles) for fault in faults if fault.kind == Kind.PARTIAL_PARTITION}
    healthy = [role for role in ROLES if role not in impaired]
    if all(frozenset(pair) in cut_links for pair in combinations(healthy, 2)):
        return frozenset()
    # The primary may rightly stay at one end of a cut link, where the host at the other end cannot reach it.
    return frozenset({BALANCER, *(role for role in healthy if not any(role in link for link in cut_links))})


def plan_rounds(seed: int, fault_count: int) -> list[list[Step]]:
    """Return rounds with ``fault_count`` faults in total. Each round heals all its faults."""
    random = Random(seed)
    deck: list[Kind] = []
    rounds: list[list[Step]] = []
    while fault_count > 0:
        if len(rounds) % _ROUNDS_PER_PRIMARY_ISOLATION == 0:
            # The return of a deposed primary is the most dangerous moment, and a race: it needs many attempts.
            faults, is_short = [Fault(Kind.ISOLATION, ("primary",))], False
        else:
            faults = _draw_faults(random, deck, min(random.choice(_FAULTS_PER_ROUND), fault_count))
            is_short = random.random() < _SHORT_ROUND_PROBABILITY
        rounds.append(list(_plan_steps(random, faults, is_short=is_short)))
        fault_count -= len(faults)
    return rounds


def _draw_faults(random: Random, deck: list[Kind], max_count: int) -> list[Fault]:
    """Take faults that can overlap from the deck. A card that does not fit stays for the next round."""
    faults: list[Fault] = []
    while len(faults) < max_count:
        if not deck:
            deck.extend(random.sample(list(_KIND_COUNTS), sum(_KIND_COUNTS.values()), counts=_KIND_COUNTS.values()))
        fault = _draw_fault(random, deck[-1])
        if any(_are_in_conflict(fault, other) for other in faults):
            break
        deck.pop()
        faults.append(fault)
    return faults


def _draw_fault(random: Random, kind: Kind) -> Fault:
    (role,) = random.choices(ROLES, _ROLE_WEIGHTS)
    match kind:
        case Kind.TOTAL_POWER_CUT:
            return Fault(kind, ROLES)
        case Kind.PARTIAL_PARTITION:
            return Fault(kind, (role, random.choice([other for other in ROLES if other != role])))
        case Kind.ONE_WAY_PACKETS | Kind.ONE_WAY_CONNECTIONS:
            return Fault(kind, (role,), random.choice(("inbound", "outbound")))
        case Kind.FREEZE:
            # The database's processes decide about failover, so they get twice the weight.
            return Fault(kind, (role,), random.choice(PROCESSES + PROCESSES[:4]))
    return Fault(kind, (role,))


def _are_in_conflict(first: Fault, second: Fault) -> bool:
    """A host that is off can be neither frozen nor filled, and one freeze would end another."""
    share_a_host = bool(set(first.roles) & set(second.roles))
    kinds = {first.kind, second.kind}
    return first == second or (share_a_host and kinds <= _HOST_KINDS and kinds != {Kind.FREEZE, Kind.FULL_DISK})


def _plan_steps(random: Random, faults: list[Fault], *, is_short: bool) -> Iterator[Step]:
    active: list[Fault] = []
    for fault in faults:
        if active:
            yield WaitStep(random.uniform(*_SECONDS_BETWEEN_STEPS))
        active.append(fault)
        yield InjectStep(fault)
    yield WaitStep(random.uniform(*(_SHORT_FAULT_SECONDS if is_short else _LONG_FAULT_SECONDS)))
    has_required_service = is_short
    for fault in random.sample(faults, len(faults)):
        # Once in each long round, as soon as there is a majority.
        if not has_required_service and (endpoints := find_required_endpoints(active)):
            has_required_service = True
            yield RequireServiceStep(endpoints)
            yield WaitStep(random.uniform(*_SECONDS_AFTER_SERVICE))
        active.remove(fault)
        yield HealStep(fault)
        if active:
            yield WaitStep(random.uniform(*_SECONDS_BETWEEN_STEPS))
