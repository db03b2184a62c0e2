"""Replication messages, which a member of one region's domain sends to another region's domain.

    message = [purpose, version, contents, packages, signature of the author over both]

The contents identify the sender, the addressee and the key, and carry the shared properties (``spec/multi-region.md``).
Each package holds the key's material, encrypted to one member of the receiving domain and bound to these contents. The
services that relay a message cannot read the material, alter the message, or use it for another domain, region or key.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Annotated, Any, Final, Protocol, Self

import msgspec
from msgspec import Meta

from keystead.core.domain.state import DomainState, Member
from keystead.core.encoding import Bytes16, Bytes32, DocumentCodec
from keystead.core.keys.metadata import MOST_SIGNERS
from keystead.core.keys.record import OpenedKey
from keystead.core.keys.vault import Material
from keystead.core.replication.shared import Shared
from keystead.core.tokens.envelope import bound
from keystead.errors import FormatError, NotAMember, WrongDomain
from keystead.identifiers import AccountId, KeyId, ModuleId, Region
from keystead.primitives.digest import labelled_digest, sha256
from keystead.primitives.hpke import RecipientKey, seal_to
from keystead.primitives.labels import Label
from keystead.primitives.secret import Secret
from keystead.primitives.signatures import IdentityKey, verify

_LENGTH: Final = 4


class Address(msgspec.Struct, frozen=True, array_like=True):
    """A region and its domain."""

    region: Region
    domain: Bytes32


class Contents(msgspec.Struct, frozen=True, array_like=True, kw_only=True):
    """The signed contents of a replication message."""

    sender: Address
    author: Bytes16
    """The signing member of the sender's domain."""
    addressee: Address
    account: AccountId
    key_id: KeyId
    shared: Shared
    """The shared properties as the sender knows them."""
    public_key: bytes = b""
    """The public key of a key pair."""
    ended: bool = False
    """Whether the sender's key has ended."""
    asks: bool = False
    """Whether the sender is waiting for an acknowledgement."""
    request: Annotated[bytes, Meta(max_length=32)] = b""
    """``compute_request_digest`` of the customer's request that the sender authorized; empty if there is none."""
    expires: Annotated[int, Meta(ge=0, lt=2**53)] = 0
    """When the authorization of that request expires."""
    signers: Annotated[tuple[Bytes32, ...], Meta(max_length=MOST_SIGNERS)] = ()
    """The key's signers; see ``KeyMetadata.signers``."""


class MaterialPackage(msgspec.Struct, frozen=True, array_like=True):
    """The key's material, encrypted to one member.

    The plaintext holds all versions in order and then the pending one, each prefixed by its length (u32).
    """

    member: Bytes16
    sealed: bytes


class ReplicationMessage(msgspec.Struct, frozen=True, array_like=True):
    """A parsed message, not yet verified."""

    contents: bytes
    packages: tuple[MaterialPackage, ...]
    signature: bytes


def _without_signers(fields: list[Any]) -> None:
    """Omit the signers field if it is empty, so that the encoding equals that of earlier releases."""
    if not fields[-1]:
        fields.pop()


CONTENTS_CODEC: Final[DocumentCodec[Contents]] = DocumentCodec(
    Contents, "keystead letter contents", 1, _without_signers
)
CODEC: Final[DocumentCodec[ReplicationMessage]] = DocumentCodec(ReplicationMessage, "keystead letter", 1)


def request_digest(body: bytes, principal: str) -> bytes:
    """Return the digest that binds a message to a customer's request: of its body's SHA-256 and its principal."""
    return labelled_digest(Label.REPLICATION_MESSAGE, body, principal.encode())


def sign_message(contents: Contents, materials: Sequence[Secret], to: Iterable[Member], author: IdentityKey) -> bytes:
    """Return the signed message, with a package for each of ``recipients`` if there is material."""
    stated = CONTENTS_CODEC.encode(contents)
    packages: tuple[MaterialPackage, ...] = ()
    if materials:
        with _packed(materials) as packed:
            packages = tuple(
                [
                    MaterialPackage(member.id, seal_to(member.hybrid_key, _info(stated, member.id), packed.view))
                    for member in to
                ]
            )
    return CODEC.encode(
        ReplicationMessage(stated, packages, author.sign(Label.REPLICATION_MESSAGE, _signed(stated, packages)))
    )


