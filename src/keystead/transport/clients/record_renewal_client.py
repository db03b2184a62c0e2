"""Asks the authentication service to re-encrypt the stored records of S3 buckets under its newest key."""

import asyncio
from collections.abc import Sequence

from keystead.core.ports import Network
from keystead.core.protocols import authentication
from keystead.errors import FormatError, PeerUnavailable, Refusal
from keystead.primitives.labels import DomainSeparationLabel
from keystead.transport.clients.authentication_connection import RESPONSE_TIMEOUT_SECONDS, AuthenticationConnection
from keystead.transport.modules.session_keeper import OperatorIdentity


async def reencrypt_bucket_records(
    network: Network, address: str, identity: OperatorIdentity, generation: int, records: Sequence[tuple[str, bytes]]
) -> authentication.ResealBucketRecordsResponse:
    """Have the authentication service re-encrypt the storage service's records; raises PeerUnavailable.

    See ``ResealBucketRecordsRequest``. Each call uses a new connection.
    """
    connection = AuthenticationConnection(authentication.decode_message_to_storage_service)
    try:
        async with asyncio.timeout(RESPONSE_TIMEOUT_SECONDS):
            challenge = await connection.connect(network, address)
            signature = identity.key.sign_ed25519(DomainSeparationLabel.AUTHENTICATION_CHALLENGE, challenge)
            connection.send(authentication.ChallengeResponse(identity.operator, signature))
            response = await connection.send_request(
                authentication.ResealBucketRecordsRequest(generation, tuple(records)),
                authentication.ResealBucketRecordsResponse,
            )
            if len(response.records) != len(records):
                raise FormatError("the authentication service returned the wrong number of records")
            return response
    except TimeoutError:
        raise PeerUnavailable("the authentication service did not respond in time") from None
    except Refusal as refusal:
        raise PeerUnavailable(
            f"the authentication service failed to re-encrypt the bucket records: {refusal}"
        ) from None
    finally:
        connection.close()
