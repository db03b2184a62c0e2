"""A linearizability check: whether concurrent calls had the effect of some sequential execution.

The search tries every order in which no call precedes one that ended before it began. A call without a response may
have taken effect at any time after it began, or not at all.
"""

from collections.abc import Callable, Hashable, Sequence
from math import inf

import msgspec


class ImpossibleResponseError(Exception):
    """The call cannot have had this response in this state."""


class Call(msgspec.Struct, frozen=True):
    """A call with its response, start time and end time."""

    began: float
    what: tuple[str, ...]
    ended: float = inf
    answer: Hashable = None
    """None until there is a response."""


def is_linearizable[State: Hashable](
    calls: Sequence[Call], first: State, after: Callable[[State, Call], State]
) -> bool:
    """Whether the calls can have happened one after the other.

    ``after`` returns the next state or raises Impossible.
    """
    tried: set[tuple[frozenset[int], State]] = set()
    left: list[tuple[frozenset[int], State]] = [(frozenset(range(len(calls))), first)]
    while left:
        position = left.pop()
        if position in tried:
            continue
        tried.add(position)
        open_calls, state = position
        if all(calls[index].answer is None for index in open_calls):
            return True
        latest = min(calls[index].ended for index in open_calls)
        for index in open_calls:
            if calls[index].began <= latest:
                try:
                    left.append((open_calls - {index}, after(state, calls[index])))
                except ImpossibleResponseError:
                    continue
    return False
