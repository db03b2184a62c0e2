"""Replication messages, which a member of one region's domain sends to another region's domain.

    message = [purpose, version, contents, packages, signature of the author over both]

The contents identify the sender, the addressee and the multi-Region key, and carry the properties that its related keys
share (``spec/multi-region.md``). ``packages`` has one copy of the key's material for each member of the receiving
domain, encrypted to that member and bound to these contents. The services that relay a message cannot read the
material, alter the message, or use it for another domain, region or key.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Annotated, Any, Final, Protocol, Self

import msgspec
from msgspec import Meta

from keystead.core.domain.state import DomainState, Member
from keystead.core.encoding import Bytes16, Bytes32, DocumentCodec
from keystead.core.keys.metadata import MAX_SIGNERS_PER_KEY
from keystead.core.keys.record import VerifiedKeyRecord
from keystead.core.keys.vault import PlaintextMaterial
from keystead.core.replication.shared import MultiRegionSharedProperties
from keystead.core.tokens.envelope import join_length_prefixed
from keystead.errors import FormatError, NotAMember, WrongDomain
from keystead.identifiers import AccountId, KeyId, ModuleId, Region
from keystead.primitives.digest import hash_with_label, sha256
from keystead.primitives.hpke import RecipientKey, encrypt_to_public_key
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.secret import Secret
from keystead.primitives.signatures import IdentityKey, verify

_LENGTH_PREFIX_BYTES: Final = 4


class RegionAddress(msgspec.Struct, frozen=True, array_like=True):
    """A region and its domain."""

    region: Region
    domain: Bytes32


class MessageContents(msgspec.Struct, frozen=True, array_like=True, kw_only=True):
    """The signed contents of a replication message."""

    sender: RegionAddress
    author: Bytes16
    """The signing member of the sender's domain."""
    addressee: RegionAddress
    account: AccountId
    key_id: KeyId
    shared: MultiRegionSharedProperties
    """The shared properties as the sender knows them."""
    public_key: bytes = b""
    """The public key of a key pair."""
    ended: bool = False
    """Whether the sender's key was deleted or shredded."""
    asks: bool = False
    """Whether the sender is waiting for an acknowledgement."""
    request: Annotated[bytes, Meta(max_length=32)] = b""
    """``compute_request_digest`` of the customer's request that the sender authorized; empty if there is none."""
    expires: Annotated[int, Meta(ge=0, lt=2**53)] = 0
    """When the authorization of that request expires."""
    signers: Annotated[tuple[Bytes32, ...], Meta(max_length=MAX_SIGNERS_PER_KEY)] = ()
    """The key's signers; see ``KeyMetadata.signers``."""


class WrappedKeyMaterial(msgspec.Struct, frozen=True, array_like=True):
    """The key's material, encrypted to one member.

    The plaintext holds all versions in order and then the pending one, each prefixed by its length (u32).
    """

    member: Bytes16
    sealed: bytes


class ReplicationMessage(msgspec.Struct, frozen=True, array_like=True):
    """A parsed message, not yet verified."""

    contents: bytes
    packages: tuple[WrappedKeyMaterial, ...]
    signature: bytes


def _omit_signers_field_if_empty(fields: list[Any]) -> None:
    """Omit the signers field if it is empty, so that the encoding equals that of earlier releases."""
    if not fields[-1]:
        fields.pop()


MESSAGE_CONTENTS_CODEC: Final[DocumentCodec[MessageContents]] = DocumentCodec(
    MessageContents, "keystead letter contents", 1, _omit_signers_field_if_empty
)
MESSAGE_CODEC: Final[DocumentCodec[ReplicationMessage]] = DocumentCodec(ReplicationMessage, "keystead letter", 1)


def compute_request_digest(body: bytes, principal: str) -> bytes:
    """Return a hash that binds a replication message to one request.

    ``body`` is the digest of the request's body, and ``principal`` is the caller.
    """
    return hash_with_label(DomainSeparationLabel.REPLICATION_MESSAGE, body, principal.encode())


def sign_message(
    contents: MessageContents, materials: Sequence[Secret], recipients: Iterable[Member], author: IdentityKey
) -> bytes:
    """Return the signed message, with the key material, if any, encrypted separately to each of ``recipients``."""
    encoded_contents = MESSAGE_CONTENTS_CODEC.encode(contents)
    packages: tuple[WrappedKeyMaterial, ...] = ()
    if materials:
        with _pack_secrets(materials) as packed:
            packages = tuple(
                [
                    WrappedKeyMaterial(
                        member.id,
                        encrypt_to_public_key(
                            member.hpke_public_key, _build_hpke_info(encoded_contents, member.id), packed.view
                        ),
                    )
                    for member in recipients
                ]
            )
    return MESSAGE_CODEC.encode(
        ReplicationMessage(
            encoded_contents,
            packages,
            author.sign(DomainSeparationLabel.REPLICATION_MESSAGE, _encode_signed_data(encoded_contents, packages)),
        )
    )


