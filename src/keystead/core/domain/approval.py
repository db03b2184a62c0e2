"""Reports how close a change request is to its quorum."""

import msgspec

from keystead.core.domain.change_preview import preview_state
from keystead.core.domain.change_request import WITHOUT_TOKEN, ApprovedRequest, ChangeRequest
from keystead.core.domain.quorum import operators_named
from keystead.core.domain.state import DomainState
from keystead.core.domain.succession import approve, require_successor_quorum, verify_signers
from keystead.errors import QuorumNotMet
from keystead.identifiers import OperatorId


class ApprovalProgress(msgspec.Struct, frozen=True):
    """The operators who have signed a request, and those who still can."""

    signers: frozenset[OperatorId]
    is_quorum: bool
    able: frozenset[OperatorId]


def approval_progress(
    state: DomainState, token: bytes, request: ChangeRequest, approved: ApprovedRequest, now: int
) -> ApprovalProgress:
    """Evaluate the signatures of a request for the current state.

    Errors of ``succession.verify_request``, except QuorumNotMet, and of ``change_preview.preview_state`` pass through.
    """
    signers = verify_signers(state, approved)
    after = None if isinstance(request.change, WITHOUT_TOKEN) else preview_state(state, request)
    rules = [domain.rules.for_kind(request.kind) for domain in (state, after) if domain is not None]
    able = frozenset(OperatorId(name) for rule in rules for name in operators_named(rule)) - signers
    try:
        approve(state, token, approved, now)
        if after is not None:
            require_successor_quorum(after, request, approved)
    except QuorumNotMet:
        return ApprovalProgress(signers, is_quorum=False, able=able)
    return ApprovalProgress(signers, is_quorum=True, able=able)
