"""Remembers the outcome of every change, and decides which values a later read may return.

An *item* is one thing that can be changed and read by itself, such as an alias or the state of a key. Two rules keep
the verdict exact without searching for a linearization:

- An item is changed again only after a check has read it, so that no change can hide the loss of an earlier one.
- A change that got no definite answer may take effect at any later time, or never. Its item may have either value from
  then on, and is never changed again.
"""

from dataclasses import dataclass
from enum import StrEnum

ABSENT = "absent"
"""The value of an item that does not exist."""


class Outcome(StrEnum):
    """What a client knows about a change."""

    ACKNOWLEDGED = "acknowledged"
    REJECTED = "rejected"
    INDETERMINATE = "indeterminate"


@dataclass(frozen=True)
class Item:
    """One thing that can be changed and read by itself."""

    kind: str
    key_id: str
    """Empty for an alias, which can move between keys."""
    name: str = ""

    def __str__(self) -> str:
        return " ".join(filter(None, (self.kind, self.key_id, self.name[:48])))


@dataclass(frozen=True)
class Change:
    """A request that gives an item a value."""

    item: Item
    value: str
    description: str
    """Which operation was sent where and when, for the report."""


@dataclass
class _Expectation:
    value: str
    source: str
    """The description of the change that set the value."""
    indeterminate_value: str | None = None


class Checker:
    """The expected values of all items. Not thread-safe."""

    def __init__(self) -> None:
        self._expectations: dict[Item, _Expectation] = {}
        self._unchecked: set[Item] = set()

    def list_items(self) -> list[Item]:
        """Return all items."""
        return list(self._expectations)

    def list_unchecked_items(self) -> list[Item]:
        """Return the items that were changed since the last check, or may have been."""
        return [item for item in self._expectations if item in self._unchecked]

    def list_changeable_items(self, kind: str) -> dict[Item, str]:
        """Return the items of a kind that may be changed now, with their values."""
        return {
            item: expectation.value
            for item, expectation in self._expectations.items()
            if item.kind == kind and self.is_changeable(item)
        }

    def is_changeable(self, item: Item) -> bool:
        """Whether an item is new, or its last change has a definite outcome and has been checked."""
        expectation = self._expectations.get(item)
        return expectation is None or (item not in self._unchecked and expectation.indeterminate_value is None)

    def begin(self, change: Change) -> None:
        """Record that a change is being sent. It counts as indeterminate until ``finish``."""
        assert self.is_changeable(change.item), f"the last change of {change.item} is unchecked or indeterminate"
        expectation = self._expectations.setdefault(change.item, _Expectation(ABSENT, "never created"))
        expectation.indeterminate_value = change.value
        self._unchecked.add(change.item)

    def finish(self, change: Change, outcome: Outcome) -> None:
        """Record the outcome of a change that has begun."""
        if outcome == Outcome.ACKNOWLEDGED:
            self._expectations[change.item] = _Expectation(change.value, change.description)
        elif outcome == Outcome.REJECTED:
            self._expectations[change.item].indeterminate_value = None

    def find_violation(self, item: Item, observed: str) -> str | None:
        """Return what is wrong with the value that a read returned, or None if it is allowed."""
        expectation = self._expectations[item]
        if observed in {expectation.value, expectation.indeterminate_value}:
            return None
        return f"{item} is {observed!r}, expected {expectation.value!r} ({expectation.source})"

    def mark_checked(self) -> None:
        """Allow new changes, after all unchecked items have been read."""
        self._unchecked.clear()
