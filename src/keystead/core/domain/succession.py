"""Decides whether a domain token may follow another. Modules, services and commands all use these functions.

``verify_next_domain_token`` accepts a token only if all of the following hold (M12):

1. It is the next version of the same domain, and names the hash of its predecessor.
2. A member of the predecessor has signed it.
3. Its request is for this predecessor, and has a quorum under the predecessor's rules.
4. Its state is exactly the result of applying the request to the predecessor.
5. If the request changes the rules or adds or removes an operator, it also has a quorum under the new rules.

The module that issues a token can therefore add nothing that the quorum did not sign. Two different tokens can both be
valid successors; ``promise`` ensures that only one of them is installed.
"""

from collections.abc import Mapping, Sequence

import msgspec

from keystead import errors
from keystead.core.domain import change_request, domain_token, lineage
from keystead.core.domain.changes import apply_change
from keystead.core.domain.domain_token import KeyWrappedForMember, TokenBody
from keystead.core.domain.quorum import check_rules, require_quorum
from keystead.core.domain.state import DomainState, Operator, Permission
from keystead.identifiers import OperatorId
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.openssh import verify_sshsig
from keystead.primitives.signatures import verify


class VerifiedDomainToken(msgspec.Struct, frozen=True, kw_only=True):
    """A token that was verified against its predecessor. Only ``verify_next_domain_token`` creates it."""

    state: DomainState
    body: TokenBody
    hash: bytes
    encoded: bytes
    request: change_request.ChangeRequest
    base: bytes = b""
    """The previous token, if the reader has skipped to it (``core.domain.checkpoints``)."""


def apply_change_request(
    predecessor: DomainState,
    request: change_request.ChangeRequest,
    commitments: Mapping[bytes, bytes],
    packages: Sequence[KeyWrappedForMember] = (),
) -> DomainState:
    """Return the state of the domain after a change request is applied.

    If the request adds a domain key, ``commitments`` maps that key's ID to its commitment, a public value derived from
    the key. The token's ``packages`` affect only the branch ID of a drop.

    Raises StateMismatch if the change does not apply or changes nothing. Raises UnsatisfiableRule if the operators
    could not satisfy the quorum rules afterwards.
    """
    proposed = apply_change(predecessor, request, commitments)
    # Stops a change from leaving the domain with rules that no set of operators can satisfy.
    check_rules(proposed.rules, frozenset(proposed.get_operators_with_permission(Permission.GOVERN)))
    return lineage.record_change(predecessor, proposed, request, packages)


def verify_change_request(
    predecessor: DomainState, predecessor_hash: bytes, approved: change_request.ApprovedRequest, now: int | None
) -> change_request.ChangeRequest:
    """Verify that a change request applies to this domain state and is signed by a quorum; return the request.

    ``now`` is in milliseconds since the epoch. Pass ``now=None`` to skip the expiry check, for example if the modules
    promised to install the resulting token before the request expired.

    Raises FormatError, WrongDomain, WrongPredecessor, RequestExpired, RemovedOperator, UnknownOperator, NotPermitted,
    SignatureError, QuorumNotMet.
    """
    request = change_request.CODEC.decode(approved.request)
    # Stops the replay of a request from another domain with the same operators, or from another state of this one.
    if request.domain != predecessor.domain:
        raise errors.WrongDomain("the request is for another domain")
    if request.predecessor != predecessor_hash:
        raise errors.WrongPredecessor("the request is for another state of the domain")
    # Stops the coordinator (T5) from holding back an approved request and using it much later.
    if now is not None and now > request.expires:
        raise errors.RequestExpired("the request has expired")
    signers = verify_change_request_signatures(predecessor, approved)
    # Stops a minority of operators (T7). The current rules apply, not those that the request proposes.
    require_quorum(predecessor.rules.get_rule(request.kind), signers)
    return request


def verify_approved_change[
    C: (change_request.AbandonPendingDomainToken, change_request.DiscardDamagedKeys, change_request.UndeleteKeys)
](predecessor: DomainState, predecessor_hash: bytes, encoded: bytes, now: int | None, kind: type[C]) -> C:
    """Verify a quorum-approved request, and return the change in it, which must be of the type ``kind``.

    Use this for requests that do not create a new version of the domain, such as discarding damaged keys. Raises
    StateMismatch for a change of another type. Errors from ``verify_change_request`` propagate.
    """
    request = verify_change_request(
        predecessor, predecessor_hash, change_request.APPROVED_REQUEST_CODEC.decode(encoded), now
    )
    if not isinstance(request.change, kind):
        raise errors.StateMismatch(
            f"the approved change request has the wrong kind for this operation: {request.kind.name.lower()}"
        )
    return request.change


