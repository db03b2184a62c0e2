"""Wildcard patterns: ``*`` matches any number of characters, ``?`` exactly one (``spec/policy.md``, Patterns).

Matching takes linear time, without backtracking: a pattern is split at each ``*``, and the leftmost occurrence of each
piece is always a correct choice. Pieces with ``?`` are searched by the shift-and algorithm (Baeza-Yates and Gonnet,
1992), which takes one step of integer arithmetic per character. The work is charged to the decision's budget.
"""

from collections.abc import Callable, Iterator, Sequence
from enum import Enum
from typing import Final, TypeAlias

from keystead.core.policy.budget import Budget

Matcher: TypeAlias = Callable[[str, Budget], bool]
_CHARACTERS: Final = 64
"""Number of characters that a plain substring search scans in one step."""
_BITS: Final = 1024
"""Number of bits that integer arithmetic processes in one step."""


class Wild(Enum):
    """A wildcard in a pattern."""

    ONE = "?"
    MANY = "*"


Part: TypeAlias = str | Wild

_WILD: Final = {wild.value: wild for wild in Wild}


def anything(_text: str, _budget: Budget) -> bool:
    """Match every string."""
    return True


def pattern(text: str) -> tuple[Part, ...]:
    """Split a pattern into literal strings and wildcards."""
    return tuple(_parts(text))


def _parts(text: str) -> Iterator[Part]:
    start = 0
    for place, character in enumerate(text):
        if character in _WILD:
            if place > start:
                yield text[start:place]
            yield _WILD[character]
            start = place + 1
    if start < len(text):
        yield text[start:]


def matcher(parts: Sequence[Part]) -> Matcher:
    """Compile a pattern to a function that tests whether a whole string matches it."""
    pieces = [_Piece(run) for run in _cut(parts)]
    first, last = pieces[0], pieces[-1]
    if len(pieces) == 1:
        return first.is_all_of
    middle = [piece for piece in pieces[1:-1] if piece.size]
    if not (middle or first.size or last.size):
        return anything
    least = sum(piece.size for piece in pieces)
    ends = first.steps + last.steps

    def match(text: str, budget: Budget) -> bool:
        end = len(text) - last.size
        if len(text) < least:
            budget.spend(2)
            return False
        budget.spend(ends)
        if not (first.is_at(text, 0) and last.is_at(text, end)):
            return False
        place = first.size
        for piece in middle:
            found = piece.find(text, place, end, budget)
            if found < 0:
                return False
            place = found + piece.size
        return True

    return match


def _cut(parts: Sequence[Part]) -> list[list[Part]]:
    runs: list[list[Part]] = [[]]
    for part in parts:
        if part is Wild.MANY:
            runs.append([])
        else:
            runs[-1].append(part)
    return runs


class _Piece:
    """The part of a pattern between two ``*``."""

    __slots__ = ("_character_masks", "_literal", "_runs", "_wildcard_mask", "size")

    def __init__(self, parts: Sequence[Part]) -> None:
        self._runs: list[tuple[int, str]] = []
        self._character_masks: dict[str, int] | None = None
        self._wildcard_mask = 0
        self.size = 0
        for part in parts:
            if isinstance(part, str):
                self._runs.append((self.size, part))
                self.size += len(part)
            else:
                self._wildcard_mask |= 1 << self.size
                self.size += 1
        self._literal = "".join(run for _, run in self._runs) if not self._wildcard_mask else None

    @property
    def steps(self) -> int:
        """The cost of comparing the piece at one position."""
        return 4 + len(self._runs)

    def is_all_of(self, text: str, budget: Budget) -> bool:
        budget.spend(self.steps)
        return len(text) == self.size and self.is_at(text, 0)

    def is_at(self, text: str, place: int) -> bool:
        return all(text.startswith(run, place + offset) for offset, run in self._runs)

    def find(self, text: str, start: int, end: int, budget: Budget) -> int:
        """Return the leftmost position of this piece within ``text[start:end]``, or -1."""
        if self._literal is not None:
            budget.spend(1 + (end - start) // _CHARACTERS)
            return text.find(self._literal, start, end)
        if self._character_masks is None:
            budget.spend(self.size * (1 + self.size // _BITS))
            self._character_masks = self._marked()
        budget.spend((end - start) * (1 + self.size // _BITS))
        seen, found = 0, 1 << (self.size - 1)
        for place in range(start, end):
            seen = (seen << 1 | 1) & (self._character_masks.get(text[place], 0) | self._wildcard_mask)
            if seen & found:
                return place - self.size + 1
        return -1

    def _marked(self) -> dict[str, int]:
        """Return the positions of each character in the piece, as bit masks."""
        marks: dict[str, int] = {}
        for offset, run in self._runs:
            for place, character in enumerate(run, offset):
                marks[character] = marks.get(character, 0) | 1 << place
        return marks
