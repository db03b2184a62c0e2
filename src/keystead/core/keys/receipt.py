"""Shredding receipts: proof of a key's destruction, signed by every member and verifiable offline.

A member signs only facts that it has verified itself: that the key's metadata marks it for destruction, which domain
keys encrypted its material, and that these are dropped in the domain state that the member has installed
(``spec/shredding.md``, section 6).
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Annotated, Final, Literal, TypeAlias

import msgspec
from msgspec import Meta

from keystead.core.domain import lineage
from keystead.core.domain.state import DomainState, DroppedDomainKey, Holder, Version
from keystead.core.encoding import Bytes16, Bytes32, DocumentCodec
from keystead.core.keys.record import KeyRecord, VerifiedKeyRecord
from keystead.core.keys.shredding import (
    KnownDomainKey,
    ShreddingProgress,
    compute_shredding_progress,
    find_recipients_of_domain_keys,
    list_domain_keys_in_range,
)
from keystead.core.tokens.envelope import read_domain_key_id
from keystead.errors import (
    DomainKeyNotDropped,
    FormatError,
    NeverHadMaterial,
    NotShredded,
    ReceiptRefused,
    RecordError,
    SignatureError,
)
from keystead.identifiers import DomainKeyId, ModuleId
from keystead.primitives.digest import sha256
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.signatures import IdentityKey, verify

RECEIPT_REQUEST_NAMESPACE: Final = "keystead.receipt.v1"
"""Signature namespace of an operator's request for a receipt. The operator signs the digest of the sealed metadata."""
RecordVerdict: TypeAlias = Literal["no_material", "has_material", "not_checked"]
"""Whether a key's stored record has key material that the domain can decrypt."""


class DestroyedMaterial(msgspec.Struct, frozen=True, array_like=True):
    """The material of one version, and the domain keys that were dropped to destroy it."""

    version: Annotated[int, Meta(ge=0)]
    """0 for pending material."""
    material: Bytes32
    """The material id."""
    token: Bytes32
    """SHA-256 of the key token."""
    domain_keys: Annotated[tuple[DroppedDomainKey, ...], Meta(min_length=1)]
    """Every domain key that may have sealed the material, oldest first."""


class ShreddingReceiptBody(msgspec.Struct, frozen=True, array_like=True):
    """The statement that every member signs."""

    domain: Bytes32
    version: Version
    """Domain version at the time of signing."""
    token: Bytes32
    """SHA-256 of that domain token."""
    account: str
    region: str
    key_id: str
    marked: int
    """When the key was marked for shredding, in milliseconds since the epoch."""
    head: Bytes32
    """SHA-256 of the encrypted key metadata that marks the key for shredding."""
    materials: tuple[DestroyedMaterial, ...]
    holders: tuple[Holder, ...]
    """Every module public key to which one of these domain keys was ever encrypted, in the order of the domain state.
    """
    given_up: str
    """For a replica: the region of its primary key, if that never acknowledged the replica's deletion and is no longer
    waited for. Otherwise empty.
    """

    @property
    def sealing_keys_that_may_still_exist(self) -> tuple[Holder, ...]:
        """The sealing keys that may still exist. Shredding is complete if there are none.

        A sealing key is a security module's key pair. It can decrypt the domain keys that protected the key material.
        """
        return tuple(holder for holder in self.holders if holder.may_still_exist)


class BoundedReceiptBody(ShreddingReceiptBody, frozen=True, array_like=True):
    """The statement in a bounded history, where ``token`` may be pruned (``spec/bounded-history.md``, section 5).

    Each material names only its first and its last domain key.
    """

    newest_domain_key: Bytes16
    branch_id: bytes


class SignatureOnShreddingReceipt(msgspec.Struct, frozen=True, array_like=True):
    """A member's signature, classical and post-quantum."""

    member: Bytes16
    signature: bytes


class KeyShreddingReceipt(msgspec.Struct, frozen=True, array_like=True):
    """The encoded body, and every active member's signature over it, in the order of the members."""

    body: bytes
    signatures: tuple[SignatureOnShreddingReceipt, ...]


RECEIPT_BODY_CODEC: Final[DocumentCodec[ShreddingReceiptBody]] = DocumentCodec(
    ShreddingReceiptBody, "keystead shredding receipt body", 1
)
BOUNDED_RECEIPT_BODY_CODEC: Final[DocumentCodec[BoundedReceiptBody]] = DocumentCodec(
    BoundedReceiptBody, "keystead shredding receipt body", 2
)
RECEIPT_CODEC: Final[DocumentCodec[KeyShreddingReceipt]] = DocumentCodec(
    KeyShreddingReceipt, "keystead shredding receipt", 1
)


