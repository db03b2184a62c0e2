"""Tracks every public key (sealing key) that domain keys were encrypted to, and whether its private key still exists.

Old domain tokens are public, and the domain keys in each can be decrypted with the private sealing keys that members
had at the time. A dropped domain key is therefore gone only when all of these private keys are destroyed. The signed
receipts for destroyed (shredded) customer keys rely on this list, so entries are never removed. A bounded history
merges those of keys that are gone.
"""

from collections.abc import Iterable, Mapping
from enum import Enum, unique
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from keystead.core.domain.state import Holder, Member, MemberRole, SealingKeyStatus, Version, derive_module_id
from keystead.core.encoding import Bytes32, DocumentCodec
from keystead.core.tokens.envelope import join_length_prefixed
from keystead.errors import StateMismatch
from keystead.identifiers import ModuleId
from keystead.primitives.digest import sha256
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.signatures import IdentityKey, IdentityPublicKey, verify


class SealingKeyDestructionAttestation(msgspec.Struct, frozen=True, array_like=True):
    """A module's signed statement that it destroyed the sealing keys that it had before a version of the domain.

    The statement contains the module's public keys, because the domain does not store those of removed members. The
    module's id is derived from them.
    """

    domain: Bytes32
    version: Version
    ed25519: Bytes32
    mldsa65: Annotated[bytes, Meta(min_length=1952, max_length=1952)]
    signature: bytes


KEY_DESTRUCTION_ATTESTATION_CODEC: Final[DocumentCodec[SealingKeyDestructionAttestation]] = DocumentCodec(
    SealingKeyDestructionAttestation, "keystead destruction attestation", 1
)


def sign_destruction_attestation(domain: bytes, version: int, key: IdentityKey) -> SealingKeyDestructionAttestation:
    """Sign a module's attestation that it has destroyed its old private keys for receiving domain keys.

    The attestation covers every key that was replaced in domain version ``version`` or earlier. The module must already
    have destroyed these keys.
    """
    public = key.public_key
    signature = key.sign(
        DomainSeparationLabel.DESTRUCTION, _encode_attestation_for_signing(domain, version, derive_module_id(public))
    )
    return SealingKeyDestructionAttestation(domain, version, public.ed25519, public.mldsa65, signature)


def verify_destruction_attestation(domain: bytes, encoded: bytes) -> tuple[ModuleId, int]:
    """Verify a key destruction attestation; return the ID of the module that signed it, and the domain version.

    Raises FormatError, SignatureError, StateMismatch.
    """
    attestation = KEY_DESTRUCTION_ATTESTATION_CODEC.decode(encoded)
    if attestation.domain != domain:
        raise StateMismatch("the module's attestation of key destruction is for another domain")
    identity = IdentityPublicKey(ed25519=attestation.ed25519, mldsa65=attestation.mldsa65)
    # The id comes from the signing keys, so a module can attest only to the destruction of its own keys.
    module = derive_module_id(identity)
    verify(
        identity,
        DomainSeparationLabel.DESTRUCTION,
        _encode_attestation_for_signing(domain, attestation.version, module),
        attestation.signature,
    )
    return module, attestation.version


def _encode_attestation_for_signing(domain: bytes, version: int, module: ModuleId) -> bytes:
    return join_length_prefixed(domain, version.to_bytes(8, "big"), module)


@unique
class KeyStatusEvent(Enum):
    """An event that changes the status of a sealing key."""

    REPLACED = "replaced by an offer"
    REPLACED_OFFLINE = "replaced by a recovery member's offer"
    MEMBER_LEFT = "member left"
    ATTESTED = "destruction recorded"


KEY_STATUS_TRANSITIONS: Final[Mapping[tuple[SealingKeyStatus, KeyStatusEvent], SealingKeyStatus]] = {
    (SealingKeyStatus.HOLDS, KeyStatusEvent.REPLACED): SealingKeyStatus.RENEWED,
    (SealingKeyStatus.HOLDS, KeyStatusEvent.REPLACED_OFFLINE): SealingKeyStatus.OUTSTANDING,
    (SealingKeyStatus.HOLDS, KeyStatusEvent.MEMBER_LEFT): SealingKeyStatus.OUTSTANDING,
    (SealingKeyStatus.RENEWED, KeyStatusEvent.MEMBER_LEFT): SealingKeyStatus.OUTSTANDING,
    (SealingKeyStatus.OUTSTANDING, KeyStatusEvent.ATTESTED): SealingKeyStatus.DESTROYED,
}
"""The next status of a sealing key, by its current status and the event."""


def build_record_for_new_sealing_key(member: Member, version: int) -> Holder:
    """Return the history entry for a member's current public encryption key (sealing key).

    ``version`` is the first domain version that uses the key.
    """
    return Holder(member.id, sha256(member.sealing), member.slot, version)


