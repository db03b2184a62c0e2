"""A storage service in virtual time: its real code, between simulated clients, keys and an object store."""

import asyncio
from collections.abc import Mapping
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import msgspec
from aiohttp import HttpVersion11
from aiohttp.http_parser import RawRequestMessage
from aiohttp.web import BaseRequest, Response, StreamResponse
from multidict import CIMultiDict, CIMultiDictProxy
from yarl import URL

from keystead.core.objects.buckets import Bucket
from keystead.core.objects.data_keys import ENVELOPE_HEADER, EnvelopeMetadata, StoredDataKey
from keystead.core.objects.descriptions import list_metadata_names_with_empty_value
from keystead.core.objects.key_requests import build_key_requests
from keystead.core.objects.requests import parse_s3_request
from keystead.core.ports import Clock, Randomness
from keystead.core.protocols.authentication import AuthenticatedKmsRequest, S3AuthorizationSuccess, StorageRequest
from keystead.core.tokens.ciphertext_blob import CiphertextBlob
from keystead.errors import ServiceError
from keystead.identifiers import AccountId, KeyId, Region, key_arn, parse_arn
from keystead.primitives.digest import sha256
from keystead.primitives.secret import Secret
from keystead.services.storage import application
from keystead.services.storage.application import StorageApplication
from keystead.services.storage.encryption.envelopes import EnvelopeBuilder
from keystead.services.storage.store.write_locks import WriteLockManager
from tests.simulators.object_store import SimObjectStore

REGION, ACCOUNT = Region("us-east-1"), AccountId("1" * 12)


_CONNECTION: Any = SimpleNamespace(
    ssl_context=None,
    peername=("192.0.2.1", 1),
    sockname=("192.0.2.2", 80),
    transport=None,
    charge_transfer=lambda: None,
    reserve_memory=lambda _size: None,
    receive_document=lambda reading: reading,
)


class ResponseWriter:
    """Collects the response that a client receives."""

    transport = None

    def __init__(self) -> None:
        self.content = b""
        self.output_size = 0

    async def write(self, chunk: bytes) -> None:
        """Receive content."""
        self.content += bytes(chunk)

    async def write_headers(self, _status: str, _headers: object) -> None:
        """Receive the headers."""
        self.output_size += 1

    async def write_eof(self, chunk: bytes = b"") -> None:
        """Receive the end."""
        await self.write(chunk)

    def enable_chunking(self) -> None:
        """Do nothing: the client removes the framing."""

    def send_headers(self) -> None:
        """Do nothing: they are sent."""


class S3Response(msgspec.Struct, frozen=True):
    """A response as the client receives it."""

    status: int
    headers: Mapping[str, str]
    content: bytes


class FakeKms:
    """KMS keys that do not really encrypt, but decrypt only with the same key and encryption context."""

    def __init__(self, randomness: Randomness) -> None:
        self._randomness = randomness
        self.versions: dict[str, int] = {}
        """The newest version of each usable key."""

    def create_key(self, number: int) -> str:
        """Make a key and return its ARN."""
        arn = key_arn(REGION, ACCOUNT, KeyId(f"{number:08d}-0123-4567-89ab-0123456789ab"))
        self.versions[arn] = 1
        return arn

    async def execute(self, request: AuthenticatedKmsRequest, _voucher: bytes, _region: Region) -> bytes:
        """Handle a KMS request."""
        await asyncio.sleep(0.001)
        parameters = msgspec.json.decode(request.body)
        if request.action == "GenerateDataKey":
            plaintext = self._randomness.generate_bytes(32)
            return self._encrypt(parameters["KeyId"], plaintext, parameters["EncryptionContext"], Plaintext=plaintext)
        blob = CiphertextBlob.decode(msgspec.convert(parameters["CiphertextBlob"], bytes, strict=False))
        arn = key_arn(REGION, ACCOUNT, blob.key_id)
        if arn not in self.versions:
            raise ServiceError("NotFoundException")
        context = parameters.get("EncryptionContext", parameters.get("SourceEncryptionContext"))
        if self.versions[arn] < blob.version or blob.sealed[:32] != _hash_context(context):
            raise ServiceError("InvalidCiphertextException")
        if request.action == "Decrypt":
            return msgspec.json.encode({"KeyId": arn, "Plaintext": blob.sealed[32:64]})
        return self._encrypt(
            parameters["DestinationKeyId"], blob.sealed[32:64], parameters["DestinationEncryptionContext"]
        )

    def _encrypt(self, arn: str, plaintext: bytes, context: Mapping[str, str], **more: bytes) -> bytes:
        named = parse_arn(arn)
        assert named is not None
        sealed = _hash_context(context) + plaintext + bytes(16)
        blob = CiphertextBlob(
            KeyId(named.resource.removeprefix("key/")), self.versions[arn], self._randomness.generate_bytes(16), sealed
        ).encode()
        return msgspec.json.encode({"KeyId": arn, "CiphertextBlob": blob, **more})


