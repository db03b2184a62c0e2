"""Has the authentication service authorize a request, and obtains its data keys from the security modules."""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, Protocol

import msgspec
from msgspec.structs import replace

from keystead.core.objects.access import ASKS_FOR_FURTHER_PERMISSIONS
from keystead.core.objects.buckets import DEFAULT_KEY_ALIAS
from keystead.core.objects.data_keys import StoredDataKey
from keystead.core.protocols.authentication import AuthenticatedKmsRequest, StorageRequest
from keystead.core.protocols.sigv4.s3 import SignedChunks
from keystead.errors import FormatError, ServiceError
from keystead.identifiers import AccountId, Region, parse_arn
from keystead.primitives.secret import Secret
from keystead.services.storage.records.bucket_records import BucketRecordStore
from keystead.services.storage.requests import AuthorizedRequest, ReceivedRequest
from keystead.transport.clients.authentication_client import AuthorizedStorageRequest

_KEY_NOT_FOUND_CODE: Final = "NotFoundException"
_UNKNOWN_MATERIAL_CODE: Final = "InvalidCiphertextException"


class AuthenticationService(Protocol):
    """The part of the authentication service that the storage service calls."""

    def authorize(self, request: StorageRequest) -> Awaitable[AuthorizedStorageRequest]:
        """Authorize an S3 request.

        The result includes the KMS requests, such as Decrypt, that the storage service may then send on the client's
        behalf. Raises ServiceError or PeerUnavailable.
        """


class KeyService(Protocol):
    """Executes KMS requests on the security modules."""

    async def execute(self, request: AuthenticatedKmsRequest, voucher: bytes, region: Region) -> bytes:
        """Return the response body of a KMS request; raises ServiceError, PeerUnavailable."""


class DataKey(msgspec.Struct, frozen=True, gc=False):
    """A data key in plaintext and in encrypted form. The caller wipes the plaintext."""

    secret: Secret
    stored: StoredDataKey


class _KmsResponse(msgspec.Struct, frozen=True, gc=False):
    """The fields used from the responses of GenerateDataKey, Decrypt and ReEncrypt."""

    key_id: str = msgspec.field(name="KeyId")
    plaintext: bytes = msgspec.field(name="Plaintext", default=b"")
    ciphertext: bytes = msgspec.field(name="CiphertextBlob", default=b"")


_response_decoder: Final = msgspec.json.Decoder(_KmsResponse)


