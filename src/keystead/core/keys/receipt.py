"""Shredding receipts: proof of a key's destruction, signed by every member and verifiable offline.

A member signs only facts that it has verified itself: that the key's metadata marks it for destruction, which domain
keys encrypted its material, and that these are dropped in the domain state that the member has installed
(``spec/shredding.md``, section 6).
"""

from collections.abc import Iterable, Mapping
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from keystead.core.domain.state import DomainState, DroppedDomainKey, Holder, SealingKeyStatus, Version
from keystead.core.encoding import Bytes16, Bytes32, DocumentCodec
from keystead.core.keys.record import VerifiedKeyRecord
from keystead.core.keys.shredding import (
    ShreddingProgress,
    compute_shredding_progress,
    find_recipients_of_domain_keys,
    list_domain_keys_in_range,
)
from keystead.errors import NotShredded, ReceiptRefused, RecordError, SignatureError
from keystead.identifiers import DomainKeyId, ModuleId
from keystead.primitives.digest import sha256
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.signatures import IdentityKey, verify

RECEIPT_REQUEST_NAMESPACE: Final = "keystead.receipt.v1"
"""Signature namespace of an operator's request for a receipt. The operator signs the digest of the sealed metadata."""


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
        return tuple(
            holder
            for holder in self.holders
            if holder.fate not in {SealingKeyStatus.RENEWED, SealingKeyStatus.DESTROYED}
        )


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
RECEIPT_CODEC: Final[DocumentCodec[KeyShreddingReceipt]] = DocumentCodec(
    KeyShreddingReceipt, "keystead shredding receipt", 1
)


def build_unsigned_shredding_receipt(key: VerifiedKeyRecord, state: DomainState, token: bytes) -> bytes:
    """Return the encoded, unsigned body of a receipt that certifies the destruction of this key.

    Raises RecordError if the record lacks the encrypted material of a key version. Raises NotShredded if:

    - the key is not marked for shredding;
    - its primary key in another region may still replicate the material here; or
    - a domain key that may have encrypted the material has not been dropped from the domain.
    """
    metadata = key.metadata
    progress = compute_shredding_progress(metadata, key.get_domain_keys_by_version(), state)
    if progress.status == "NONE" or not metadata.all_versions:
        raise NotShredded("the key is not marked for shredding, or never had any material")
    if progress.awaited_region:
        raise NotShredded(
            f"the primary key in {progress.awaited_region} has not acknowledged that this key was shredded, "
            "and may still send its material"
        )
    body = ShreddingReceiptBody(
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
    return RECEIPT_BODY_CODEC.encode(body)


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

    ``states`` holds every verified state of the domain since its creation, by the SHA-256 of the domain token.

    Raises:
        FormatError: the receipt is malformed.
        SignatureError: a signature is missing or invalid.
        ReceiptRefused: the history contradicts the receipt.
    """
    receipt = RECEIPT_CODEC.decode(encoded)
    body = RECEIPT_BODY_CODEC.decode(receipt.body)
    state = states.get(body.token)
    if state is None or (state.domain, state.version) != (body.domain, body.version):
        raise ReceiptRefused("the receipt refers to a domain version that is not in the domain's verified history")
    _check_against_domain_history(body, state)
    _check_signatures(receipt, state)
    return body


def _get_dropped_domain_keys(progress: ShreddingProgress, version: int) -> tuple[DroppedDomainKey, ...]:
    domain_keys = progress.domain_keys_to_drop[version]
    dropped = tuple(domain_key for domain_key in domain_keys if isinstance(domain_key, DroppedDomainKey))
    if dropped != domain_keys:
        raise NotShredded("the key material may still be recoverable, because an old domain key has not been destroyed")
    return dropped


def _check_against_domain_history(body: ShreddingReceiptBody, state: DomainState) -> None:
    if not body.materials:
        raise ReceiptRefused("the receipt lists no key material")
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
    first, last = version.domain_keys[0], version.domain_keys[-1]
    try:
        known = list_domain_keys_in_range(state, DomainKeyId(first.id), DomainKeyId(last.id))
    except RecordError as error:
        raise ReceiptRefused(str(error)) from None
    if version.domain_keys != known:
        raise ReceiptRefused("the receipt's list of destroyed domain keys does not match the domain's history")


def _check_signatures(receipt: KeyShreddingReceipt, state: DomainState) -> None:
    members = [member for member in state.members if member.id in state.active_member_ids]
    # All members must sign, so that one compromised module cannot certify a destruction that did not happen.
    if [signature.member for signature in receipt.signatures] != [member.id for member in members]:
        raise SignatureError("the receipt is not signed by every active member")
    for member, signature in zip(members, receipt.signatures, strict=True):
        verify(member.identity, DomainSeparationLabel.SHREDDING_RECEIPT, receipt.body, signature.signature)