def verify_change_request_signatures(
    state: DomainState, approved: change_request.ApprovedRequest
) -> frozenset[OperatorId]:
    """Verify the signatures on a change request, and return the set of operators who signed it.

    The request is rejected if any signature is invalid. Raises RemovedOperator, UnknownOperator, NotPermitted,
    SignatureError.
    """
    signers: set[OperatorId] = set()
    for signature in approved.signatures:
        operator = _require_authorized_signer(state, OperatorId(signature.operator))
        verify_sshsig(operator.public_key, change_request.SSHSIG_NAMESPACE, approved.request, signature.signature)
        signers.add(operator.id)
    return frozenset(signers)


def _require_authorized_signer(state: DomainState, signer: OperatorId) -> Operator:
    if signer in state.removed_operators:
        raise errors.RemovedOperator("a signer of the request was removed from the domain")
    operator = state.find_operator(signer)
    if operator is None:
        raise errors.UnknownOperator("a signer of the request is not an operator of this domain")
    # Services are operators too. Stops a compromised one from signing changes without this permission.
    if Permission.GOVERN not in operator.permissions:
        raise errors.NotPermitted(
            "an operator who signed the request is not allowed to approve domain changes (permission 'govern')"
        )
    return operator


def verify_next_domain_token(
    predecessor: DomainState, predecessor_hash: bytes, encoded: bytes, now: int | None
) -> VerifiedDomainToken:
    """Verify that a domain token is a valid next version of the state ``predecessor``.

    ``now`` has the same meaning as in ``verify_change_request``. Raises FormatError, WrongDomain, WrongVersion,
    WrongPredecessor, RequestExpired, RemovedOperator, UnknownOperator, NotPermitted, SignatureError, QuorumNotMet,
    NotAMember, StateMismatch, UnsatisfiableRule.
    """
    token = domain_token.CODEC.decode(encoded)
    body = domain_token.decode_body(encoded)
    proposed = body.state
    # The next three checks stop the coordinator (T5) from replaying an old token, skipping a change such as a removal,
    # or splicing in a token from another chain.
    if proposed.domain != predecessor.domain:
        raise errors.WrongDomain("the token is for another domain")
    if proposed.version != predecessor.version + 1:
        raise errors.WrongVersion(f"version {proposed.version} does not follow version {predecessor.version}")
    if body.predecessor != predecessor_hash:
        raise errors.WrongPredecessor("the token follows another state of the domain")
    issuer = next((member for member in predecessor.members if member.id == body.issuer), None)
    # Stops an outsider from building a token for an approved request, with a new domain key that it knows.
    if issuer is None:
        raise errors.NotAMember("the token was made by a module that is not a member")
    verify(
        issuer.identity,
        DomainSeparationLabel.DOMAIN_TOKEN,
        domain_token.build_signed_content(token.body, token.mac),
        token.signature,
    )
    request = verify_change_request(predecessor, predecessor_hash, body.approved, now)
    _check_token_matches_request(predecessor, request, body)
    require_quorum_under_new_rules(proposed, request, body.approved)
    return VerifiedDomainToken(
        state=proposed, body=body, hash=domain_token.hash_token(encoded), encoded=encoded, request=request
    )


def require_quorum_under_new_rules(
    proposed: DomainState, request: change_request.ChangeRequest, approved: change_request.ApprovedRequest
) -> None:
    """Check that a change of rules or operators also has a quorum under the new rules; raises QuorumNotMet."""
    signers = {OperatorId(signature.operator) for signature in approved.signatures}
    remaining_signers = signers & set(proposed.get_operators_with_permission(Permission.GOVERN))
    if isinstance(
        request.change, change_request.ReplaceQuorumRules | change_request.AddOperator | change_request.RemoveOperator
    ):
        # The signers prove that the new rules can be satisfied, so the change cannot lock everyone out.
        require_quorum(proposed.rules.get_rule(request.kind), remaining_signers)


def _check_token_matches_request(
    predecessor: DomainState, request: change_request.ChangeRequest, body: TokenBody
) -> None:
    commitments = {entry.id: entry.commitment for entry in body.state.domain_keys}
    # Stops the issuing module from adding a member, an operator or a rule that the quorum did not sign.
    if apply_change_request(predecessor, request, commitments, body.packages) != body.state:
        raise errors.StateMismatch("the domain token does not match the change that the operators approved")
    if [key.id for key in body.sealed_keys] != [entry.id for entry in body.state.domain_keys]:
        raise errors.StateMismatch("the encrypted keys in the domain token do not match the domain's list of keys")
    sealed_to = domain_token.list_recipients(body.state, request.change)
    # Rejects a token that omits the wrapped key for a member, or has one for a module that must not get the keys yet.
    if [package.member for package in body.packages] != [member.id for member in sealed_to]:
        raise errors.StateMismatch("the domain token is encrypted for the wrong set of modules")
