"""How an honest coordinator and a quorum get a change installed from any state of a domain."""

from dataclasses import replace
from functools import cache
from typing import Final

from tests.model.no_fork import Abandonment, Case, Domain, NoForkModel, Token

LAST_TOKEN_NAME: Final = "z"
"""The name of the final token, which no module has seen before."""


class DomainBlockedError(AssertionError):
    """No change can be installed any more."""


def drive_to_agreement(case: Case, state: Domain) -> tuple[str, ...]:
    """Return the actions after which all remaining modules have the same token; raises Frozen if one is refused."""
    return _HonestCoordinator(case, state).run()


@cache
def make_model_with_last_token(case: Case, destroyed: str) -> NoForkModel:
    """Return the model with another token, which removes the destroyed module, and an abandonment of each other."""
    last = Token(LAST_TOKEN_NAME, case.members.replace(destroyed, "") if destroyed else case.members, lost=destroyed)
    abandonments = tuple(Abandonment(token, destroyed) for token in range(len(case.tokens)))
    return NoForkModel(replace(case, tokens=(*case.tokens, last), abandons=(*case.abandons, *abandonments)))


class _HonestCoordinator:
    def __init__(self, case: Case, state: Domain) -> None:
        self._last = len(case.tokens)
        self._offset = len(case.abandons)
        self._model = make_model_with_last_token(case, case.modules[state.destroyed] if state.destroyed >= 0 else "")
        self._state = state._replace(signatures=(*state.signatures, self._model.case.tokens[-1].signatures))
        self._living = [module for module in range(len(self._model.modules)) if module != state.destroyed]
        self._steps: list[str] = []

    def run(self) -> tuple[str, ...]:
        """Install a token that some module has installed or all have promised; otherwise abandon and start over."""
        token = self._find_installed_token()
        if token is None:
            token = self._find_installable_token()
        if token is None:
            self._abandon()
            token = self._last
            self._promise(token)
        self._install_everywhere(token)
        return tuple(self._steps)

    def _find_installed_token(self) -> int | None:
        found = {self._state.locals[module].installed for module in self._living} - {-1}
        return found.pop() if found else None

    def _find_installable_token(self) -> int | None:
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
                    self._perform("release", module, abandon)
            if not self._model.is_abandoned(self._state, token):
                raise DomainBlockedError(f"token {token} is bound and neither installed nor dead after {self._steps}")

    def _promise(self, token: int) -> None:
        for module in self._model.promisers[token]:
            self._perform("promise", module, token)

    def _install_everywhere(self, token: int) -> None:
        waiting = [candidate for candidate in self._living if candidate in self._model.concerned[token]]
        waiting = [candidate for candidate in waiting if self._state.locals[candidate].installed != token]
        # a module that released the token installs it only after another has
        while waiting:
            ready = [
                candidate for candidate in waiting if self._model.install(self._state, candidate, token) is not None
            ]
            if not ready:
                raise DomainBlockedError(
                    f"token {token} is installed by some and refused by {waiting} after {self._steps}"
                )
            self._perform("install", ready[0], token)
            waiting.remove(ready[0])

    def _perform(self, action: str, module: int, argument: int) -> None:
        does = {"promise": self._model.promise, "release": self._model.release, "install": self._model.install}[action]
        after = does(self._state, module, argument)
        if after is None:
            if action == "install" or module == self._state.destroyed:
                raise DomainBlockedError(f"{action} {module} {argument} is refused after {self._steps}")
            return
        self._steps.append(f"{action} {module} {argument}")
        self._state = after
