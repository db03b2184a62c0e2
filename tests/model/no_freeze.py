"""How an honest coordinator and a quorum get a change installed from any state of a domain."""

from dataclasses import replace
from functools import cache
from typing import Final

from tests.model.no_fork import Abandon, Case, Domain, NoFork, Token

ADDED: Final = "z"
"""The name of the final token, which no module has seen before."""


class Frozen(AssertionError):
    """No change can be installed any more."""


def ended(case: Case, state: Domain) -> tuple[str, ...]:
    """Return the actions after which all remaining modules have the same token; raises Frozen if one is refused."""
    return _Ending(case, state).run()


@cache
def with_last_token(case: Case, destroyed: str) -> NoFork:
    """Return the model with another token, which removes the destroyed module, and an abandonment of each other."""
    last = Token(ADDED, case.members.replace(destroyed, "") if destroyed else case.members, lost=destroyed)
    asked = tuple(Abandon(token, destroyed) for token in range(len(case.tokens)))
    return NoFork(replace(case, tokens=(*case.tokens, last), abandons=(*case.abandons, *asked)))


class _Ending:
    def __init__(self, case: Case, state: Domain) -> None:
        self._last = len(case.tokens)
        self._offset = len(case.abandons)
        self._model = with_last_token(case, case.modules[state.destroyed] if state.destroyed >= 0 else "")
        self._state = state._replace(signatures=(*state.signatures, self._model.case.tokens[-1].signatures))
        self._living = [module for module in range(len(self._model.modules)) if module != state.destroyed]
        self._steps: list[str] = []

    def run(self) -> tuple[str, ...]:
        """Install a token that some module has installed or all have promised; otherwise abandon and start over."""
        token = self._installed()
        if token is None:
            token = self._installable()
        if token is None:
            self._abandon()
            token = self._last
            self._promise(token)
        self._spread(token)
        return tuple(self._steps)

    def _installed(self) -> int | None:
        found = {self._state.locals[module].installed for module in self._living} - {-1}
        return found.pop() if found else None

    def _installable(self) -> int | None:
        for token in range(self._last):
            for module in self._living:
                if self._model.install(self._state, module, token) is not None:
                    return token
        return None

    def _abandon(self) -> None:
        for token in sorted({self._state.locals[module].promised for module in self._living} - {-1}):
            abandon = self._offset + token
            for module in self._living:
                if module in self._model.concerned[token]:
                    self._take("release", module, abandon)
            if not self._model.is_abandoned(self._state, token):
                raise Frozen(f"token {token} is bound and neither installed nor dead after {self._steps}")

    def _promise(self, token: int) -> None:
        for module in self._model.promisers[token]:
            self._take("promise", module, token)

    def _spread(self, token: int) -> None:
        waiting = [one for one in self._living if one in self._model.concerned[token]]
        waiting = [one for one in waiting if self._state.locals[one].installed != token]
        # a module that released the token installs it only after another has
        while waiting:
            ready = [one for one in waiting if self._model.install(self._state, one, token) is not None]
            if not ready:
                raise Frozen(f"token {token} is installed by some and refused by {waiting} after {self._steps}")
            self._take("install", ready[0], token)
            waiting.remove(ready[0])

    def _take(self, action: str, module: int, argument: int) -> None:
        does = {"promise": self._model.promise, "release": self._model.release, "install": self._model.install}[action]
        after = does(self._state, module, argument)
        if after is None:
            if action == "install" or module == self._state.destroyed:
                raise Frozen(f"{action} {module} {argument} is refused after {self._steps}")
            return
        self._steps.append(f"{action} {module} {argument}")
        self._state = after