def _hash_context(context: Mapping[str, str]) -> bytes:
    return bytes(sha256(repr(sorted(context.items())).encode()))


class PermissiveAuthorizer:
    """Allows every request, as an authentication service does for the owner of all buckets."""

    def __init__(self, default_key: str) -> None:
        self._bucket = Bucket(name="bucket", account=ACCOUNT, region=REGION, created=0, default_key=default_key)
        self.asked: list[StorageRequest] = []

    async def authorize(self, request: StorageRequest) -> Any:
        """Return the verdict."""
        self.asked.append(request)
        parsed = parse_s3_request(request.method, request.path, request.query, request.headers, request.domain)
        proven = [
            AuthenticatedKmsRequest(key_request.action, key_request.body, b"", ACCOUNT)
            for key_request in build_key_requests(parsed, self._bucket, request.data_keys)
        ]
        return SimpleNamespace(request=S3AuthorizationSuccess(0, ACCOUNT, REGION, tuple(proven)), voucher=b"")


class SeparateHeaders(EnvelopeBuilder):
    """Writes objects as 0.3 and 0.4 did: the envelope seals the headers, and the object store keeps them."""

    def build(
        self, data_key: StoredDataKey, seal: bytes, headers: Mapping[str, str]
    ) -> tuple[EnvelopeMetadata, dict[str, str]]:
        """Return an envelope without headers, and all headers for the object store."""
        envelope = EnvelopeMetadata(data_key, seal, list_metadata_names_with_empty_value(headers))
        return envelope, {**headers, ENVELOPE_HEADER: envelope.encode()}


class UnsealedHeaders(SeparateHeaders):
    """Writes objects as 0.2 did: nothing authenticates the headers."""

    def seal_headers(self, _headers: Mapping[str, str], _key: Secret) -> bytes:
        """Return no seal."""
        return b""


def make_storage_service(
    store: SimObjectStore,
    keys: FakeKms,
    owner: PermissiveAuthorizer,
    clock: Clock,
    randomness: Randomness,
    locks: WriteLockManager | None = None,
    envelopes: type[EnvelopeBuilder] = EnvelopeBuilder,
) -> StorageApplication:
    """Return a storage service that writes with ``envelopes``. By default it shares no locks."""

    def fail(_request: str, kind: str) -> None:
        raise AssertionError(kind)

    locks = locks or WriteLockManager(None, {}, randomness)
    with patch.object(application, "EnvelopeBuilder", envelopes):
        return StorageApplication(store, owner, keys, locks, clock, randomness, "localhost", fail)


async def send_s3_request(
    service: StorageApplication, method: str, path: str, headers: Mapping[str, str] | None = None, body: bytes = b""
) -> S3Response:
    """Send a request and return the response."""
    sent = ResponseWriter()
    given = CIMultiDict({"Host": "localhost", "Content-Length": str(len(body)), **(headers or {})})
    raw = tuple([(name.encode(), value.encode()) for name, value in given.items()])
    closes = upgrades = chunked = False
    message = RawRequestMessage(
        method, path, HttpVersion11, CIMultiDictProxy(given), raw, closes, None, upgrades, chunked, URL(path)
    )
    task: Any = asyncio.current_task()
    body_sent: Any = _Payload(body)
    request = BaseRequest(message, body_sent, _CONNECTION, sent, task, asyncio.get_running_loop())  # type: ignore[arg-type]
    answer: StreamResponse = await service(request)
    content = answer.body if isinstance(answer, Response) else sent.content
    return S3Response(
        answer.status, {name.lower(): value for name, value in answer.headers.items()}, bytes(content or b"")
    )


class _Payload:
    """The body of a request, which has arrived."""

    def __init__(self, content: bytes) -> None:
        self._left = content

    async def iter_any(self) -> Any:
        """Yield the content."""
        piece, self._left = self._left, b""
        yield piece

    async def read(self, size: int) -> bytes:
        """Return up to this many bytes."""
        piece, self._left = self._left[:size], self._left[size:]
        return piece

    async def readuntil(self, separator: bytes, max_size: int) -> bytes:
        """Return the bytes up to and including a separator."""
        return await self.read(self._left.find(separator, 0, max_size) + len(separator))

    def is_eof(self) -> bool:
        """Whether all was read."""
        return not self._left
