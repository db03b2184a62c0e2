"""Resolves the principals named in requests and responses, through the authentication service.

Before a module executes a request, this finds out which principals in a new policy or grant exist. Afterwards it
replaces unique IDs in the response with ARNs, because policies and grants are stored with unique IDs.
"""

from collections.abc import Collection
from typing import Final

from msgspec import json
from msgspec.structs import replace

from keystead.core.protocols.authentication import AuthenticationRequest
from keystead.core.protocols.proof import read_unverified_claims
from keystead.key_requests.admission import AdmittedRequest
from keystead.key_requests.execution import ExecutedRequest
from keystead.services.frontend.ports import Authenticator

_UNIQUE_ID_PREFIXES: Final = ("AIDA", "AROA")
"""For users, and for roles and their sessions."""


async def resolve_named_principals(
    signed: AuthenticationRequest, admitted: AdmittedRequest, authentication: Authenticator
) -> tuple[AuthenticationRequest, AdmittedRequest]:
    """Check with the authentication service whether the principals in a request's policy or grant exist.

    The request is authenticated again, and the new authentication proof tells the security module which principals
    exist. A request that names no principal is returned unchanged. Raises the same errors as
    ``Authenticator.authenticate``.
    """
    named = admitted.operation.named_principals(admitted.request)
    if not named:
        return signed, admitted
    signed = _add_named_principals(signed, named)
    return signed, replace(admitted, authenticated=await authentication.authenticate(signed))


async def replace_ids_with_arns(
    signed: AuthenticationRequest, admitted: AdmittedRequest, executed: ExecutedRequest, authentication: Authenticator
) -> ExecutedRequest:
    """Return the outcome with ARNs in place of unique IDs. The IDs of deleted principals remain.

    Raises the same errors as ``Authenticator.authenticate``.
    """
    rename_principals, outcome = admitted.operation.rename_principals, executed.outcome
    if rename_principals is None or outcome.code:
        return executed
    response, ids = json.decode(outcome.body), set[str]()

    def collect_id(name: str) -> str:
        if name.startswith(_UNIQUE_ID_PREFIXES):
            ids.add(name)
        return name

    rename_principals(response, collect_id)
    if not ids:
        return executed
    proof = (await authentication.authenticate(_add_named_principals(signed, ids))).proof
    arns = {unique_id: arn for arn, unique_id in read_unverified_claims(proof).existing_principals.items()}
    return ExecutedRequest(
        replace(outcome, body=json.encode(rename_principals(response, lambda name: arns.get(name, name))))
    )


def _add_named_principals(signed: AuthenticationRequest, principals: Collection[str]) -> AuthenticationRequest:
    return replace(signed, named_principals=tuple(sorted(principals)))
