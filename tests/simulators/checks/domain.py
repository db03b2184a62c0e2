"""Invariants I5 and I6: the domain states that modules were seen to have installed."""

from collections import defaultdict
from collections.abc import Iterator

from tests.simulators.checks.timeline import Timeline
from tests.simulators.history import History, InstalledState


def find_states_without_quorum(history: History, _timeline: Timeline) -> Iterator[str]:
    """I5: every state was signed by the quorum that its predecessor requires, the first one by all operators."""
    states = {seen.token: seen for seen in history.installed}
    for seen in states.values():
        authority = seen if seen.version == 0 else states.get(seen.predecessor)
        if authority is None:
            yield f"{_describe_state(seen)}: its predecessor was never observed"
        elif len(seen.signers & authority.governors) < max(authority.needed, 1):
            yield (
                f"{_describe_state(seen)}: "
                f"{len(seen.signers & authority.governors)} of {authority.needed} required signatures"
            )


def find_forks(history: History, _timeline: Timeline) -> Iterator[str]:
    """I6: each version has one state, each state names its predecessor, and no module returns to an earlier one."""
    tokens: dict[int, set[bytes]] = defaultdict(set)
    reached: dict[str, int] = {}
    for seen in history.installed:
        tokens[seen.version].add(seen.token)
    for version, found in tokens.items():
        if len(found) > 1:
            yield f"version {version}: {len(found)} different states were installed"
    for seen in sorted(history.installed, key=lambda seen: seen.at):
        if seen.version < reached.get(seen.module, 0):
            yield f"{_describe_state(seen)}: went back from version {reached[seen.module]}"
        reached[seen.module] = seen.version
        before = tokens.get(seen.version - 1, set())
        if seen.version > 0 and before and seen.predecessor not in before:
            yield f"{_describe_state(seen)}: its predecessor is not a state of version {seen.version - 1}"


def _describe_state(seen: InstalledState) -> str:
    return f"{seen.module} at {seen.at:.3f} with version {seen.version}"
