"""Messages that authentication services exchange with front ends, key store services and each other.

``spec/authentication.md`` specifies them. The storage service also acts as a front end (``spec/storage-service.md``).

A front end sends its clients' requests in batches, and gets back a *proof* for each authentic one: a MAC-protected
statement, for the security modules, of who made the request. Each connection starts with a challenge, which the front
end signs with its operator key. The proofs name that operator as their audience, so no other operator can use them.
Every message is a MessagePack array that starts with its type tag.
"""

from typing import Annotated, Final

import msgspec

from keystead.core.encoding import Bytes32, Bytes64, OperatorIdField, StrictCodec
from keystead.core.objects.data_keys import StoredDataKey
from keystead.core.ports import Buffer
from keystead.core.protocols.aws_query.decoding import MAX_BODY_BYTES
from keystead.core.protocols.proof import MAX_PRINCIPALS_NAMED_IN_REQUEST, PrincipalName, get_proof_id
from keystead.core.protocols.sigv4.canonical import SignedRequest
from keystead.core.protocols.sigv4.s3 import SignedChunks
from keystead.identifiers import AccountId, Region
from keystead.primitives.digest import sha256

CHALLENGE_BYTES: Final = 32
MAX_OBJECTS_PER_DELETE_REQUEST: Final = 1_000
"""Limit for one DeleteObjects request, as in Amazon S3."""
MAX_BUCKETS_PER_REENCRYPTION: Final = 64
"""Limit for the bucket records in one ``ResealBucketRecordsRequest``."""
_encoder: Final = msgspec.msgpack.Encoder()


