"""Judges a domain's history by its size (``docs/how-to/bound-the-history.md``)."""

from collections.abc import Collection
from typing import Final

import msgspec

from keystead.core.domain import lineage
from keystead.core.domain.state import DomainState

MAX_HISTORY_BYTES: Final = 128 * 1024 * 1024
"""The first limit: the chart's default memory is meant for a history of this size."""
MAX_DROPPED_KEYS: Final = 13_000
"""Every token lists them, and would soon afterwards exceed ``encoding.MAX_READ_CALLS_PER_CBOR_DOCUMENT``."""
_MAX_GROWING_FRACTION: Final = 1 / 4
_NEAR_LIMIT_FRACTION: Final = 7 / 8


class HistorySize(msgspec.Struct, frozen=True):
    """The size of the tokens and promises that every host and backup holds."""

    total_bytes: int
    growing_bytes: int
    """The part that each rotation enlarges: all of an unbounded history, or else what later drops will prune."""
    dropped_keys: int

    @property
    def needs_pruning(self) -> bool:
        """Whether the operators must act: bound the history or, if it is bounded, drop the retired domain keys."""
        return self.growing_bytes >= MAX_HISTORY_BYTES * _MAX_GROWING_FRACTION

    @property
    def has_large_permanent_part(self) -> bool:
        """Whether the history could come near its limit before it needs pruning."""
        permanent_bytes = self.total_bytes - self.growing_bytes
        return permanent_bytes >= MAX_HISTORY_BYTES * (_NEAR_LIMIT_FRACTION - _MAX_GROWING_FRACTION)

    @property
    def has_few_drops_left(self) -> bool:
        """Whether the remaining drops should be kept for erasures."""
        return self.dropped_keys >= MAX_DROPPED_KEYS * _NEAR_LIMIT_FRACTION

    @property
    def pauses_automatic_rotation(self) -> bool:
        """Whether a limit is near. ``status --check`` fails whenever this is true."""
        is_near_limit = self.total_bytes >= MAX_HISTORY_BYTES * _NEAR_LIMIT_FRACTION
        return (is_near_limit and self.needs_pruning) or self.has_few_drops_left


def measure_history(state: DomainState, documents: Collection[tuple[int, int]]) -> HistorySize:
    """Add up the documents that lead to this state, each given by its version and its size in bytes."""
    changes = state.lineage.authority_changes
    total = sum(size for _, size in documents)
    permanent = sum(size for version, size in documents if changes and lineage.is_permanent(changes, version))
    return HistorySize(total, total - permanent, len(state.dropped))