def add_sealing_keys_to_history(
    holders: tuple[Holder, ...], members: Iterable[Member], version: int
) -> tuple[Holder, ...]:
    """Add the members' public encryption keys (sealing keys) to the list of all that the domain has used.

    Raises StateMismatch if one of the keys was used before.
    """
    fresh = tuple(build_record_for_new_sealing_key(member, version) for member in members)
    known = [holder.sealing for holder in (*holders, *fresh)]
    # Reusing a sealing key would keep old tokens readable after the key was reported as destroyed.
    if len(known) != len(set(known)):
        raise StateMismatch(
            "this domain has already used the module's encryption key: generate a new key for the module"
        )
    return holders + fresh


def record_sealing_key_replacement(holders: tuple[Holder, ...], member: Member, version: int) -> tuple[Holder, ...]:
    """Record that a module has replaced its sealing key. The new key is ``member.sealing``.

    An active member destroys its old key when it installs the new domain version. An offline recovery member may never
    install that version. Its old key therefore keeps the status OUTSTANDING until the member attests that the key is
    destroyed.
    """
    event = KeyStatusEvent.REPLACED if member.role is MemberRole.ACTIVE else KeyStatusEvent.REPLACED_OFFLINE
    ended = tuple(
        _mark_sealing_key_as_out_of_use(holder, version, event)
        if _is_current_sealing_key(holder, member.id)
        else holder
        for holder in holders
    )
    return add_sealing_keys_to_history(ended, (member,), version)


def record_member_departure(holders: tuple[Holder, ...], module: ModuleId, version: int) -> tuple[Holder, ...]:
    """Record that a module has left the domain. Its private sealing key may still exist.

    If the module replaced its key in the preceding domain version, the old key may still exist too. Nothing proves that
    the module installed that version and destroyed the old key.
    """
    return tuple(
        _update_record_after_departure(holder, version) if holder.module == module else holder for holder in holders
    )


def get_version_that_added_member(holders: tuple[Holder, ...], module: ModuleId) -> int:
    """Return the number of the domain version that added this module, or that last added it if it rejoined."""
    since = None
    for holder in reversed(holders):
        if holder.module == module and holder.until in {0, since}:
            since = holder.since
    if since is None:
        raise StateMismatch("the specified module is not a member of the domain")
    return since


def mark_sealing_keys_destroyed(holders: tuple[Holder, ...], module: ModuleId, version: int) -> tuple[Holder, ...]:
    """Mark a module's old private keys as destroyed, if they were last used before domain version ``version``.

    Raises StateMismatch if the module has no such key, or if all of them are already marked.
    """
    settled = tuple(
        _mark_sealing_key_destroyed(holder) if holder.module == module and 0 < holder.until <= version else holder
        for holder in holders
    )
    if settled == holders:
        raise StateMismatch("the module has no previous sealing keys left to mark as destroyed")
    return settled


def merge_ended_sealing_keys(holders: tuple[Holder, ...]) -> tuple[Holder, ...]:
    """Merge each module's consecutive keys that are gone and have the same slot and fate. The first hash stays."""
    merged: list[Holder] = []
    last_index_by_module: dict[bytes, int] = {}
    for holder in holders:
        index = last_index_by_module.get(holder.module)
        if index is not None and _can_merge(merged[index], holder):
            merged[index] = msgspec.structs.replace(merged[index], until=holder.until)
        else:
            last_index_by_module[holder.module] = len(merged)
            merged.append(holder)
    return tuple(merged)


def _can_merge(earlier: Holder, later: Holder) -> bool:
    is_alike = (earlier.slot, earlier.fate) == (later.slot, later.fate)
    return is_alike and earlier.until == later.since and not later.may_still_exist


def _is_current_sealing_key(holder: Holder, module: ModuleId) -> bool:
    return holder.module == module and holder.until == 0


def _mark_sealing_key_as_out_of_use(holder: Holder, version: int, event: KeyStatusEvent) -> Holder:
    return msgspec.structs.replace(holder, until=version, fate=KEY_STATUS_TRANSITIONS[holder.fate, event])


def _update_record_after_departure(holder: Holder, version: int) -> Holder:
    if holder.until == 0:
        return _mark_sealing_key_as_out_of_use(holder, version, KeyStatusEvent.MEMBER_LEFT)
    if holder.fate is SealingKeyStatus.RENEWED and holder.until == version - 1:
        return msgspec.structs.replace(holder, fate=KEY_STATUS_TRANSITIONS[holder.fate, KeyStatusEvent.MEMBER_LEFT])
    return holder


def _mark_sealing_key_destroyed(holder: Holder) -> Holder:
    return msgspec.structs.replace(
        holder, fate=KEY_STATUS_TRANSITIONS.get((holder.fate, KeyStatusEvent.ATTESTED), holder.fate)
    )
