"""Has the authentication service authorize a request, and obtains its data keys from the security modules."""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Final, Protocol, TypeVar

import msgspec
from msgspec.structs import replace

from keystead.core.objects.data_keys import StoredDataKey
from keystead.core.objects.requests import ObjectRequest
from keystead.core.protocols.authentication import ProvenKeyRequest, StorageRequest
from keystead.core.protocols.sigv4.any_request import SignedChunks
from keystead.errors import FormatError, ServiceError
from keystead.identifiers import AccountId, Region, parse_arn
from keystead.primitives.secret import Secret
from keystead.services.storage.records import BucketRecords
from keystead.transport.authentication_client import Permitted

T = TypeVar("T")
_NOT_FOUND: Final = "NotFoundException"
_UNKNOWN_MATERIAL: Final = "InvalidCiphertextException"


class ReceivedRequest(msgspec.Struct, frozen=True, gc=False):
    """A client's request that has been parsed but not authenticated."""

    parsed: ObjectRequest
    signed: StorageRequest
    sharing: Mapping[str, str] = {}
    """Headers that let a web page of another origin read the response."""


class AuthenticationService(Protocol):
    """The part of the authentication service that the storage service calls."""

    def authorize(self, request: StorageRequest) -> Awaitable[Permitted]:
        """Authorize a request and return its proofs; raises ServiceError, PeerUnavailable."""


class KeyService(Protocol):
    """Executes KMS requests on the security modules."""

    async def execute(self, request: ProvenKeyRequest, voucher: bytes, region: Region) -> bytes:
        """Return the response body of a KMS request; raises ServiceError, PeerUnavailable."""


class DataKey(msgspec.Struct, frozen=True, gc=False):
    """A data key in plaintext and in encrypted form. The caller wipes the plaintext."""

    secret: Secret
    stored: StoredDataKey


class _Answer(msgspec.Struct, frozen=True, gc=False):
    """The fields used from the responses of GenerateDataKey, Decrypt and ReEncrypt."""

    key_id: str = msgspec.field(name="KeyId")
    plaintext: bytes = msgspec.field(name="Plaintext", default=b"")
    ciphertext: bytes = msgspec.field(name="CiphertextBlob", default=b"")


_answers: Final = msgspec.json.Decoder(_Answer)


