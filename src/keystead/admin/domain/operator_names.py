"""Explains how to replace an operator's key. A second operator of the same name would leave the old key in power."""

from collections.abc import Iterator, Sequence
from itertools import chain, count
from pathlib import Path
from typing import Final, NamedTuple

from keystead.admin.domain.documents import DomainDocumentLocation
from keystead.core.domain.quorum import RequestKind, iter_operators
from keystead.core.domain.state import DomainState, Operator
from keystead.errors import ForbiddenError
from keystead.host.advice import format_command
from keystead.primitives import presence

_MAX_NAME_CHARACTERS: Final = 64


class RequestPrefix(NamedTuple):
    """The options of the refused request, which the advised ones repeat."""

    source: DomainDocumentLocation
    sign_with: Sequence[Path]
    fingerprints: Sequence[str]
    yes: bool

    def format_request(self, *words: object) -> str:
        """Return a ``domain request`` command for the same domain, with the same signers."""
        location = {"--domain-directory": self.source.directory, "--domain": self.source.domain}
        options = [word for option, value in location.items() if value for word in (option, value)]
        signers = [word for key in self.sign_with for word in ("--sign-with", key)]
        return format_command("domain", "request", *options, *signers, *words)


def find_namesakes(state: DomainState, added: Operator) -> list[Operator]:
    """Return the other operators that have a name which this key does not have yet."""
    named = [operator for operator in state.operators if operator.name == added.name]
    return [] if any(operator.id == added.id for operator in named) else named


def build_taken_name_error(
    state: DomainState, added: Operator, public_key: str, namesakes: Sequence[Operator], request: RequestPrefix
) -> ForbiddenError:
    """Return the refusal, with the requests that put the new key in the place of the old ones."""
    steps = tuple(_list_replacement_steps(state, added, public_key, namesakes, request))
    return ForbiddenError(
        f"nothing was requested, because another key has the name {added.name}, and would keep its permissions",
        "to replace that key, have a quorum approve the requests above, one after the other; "
        "for a further operator, choose another name",
        details=steps,
    )


def _list_replacement_steps(
    state: DomainState, added: Operator, public_key: str, namesakes: Sequence[Operator], request: RequestPrefix
) -> Iterator[str]:
    # The old keys get other names, and not the new one, because a service belongs to its host by its name.
    former_names = dict(zip(namesakes, _iter_free_names(state, added.name), strict=False))
    for old, name in former_names.items():
        yield request.format_request("add-operator", name, old.public_key.to_line(), *_list_permission_options(old))
    checks = [word for fingerprint in request.fingerprints for word in ("--fingerprint", fingerprint)]
    checks += ["--yes"] if request.yes else []
    granting = _list_permission_options(added) or _list_permission_options(namesakes[0])
    yield request.format_request(*checks, "add-operator", added.name, public_key, *granting)
    in_rules = {signer for kind in RequestKind for signer in iter_operators(state.rules.get_rule(kind))}
    for old, name in former_names.items():
        if old.id in in_rules:
            if request.sign_with:  # a change of the rules also needs a quorum under the new ones
                signers = dict.fromkeys((*request.sign_with, _guess_private_key(public_key)))
                request = request._replace(sign_with=tuple(signers))
            yield request.format_request("change-rules", "--replace", f"{name}={added.name}")
        yield request.format_request("remove-operator", name)


def _list_permission_options(operator: Operator) -> list[str]:
    return [word for permission in operator.permissions for word in ("--permission", permission.name.lower())]


def _iter_free_names(state: DomainState, name: str) -> Iterator[str]:
    taken = {operator.name for operator in state.operators}
    prefixes = chain(["old"], (f"old{number}" for number in count(2)))
    candidates = (f"{prefix}-{name}"[:_MAX_NAME_CHARACTERS] for prefix in prefixes)
    return (candidate for candidate in candidates if candidate not in taken)


def _guess_private_key(public_key: str) -> Path:
    beside = Path(public_key.removesuffix(".pub"))
    return beside if public_key.endswith(".pub") and presence.exists(beside) else Path("NEW_PRIVATE_KEY")
