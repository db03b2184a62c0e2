"""Tracks every sealing key that domain keys were ever sealed to, and whether its private key still exists.

Old domain tokens are public, and each opens with the sealing keys of its time. A dropped domain key is therefore gone
only when all of these private keys are destroyed. Receipts of shredding rely on this list, so entries are never
removed.
"""

from collections.abc import Iterable, Mapping
from enum import Enum, unique
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from keystead.core.domain.state import Fate, Holder, Member, MemberRole, Version, module_id
from keystead.core.encoding import Bytes32, DocumentCodec
from keystead.core.tokens.envelope import bound
from keystead.errors import StateMismatch
from keystead.identifiers import ModuleId
from keystead.primitives.digest import sha256
from keystead.primitives.labels import Label
from keystead.primitives.signatures import IdentityKey, IdentityPublic, verify


class DestructionAttestation(msgspec.Struct, frozen=True, array_like=True):
    """A module's signed statement that it destroyed the sealing keys that it had before a version of the domain.

    The statement contains the module's public keys, because the domain does not store those of removed members. The
    module's id is derived from them.
    """

    domain: Bytes32
    version: Version
    ed25519: Bytes32
    mldsa65: Annotated[bytes, Meta(min_length=1952, max_length=1952)]
    signature: bytes


CODEC: Final[DocumentCodec[DestructionAttestation]] = DocumentCodec(
    DestructionAttestation, "keystead destruction attestation", 1
)


def sign_attestation(domain: bytes, version: int, key: IdentityKey) -> DestructionAttestation:
    """Sign a statement for this version. The module must have destroyed the keys before."""
    public = key.public
    signature = key.sign(Label.DESTRUCTION, _signed_content(domain, version, module_id(public)))
    return DestructionAttestation(domain, version, public.ed25519, public.mldsa65, signature)


def verify_attestation(domain: bytes, encoded: bytes) -> tuple[ModuleId, int]:
    """Return the module that made the statement, and its version; raises FormatError, SignatureError, StateMismatch."""
    attestation = CODEC.decode(encoded)
    if attestation.domain != domain:
        raise StateMismatch("the attestation is for another domain")
    identity = IdentityPublic(ed25519=attestation.ed25519, mldsa65=attestation.mldsa65)
    # The id comes from the signing keys, so a module can attest only to the destruction of its own keys.
    module = module_id(identity)
    verify(identity, Label.DESTRUCTION, _signed_content(domain, attestation.version, module), attestation.signature)
    return module, attestation.version


def _signed_content(domain: bytes, version: int, module: ModuleId) -> bytes:
    return bound(domain, version.to_bytes(8, "big"), module)


@unique
class HolderEvent(Enum):
    """An event that changes the status of a sealing key."""

    REPLACED = "replaced by an offer"
    REPLACED_OFFLINE = "replaced by a recovery member's offer"
    MEMBER_LEFT = "member left"
    ATTESTED = "destruction recorded"


TRANSITIONS: Final[Mapping[tuple[Fate, HolderEvent], Fate]] = {
    (Fate.HOLDS, HolderEvent.REPLACED): Fate.RENEWED,
    (Fate.HOLDS, HolderEvent.REPLACED_OFFLINE): Fate.OUTSTANDING,
    (Fate.HOLDS, HolderEvent.MEMBER_LEFT): Fate.OUTSTANDING,
    (Fate.RENEWED, HolderEvent.MEMBER_LEFT): Fate.OUTSTANDING,
    (Fate.OUTSTANDING, HolderEvent.ATTESTED): Fate.DESTROYED,
}
"""The next status of a sealing key, by its current status and the event."""


def new_holder(member: Member, version: int) -> Holder:
    """Return the entry of a member's sealing key that is in use from this version on."""
    return Holder(member.id, sha256(member.sealing), member.slot, version)


def add_holders(holders: tuple[Holder, ...], members: Iterable[Member], version: int) -> tuple[Holder, ...]:
    """Add the members' sealing keys; raises StateMismatch if one was ever used before."""
    fresh = tuple(new_holder(member, version) for member in members)
    known = [holder.sealing for holder in (*holders, *fresh)]
    # Reusing a sealing key would keep old tokens readable after the key was reported as destroyed.
    if len(known) != len(set(known)):
        raise StateMismatch("the sealing key was used before: give the module a new one")
    return holders + fresh


def renew_holder(holders: tuple[Holder, ...], member: Member, version: int) -> tuple[Holder, ...]:
    """Record that the member has replaced its sealing key with the one in ``member``.

    An active member must install the new version, which destroys the old key. The domain does not wait for a recovery
    member to do so, and its old key is outstanding until it attests to the destruction.
    """
    event = HolderEvent.REPLACED if member.role is MemberRole.ACTIVE else HolderEvent.REPLACED_OFFLINE
    ended = tuple(_ended(holder, version, event) if _is_listed(holder, member.id) else holder for holder in holders)
    return add_holders(ended, (member,), version)


def end_holders(holders: tuple[Holder, ...], module: ModuleId, version: int) -> tuple[Holder, ...]:
    """Record that a member has left the domain.

    Its sealing key becomes outstanding. So does a key that the previous version replaced, because nothing proves that
    the member installed that version and destroyed the key.
    """
    return tuple(_left(holder, version) if holder.module == module else holder for holder in holders)


def joined(holders: tuple[Holder, ...], module: ModuleId) -> int:
    """Return the version in which a member most recently joined the domain."""
    since = None
    for holder in reversed(holders):
        if holder.module == module and holder.until in {0, since}:
            since = holder.since
    if since is None:
        raise StateMismatch("the module is not a member")
    return since


def mark_destroyed(holders: tuple[Holder, ...], module: ModuleId, version: int) -> tuple[Holder, ...]:
    """Record a module's statement that it destroyed all sealing keys that went out of use up to a version.

    Raises StateMismatch if none of the module's keys is outstanding.
    """
    settled = tuple(
        _destroyed(holder) if holder.module == module and 0 < holder.until <= version else holder for holder in holders
    )
    if settled == holders:
        raise StateMismatch("no sealing key of that module is outstanding")
    return settled


def _is_listed(holder: Holder, module: ModuleId) -> bool:
    return holder.module == module and holder.until == 0


def _ended(holder: Holder, version: int, event: HolderEvent) -> Holder:
    return msgspec.structs.replace(holder, until=version, fate=TRANSITIONS[holder.fate, event])


def _left(holder: Holder, version: int) -> Holder:
    if holder.until == 0:
        return _ended(holder, version, HolderEvent.MEMBER_LEFT)
    if holder.fate is Fate.RENEWED and holder.until == version - 1:
        return msgspec.structs.replace(holder, fate=TRANSITIONS[holder.fate, HolderEvent.MEMBER_LEFT])
    return holder


def _destroyed(holder: Holder) -> Holder:
    return msgspec.structs.replace(holder, fate=TRANSITIONS.get((holder.fate, HolderEvent.ATTESTED), holder.fate))