def verify_message(encoded: bytes, here: Address, partner: DomainState) -> tuple[ReplicationMessage, Contents]:
    """Verify that an active member of the partner's domain sent a message to this address.

    Raises FormatError, WrongDomain, NotAMember, SignatureError.
    """
    message = CODEC.decode(encoded)
    contents = CONTENTS_CODEC.decode(message.contents)
    # Stops one partner from speaking for another region, and a relay from redirecting a message to this one.
    if contents.sender.domain != partner.domain or contents.addressee != here:
        raise WrongDomain("the replication message is not from its region's domain, or is not addressed to this one")
    author = partner.member(ModuleId(contents.author))
    # Stops a module that was removed from the partner's domain from signing messages.
    if author is None or author.id not in partner.active:
        raise NotAMember("the author of the replication message is not an active member")
    verify(
        author.identity,
        Label.REPLICATION_MESSAGE,
        _signed(message.contents, message.packages),
        message.signature,
    )
    return message, contents


def decrypt_material(message: ReplicationMessage, member: ModuleId, key: RecipientKey) -> tuple[Secret, ...]:
    """Decrypt the material for this member; empty if the message has no packages.

    Raises SealError, FormatError, or NotAMember if all packages are for other members.
    """
    if not message.packages:
        return ()
    sealed = next((package.sealed for package in message.packages if package.member == member), None)
    if sealed is None:
        raise NotAMember("the replication message has no package for this module")
    with key.open(_info(message.contents, member), sealed) as packed:
        return tuple(_split_secrets(packed.view))


def _info(contents: bytes, recipient: bytes) -> bytes:
    return Label.REPLICATION_MESSAGE.value + b"\x00" + bound(sha256(contents), recipient)


def _signed(contents: bytes, packages: tuple[MaterialPackage, ...]) -> bytes:
    return bound(contents, *[part for package in packages for part in (package.member, package.sealed)])


def _packed(parts: Sequence[Secret]) -> Secret:
    packed = Secret.blank(sum(_LENGTH + len(secret) for secret in parts))
    place = 0
    for part in parts:
        start = place + _LENGTH
        packed.view[place:start] = len(part).to_bytes(_LENGTH, "big")
        place = start + len(part)
        packed.view[start:place] = part.view
    return packed


def _split_secrets(packed: memoryview) -> Iterable[Secret]:
    place = 0
    while place < len(packed):
        start = place + _LENGTH
        place = start + int.from_bytes(packed[place:start], "big")
        if not start < place <= len(packed):
            raise FormatError("the material does not have the stated length")
        yield Secret.from_buffer(packed[start:place])


class CustomersRequest(msgspec.Struct, frozen=True, gc=False):
    """A customer's request that this region authorized, as a message reports it to another region."""

    request: bytes
    """The result of ``compute_request_digest``."""
    expires: int
    """When its proof expires."""
    makes_replica: bool = False
    """Whether the request creates a replica, which needs the material although the primary does not list it yet."""


class ReadMessage(msgspec.Struct, frozen=True, gc=False):
    """A verified and decrypted message from a partner's domain."""

    contents: Contents
    material: Mapping[int, Material]
    """The material by version number, with 0 for the pending version. It is wiped at the end of a ``with`` block."""

    def wipe(self) -> None:
        """Wipe the material."""
        for material in self.material.values():
            material.secret.wipe()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.wipe()


class Replication(Protocol):
    """Writes and verifies replication messages as a member of the domain."""

    def write_message(self, key: OpenedKey, to: Region, about: CustomersRequest | None = None) -> bytes:
        """Return a message with this key's shared properties, and its material if the region has a replica.

        Raises:
            NotPinned: the module's configuration lacks the region.
            RecordError: the record is incomplete.
            ServiceError: UnsupportedOperationException for a new replica in a region with weaker module requirements.
        """

    def read_contents(self, message: bytes, region: Region) -> Contents:
        """Verify a message to this region, without decrypting its material.

        Raises:
            NotPinned: the module's configuration lacks the sender's region.
            FormatError, WrongDomain, NotAMember, SignatureError: the message is not authentic.
        """

    def read_message(self, message: bytes, region: Region) -> ReadMessage:
        """Verify and decrypt a message to this region.

        Raises the errors of ``read_contents``, and:
            FormatError, NotAMember, SealError: the material is not for this module.
            ServiceError: ThrottlingException if it has an RSA key, and the rate limit for validating those is exceeded.
        """
