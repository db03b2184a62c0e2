"""A model of skipping: can a reader reach a state that no quorum approved, leave its branch, or get stuck?

The attacker has all modules and the coordinator, so it can make and promise any token. It lacks only the quorum, which
signs requests for installed tokens alone. One old backup may be restored, which forks the domain.
"""

from dataclasses import dataclass
from itertools import product
from typing import NamedTuple

STEP, DROP, CHANGE = "step", "drop", "change"
"""A step of a rotation, which the coordinator may sign, a drop, and a change of authority."""


@dataclass(frozen=True)
class Guards:
    """The rules of skipping and pruning; tests remove one at a time."""

    successor_needs_quorum: bool = True
    base_has_same_authority: bool = True
    base_is_on_same_branch: bool = True
    changes_are_kept: bool = True
    bases_are_kept: bool = True


class Token(NamedTuple):
    history: tuple[tuple[str, int], ...] = ()
    """The kind and branch of each change that the state claims."""
    is_forged: bool = False
    attacker_is_quorum: bool = False

    def select(self, *kinds):
        return [(version, *change) for version, change in enumerate(self.history, 1) if change[0] in kinds]

    @property
    def authority(self):
        return [version for version, *_ in self.select(CHANGE)], self.attacker_is_quorum

    def descends_from(self, earlier):
        known = earlier.select(DROP, CHANGE)
        return self.select(DROP, CHANGE)[: len(known)] == known


class State(NamedTuple):
    newest: Token = Token()
    branch: int = 0
    reader: Token = Token()
    has_left_branch: bool = False


class CheckpointModel:
    def __init__(self, guards, versions):
        self.guards = guards
        self.versions = versions

    def make_initial_state(self):
        return State()

    def list_steps(self, state):
        history = state.newest.history
        for kind in (STEP, DROP, CHANGE) if len(history) < self.versions else ():
            yield f"install {kind}", state._replace(newest=Token((*history, (kind, state.branch))))
        for version in () if state.branch else range(len(history)):
            yield f"restore {version}", state._replace(newest=Token(history[:version]), branch=1)
        for base, token in (*self._list_installed(history), *self._list_forged(state.reader)):
            if self._accepts(state.reader, base, token):
                has_left = not token.descends_from(state.reader)
                yield f"read {token}", state._replace(reader=token, has_left_branch=has_left)

    def find_violations(self, state):
        if state.reader.is_forged:
            yield "a reader accepts a forged state"
        elif state.has_left_branch:
            yield "a reader forgets a drop or a change"
        elif not state.branch and self._read_kept_tokens(state) != state.newest:
            yield "a reader is stuck"

    def _list_installed(self, history):
        return [(Token(history[:version]), Token(history[: version + 1])) for version in range(len(history))]

    def _list_forged(self, reader):
        for kind, attacker_is_quorum in product((STEP, DROP), (False, True)):
            base = Token((*reader.history, (DROP, 0)), is_forged=True, attacker_is_quorum=attacker_is_quorum)
            if kind == STEP or attacker_is_quorum:
                yield base, base._replace(history=(*base.history, (kind, 0)))

    def _accepts(self, reader, base, token):
        kind, _ = token.history[-1]
        return base == reader or (
            len(base.history) > len(reader.history)
            and (kind != STEP or not self.guards.successor_needs_quorum)
            and (base.authority == reader.authority or not self.guards.base_has_same_authority)
            and (base.descends_from(reader) or not self.guards.base_is_on_same_branch)
        )

    def _read_kept_tokens(self, state):
        drops = [version for version, *_ in state.newest.select(DROP)]
        kept = set(range(drops[-2] if len(drops) > 1 else 0, self.versions + 1))
        if self.guards.changes_are_kept:
            kept |= {version for version, *_ in state.newest.select(CHANGE)}
        if self.guards.bases_are_kept:
            kept |= {version - 1 for version in kept}
        reader = state.reader
        for base, token in self._list_installed(state.newest.history):
            is_stored = len(token.history) in kept and (base == reader or len(base.history) in kept)
            if is_stored and self._accepts(reader, base, token):
                reader = token
        return reader
