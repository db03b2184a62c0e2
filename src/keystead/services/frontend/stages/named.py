"""Resolves the principals named in requests and responses, through the authentication service.

Before a module executes a request, this finds out which principals in a new policy or grant exist. Afterwards it
replaces unique IDs in the response with ARNs, because policies and grants are stored with unique IDs.
"""

from collections.abc import Collection
from typing import Final

from msgspec import json
from msgspec.structs import replace

from keystead.core.protocols.authentication import AuthenticationRequest
from keystead.core.protocols.proof import read_claims
from keystead.key_requests.admission import Admitted
from keystead.key_requests.execution import Executed
from keystead.services.frontend.ports import Authentication

_UNIQUE_IDS: Final = ("AIDA", "AROA")
"""For users, and for roles and their sessions."""


async def with_named(
    signed: AuthenticationRequest, admitted: Admitted, authentication: Authentication
) -> tuple[AuthenticationRequest, Admitted]:
    """Return the request with a new proof that lists which of its named principals exist.

    A request that names no principal is returned unchanged. Raises the same errors as ``Authenticator.authenticate``.
    """
    named = admitted.operation.named_principals(admitted.request)
    if not named:
        return signed, admitted
    signed = _naming(signed, named)
    return signed, replace(admitted, authenticated=await authentication.authenticate(signed))


async def with_arns(
    signed: AuthenticationRequest, admitted: Admitted, executed: Executed, authentication: Authentication
) -> Executed:
    """Return the outcome with ARNs in place of unique IDs. The IDs of deleted principals remain.

    Raises the same errors as ``Authenticator.authenticate``.
    """
    shown, outcome = admitted.operation.rename_principals, executed.outcome
    if shown is None or outcome.code:
        return executed
    answer, ids = json.decode(outcome.body), set[str]()

    def note(name: str) -> str:
        if name.startswith(_UNIQUE_IDS):
            ids.add(name)
        return name

    shown(answer, note)
    if not ids:
        return executed
    proof = (await authentication.authenticate(_naming(signed, ids))).proof
    arns = {unique_id: arn for arn, unique_id in read_claims(proof).existing.items()}
    return Executed(replace(outcome, body=json.encode(shown(answer, lambda name: arns.get(name, name)))))


def _naming(signed: AuthenticationRequest, principals: Collection[str]) -> AuthenticationRequest:
    return replace(signed, named=tuple(sorted(principals)))
