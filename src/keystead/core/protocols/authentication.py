"""Messages that authentication services exchange with front ends, key store services and each other.

They are those of ``spec/authentication.md``. The storage service is a front end too (``spec/storage-service.md``).

Requests and proofs travel in batches. Each connection starts with a challenge that the front end signs with its
operator key. The proofs name that operator as their audience, so that no other can use them. Every message is one
MessagePack array that starts with its kind.
"""

from typing import Annotated, Final

import msgspec

from keystead.core.encoding import Bytes32, Bytes64, OperatorIdField, StrictCodec
from keystead.core.objects.data_keys import StoredDataKey
from keystead.core.ports import Buffer
from keystead.core.protocols.aws_query.decoding import LONGEST_BODY
from keystead.core.protocols.proof import MOST_NAMED, Name, id_of
from keystead.core.protocols.sigv4.any_request import SignedChunks
from keystead.core.protocols.sigv4.canonical import SignedRequest
from keystead.identifiers import AccountId, Region
from keystead.primitives.digest import sha256

CHALLENGE_SIZE: Final = 32
MOST_DELETED: Final = 1_000
"""Limit for the objects that one request deletes, as in Amazon S3."""
MOST_RENEWED: Final = 64
"""Limit for the records of buckets that are renewed at once."""
_encoder: Final = msgspec.msgpack.Encoder()


