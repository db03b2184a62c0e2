"""Finds the entries that differ between two versions of a long tuple, such as the identities of the identity store.

Most changes add, replace or remove one entry. Indexes, sizes and encodings are updated for that entry alone, because
Python code that visited every entry would compete for the interpreter lock with the thread that authenticates KMS
requests.
"""

from collections.abc import Callable, Iterable, Sequence
from itertools import compress, count, repeat
from operator import indexOf, is_, is_not
from typing import NamedTuple


class TupleDiff[Entry](NamedTuple):
    """The replacement of one contiguous range of entries.

    If two distant entries change, the unchanged entries between them appear in both ``removed`` and ``added``.
    """

    start: int
    removed: tuple[Entry, ...]
    added: tuple[Entry, ...]

    def apply_to_tuple[Value](self, values: tuple[Value, ...], compute: Callable[[Entry], Value]) -> tuple[Value, ...]:
        """Apply this diff to ``values``, which has one value for each element of the old tuple.

        Returns a new tuple, in which ``compute`` supplies the value for each added element.
        """
        return values[: self.start] + tuple(map(compute, self.added)) + values[self.start + len(self.removed) :]

    def apply_to_dict[Key, Value](
        self, table: dict[Key, Value], list_items: Callable[[Entry], Iterable[tuple[Key, Value]]]
    ) -> dict[Key, Value]:
        """Apply this diff to a dictionary that was built from the old tuple, and return the updated copy.

        ``list_items`` returns the dictionary items for one element of the tuple. No two elements may have the same
        dictionary key.
        """
        updated = table.copy() if self.removed or self.added else table
        for entry in self.removed:
            for key, _ in list_items(entry):
                updated.pop(key, None)
        for entry in self.added:
            updated.update(list_items(entry))
        return updated

    def apply_to_totals[Key](self, totals: dict[Key, int], weigh: Callable[[Entry], tuple[Key, int]]) -> dict[Key, int]:
        """Return a copy of ``totals`` with the removed elements subtracted and the added elements counted.

        ``weigh`` returns the dictionary key that an element counts toward, and the amount. Totals that become zero are
        dropped.
        """
        updated = totals.copy() if self.removed or self.added else totals
        for sign, entries in ((-1, self.removed), (1, self.added)):
            for key, amount in map(weigh, entries):
                if total := updated.pop(key, 0) + sign * amount:
                    updated[key] = total
        return updated


def diff_tuples[Entry](before: tuple[Entry, ...], after: tuple[Entry, ...]) -> TupleDiff[Entry]:
    """Return the range of entries that must be replaced to turn ``before`` into ``after``.

    Entries are compared with ``is``, so an equal copy counts as changed.
    """
    if before is after:
        return TupleDiff(0, (), ())
    start = _measure_common_prefix(before, after)
    old_rest, new_rest = before[start:], after[start:]
    end = _measure_common_prefix(old_rest[::-1], new_rest[::-1])
    return TupleDiff(start, old_rest[: len(old_rest) - end], new_rest[: len(new_rest) - end])


def find_index_in_tuple[Entry](entries: tuple[Entry, ...], entry: Entry) -> int:
    """Return the index of ``entry`` like ``tuple.index``, but compare with ``is``; raises ValueError.

    Avoids a Python loop for speed.
    """
    return indexOf(map(is_, entries, repeat(entry)), True)  # noqa: FBT003 - the value to search for


def _measure_common_prefix(first: Sequence[object], second: Sequence[object]) -> int:
    """Count the leading elements that two sequences have in common, comparing with ``is``.

    Avoids a Python loop for speed.
    """
    return next(compress(count(), map(is_not, first, second, strict=False)), min(len(first), len(second)))
