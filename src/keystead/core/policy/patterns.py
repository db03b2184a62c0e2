"""Wildcard patterns: ``*`` matches any number of characters, ``?`` exactly one (``spec/policy.md``, Patterns).

Matching takes linear time, without backtracking: a pattern is split at each ``*``, and the leftmost occurrence of each
piece is always a correct choice. Pieces with ``?`` are searched by the shift-and algorithm (Baeza-Yates and Gonnet,
1992), which takes one step of integer arithmetic per character. The work is charged to the decision's budget.
"""

from collections.abc import Callable, Iterator, Sequence
from enum import Enum
from typing import Final, TypeAlias

from keystead.core.policy.budget import PolicyEvaluationBudget

Matcher: TypeAlias = Callable[[str, PolicyEvaluationBudget], bool]
_CHARACTERS_PER_UNIT_OF_CPU_COST: Final = 64
"""Scanning this many characters in a plain substring search costs one step of the evaluation budget."""
_BITS_PROCESSED_PER_CPU_STEP: Final = 1024
"""Integer arithmetic on this many bits costs one step of the evaluation budget."""


class Wildcard(Enum):
    """A wildcard in a pattern."""

    ONE = "?"
    MANY = "*"


PatternPart: TypeAlias = str | Wildcard

_WILDCARDS: Final = {wild.value: wild for wild in Wildcard}


def match_anything(_text: str, _budget: PolicyEvaluationBudget) -> bool:
    """Match every string."""
    return True


def parse_pattern(text: str) -> tuple[PatternPart, ...]:
    """Split a pattern into literal strings and wildcards."""
    return tuple(_iter_pattern_parts(text))


def _iter_pattern_parts(text: str) -> Iterator[PatternPart]:
    start = 0
    for position, character in enumerate(text):
        if character in _WILDCARDS:
            if position > start:
                yield text[start:position]
            yield _WILDCARDS[character]
            start = position + 1
    if start < len(text):
        yield text[start:]


def compile_matcher(parts: Sequence[PatternPart]) -> Matcher:
    """Compile a pattern to a function that tests whether a whole string matches it."""
    pieces = [_PatternPiece(run) for run in _split_at_stars(parts)]
    first, last = pieces[0], pieces[-1]
    if len(pieces) == 1:
        return first.matches_whole
    middle = [piece for piece in pieces[1:-1] if piece.size]
    if not (middle or first.size or last.size):
        return match_anything
    min_length = sum(piece.size for piece in pieces)
    prefix_and_suffix_steps = first.comparison_cost + last.comparison_cost

    def match(text: str, budget: PolicyEvaluationBudget) -> bool:
        end = len(text) - last.size
        if len(text) < min_length:
            budget.spend(2)
            return False
        budget.spend(prefix_and_suffix_steps)
        if not (first.matches_at(text, 0) and last.matches_at(text, end)):
            return False
        position = first.size
        for piece in middle:
            found = piece.find(text, position, end, budget)
            if found < 0:
                return False
            position = found + piece.size
        return True

    return match


def _split_at_stars(parts: Sequence[PatternPart]) -> list[list[PatternPart]]:
    runs: list[list[PatternPart]] = [[]]
    for part in parts:
        if part is Wildcard.MANY:
            runs.append([])
        else:
            runs[-1].append(part)
    return runs


class _PatternPiece:
    """The part of a pattern between two ``*``."""

    __slots__ = ("_character_masks", "_literal", "_runs", "_wildcard_mask", "size")

    def __init__(self, parts: Sequence[PatternPart]) -> None:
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
    def comparison_cost(self) -> int:
        """The CPU cost, in evaluation steps, of comparing this piece of the pattern with a string at one offset."""
        return 4 + len(self._runs)

    def matches_whole(self, text: str, budget: PolicyEvaluationBudget) -> bool:
        budget.spend(self.comparison_cost)
        return len(text) == self.size and self.matches_at(text, 0)

    def matches_at(self, text: str, position: int) -> bool:
        return all(text.startswith(run, position + offset) for offset, run in self._runs)

    def find(self, text: str, start: int, end: int, budget: PolicyEvaluationBudget) -> int:
        """Return the leftmost position of this piece within ``text[start:end]``, or -1."""
        if self._literal is not None:
            budget.spend(1 + (end - start) // _CHARACTERS_PER_UNIT_OF_CPU_COST)
            return text.find(self._literal, start, end)
        if self._character_masks is None:
            budget.spend(self.size * (1 + self.size // _BITS_PROCESSED_PER_CPU_STEP))
            self._character_masks = self._build_character_masks()
        budget.spend((end - start) * (1 + self.size // _BITS_PROCESSED_PER_CPU_STEP))
        seen, found = 0, 1 << (self.size - 1)
        for position in range(start, end):
            seen = (seen << 1 | 1) & (self._character_masks.get(text[position], 0) | self._wildcard_mask)
            if seen & found:
                return position - self.size + 1
        return -1

    def _build_character_masks(self) -> dict[str, int]:
        """Map each literal character in this part of the pattern to a bit mask of the positions where it occurs."""
        marks: dict[str, int] = {}
        for offset, run in self._runs:
            for position, character in enumerate(run, offset):
                marks[character] = marks.get(character, 0) | 1 << position
        return marks