class Customers:
    """Authorizes requests and obtains their data keys, without caching either. Owned by one event loop."""

    def __init__(self, authorization: AuthenticationService, keys: KeyService, records: BucketRecords) -> None:
        self._authorization = authorization
        self._keys = keys
        self._records = records
        self._making: defaultdict[AccountId, asyncio.Lock] = defaultdict(asyncio.Lock)
        """By account; held while the account's default key is created."""

    async def permit(self, received: ReceivedRequest, **found: Any) -> Permitted:  # noqa: ANN401 - fields of StorageRequest
        """Authorize a request. ``extra_fields`` add what was read from its body or from the object store.

        Raises ServiceError with Amazon S3's error code, or PeerUnavailable.
        """
        target, source = received.parsed.target, received.parsed.source
        record = await self._records.sealed(target.bucket) if target.bucket else b""
        source_record = b"" if source is None else await self._records.sealed(source.bucket)
        records = {"record": record, "source_record": source_record}
        return await self._authorization.authorize(replace(received.signed, **(records | found)))

    async def new_data_key(self, received: ReceivedRequest, *, has_parts: bool) -> DataKey:
        """Return a new data key for the object that the request stores; raises as ``permit`` does."""
        answer, _ = await self._answer_with_default_key(received)
        return DataKey(Secret.from_result(answer.plaintext), _stored(answer, has_parts=has_parts))

    async def data_keys(self, received: ReceivedRequest, *stored: Sequence[StoredDataKey]) -> list[Secret]:
        """Return the plaintext data keys that the request uses; the caller wipes them. Raises as ``permit`` does.

        For each object, ``stored`` has the current encrypted data key, followed by fallbacks to try if the modules lack
        its key material.
        """
        return await _newest_known(stored, lambda chosen: self._decrypted(received, chosen))

    async def _decrypted(self, received: ReceivedRequest, stored: tuple[StoredDataKey, ...]) -> list[Secret]:
        permitted = await self.permit(received, data_keys=stored)
        secrets: list[Secret] = []
        try:
            for number in range(len(permitted.request.key_requests)):
                answer = await self._answer(permitted, number)
                secrets.append(Secret.from_result(answer.plaintext))
        except BaseException:
            for secret in secrets:
                secret.wipe()
            raise
        return secrets

    async def verify_chunks(self, received: ReceivedRequest, chunks: SignedChunks) -> None:
        """Verify chunk signatures of the request's body; raises as ``permit`` does."""
        await self.permit(received, chunks=chunks)

    async def encrypted_again(
        self,
        received: ReceivedRequest,
        stored: Sequence[StoredDataKey],
        *,
        copies_tags: bool = False,
        opens: bool = False,
    ) -> DataKey:
        """Re-encrypt a data key for the object that the request creates; raises as ``permit`` does.

        ``stored`` is as in ``decrypt_data_keys``. The plaintext is blank unless ``needs_plaintext`` is set.
        """

        async def encrypt(chosen: tuple[StoredDataKey, ...]) -> DataKey:
            answer, permitted = await self._answer_with_default_key(received, data_keys=chosen, copies_tags=copies_tags)
            opened = (await self._answer(permitted, 1)).plaintext if opens else bytes(1)
            return DataKey(Secret.from_result(opened), _stored(answer, has_parts=stored[0].has_parts))

        return await _newest_known((stored,), encrypt)

    async def _answer_with_default_key(
        self,
        received: ReceivedRequest,
        **found: Any,  # noqa: ANN401 - as above
    ) -> tuple[_Answer, Permitted]:
        """Execute the first key request, creating the default key if it is missing.

        Returns the KMS response and the authorization result.
        """
        try:
            permitted = await self.permit(received, **found)
            return await self._answer(permitted), permitted
        except ServiceError as error:
            if error.code != _NOT_FOUND or received.parsed.key_id is not None:
                raise
        await self._make_default_key(received)
        permitted = await self.permit(received, **found)
        return await self._answer(permitted), permitted

    async def _answer(self, permitted: Permitted, number: int = 0) -> _Answer:
        request = permitted.request.key_requests[number]
        return _answers.decode(await self._keys.execute(request, permitted.voucher, permitted.request.region))

    async def _make_default_key(self, received: ReceivedRequest) -> None:
        """Create the default key of the bucket's owner. Another service may do so concurrently."""
        permitted = await self.permit(received, needs_default_key=True)
        (request,) = permitted.request.key_requests
        async with self._making[request.account]:
            await self._keys.execute(request, permitted.voucher, permitted.request.region)


async def _newest_known(
    stored: Sequence[Sequence[StoredDataKey]], use: Callable[[tuple[StoredDataKey, ...]], Awaitable[T]]
) -> T:
    """Call ``use`` with the newest data keys that the modules can decrypt.

    After a restore from a backup, the modules may lack newer key material.
    """
    oldest = max(map(len, stored)) - 1
    for age in range(oldest):
        try:
            return await use(tuple([keys[min(age, len(keys) - 1)] for keys in stored]))
        except ServiceError as error:
            if error.code != _UNKNOWN_MATERIAL:
                raise
    return await use(tuple([keys[-1] for keys in stored]))


def _stored(answer: _Answer, *, has_parts: bool) -> StoredDataKey:
    arn = parse_arn(answer.key_id)
    if arn is None:
        raise FormatError("the security module's response does not contain a key ARN")
    return StoredDataKey(1, has_parts, arn.region, arn.account, answer.ciphertext)