class DataKeyProvider:
    """Authorizes requests and obtains their data keys, without caching either. Owned by one event loop."""

    def __init__(self, authorization: AuthenticationService, keys: KeyService, records: BucketRecordStore) -> None:
        self._authorization = authorization
        self._keys = keys
        self._records = records
        self._default_key_locks: defaultdict[AccountId, asyncio.Lock] = defaultdict(asyncio.Lock)
        """By account; held while the account's default key is created."""

    async def authorize_request(self, received: ReceivedRequest, **extra_fields: Any) -> AuthorizedStorageRequest:  # noqa: ANN401 - fields of StorageRequest
        """Have the authentication service authorize an S3 request.

        ``extra_fields`` sets further fields of the ``StorageRequest`` that is sent, such as the request body or an
        object's encrypted data keys. Raises ServiceError with Amazon S3's error code, or PeerUnavailable.
        """
        target, source = received.parsed.target, received.parsed.source
        record = await self._records.read_cached(target.bucket) if target.bucket else b""
        source_record = b"" if source is None else await self._records.read_cached(source.bucket)
        records = {"record": record, "source_record": source_record}
        return await self._authorization.authorize(replace(received.signed, **(records | extra_fields)))

    async def find_denied_permissions(
        self,
        request: AuthorizedRequest,
        deleted: tuple[tuple[str, str], ...] = (),
        question: bytes = ASKS_FOR_FURTHER_PERMISSIONS,
    ) -> set[str]:
        """Return the names of the permissions that ``question`` asks about, and that the caller lacks.

        Raises the same errors as ``authorize_request``.
        """
        decision = await self.authorize_request(request, deleted=deleted, body=question)
        return set(decision.request.content.split())

    async def generate_data_key(self, request: AuthorizedRequest, *, has_parts: bool) -> DataKey:
        """Return a new data key for the object being uploaded. Raises ServiceError or PeerUnavailable."""
        response = await self._encrypt_data_key(request, request.decision)
        return _to_data_key(response, has_parts=has_parts)

    async def decrypt_data_keys(self, request: AuthorizedRequest, *stored: Sequence[StoredDataKey]) -> list[Secret]:
        """Return the plaintext data keys that the request uses; the caller wipes them.

        Pass one sequence per object, with the encrypted copies of its data key, newest first. An older copy is tried if
        the KMS key version of the newest one is missing, as after a restore from a backup. Raises the same errors as
        ``authorize_request``.
        """
        return await _try_data_key_copies_newest_first(stored, lambda chosen: self._decrypt(request, chosen))

    async def _decrypt(self, request: AuthorizedRequest, stored: tuple[StoredDataKey, ...]) -> list[Secret]:
        permitted = await self.authorize_request(request, data_keys=stored)
        secrets: list[Secret] = []
        try:
            for index in range(len(permitted.request.key_requests)):
                response = await self._execute_key_request(permitted, index)
                secrets.append(Secret.from_bytes_erasing_original(response.plaintext))
        except BaseException:
            for secret in secrets:
                secret.wipe()
            raise
        return secrets

    async def verify_chunk_signatures(self, request: AuthorizedRequest, chunks: SignedChunks) -> None:
        """Have the authentication service verify the chunk signatures of a streaming upload.

        Raises ServiceError or PeerUnavailable.
        """
        await self.authorize_request(request, chunks=chunks)

    async def obtain_copy_keys(
        self, request: AuthorizedRequest, stored: Sequence[StoredDataKey], *, copies_tags: bool
    ) -> tuple[Secret, DataKey]:
        """Return the data key of CopyObject's source, and a new one for the copy; the caller wipes both.

        ``stored`` and the errors are as in ``decrypt_data_keys``.
        """

        async def obtain(chosen: tuple[StoredDataKey, ...]) -> tuple[Secret, DataKey]:
            fields = {"data_keys": chosen, "copies_tags": copies_tags}
            permitted = await self.authorize_request(request, **fields)
            decrypted = await self._execute_key_request(permitted, 1)
            source_key = Secret.from_bytes_erasing_original(decrypted.plaintext)
            try:
                generated = await self._encrypt_data_key(request, permitted, **fields)
                return source_key, _to_data_key(generated, has_parts=False)
            except BaseException:
                source_key.wipe()
                raise

        return await _try_data_key_copies_newest_first((stored, stored), obtain)

    async def reencrypt_data_key(self, request: AuthorizedRequest, stored: Sequence[StoredDataKey]) -> StoredDataKey:
        """Re-encrypt a data key for RewrapObject. ``stored`` and the errors are as in ``decrypt_data_keys``."""

        async def encrypt(chosen: tuple[StoredDataKey, ...]) -> StoredDataKey:
            permitted = await self.authorize_request(request, data_keys=chosen)
            response = await self._encrypt_data_key(request, permitted, data_keys=chosen)
            return _to_stored_data_key(response, has_parts=stored[0].has_parts)

        return await _try_data_key_copies_newest_first((stored,), encrypt)

    async def _encrypt_data_key(
        self,
        request: AuthorizedRequest,
        permitted: AuthorizedStorageRequest,
        **extra_fields: Any,  # noqa: ANN401 - as above
    ) -> _KmsResponse:
        """Execute the first KMS request of an S3 request, creating the account's default key if it is missing."""
        try:
            return await self._execute_key_request(permitted)
        except ServiceError as error:
            named_key = request.parsed.key_id
            if error.code != _KEY_NOT_FOUND_CODE or (named_key and not named_key.endswith(DEFAULT_KEY_ALIAS)):
                raise
        await self._create_default_key(request)
        permitted = await self.authorize_request(request, **extra_fields)
        return await self._execute_key_request(permitted)

    async def _execute_key_request(self, permitted: AuthorizedStorageRequest, index: int = 0) -> _KmsResponse:
        request = permitted.request.key_requests[index]
        return _response_decoder.decode(await self._keys.execute(request, permitted.voucher, permitted.request.region))

    async def _create_default_key(self, request: AuthorizedRequest) -> None:
        """Create the default KMS key for the account that owns the bucket.

        Another instance of the storage service may be creating it at the same time.
        """
        permitted = await self.authorize_request(request, needs_default_key=True)
        (creation,) = permitted.request.key_requests
        async with self._default_key_locks[creation.account]:
            await self._keys.execute(creation, permitted.voucher, permitted.request.region)


async def _try_data_key_copies_newest_first[T](
    stored: Sequence[Sequence[StoredDataKey]], use: Callable[[tuple[StoredDataKey, ...]], Awaitable[T]]
) -> T:
    """Call ``use`` with the newest encrypted copies of the data keys, and fall back to older copies if needed.

    After a restore from a backup, the security modules may lack the KMS key version of the newest copy.
    """
    oldest = max(map(len, stored)) - 1
    for age in range(oldest):
        try:
            return await use(tuple([keys[min(age, len(keys) - 1)] for keys in stored]))
        except ServiceError as error:
            if error.code != _UNKNOWN_MATERIAL_CODE:
                raise
    return await use(tuple([keys[-1] for keys in stored]))


def _to_data_key(response: _KmsResponse, *, has_parts: bool) -> DataKey:
    secret = Secret.from_bytes_erasing_original(response.plaintext)
    return DataKey(secret, _to_stored_data_key(response, has_parts=has_parts))


def _to_stored_data_key(response: _KmsResponse, *, has_parts: bool) -> StoredDataKey:
    arn = parse_arn(response.key_id)
    if arn is None:
        raise FormatError("the security module's response does not contain a key ARN")
    return StoredDataKey(1, has_parts, arn.region, arn.account, response.ciphertext)