def verify_message(
    encoded: bytes, here: RegionAddress, partner: DomainState
) -> tuple[ReplicationMessage, MessageContents]:
    """Verify that a replication message is addressed to this region, and signed by a module of the sending region.

    The module must be an active member of ``partner``, the sending region's domain. Raises FormatError, WrongDomain,
    NotAMember, SignatureError.
    """
    message = MESSAGE_CODEC.decode(encoded)
    contents = MESSAGE_CONTENTS_CODEC.decode(message.contents)
    # Stops one partner from speaking for another region, and a relay from redirecting a message to this one.
    if contents.sender.domain != partner.domain or contents.addressee != here:
        raise WrongDomain(
            "the replication message comes from an untrusted domain, or is addressed to another region or domain"
        )
    author = partner.find_member(ModuleId(contents.author))
    # Stops a module that was removed from the partner's domain from signing messages.
    if author is None or author.id not in partner.active_member_ids:
        raise NotAMember("the module that signed the replication message is not an active member of its domain")
    verify(
        author.identity,
        DomainSeparationLabel.REPLICATION_MESSAGE,
        _encode_signed_data(message.contents, message.packages),
        message.signature,
    )
    return message, contents


def decrypt_material(message: ReplicationMessage, member: ModuleId, key: RecipientKey) -> tuple[Secret, ...]:
    """Decrypt the copy of the key material that a replication message carries for this security module.

    The result is empty if the message carries no key material.

    Raises:
        NotAMember: the message has no copy for this module.
        SealError, FormatError: the copy cannot be decrypted, or is malformed.
    """
    if not message.packages:
        return ()
    sealed = next((package.sealed for package in message.packages if package.member == member), None)
    if sealed is None:
        raise NotAMember("the key material in the replication message is not encrypted to this security module")
    with key.open(_build_hpke_info(message.contents, member), sealed) as packed:
        return tuple(_split_secrets(packed.view))


def _build_hpke_info(contents: bytes, recipient: bytes) -> bytes:
    return DomainSeparationLabel.REPLICATION_MESSAGE.value + b"\x00" + join_length_prefixed(sha256(contents), recipient)


def _encode_signed_data(contents: bytes, packages: tuple[WrappedKeyMaterial, ...]) -> bytes:
    return join_length_prefixed(contents, *[part for package in packages for part in (package.member, package.sealed)])


def _pack_secrets(parts: Sequence[Secret]) -> Secret:
    packed = Secret.zeros(sum(_LENGTH_PREFIX_BYTES + len(secret) for secret in parts))
    offset = 0
    for part in parts:
        start = offset + _LENGTH_PREFIX_BYTES
        packed.view[offset:start] = len(part).to_bytes(_LENGTH_PREFIX_BYTES, "big")
        offset = start + len(part)
        packed.view[start:offset] = part.view
    return packed


def _split_secrets(packed: memoryview) -> Iterable[Secret]:
    offset = 0
    while offset < len(packed):
        start = offset + _LENGTH_PREFIX_BYTES
        offset = start + int.from_bytes(packed[offset:start], "big")
        if not start < offset <= len(packed):
            raise FormatError("the key material in the replication message does not match its length prefix")
        yield Secret.from_buffer(packed[start:offset])


class AuthorizedRequest(msgspec.Struct, frozen=True, gc=False):
    """A customer's request that this region authorized, as a message reports it to another region."""

    request: bytes
    """The result of ``compute_request_digest``."""
    expires: int
    """When the authenticated request expires."""
    makes_replica: bool = False
    """Whether the request creates a replica, which needs the material although the primary does not list it yet."""


class VerifiedMessage(msgspec.Struct, frozen=True, gc=False):
    """A verified and decrypted message from a partner's domain."""

    contents: MessageContents
    material: Mapping[int, PlaintextMaterial]
    """The material by version number, with 0 for the pending version. It is wiped at the end of a ``with`` block."""

    def wipe(self) -> None:
        """Wipe the material."""
        for material in self.material.values():
            material.secret.wipe()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.wipe()


class ReplicationMessenger(Protocol):
    """Writes and verifies replication messages as a member of the domain."""

    def write_message(self, key: VerifiedKeyRecord, to: Region, about: AuthorizedRequest | None = None) -> bytes:
        """Return a replication message with the properties that this key shares with its replicas.

        ``to`` is the destination region. The message also carries the key material if a replica there needs it.

        Raises:
            NotPinned: the module's configuration lists no trusted domain for that region.
            RecordError: the record is incomplete.
            ServiceError: UnsupportedOperationException if the message would create a replica in a region that does not
                meet this domain's requirements for security modules.
        """

    def read_message_contents(self, message: bytes, region: Region) -> MessageContents:
        """Verify a replication message that ``region`` has received, without decrypting any key material in it.

        Raises:
            NotPinned: the module's configuration lists no trusted domain for the sending region.
            FormatError, WrongDomain, NotAMember, SignatureError: the message is not authentic.
        """

    def read_message(self, message: bytes, region: Region) -> VerifiedMessage:
        """Verify a replication message that ``region`` has received, and decrypt the key material in it.

        Raises the same errors as ``read_message_contents``. Also raises FormatError, NotAMember or SealError if this
        module cannot decrypt the key material. If the material is an RSA key and the rate limit for validating RSA keys
        is exceeded, raises ServiceError (ThrottlingException).
        """
