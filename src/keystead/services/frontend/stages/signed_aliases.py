"""Delays the response to a signed change of an alias, so that the client's next request is newer than the alias.

Modules reject a signed change that names a key by an alias unless it was signed after that alias was set
(``spec/signed-requests.md``, section 5). Signatures carry the time in whole seconds, so a client that creates an alias
and uses it immediately would be rejected. Security does not depend on this delay.
"""

import asyncio
from typing import Final

from keystead.core.protocols.proof import CLIENT_SIGNED_PROOF_VERSION
from keystead.key_requests.admission import AdmittedRequest
from keystead.key_requests.execution import ExecutedRequest

SIGNATURE_TIME_RESOLUTION_SECONDS: Final = 1.0


async def delay_response_to_signed_alias_update(admitted: AdmittedRequest, executed: ExecutedRequest) -> None:
    """Delay the response by one second after a Signature Version 4A request that sets the target of an alias.

    Modules reject a signed change through an alias unless the request was signed after the alias was set. Signing times
    have a resolution of one second, so without this delay the client's next request could be rejected.
    """
    change = executed.outcome.change
    is_signed = admitted.authenticated.proof[0] == CLIENT_SIGNED_PROOF_VERSION
    if is_signed and change is not None and any(alias.target is not None for alias in change.aliases):
        await asyncio.sleep(SIGNATURE_TIME_RESOLUTION_SECONDS)