def build_receipt_body(key: VerifiedKeyRecord, state: DomainState, token: bytes) -> ShreddingReceiptBody:
    """Return the body of a receipt that certifies the destruction of this key.

    Raises RecordError if the record lacks the encrypted material of a key version. Raises NotShredded if:

    - the key is not marked for shredding, or never had material (NeverHadMaterial);
    - its primary key in another region may still replicate the material here; or
    - a domain key that may have encrypted the material has not been dropped from the domain (DomainKeyNotDropped).
    """
    metadata = key.metadata
    progress = compute_shredding_progress(metadata, key.get_domain_keys_by_version(), state)
    if progress.status == "NONE":
        raise NotShredded("the key is not marked for shredding")
    if not metadata.all_versions:
        raise NeverHadMaterial("the key never had any material")
    if progress.awaited_region:
        raise NotShredded(
            f"the primary key in {progress.awaited_region} has not acknowledged that this key was shredded, "
            "and may still send its material"
        )
    return ShreddingReceiptBody(
        domain=state.domain,
        version=state.version,
        token=token,
        account=metadata.account,
        region=metadata.region,
        key_id=metadata.key_id,
        marked=metadata.shredded,
        head=sha256(key.sealed),
        materials=tuple(
            DestroyedMaterial(
                version.number,
                version.material_id,
                version.token,
                _get_dropped_domain_keys(progress, version.number),
            )
            for version in metadata.all_versions
        ),
        holders=progress.holders,
        given_up=progress.given_up_region or "",
    )


def encode_receipt_body(body: ShreddingReceiptBody, state: DomainState) -> bytes:
    """Return the bytes that members sign, for a body that was built from this state."""
    if state.parameters.has_bounded_history:
        return BOUNDED_RECEIPT_BODY_CODEC.encode(_build_bounded_body(body, state))
    return RECEIPT_BODY_CODEC.encode(body)


def _build_bounded_body(body: ShreddingReceiptBody, state: DomainState) -> BoundedReceiptBody:
    fields = msgspec.structs.asdict(body)
    fields["materials"] = tuple(
        msgspec.structs.replace(material, domain_keys=(material.domain_keys[0], material.domain_keys[-1]))
        for material in body.materials
    )
    branch_id = lineage.get_branch_id(state, state.version)
    return BoundedReceiptBody(**fields, newest_domain_key=state.newest_key_id, branch_id=branch_id)


def decode_receipt_body(encoded: bytes) -> ShreddingReceiptBody:
    """Decode a body of either version, without verifying it; raises FormatError."""
    with suppress(FormatError):
        return RECEIPT_BODY_CODEC.decode(encoded)
    return BOUNDED_RECEIPT_BODY_CODEC.decode(encoded)


def list_destroyed_domain_keys(body: ShreddingReceiptBody, state: DomainState) -> list[DroppedDomainKey]:
    """Return the dropped domain keys in the ranges of all the receipt's materials, oldest first."""
    ranges = {
        (material.domain_keys[0].added_version, material.domain_keys[-1].added_version) for material in body.materials
    }
    keys = [key for key in state.dropped if any(first <= key.added_version <= last for first, last in ranges)]
    return sorted(keys, key=lambda key: key.added_version)


def find_version_of_last_drop(body: ShreddingReceiptBody, state: DomainState) -> int:
    """Return the version that dropped the last of the receipt's domain keys, which need not be the newest of them."""
    return max((key.dropped_version for key in list_destroyed_domain_keys(body, state)), default=body.version)


def sign_receipt_body(body: bytes, member: ModuleId, key: IdentityKey) -> SignatureOnShreddingReceipt:
    """Sign the body of a key destruction receipt. A module must sign only a body that it has built itself."""
    return SignatureOnShreddingReceipt(member, key.sign(DomainSeparationLabel.SHREDDING_RECEIPT, body))


def encode_receipt(body: bytes, signatures: Iterable[SignatureOnShreddingReceipt]) -> bytes:
    """Encode the receipt with these signatures."""
    return RECEIPT_CODEC.encode(
        KeyShreddingReceipt(body, tuple(sorted(signatures, key=lambda signature: signature.member)))
    )


def verify_receipt(encoded: bytes, states: Mapping[bytes, DomainState]) -> ShreddingReceiptBody:
    """Verify a receipt for the destruction of a key against the domain's history, and return the receipt's body.

    ``states`` holds verified states of the domain, including the newest, by the SHA-256 of the domain token.

    Raises:
        FormatError: the receipt is malformed.
        SignatureError: a signature is missing or invalid.
        ReceiptRefused: the history contradicts the receipt.
    """
    receipt = RECEIPT_CODEC.decode(encoded)
    body = decode_receipt_body(receipt.body)
    state = find_state_of_signers(body, states)
    if state is None or state.domain != body.domain:
        raise ReceiptRefused("the receipt refers to a domain version that is not in the domain's verified history")
    if not body.materials:
        raise ReceiptRefused("the receipt lists no key material")
    if isinstance(body, BoundedReceiptBody):
        _check_against_newest_state(body, max(states.values(), key=lambda known: known.version), state)
    else:
        _check_against_domain_history(body, state)
    _check_signatures(receipt, state)
    return body


def judge_key_record(record: KeyRecord, state: DomainState) -> RecordVerdict:
    """Return whether the record has readable material, from the headers of its tokens, which need no module."""
    domain_keys = {read_domain_key_id(token) for token in record.tokens.values()}
    if any(state.find_domain_key(domain_key) for domain_key in domain_keys):
        return "has_material"
    return "no_material" if domain_keys <= {key.id for key in state.dropped} else "not_checked"


