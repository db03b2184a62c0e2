"""Checks a history against the invariants that hold whatever fails.

An invariant for which nothing was recorded is reported as not recorded, never as holding. ``Report.require`` names
those that must have been checked.

I1 no lost key; I2 no resurrection; I3 right key; I4 no plaintext key outside a module; I5 quorum; I6 no fork;
I7 no unaudited use; I8 nonce uniqueness; I9 no use of a closed key
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from tests.simulators.checks import calls, domain, secrecy
from tests.simulators.checks.timeline import Timeline, is_closing_call
from tests.simulators.history import History


@dataclass(frozen=True, slots=True)
class Violation:
    """One violation of an invariant."""

    invariant: str
    what: str


@dataclass(frozen=True, slots=True)
class Report:
    """The result of the check."""

    violations: tuple[Violation, ...]
    not_recorded: tuple[str, ...]
    """Invariants that this history cannot show, because nothing about them was recorded."""

    def require(self, *shown: str) -> None:
        """Raise AssertionError unless nothing was violated and these invariants were checked."""
        missing = sorted(set(shown) & set(self.not_recorded))
        assert not self.violations, str(self)
        assert not missing, f"{self} (required: {', '.join(shown)})"

    def __str__(self) -> str:
        """Return one violation per line, then the invariants that were not recorded."""
        lines = [f"{violation.invariant}: {violation.what}" for violation in self.violations[:20]]
        lines += [f"{invariant}: not recorded" for invariant in self.not_recorded]
        return "\n".join([f"{len(self.violations)} violations", *lines])


Check = Callable[[History, Timeline], Iterator[str]]

CHECKS: dict[str, tuple[Callable[[History], bool], Check]] = {
    "I1": (lambda history: history.closing is not None, calls.find_lost_keys),
    "I2": (lambda history: bool(history.ended), calls.find_resurrected_keys),
    "I3": (lambda history: bool(history.calls), calls.find_wrong_responses),
    "I4": (lambda history: bool(history.secrets and history.exposures), secrecy.find_exposed_secrets),
    "I5": (lambda history: bool(history.installed), domain.find_states_without_quorum),
    "I6": (lambda history: bool(history.installed), domain.find_forks),
    "I7": (lambda history: history.audit is not None, calls.find_unaudited_calls),
    "I8": (lambda history: bool(history.sealings), secrecy.find_repeated_nonces),
    "I9": (lambda history: any(map(is_closing_call, history.calls)), calls.find_uses_of_closed_keys),
}
"""For each invariant: whether a history has the data to check it, and the function that finds violations."""


def check_invariants(history: History, *, staleness: float = 0.0) -> Report:
    """Return every violation in a history.

    For ``staleness`` seconds after a key was closed or opened, another front end may still respond from its cache.
    """
    timeline = Timeline(history, staleness)
    violations = [
        Violation(invariant, what) for invariant, (_, check) in CHECKS.items() for what in check(history, timeline)
    ]
    absent = [invariant for invariant, (recorded, _) in CHECKS.items() if not recorded(history)]
    return Report(tuple(violations), tuple(absent))
