"""Decides whether to accept a submitted token, from its signature and the ledger. Has no side effects."""

from collections.abc import Collection
from typing import Final

import msgspec

from keystead.core.domain import domain_token
from keystead.core.domain.installation import ChainPosition, Decision, InstallationStage, decide
from keystead.core.protocols.coordination import Install, verify_submission
from keystead.errors import InstallationDenied, Refusal
from keystead.identifiers import OperatorId
from keystead.services.coordinator.installation.ledger import Entry, Ledger

_WHY: Final = {
    Decision.NOT_GREATER: "its version is not newer than the installed one",
    Decision.IN_FLIGHT: "another token is being installed",
    Decision.ABANDONED: "it was abandoned",
    Decision.NO_DESCENDANT: "it does not follow the installed token",
}


class EvaluatedSubmission(msgspec.Struct, frozen=True):
    """A token from an authorized submitter, and the decision about it."""

    position: ChainPosition
    predecessor: bytes
    """Hash of the previous token."""
    decision: Decision
    outcome: Entry | Refusal | None
    """The new ledger entry, the reason for the rejection, or None if the ledger has the token already."""
    superseded: Entry | None = None
    """The token in flight, which counts as installed if this one is accepted: this one follows it, and all members that
    remain have it."""


def evaluate_submission(
    ledger: Ledger, request: Install, reported: Collection[ChainPosition], now: int
) -> EvaluatedSubmission:
    """Decide whether to accept a submitted token.

    ``reported`` has the positions that modules report as installed. Raises UnknownOperator, NotPermitted,
    SignatureError, FormatError.
    """
    state, _ = ledger.newest
    submitter = state.governor_or_carrier(OperatorId(request.submitter), "the submitter")
    verify_submission(request, submitter.public)
    body = domain_token.BODY_CODEC.decode(domain_token.CODEC.decode(request.token).body)
    position = ChainPosition(body.state.version, domain_token.token_hash(request.token))
    superseded = _superseded(ledger, body)
    decision = _decided(ledger, position, body.predecessor, superseded, reported)
    outcome: Entry | Refusal | None = None
    if decision is Decision.ACCEPTED:
        try:
            outcome = ledger.verify(request.token, now)
        except Refusal as refusal:
            decision, outcome = Decision.INVALID, refusal
    elif decision is not Decision.ALREADY_ACCEPTED:
        outcome = denial(decision)
    return EvaluatedSubmission(position, body.predecessor, decision, outcome, superseded)


def denial(decision: Decision) -> InstallationDenied:
    """Return the error for a token that is rejected by its version or predecessor."""
    return InstallationDenied(f"the token is not installed: {_WHY[decision]}")


def _superseded(ledger: Ledger, body: domain_token.TokenBody) -> Entry | None:
    entry = ledger.in_flight
    if entry is None or entry.stage is not InstallationStage.SPREADING or body.predecessor != entry.position.hash:
        return None
    return entry if entry.awaited & body.state.active <= entry.installed else None


def _decided(
    ledger: Ledger,
    position: ChainPosition,
    predecessor: bytes,
    superseded: Entry | None,
    reported: Collection[ChainPosition],
) -> Decision:
    if position.hash in ledger.abandonment_proofs:
        return Decision.ABANDONED
    if superseded is not None:
        return decide(position, predecessor, superseded.position, None, reported)
    _, installed = ledger.installed
    under_way = None if ledger.in_flight is None else ledger.in_flight.position
    return decide(position, predecessor, installed, under_way, reported)