def find_state_of_signers(body: ShreddingReceiptBody, states: Mapping[bytes, DomainState]) -> DomainState | None:
    """Return a state whose active members are those of the receipt's version; None if ``states`` has none."""
    if not isinstance(body, BoundedReceiptBody):
        state = states.get(body.token)
        return state if state is not None and state.version == body.version else None
    newest = max(states.values(), key=lambda known: known.version, default=None)
    if newest is None or newest.version < body.version:
        return None
    change = lineage.find_last_authority_change(newest, body.version)
    return next((state for state in states.values() if state.lineage.authority_changes[-1:] == (change,)), None)


def _check_against_newest_state(body: BoundedReceiptBody, newest: DomainState, signers: DomainState) -> None:
    keys_by_version = {key.added_version: key.id for key in newest.all_domain_keys if key.added_version <= body.version}
    newest_key = keys_by_version.get(max(keys_by_version, default=0))
    # Stops a receipt from vouching for a domain that was restored from an earlier backup, in which the key may live.
    if (body.newest_domain_key, body.branch_id) != (newest_key, lineage.get_branch_id(newest, body.version)):
        raise ReceiptRefused("the receipt belongs to another branch of the domain, as after a restore")
    for material in body.materials:
        known = _list_known_domain_keys(material, newest)
        were_dropped = all(isinstance(key, DroppedDomainKey) and key.dropped_version <= body.version for key in known)
        if not were_dropped or material.domain_keys != (known[0], known[-1]):
            raise ReceiptRefused("the receipt's range of destroyed domain keys does not match the domain's history")
    holders = find_recipients_of_domain_keys(newest, list_destroyed_domain_keys(body, newest))
    _check_holders(body, holders, signers)


def _check_holders(body: BoundedReceiptBody, holders: tuple[Holder, ...], signers: DomainState) -> None:
    """Compare the signed holders with today's, which may have been merged or have changed their fate since."""
    if {(holder.module, holder.slot) for holder in holders} != {
        (holder.module, holder.slot) for holder in body.holders
    }:
        raise ReceiptRefused("the receipt does not list the security modules that had the domain keys")
    admitted = {(holder.module, holder.sealing) for holder in body.sealing_keys_that_may_still_exist}
    for holder in holders:
        # A removal in the next version reopens such a key, but the signature proves that it was replaced.
        was_replaced_by_signer = holder.until == body.version and holder.module in signers.active_member_ids
        # Stops the modules (T10) from claiming complete destruction while a sealing key can open a domain key.
        if holder.may_still_exist and not was_replaced_by_signer and (holder.module, holder.sealing) not in admitted:
            raise ReceiptRefused("the receipt omits a sealing key that may still exist")


def _get_dropped_domain_keys(progress: ShreddingProgress, version: int) -> tuple[DroppedDomainKey, ...]:
    domain_keys = progress.domain_keys_to_drop[version]
    dropped = tuple(domain_key for domain_key in domain_keys if isinstance(domain_key, DroppedDomainKey))
    if dropped != domain_keys:
        raise DomainKeyNotDropped(
            "the key material may still be recoverable, because an old domain key has not been destroyed"
        )
    return dropped


def _check_against_domain_history(body: ShreddingReceiptBody, state: DomainState) -> None:
    for version in body.materials:
        _check_domain_key_range(version, state)
    keys = {key for version in body.materials for key in version.domain_keys}
    # Stops a receipt from claiming complete destruction by omitting a module that could still open a domain key.
    if body.holders != find_recipients_of_domain_keys(state, keys):
        raise ReceiptRefused(
            "the receipt's list of security modules with access to the domain keys does not match the domain's history"
        )


def _check_domain_key_range(version: DestroyedMaterial, state: DomainState) -> None:
    """Raise ReceiptRefused unless the receipt's list of destroyed domain keys for a key version is correct.

    The list must be a consecutive run of the domain keys in the domain's history, without gaps.
    """
    if version.domain_keys != _list_known_domain_keys(version, state):
        raise ReceiptRefused("the receipt's list of destroyed domain keys does not match the domain's history")


def _list_known_domain_keys(version: DestroyedMaterial, state: DomainState) -> tuple[KnownDomainKey, ...]:
    first, last = version.domain_keys[0], version.domain_keys[-1]
    try:
        return list_domain_keys_in_range(state, DomainKeyId(first.id), DomainKeyId(last.id))
    except RecordError as error:
        raise ReceiptRefused(str(error)) from None


def _check_signatures(receipt: KeyShreddingReceipt, state: DomainState) -> None:
    members = [member for member in state.members if member.id in state.active_member_ids]
    # All members must sign, so that one compromised module cannot certify a destruction that did not happen.
    if [signature.member for signature in receipt.signatures] != [member.id for member in members]:
        raise SignatureError("the receipt is not signed by every active member")
    for member, signature in zip(members, receipt.signatures, strict=True):
        verify(member.identity, DomainSeparationLabel.SHREDDING_RECEIPT, receipt.body, signature.signature)
