"""Decides whether to accept a submitted domain token, from its signature and the tokens so far. Has no side effects."""

from collections.abc import Collection
from typing import Final

import msgspec

from keystead.core.domain import domain_token
from keystead.core.domain.installation import (
    DomainVersionReference,
    SubmissionDecision,
    TokenInstallationStage,
    decide_whether_to_accept_domain_token,
)
from keystead.core.protocols.coordination import InstallDomainTokenRequest, verify_request_to_install_token
from keystead.errors import InstallationDenied, Refusal
from keystead.identifiers import OperatorId
from keystead.services.coordinator.installation.ledger import DomainTokenChain, DomainTokenInstallation

_DENIAL_REASONS: Final = {
    SubmissionDecision.NOT_GREATER: "its version is not newer than the installed one",
    SubmissionDecision.IN_FLIGHT: "another token is being installed",
    SubmissionDecision.ABANDONED: "it was abandoned",
    SubmissionDecision.NO_DESCENDANT: "it does not follow the installed token",
}


class DomainTokenEvaluation(msgspec.Struct, frozen=True):
    """A token from an authorized submitter, and the decision about it."""

    position: DomainVersionReference
    predecessor: bytes
    """Hash of the previous token."""
    decision: SubmissionDecision
    outcome: DomainTokenInstallation | Refusal | None
    """The verified token's new entry in the chain, the reason for its rejection, or None if it is already known."""
    superseded: DomainTokenInstallation | None = None
    """The pending token that counts as installed once the submitted one is accepted; None if there is none.

    That is the case if the submitted token is its successor, and every member that remains in the domain has installed
    it.
    """


def evaluate_submitted_domain_token(
    ledger: DomainTokenChain, request: InstallDomainTokenRequest, reported: Collection[DomainVersionReference], now: int
) -> DomainTokenEvaluation:
    """Decide whether to accept a domain token that an operator has submitted.

    ``reported`` identifies the tokens that the modules say they have installed. Raises UnknownOperator, NotPermitted,
    SignatureError or FormatError.
    """
    state, _ = ledger.newest
    submitter = state.require_approver_or_submitter(OperatorId(request.submitter), "the submitter")
    verify_request_to_install_token(request, submitter.public_key)
    body = domain_token.BODY_CODEC.decode(domain_token.CODEC.decode(request.token).body)
    position = DomainVersionReference(body.state.version, domain_token.hash_token(request.token))
    superseded = _find_superseded_domain_token(ledger, body)
    decision = _decide_whether_token_extends_chain(ledger, position, body.predecessor, superseded, reported)
    outcome: DomainTokenInstallation | Refusal | None = None
    if decision is SubmissionDecision.ACCEPTED:
        try:
            outcome = ledger.verify(request.token, now)
        except Refusal as refusal:
            decision, outcome = SubmissionDecision.INVALID, refusal
    elif decision is not SubmissionDecision.ALREADY_ACCEPTED:
        outcome = build_denial_error(decision)
    return DomainTokenEvaluation(position, body.predecessor, decision, outcome, superseded)


def build_denial_error(decision: SubmissionDecision) -> InstallationDenied:
    """Return the error for a token that is rejected because of its version or its predecessor."""
    return InstallationDenied(f"the token is not installed: {_DENIAL_REASONS[decision]}")


def _find_superseded_domain_token(
    ledger: DomainTokenChain, body: domain_token.TokenBody
) -> DomainTokenInstallation | None:
    entry = ledger.installation_in_progress
    if entry is None or entry.stage is not TokenInstallationStage.SPREADING or body.predecessor != entry.position.hash:
        return None
    return entry if entry.members_that_must_install_token & body.state.active_member_ids <= entry.installed else None


def _decide_whether_token_extends_chain(
    ledger: DomainTokenChain,
    position: DomainVersionReference,
    predecessor: bytes,
    superseded: DomainTokenInstallation | None,
    reported: Collection[DomainVersionReference],
) -> SubmissionDecision:
    if position.hash in ledger.abandonment_proofs:
        return SubmissionDecision.ABANDONED
    if superseded is not None:
        return decide_whether_to_accept_domain_token(position, predecessor, superseded.position, None, reported)
    _, installed = ledger.installed
    in_flight = None if ledger.installation_in_progress is None else ledger.installation_in_progress.position
    return decide_whether_to_accept_domain_token(position, predecessor, installed, in_flight, reported)