class Challenge(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The service's first message."""

    nonce: Bytes32


class Introduction(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The front end's first message: its operator id, and the signature over the challenge."""

    operator: OperatorIdField
    signature: Bytes64


class AuthenticationRequest(SignedRequest, frozen=True, array_like=True, gc=False):
    """A client's request as the front end received it."""

    source: str
    """Client address; empty if unknown."""
    secure: bool
    """Whether it came over TLS."""
    elsewhere: str = ""
    """The other region that the request concerns, if the proof is for its modules."""
    named: Annotated[tuple[Name, ...], msgspec.Meta(max_length=MOST_NAMED)] = ()
    """Principals in its policy or grant, or in the response. The proof lists those that exist."""


class AuthenticatedRequest(msgspec.Struct, frozen=True, gc=False):
    """An authenticated request: its proof, the voucher by which modules verify the proof, and the caller's account."""

    proof: bytes
    voucher: bytes
    account: AccountId
    region: Region

    @property
    def request_id(self) -> bytes:
        """The request id in the response and in the audit trails."""
        return id_of(self.proof)


class Batch(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """Requests to authenticate; answered by Verdicts of the same number."""

    number: int
    requests: tuple[AuthenticationRequest, ...]


class StorageRequest(msgspec.Struct, frozen=True, array_like=True, gc=False, kw_only=True):
    """A client's request to the storage service, and what that service read in the object store for it."""

    method: str
    path: bytes
    """As received, like the query."""
    query: bytes
    headers: dict[str, str]
    """By lower-case name, repeated ones joined by commas; characters are bytes (Latin-1)."""
    domain: str
    """The storage service's own host name, before which clients may write the bucket."""
    source: str
    """Client address; empty if unknown."""
    secure: bool
    """Whether it came over TLS."""
    record: bytes = b""
    """The sealed record of the bucket; empty if there is none."""
    source_record: bytes = b""
    """That of the bucket to copy from."""
    data_keys: Annotated[tuple[StoredDataKey, ...], msgspec.Meta(max_length=2)] = ()
    """The data keys that it needs: that of the object to copy from, then that of the object."""
    deleted: Annotated[tuple[tuple[str, str], ...], msgspec.Meta(max_length=MOST_DELETED)] = ()
    """Objects that DeleteObjects names, each with its version or an empty text."""
    body: bytes = b""
    """Of a request that changes the record of the bucket."""
    needs_default_key: bool = False
    """Whether to prove the request that makes the default key, instead of those that follow from this one."""
    chunks: SignedChunks | None = None
    """Chunks of the body whose signatures are to be verified. Then no key requests are proven."""
    copies_tags: bool = False
    """Whether the object to copy from has tags, which the new one gets."""


class StorageBatch(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """Requests of the storage service's clients; answered by Verdicts of the same number."""

    number: int
    requests: tuple[StorageRequest, ...]


class ProvenKeyRequest(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A request to AWS KMS that follows from a client's request to the storage service."""

    action: str
    body: bytes
    proof: bytes
    account: AccountId
    """In whose name it is."""


class PermittedRequest(msgspec.Struct, frozen=True, array_like=True, tag="p", gc=False):
    """A client of the storage service made this request, and may make it."""

    voucher: Annotated[int, msgspec.Meta(ge=0)]
    """As in ``Authenticated``."""
    account: AccountId
    """The client's."""
    region: Region
    key_requests: tuple[ProvenKeyRequest, ...]
    record: bytes = b""
    """The changed record of the bucket, to be stored."""
    content: str = ""
    """The part of the record that the client asks for."""


class Authenticated(msgspec.Struct, frozen=True, array_like=True, tag="y"):
    """The request is authentic."""

    proof: bytes
    voucher: Annotated[int, msgspec.Meta(ge=0)]
    """Index of the voucher in ``Verdicts.vouchers`` under which the proof was made."""
    account: AccountId
    region: Region
    """The region for whose modules the proof is."""


class Denied(msgspec.Struct, frozen=True, array_like=True, tag="n"):
    """The request is not authentic, or cannot be authenticated now. Has the error for the client."""

    code: str
    message: str | None


class Verdicts(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """One verdict for each request of a batch, in order."""

    number: int
    vouchers: tuple[bytes, ...]
    """For each region, the operator key token of the session under which proofs are made; empty if there is none."""
    verdicts: tuple[Authenticated | PermittedRequest | Denied, ...]


class RegisterKeyRequest(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """Another authentication service's first message, by which it asks for the key of the shared register.

    The signature covers the challenge and the recipient. So who relays the challenge gets no key.
    """

    operator: OperatorIdField
    recipient: Annotated[bytes, msgspec.Meta(min_length=1216, max_length=1216)]
    """Public HPKE key that the answer is sealed to."""
    signature: Bytes64


class RegisterKey(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """The key of the shared register, sealed to the recipient of the request."""

    sealed: bytes


class NewestRegisterRequest(msgspec.Struct, frozen=True, array_like=True, tag=8, kw_only=True):
    """Another authentication service asks whether there is a newer register than the one that it has."""

    operator: OperatorIdField
    nonce: Bytes32
    """The signature of the answer covers it, so that nobody can repeat an old answer."""
    recipient: Annotated[bytes, msgspec.Meta(min_length=1216, max_length=1216)]
    """Public HPKE key that the key of the register is sealed to."""
    generation: Annotated[int, msgspec.Meta(ge=0)]
    """Of the register that the service has; 0 if it has none."""
    key_id: Annotated[bytes, msgspec.Meta(max_length=8)]
    """Of the key that the service has; empty if it has none."""
    signature: Bytes64 = bytes(64)

    def signed(self, challenge: bytes) -> bytes:
        """Return what the signature covers, given the challenge of the connection."""
        return b"".join((challenge, self.nonce, self.recipient, self.generation.to_bytes(8, "big"), self.key_id))


class DifferingRegisterRequest(NewestRegisterRequest, frozen=True, array_like=True, tag=16, kw_only=True):
    """The same from format level 4 on, for any other register: a fork can have a lower or equal generation."""

    fingerprint: Bytes32
    """Of the register that the service has."""

    def signed(self, challenge: bytes) -> bytes:
        """Return what the signature covers, given the challenge of the connection."""
        return super().signed(challenge) + self.fingerprint


class NewestRegister(msgspec.Struct, frozen=True, array_like=True, tag=9):
    """The newest register that a service has."""

    operator: OperatorIdField
    register: bytes
    """As it is stored; empty if the service that asked has it."""
    key: bytes
    """The key of the register, sealed to the recipient of the request; empty if the service that asked has it."""
    signature: Bytes64 = bytes(64)

    def signed(self, nonce: bytes) -> bytes:
        """Return what the signature covers, given the nonce of the request."""
        return b"".join((nonce, sha256(self.register), self.key))


class RenewRecords(msgspec.Struct, frozen=True, array_like=True, tag=10):
    """The storage service asks for the records of buckets under the newest key."""

    generation: Annotated[int, msgspec.Meta(ge=0, lt=2**32)]
    """All records that it has rest under a key of this generation or a later one, as far as it knows."""
    records: Annotated[tuple[tuple[str, bytes], ...], msgspec.Meta(max_length=MOST_RENEWED)]
    """The name of each bucket, and its sealed record."""


class RenewedRecords(msgspec.Struct, frozen=True, array_like=True, tag=11):
    """The answer."""

    generation: int
    """Of the newest key."""
    records: tuple[bytes, ...]
    """For each record in the request the one that replaces it; empty if it stays."""


class KeyStoreKeysRequest(msgspec.Struct, frozen=True, array_like=True, tag=12):
    """A key store service asks for the keys that it seals its register under.

    The signature covers the challenge and the recipient. So who relays the challenge gets no key.
    """

    service: Bytes32
    """The Ed25519 public key that the service signs with."""
    recipient: Annotated[bytes, msgspec.Meta(min_length=1216, max_length=1216)]
    """Public HPKE key that the answer is sealed to, used once."""
    signature: Bytes64


class KeyStoreKeys(msgspec.Struct, frozen=True, array_like=True, tag=13):
    """The keys, from an authentication service that signs them: under a stranger's key, he could read the register."""

    operator: OperatorIdField
    sealed: bytes
    """Sealed to the recipient of the request; empty if there are none yet."""
    signature: Bytes64 = bytes(64)

    def signed(self, recipient: bytes) -> bytes:
        """Return what the signature covers, given the recipient in the request."""
        return recipient + self.sealed


class IdentityRequest(msgspec.Struct, frozen=True, array_like=True, tag=14):
    """A client's request to AWS STS or AWS IAM, as the identity service received it."""

    number: Annotated[int, msgspec.Meta(ge=0)]
    """Chosen by the identity service, for the answer."""
    signed: AuthenticationRequest
    body: Annotated[bytes, msgspec.Meta(max_length=LONGEST_BODY)]


class IdentityAnswer(msgspec.Struct, frozen=True, array_like=True, tag=15):
    """The answer for the client. Answers come in any order. ``repr`` omits the body, which may have secrets."""

    number: int
    status: Annotated[int, msgspec.Meta(ge=200, lt=600)]
    """Of HTTP."""
    request_id: Annotated[bytes, msgspec.Meta(min_length=16, max_length=16)]
    body: bytes

    def __repr__(self) -> str:
        return f"IdentityAnswer({self.number}, {self.status})"


ToService = (
    Introduction
    | Batch
    | RegisterKeyRequest
    | StorageBatch
    | NewestRegisterRequest
    | DifferingRegisterRequest
    | RenewRecords
    | KeyStoreKeysRequest
    | IdentityRequest
)
ToFrontEnd = Challenge | Verdicts
ToOtherService = Challenge | RegisterKey | NewestRegister
ToStorageService = Challenge | RenewedRecords
ToKeyStoreService = Challenge | KeyStoreKeys
ToIdentityService = Challenge | IdentityAnswer

_to_service: Final[StrictCodec[ToService]] = StrictCodec(ToService, "a message of a front end")
_to_front_end: Final[StrictCodec[ToFrontEnd]] = StrictCodec(ToFrontEnd, "a message of the authentication service")
_to_other_service: Final[StrictCodec[ToOtherService]] = StrictCodec(
    ToOtherService, "a message to another authentication service"
)

_to_storage_service: Final[StrictCodec[ToStorageService]] = StrictCodec(
    ToStorageService, "a message about the records of buckets"
)


_to_key_store_service: Final[StrictCodec[ToKeyStoreService]] = StrictCodec(
    ToKeyStoreService, "a message to a key store service"
)

_to_identity_service: Final[StrictCodec[ToIdentityService]] = StrictCodec(
    ToIdentityService, "a message to an identity service"
)


def encode(
    message: ToService | ToFrontEnd | ToOtherService | ToStorageService | ToKeyStoreService | ToIdentityService,
) -> bytes:
    """Return the bytes of a message."""
    return _encoder.encode(message)


def decode_at_service(message: Buffer) -> ToService:
    """Return the message that a front end sent; raises FormatError."""
    return _to_service.decode(message)


def decode_at_front_end(message: Buffer) -> ToFrontEnd:
    """Return the message that the service sent; raises FormatError."""
    return _to_front_end.decode(message)


def decode_at_other_service(message: Buffer) -> ToOtherService:
    """Return the message that a service sent to another one, which wants its register's key; raises FormatError."""
    return _to_other_service.decode(message)


def decode_at_storage_service(message: Buffer) -> ToStorageService:
    """Return the message that the service sent to a storage service about its records; raises FormatError."""
    return _to_storage_service.decode(message)


def decode_at_key_store_service(message: Buffer) -> ToKeyStoreService:
    """Return the message that the service sent to a key store service; raises FormatError."""
    return _to_key_store_service.decode(message)


def decode_at_identity_service(message: Buffer) -> ToIdentityService:
    """Return the message that the service sent to an identity service; raises FormatError."""
    return _to_identity_service.decode(message)
