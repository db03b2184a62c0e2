"""The domain token: the complete state of a domain, with the domain keys sealed to its members.

    token = [purpose, version, body, MAC over the body under the random key, issuer's signature over body and MAC]

The body contains the state, the domain keys encrypted under a random key, that random key sealed to each member, and
the approved change request. Members can decrypt the random key and verify the MAC with it, which proves to them that
the encrypted keys belong to this state. The signature proves to everyone which module issued the token.
"""

from functools import lru_cache
from typing import Annotated, Any, Final

import msgspec
from msgspec import Meta

from keystead.core.domain.change_request import AddHost, AddMember, ApprovedRequest, DomainChange
from keystead.core.domain.state import DomainState, Member, MemberRole, omit_empty_field_from_state
from keystead.core.encoding import Bytes16, Bytes32, DocumentCodec
from keystead.core.tokens.envelope import join_length_prefixed
from keystead.identifiers import DomainId, DomainKeyId, ModuleId
from keystead.primitives.digest import sha256
from keystead.primitives.labels import DomainSeparationLabel

TOKEN_ENCRYPTION_KEY_BYTES: Final = 32


class KeyWrappedForMember(msgspec.Struct, frozen=True, array_like=True):
    """The token's random key, HPKE-sealed to one member."""

    member: Bytes16
    sealed_random_key: bytes


class SealedDomainKey(msgspec.Struct, frozen=True, array_like=True):
    """A domain key, encrypted under the token's random key."""

    id: Bytes16
    nonce: Bytes16
    sealed: bytes


class TokenBody(msgspec.Struct, frozen=True, array_like=True):
    """The part of a token that the issuing module signs."""

    predecessor: Bytes32
    """SHA-256 of the previous token; of the genesis body for version 1."""
    approved: ApprovedRequest
    issuer: Bytes16
    state: DomainState
    sealed_keys: tuple[SealedDomainKey, ...]
    """In the order of the state's domain keys."""
    packages: tuple[KeyWrappedForMember, ...]
    """The token's random key, encrypted once for each member that ``list_recipients`` returns, in that order."""


class DomainToken(msgspec.Struct, frozen=True, array_like=True):
    """A decoded token. Nothing in it is verified yet."""

    body: bytes
    mac: Annotated[bytes, Meta(min_length=32, max_length=32)]
    signature: bytes


def _omit_empty_optional_fields(body: list[Any]) -> None:
    omit_empty_field_from_state(body[TokenBody.__struct_fields__.index("state")])


BODY_CODEC: Final[DocumentCodec[TokenBody]] = DocumentCodec(
    TokenBody, "keystead domain token body", 1, _omit_empty_optional_fields
)
CODEC: Final[DocumentCodec[DomainToken]] = DocumentCodec(DomainToken, "keystead domain token", 1)


@lru_cache(maxsize=2)  # a large token takes 20 ms, and successive checks look at the same one
def decode_body(token: bytes) -> TokenBody:
    """Return the body of an encoded token, without verifying it; raises FormatError."""
    return BODY_CODEC.decode(CODEC.decode(token).body)


def list_recipients(state: DomainState, change: DomainChange) -> tuple[Member, ...]:
    """Return the members to which a new domain token encrypts the domain keys, in the order of ``state.members``.

    ``state`` is the domain after ``change``. All its members are recipients, except active members that ``AddMember``
    or ``AddHost`` adds. These get the keys from an existing member after the token is installed, so a module that was
    approved but never joined gets no keys.

    A new offline recovery member is a recipient, and so is a module that ``RecoverDomain`` adds. No running member
    could send them the keys later (L14 in the threat model).
    """
    added = (change.member,) if isinstance(change, AddMember) else change.members if isinstance(change, AddHost) else ()
    newcomers = {member.id for member in added if member.role is MemberRole.ACTIVE}
    return tuple(member for member in state.members if member.id not in newcomers)


def hash_token(encoded: bytes) -> bytes:
    """Return the hash that identifies a token."""
    return sha256(encoded)


def build_key_wrapping_hpke_info(domain: DomainId, version: int, recipient: ModuleId) -> bytes:
    """Return the HPKE ``info`` for encrypting, to one member, the random key that protects a token's domain keys.

    It binds the ciphertext to the domain, the version and the recipient.
    """
    return (
        DomainSeparationLabel.DOMAIN_TOKEN.value
        + b"\x00"
        + join_length_prefixed(domain, version.to_bytes(8, "big"), recipient)
    )


def build_sealed_key_aad(domain: DomainId, version: int, key_id: DomainKeyId) -> bytes:
    """Return the associated data of an encrypted domain key."""
    return join_length_prefixed(domain, version.to_bytes(8, "big"), key_id)


def build_key_commitment_context(domain: DomainId, key_id: DomainKeyId) -> bytes:
    """Return the KDF context for deriving a domain key's commitment, a public value that identifies the key."""
    return join_length_prefixed(domain, key_id)


def build_signed_content(body: bytes, mac: bytes) -> bytes:
    """Return the bytes that the issuing module signs."""
    return join_length_prefixed(body, mac)