class Challenge(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The authentication service's first message on a connection."""

    nonce: Bytes32


class ChallengeResponse(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The front end's first message: its operator id, and the signature over the challenge."""

    operator: OperatorIdField
    signature: Bytes64


class AuthenticationRequest(SignedRequest, frozen=True, array_like=True, gc=False):
    """A client's request as the front end received it."""

    source: str
    """Client address; empty if unknown."""
    secure: bool
    """Whether the request arrived over TLS."""
    other_region: str = ""
    """Set if this request is to be authenticated for the modules of the other region in a multi-Region operation;
    otherwise empty.
    """
    named_principals: Annotated[
        tuple[PrincipalName, ...], msgspec.Meta(max_length=MAX_PRINCIPALS_NAMED_IN_REQUEST)
    ] = ()
    """The principals in the request's policy or grant, or in its response. The authentication service reports which of
    them exist.
    """


class AuthenticatedRequest(msgspec.Struct, frozen=True, gc=False):
    """An authenticated request: the authentication service's proof of it, and the caller's account.

    ``voucher`` is an encrypted session key, from which modules derive the MAC key that verifies the proof.
    """

    proof: bytes
    voucher: bytes
    account: AccountId
    region: Region

    @property
    def request_id(self) -> bytes:
        """The request id in the response and in the audit trails."""
        return get_proof_id(self.proof)


class AuthenticationBatch(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """Requests to authenticate. The response is an ``AuthenticationResultBatch`` with the same number."""

    number: int
    requests: tuple[AuthenticationRequest, ...]


class StorageRequest(msgspec.Struct, frozen=True, array_like=True, gc=False, kw_only=True):
    """A client's request to the storage service, with the data that the service read from the object store for it."""

    method: str
    path: bytes
    """Exactly as received, like the query."""
    query: bytes
    headers: dict[str, str]
    """Headers by lower-case name, decoded as Latin-1. Repeated headers are joined by commas."""
    domain: str
    """The storage service's own host name. In virtual-hosted-style requests, the bucket name precedes it."""
    source: str
    """Client address; empty if unknown."""
    secure: bool
    """Whether the request arrived over TLS."""
    record: bytes = b""
    """The sealed record of the bucket; empty if there is none."""
    source_record: bytes = b""
    """The sealed record of the source bucket of a copy."""
    data_keys: Annotated[tuple[StoredDataKey, ...], msgspec.Meta(max_length=2)] = ()
    """The data keys that the request needs: first the copy source's, then the target object's."""
    deleted: Annotated[tuple[tuple[str, str], ...], msgspec.Meta(max_length=MAX_OBJECTS_PER_DELETE_REQUEST)] = ()
    """The objects that DeleteObjects names, each with its version id or an empty string."""
    body: bytes = b""
    """The request body, if the request changes the bucket record. Otherwise a flag of ``core.objects.access``."""
    needs_default_key: bool = False
    """Whether to authorize the KMS request that creates the account's default key, instead of this S3 request's usual
    KMS requests.
    """
    chunks: SignedChunks | None = None
    """Body chunks whose signatures must be verified. If this is set, no KMS requests are authorized."""
    copies_tags: bool = False
    """Whether the source object of a copy has tags that the new object receives."""


class S3RequestBatch(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """S3 requests to authorize. The response is an ``AuthenticationResultBatch`` with the same number."""

    number: int
    requests: tuple[StorageRequest, ...]


class KmipRequest(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A request that the KMIP service makes for a client whose certificate it has verified in a TLS handshake."""

    fingerprint: Bytes32
    """SHA-256 of the client's certificate in DER."""
    region: Annotated[str, msgspec.Meta(max_length=64)]
    action: Annotated[str, msgspec.Meta(max_length=64)]
    """One of the operations on KMIP objects."""
    body_digest: Bytes32
    source: Annotated[str, msgspec.Meta(max_length=64)]
    """Client address; empty if unknown."""


class KmipRequestBatch(msgspec.Struct, frozen=True, array_like=True, tag=17):
    """Requests from the KMIP service. The response is an ``AuthenticationResultBatch`` with the same number."""

    number: int
    requests: tuple[KmipRequest, ...]


RequestBatch = AuthenticationBatch | S3RequestBatch | KmipRequestBatch


class AuthenticatedKmsRequest(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A KMS request that the storage service must make for a client, with the authentication service's proof of it."""

    action: str
    body: bytes
    proof: bytes
    account: AccountId
    """The account on whose behalf the request is made."""


class S3AuthorizationSuccess(msgspec.Struct, frozen=True, array_like=True, tag="p", gc=False):
    """The verdict for a storage request that is authentic and authorized."""

    voucher: Annotated[int, msgspec.Meta(ge=0)]
    """Index into ``AuthenticationResultBatch.vouchers``."""
    account: AccountId
    """The client's account."""
    region: Region
    key_requests: tuple[AuthenticatedKmsRequest, ...]
    record: bytes = b""
    """The updated bucket record, which the storage service must store; empty if it is unchanged."""
    content: str = ""
    """The answer to the request's question: a part of the bucket record, the positions of the objects that may not be
    deleted, the further permissions that are denied, or that the caller may not list the bucket.
    """


class AuthenticationSuccess(msgspec.Struct, frozen=True, array_like=True, tag="y"):
    """The verdict for an authentic request."""

    proof: bytes
    voucher: Annotated[int, msgspec.Meta(ge=0)]
    """Index into ``AuthenticationResultBatch.vouchers``: the encrypted key that modules need to verify the proof."""
    account: AccountId
    region: Region
    """The region whose modules can verify the proof."""


class RequestFailure(msgspec.Struct, frozen=True, array_like=True, tag="n"):
    """The verdict for a request that is rejected or cannot be authenticated now, with the error for the client."""

    code: str
    message: str | None


class AuthenticationResultBatch(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """One verdict for each request of a batch, in order."""

    number: int
    vouchers: tuple[bytes, ...]
    """For each region, the key of the authentication service's session with that region's modules, encrypted so that
    only they can read it. They need it to verify the proofs. Empty if there is no session.
    """
    verdicts: tuple[AuthenticationSuccess | S3AuthorizationSuccess | RequestFailure, ...]


class IdentityStoreUpdateRequest(msgspec.Struct, frozen=True, array_like=True, tag=8, kw_only=True):
    """A request from another authentication service for a newer identity store than its own."""

    operator: OperatorIdField
    nonce: Bytes32
    """The signature of the response covers this nonce, which prevents replaying an old response."""
    recipient: Annotated[bytes, msgspec.Meta(min_length=1216, max_length=1216)]
    """The public HPKE key to encrypt the store's key to."""
    generation: Annotated[int, msgspec.Meta(ge=0)]
    """The generation of the requester's store; 0 if it has none."""
    key_id: Annotated[bytes, msgspec.Meta(max_length=8)]
    """The id of the requester's store key; empty if it has none."""
    signature: Bytes64 = bytes(64)

    def encode_signed_content(self, challenge: bytes) -> bytes:
        """Return the bytes that the signature covers, given the connection's challenge."""
        return b"".join((challenge, self.nonce, self.recipient, self.generation.to_bytes(8, "big"), self.key_id))


class IdentityStoreSyncRequest(IdentityStoreUpdateRequest, frozen=True, array_like=True, tag=16, kw_only=True):
    """A request for the other service's identity store if it differs in any way, not only if it is newer.

    A copy that has diverged can have the same or a lower generation.
    """

    fingerprint: Bytes32
    """The fingerprint of the requester's store."""

    def encode_signed_content(self, challenge: bytes) -> bytes:
        """Return the bytes that the signature covers, given the connection's challenge."""
        return super().encode_signed_content(challenge) + self.fingerprint


class IdentityStoreResponse(msgspec.Struct, frozen=True, array_like=True, tag=9):
    """The identity store that the responding service has."""

    operator: OperatorIdField
    sealed_store: bytes
    """The sealed file; empty if the requester already has it."""
    key: bytes
    """The store's key, encrypted to the request's recipient key; empty if the requester already has it."""
    signature: Bytes64 = bytes(64)

    def encode_signed_content(self, nonce: bytes) -> bytes:
        """Return the bytes that the signature covers, given the request's nonce."""
        return b"".join((nonce, sha256(self.sealed_store), self.key))


class ResealBucketRecordsRequest(msgspec.Struct, frozen=True, array_like=True, tag=10):
    """A request from the storage service to re-encrypt bucket records under the newest key."""

    generation: Annotated[int, msgspec.Meta(ge=0, lt=2**32)]
    """As far as the storage service knows, all of its records are sealed under this key generation or a later one."""
    records: Annotated[tuple[tuple[str, bytes], ...], msgspec.Meta(max_length=MAX_BUCKETS_PER_REENCRYPTION)]
    """The name of each bucket, and its sealed record."""


class ResealBucketRecordsResponse(msgspec.Struct, frozen=True, array_like=True, tag=11):
    """The resealed bucket records."""

    generation: int
    """The generation of the newest bucket key."""
    records: tuple[bytes, ...]
    """The replacement for each record in the request; empty if a record needs none."""


class RegistryEncryptionKeysRequest(msgspec.Struct, frozen=True, array_like=True, tag=12):
    """A request from a key store service for the keys that encrypt its list of custom key stores.

    The signature covers the challenge and the recipient key, so an attacker who relays the challenge gets no key.
    """

    service: Bytes32
    """The Ed25519 public key that the service signs with."""
    recipient: Annotated[bytes, msgspec.Meta(min_length=1216, max_length=1216)]
    """A single-use public HPKE key to encrypt the response to."""
    signature: Bytes64


class RegistryEncryptionKeysResponse(msgspec.Struct, frozen=True, array_like=True, tag=13):
    """The keys that encrypt the list of custom key stores, signed so that an attacker cannot substitute its own."""

    operator: OperatorIdField
    sealed: bytes
    """The keys, encrypted to the request's recipient key; empty if there are none yet."""
    signature: Bytes64 = bytes(64)

    def encode_signed_content(self, recipient: bytes) -> bytes:
        """Return the bytes that the signature covers, given the request's recipient key."""
        return recipient + self.sealed


class IdentityRequest(msgspec.Struct, frozen=True, array_like=True, tag=14):
    """A client's request to AWS STS or AWS IAM, as the identity service received it."""

    number: Annotated[int, msgspec.Meta(ge=0)]
    """Chosen by the identity service to match the response to the request."""
    signed: AuthenticationRequest
    body: Annotated[bytes, msgspec.Meta(max_length=MAX_BODY_BYTES)]


UNWRITABLE_TRAIL_MESSAGE: Final = (
    "The request was not executed, because the audit trail cannot be written. "
    "Ask the operator to check the disk space with keystead status."
)
OUTDATED_STORE_MESSAGE: Final = "This host lacks recent changes to identities. Try again."
CUT_OFF_MESSAGE: Final = (
    "This host reaches neither the database's primary nor a host that does, so it may lack revocations. Try again."
)


class IdentityResponse(msgspec.Struct, frozen=True, array_like=True, tag=15):
    """The response for the client. Responses arrive in any order. ``repr`` omits the body, which may have secrets."""

    number: int
    status: Annotated[int, msgspec.Meta(ge=200, lt=600)]
    """The HTTP status."""
    request_id: Annotated[bytes, msgspec.Meta(min_length=16, max_length=16)]
    body: bytes

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.number}, {self.status})"


class ClientCertificatesRequest(msgspec.Struct, frozen=True, array_like=True, tag=20):
    """A request from the KMIP service for the certificates that its TLS handshake should accept."""


class ClientCertificatesResponse(msgspec.Struct, frozen=True, array_like=True, tag=21):
    """The certificates of the registered KMIP clients that have not expired, in DER and sorted."""

    certificates: tuple[bytes, ...]


ToService = (
    ChallengeResponse
    | AuthenticationBatch
    | S3RequestBatch
    | KmipRequestBatch
    | IdentityStoreUpdateRequest
    | IdentityStoreSyncRequest
    | ResealBucketRecordsRequest
    | RegistryEncryptionKeysRequest
    | IdentityRequest
    | ClientCertificatesRequest
)
ToFrontEnd = Challenge | AuthenticationResultBatch
ToOtherService = Challenge | IdentityStoreResponse
ToStorageService = Challenge | ResealBucketRecordsResponse
ToKeyStoreService = Challenge | RegistryEncryptionKeysResponse
ToIdentityService = Challenge | IdentityResponse
AboutCertificates = Challenge | ClientCertificatesResponse

_service_codec: Final[StrictCodec[ToService]] = StrictCodec(ToService, "a message of a front end")
_front_end_codec: Final[StrictCodec[ToFrontEnd]] = StrictCodec(ToFrontEnd, "a message of the authentication service")
_peer_codec: Final[StrictCodec[ToOtherService]] = StrictCodec(
    ToOtherService, "a message to another authentication service"
)

_storage_service_codec: Final[StrictCodec[ToStorageService]] = StrictCodec(
    ToStorageService, "a message about the records of buckets"
)


_key_store_service_codec: Final[StrictCodec[ToKeyStoreService]] = StrictCodec(
    ToKeyStoreService, "a message to a key store service"
)

_identity_service_codec: Final[StrictCodec[ToIdentityService]] = StrictCodec(
    ToIdentityService, "a message to an identity service"
)

_certificates_codec: Final[StrictCodec[AboutCertificates]] = StrictCodec(
    AboutCertificates, "a message about client certificates"
)


def encode(
    message: ToService
    | ToFrontEnd
    | ToOtherService
    | ToStorageService
    | ToKeyStoreService
    | ToIdentityService
    | AboutCertificates,
) -> bytes:
    """Encode a message."""
    return _encoder.encode(message)


def decode_message_to_authentication_service(message: Buffer) -> ToService:
    """Decode a message sent to the authentication service; raises FormatError."""
    return _service_codec.decode(message)


def decode_message_to_front_end(message: Buffer) -> ToFrontEnd:
    """Decode a message sent to a front end; raises FormatError."""
    return _front_end_codec.decode(message)


def decode_message_from_other_host(message: Buffer) -> ToOtherService:
    """Decode a message from another host's authentication service; raises FormatError.

    The message is a challenge, or the response to a request for the identity store or its key.
    """
    return _peer_codec.decode(message)


def decode_message_to_storage_service(message: Buffer) -> ToStorageService:
    """Decode the response to a storage service's request to re-encrypt bucket records; raises FormatError."""
    return _storage_service_codec.decode(message)


def decode_message_to_key_store_service(message: Buffer) -> ToKeyStoreService:
    """Decode a message sent to a key store service; raises FormatError."""
    return _key_store_service_codec.decode(message)


def decode_message_to_kmip_service(message: Buffer) -> AboutCertificates:
    """Decode a message sent to a KMIP service that requested the client certificates; raises FormatError."""
    return _certificates_codec.decode(message)


def decode_message_to_identity_service(message: Buffer) -> ToIdentityService:
    """Decode a message sent to an identity service; raises FormatError."""
    return _identity_service_codec.decode(message)
