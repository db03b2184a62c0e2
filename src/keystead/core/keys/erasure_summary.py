"""What modules sign for an erasure statement of format 3 (``spec/erasure-statement.md``).

Unlike a receipt, a summary has a fixed size, and says nothing about the domain's members, keys or history.
"""

from collections.abc import Iterable
from typing import Final

import msgspec

from keystead.core.domain.state import DomainState, Member, MemberRole
from keystead.core.encoding import Bytes32, DocumentCodec
from keystead.core.keys.receipt import ShreddingReceiptBody
from keystead.primitives.digest import hash_with_label, sha256
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.signatures import IdentityPublicKey

REQUEST_NAMESPACE: Final = "keystead.erasure-summary.v1"
"""Signature namespace of an operator's request for a summary."""


class ErasureSummary(msgspec.Struct, frozen=True, array_like=True):
    """The verdict of a receipt, without its evidence."""

    domain: Bytes32
    fingerprint: Bytes32
    """Covers all signers, so that nobody can leave one out to match an earlier fingerprint."""
    account: str
    region: str
    key_id: str
    marked: int
    is_complete: bool
    given_up: str
    claims_digest: Bytes32
    """Ties the operator's notes and dates to the summary. The modules do not see them."""

    @property
    def key_arn(self) -> str:
        """The ARN of the erased key."""
        return f"arn:aws:kms:{self.region}:{self.account}:key/{self.key_id}"


SUMMARY_CODEC: Final[DocumentCodec[ErasureSummary]] = DocumentCodec(ErasureSummary, "keystead erasure summary", 1)


def list_signers(state: DomainState) -> list[Member]:
    """Return the active members, sorted by ID."""
    return [member for member in state.members if member.role is MemberRole.ACTIVE]


def hash_signers(domain: bytes, signers: Iterable[IdentityPublicKey]) -> bytes:
    """Return the statement fingerprint for these identity keys, which are sorted by module ID."""
    keys = [key for signer in signers for key in (signer.ed25519, signer.mldsa65)]
    return hash_with_label(DomainSeparationLabel.STATEMENT_FINGERPRINT, domain, *keys)


def compute_statement_fingerprint(state: DomainState) -> bytes:
    """Return the value that operators publish. It omits the sealing keys, which rotations replace."""
    return hash_signers(state.domain, (member.identity for member in list_signers(state)))


def build_request_content(head: bytes, claims_digest: bytes) -> bytes:
    """Return what an operator signs to request a summary of the key with this sealed metadata."""
    return sha256(head) + claims_digest


def summarize_receipt(body: ShreddingReceiptBody, state: DomainState, claims_digest: bytes) -> ErasureSummary:
    """Return the summary of a receipt's body, which a module must have computed itself from ``state``."""
    return ErasureSummary(
        domain=state.domain,
        fingerprint=compute_statement_fingerprint(state),
        account=body.account,
        region=body.region,
        key_id=body.key_id,
        marked=body.marked,
        is_complete=not body.sealing_keys_that_may_still_exist,
        given_up=body.given_up,
        claims_digest=claims_digest,
    )
