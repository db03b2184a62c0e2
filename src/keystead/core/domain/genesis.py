"""The genesis: the document that creates a domain, signed by all its members and operators.

The hash of its body is the domain's id and the only root of trust. A new module joins only the domain whose id its own
configuration pins (M13).
"""

from collections.abc import Iterable
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from keystead.core.domain.change_request import OperatorSignature
from keystead.core.domain.holders import build_record_for_new_sealing_key
from keystead.core.domain.quorum import QuorumRules, check_rules
from keystead.core.domain.state import (
    DomainSettings,
    DomainState,
    Member,
    MemberRole,
    Operator,
    Permission,
    omit_unused_switches,
)
from keystead.core.encoding import Bytes16, Bytes32, DocumentCodec
from keystead.errors import FormatError, SignatureError
from keystead.identifiers import DomainId, OperatorId
from keystead.primitives.digest import sha256
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.openssh import OperatorKey, verify_sshsig
from keystead.primitives.signatures import IdentityKey, verify

SSHSIG_NAMESPACE: Final = "keystead.genesis.v1"
SETTINGS_OF_NEW_INSTALLATIONS: Final = DomainSettings(has_bounded_history=True, has_salted_branch_ids=True)
DEFAULT_DOMAIN_SETTINGS: Final = DomainSettings()


class GenesisDocumentBody(msgspec.Struct, frozen=True, array_like=True):
    """The members, operators and rules with which a domain starts."""

    nonce: Bytes32
    created: Annotated[int, Meta(ge=0, lt=2**53)]
    """Milliseconds since the epoch."""
    members: Annotated[tuple[Member, ...], Meta(min_length=1)]
    operators: Annotated[tuple[Operator, ...], Meta(min_length=1)]
    rules: QuorumRules
    parameters: DomainSettings


class MemberSignature(msgspec.Struct, frozen=True, array_like=True):
    """A member's signature."""

    member: Bytes16
    signature: bytes


class GenesisDocument(msgspec.Struct, frozen=True, array_like=True):
    """The encoded body, signed by all members and operators."""

    body: bytes
    operators: tuple[OperatorSignature, ...]
    """In the order of the operators in the body."""
    members: tuple[MemberSignature, ...]
    """In the order of the members in the body."""


BODY_CODEC: Final[DocumentCodec[GenesisDocumentBody]] = DocumentCodec(
    GenesisDocumentBody, "keystead genesis body", 1, lambda body: omit_unused_switches(body[-1])
)
GENESIS_DOCUMENT_CODEC: Final[DocumentCodec[GenesisDocument]] = DocumentCodec(GenesisDocument, "keystead genesis", 1)


def encode_body(
    *,
    nonce: bytes,
    created: int,
    members: Iterable[Member],
    operators: Iterable[Operator],
    rules: QuorumRules,
    settings: DomainSettings = DEFAULT_DOMAIN_SETTINGS,
) -> bytes:
    """Encode the content of a domain's founding document (genesis) for signing.

    Raises FormatError, UnsatisfiableRule.
    """
    listed = tuple(sorted(operators, key=lambda operator: operator.id))
    in_order = tuple(sorted(members, key=lambda member: member.id))
    body = GenesisDocumentBody(nonce, created, in_order, listed, rules, settings)
    _validate_body(body)
    return BODY_CODEC.encode(body)


def compute_domain_id(genesis_body: bytes) -> DomainId:
    """Return a domain's id: the SHA-256 hash of the body of its founding document (genesis)."""
    return DomainId(sha256(genesis_body))


def build_initial_state(genesis_body: bytes) -> DomainState:
    """Return version 0 of the domain's state, without domain keys. Raises FormatError, UnsatisfiableRule."""
    decoded = BODY_CODEC.decode(genesis_body)
    _validate_body(decoded)
    return DomainState(
        compute_domain_id(genesis_body),
        0,
        decoded.members,
        decoded.operators,
        decoded.rules,
        domain_keys=(),
        parameters=decoded.parameters,
        holders=tuple(build_record_for_new_sealing_key(member, 0) for member in decoded.members),
    )


def sign_genesis_document_as_operator(genesis_body: bytes, operator: OperatorId, key: OperatorKey) -> OperatorSignature:
    """Sign the body of a domain's founding document (genesis) with an operator's key."""
    return OperatorSignature(operator, key.sign(SSHSIG_NAMESPACE, genesis_body))


def sign_genesis_document_as_member(genesis_body: bytes, member: bytes, identity: IdentityKey) -> MemberSignature:
    """Sign the body of a domain's founding document (genesis) with a module's identity key."""
    return MemberSignature(member, identity.sign(DomainSeparationLabel.GENESIS, genesis_body))


def verify_operator_signatures(genesis_body: bytes, signatures: tuple[OperatorSignature, ...]) -> DomainState:
    """Verify that all operators signed the genesis body, and return the initial state; raises SignatureError."""
    state = build_initial_state(genesis_body)
    # No quorum rule is in force yet, so everyone must sign. This stops a founder from listing others under rules that
    # they never saw.
    if [signature.operator for signature in signatures] != [operator.id for operator in state.operators]:
        raise SignatureError("not all operators signed the genesis")
    for operator, signature in zip(state.operators, signatures, strict=True):
        verify_sshsig(operator.public_key, SSHSIG_NAMESPACE, genesis_body, signature.signature)
    return state


def verify_genesis_document(encoded: bytes) -> DomainState:
    """Verify the document that creates a domain, and return the domain's initial state.

    Every module and operator that the document lists must have signed it. Raises FormatError, SignatureError,
    UnsatisfiableRule.
    """
    genesis = GENESIS_DOCUMENT_CODEC.decode(encoded)
    state = verify_operator_signatures(genesis.body, genesis.operators)
    if [signature.member for signature in genesis.members] != [member.id for member in state.members]:
        raise SignatureError("not all members signed the genesis")
    for member, signature in zip(state.members, genesis.members, strict=True):
        verify(member.identity, DomainSeparationLabel.GENESIS, genesis.body, signature.signature)
    return state


def _validate_body(body: GenesisDocumentBody) -> None:
    member_ids = [member.id for member in body.members]
    operator_ids = [operator.id for operator in body.operators]
    if member_ids != sorted(set(member_ids)) or operator_ids != sorted(set(operator_ids)):
        raise FormatError("members and operators must be sorted by id, without duplicates")
    if len({member.sealing for member in body.members}) != len(member_ids):
        raise FormatError("two members have the same sealing key")
    if all(member.role is not MemberRole.ACTIVE for member in body.members):
        raise FormatError("no member is active")
    governors = {operator.id for operator in body.operators if Permission.GOVERN in operator.permissions}
    check_rules(body.rules, governors)
