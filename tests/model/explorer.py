"""Explores every reachable state of a model breadth first, so that a counterexample is as short as possible."""

from collections.abc import Callable, Hashable, Iterable, Iterator
from dataclasses import dataclass
from typing import Protocol


class Model[State: Hashable](Protocol):
    """A model: actions on states, as pure functions."""

    def make_initial_state(self) -> State:
        """Return the initial state."""

    def list_steps(self, state: State) -> Iterator[tuple[str, State]]:
        """Return the name of each possible action, and the state after it."""

    def find_violations(self, state: State) -> Iterator[str]:
        """Return the violated invariants of a state."""


class InvariantViolation(AssertionError):
    """An invariant is violated; ``trace`` is a shortest sequence of actions that leads there."""

    def __init__(self, what: str, trace: tuple[str, ...]) -> None:
        super().__init__("\n  ".join([what, *trace]))
        self.what = what
        self.trace = trace


class TooManyStates(AssertionError):
    """The model has more states than the limit, so the result is inconclusive."""


@dataclass(frozen=True)
class StateSpace[State: Hashable]:
    """All reachable states, each with its predecessor and the action between them."""

    reached: dict[State, tuple[State, str] | None]

    def trace(self, state: State) -> tuple[str, ...]:
        """Return the actions that lead to a state."""
        names = []
        while (step := self.reached[state]) is not None:
            state, name = step
            names.append(name)
        return tuple(reversed(names))

    def list_action_kinds(self) -> frozenset[str]:
        """Return the kinds of actions that first reached some state."""
        return frozenset(step[1].split(" ", 1)[0] for step in self.reached.values() if step is not None)


def explore[State: Hashable](
    model: Model[State], limit: int, canonical: Callable[[State], State] = lambda state: state
) -> StateSpace[State]:
    """Return all reachable states; raises InvariantViolation, or TooManyStates beyond ``limit``.

    ``canonical`` maps states that differ only in names to one of them.
    """
    first = canonical(model.make_initial_state())
    explored = StateSpace[State]({first: None})
    layer: Iterable[State] = [first]
    while layer:
        following = []
        for state in layer:
            for what in model.find_violations(state):
                raise InvariantViolation(what, explored.trace(state))
            for name, after in model.list_steps(state):
                reached = canonical(after)
                if reached not in explored.reached:
                    explored.reached[reached] = (state, name)
                    following.append(reached)
        if len(explored.reached) > limit:
            raise TooManyStates(f"more than {limit} states")
        layer = following
    return explored


def find_stuck_state[State: Hashable](
    model: Model[State], explored: StateSpace[State], done: Callable[[State], bool]
) -> State | None:
    """Return a reachable state from which no ``done`` state can be reached, or None."""
    before: dict[State, list[State]] = {}
    for state in explored.reached:
        for _, after in model.list_steps(state):
            before.setdefault(after, []).append(state)
    ending = {state for state in explored.reached if done(state)}
    waiting = list(ending)
    while waiting:
        for state in before.get(waiting.pop(), ()):
            if state not in ending:
                ending.add(state)
                waiting.append(state)
    return next((state for state in explored.reached if state not in ending), None)
