"""Offers: a member announces its next sealing key, for use by one specific change.

Dropping a domain key relies on new sealing keys that never protected it. If an offer were valid for two changes, a
competing token that still contains the domain key could be encrypted to the new sealing key too. The member could then
recover the dropped domain key from that token, even though the token was never installed.
"""

from typing import Annotated, Final

import msgspec
from msgspec import Meta

from keystead.core.domain.state import DomainState, Member, RootSlotKind, SealingKey, check_sealing_key
from keystead.core.encoding import Bytes16, Bytes32, DocumentCodec
from keystead.core.tokens.envelope import join_length_prefixed
from keystead.errors import StateMismatch
from keystead.identifiers import ModuleId
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.signatures import IdentityKey, verify


class Offer(msgspec.Struct, frozen=True, array_like=True):
    """A member's signed offer of a new sealing key for one change of one state."""

    domain: Bytes32
    predecessor: Bytes32
    dropping: Annotated[bytes, Meta(max_length=16)]
    """The domain key that the change drops; empty if it drops none."""
    number: Annotated[int, Meta(ge=1, lt=2**53)]
    """Increases with each offer of the member."""
    member: Bytes16
    sealing: SealingKey
    slot: RootSlotKind
    signature: bytes

    def __post_init__(self) -> None:
        """Reject a sealing key whose size does not match the member's kind of root secret storage (``slot``)."""
        check_sealing_key(self.sealing, self.slot)


PROPOSED_SEALING_KEY_CODEC: Final[DocumentCodec[Offer]] = DocumentCodec(Offer, "keystead offer", 1)


def sign_offer(
    domain: bytes,
    predecessor: bytes,
    dropping: bytes,
    number: int,
    sealing: bytes,
    slot: RootSlotKind,
    member: ModuleId,
    key: IdentityKey,
) -> Offer:
    """Sign the new sealing key that a member proposes. The caller must have stored the private key durably."""
    unsigned = Offer(domain, predecessor, dropping, number, member, sealing, slot, b"")
    return msgspec.structs.replace(
        unsigned, signature=key.sign(DomainSeparationLabel.OFFER, _build_signed_content(unsigned))
    )


def apply_offer(state: DomainState, predecessor: bytes, dropping: bytes, encoded: bytes) -> Member:
    """Verify a module's proposal of a new public key for receiving domain keys, and return its updated entry.

    The proposal also states where the module stores its root secret, and the entry is updated with that too.

    Raises StateMismatch if the proposal is for a different change, comes from a module outside the domain, or would
    replace the RSA key of the module's HSM. Also raises FormatError and SignatureError.
    """
    offer = PROPOSED_SEALING_KEY_CODEC.decode(encoded)
    member = state.find_member(ModuleId(offer.member))
    expected = (state.domain, predecessor, dropping)
    # Stops the replay of an offer for another state or another change.
    if member is None or (offer.domain, offer.predecessor, offer.dropping) != expected:
        raise StateMismatch(
            "a module's new public key in the request is for a different change or domain version, "
            "or the module is not a member of the domain: create a new request"
        )
    verify(member.identity, DomainSeparationLabel.OFFER, _build_signed_content(offer), offer.signature)
    renewed = msgspec.structs.replace(member, sealing=offer.sealing, slot=offer.slot)
    # Operators approved the RSA key in the member's HSM. A compromised module could offer an RSA key that is not in an
    # HSM, and use it to extract the domain keys (M37).
    if renewed.hsm_rsa_modulus != member.hsm_rsa_modulus:
        raise StateMismatch("a module that proposes a new public key must not change the RSA key of its HSM")
    return renewed


def _build_signed_content(offer: Offer) -> bytes:
    number = offer.number.to_bytes(8, "big")
    return join_length_prefixed(
        offer.domain, offer.predecessor, offer.dropping, number, offer.member, offer.sealing, bytes((offer.slot,))
    )
