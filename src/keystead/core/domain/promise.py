"""Promises: members commit to one successor of a domain token, so that two competing successors are never installed.

A quorum can sign two different requests for the same state, and one request can yield many tokens. Signatures alone
therefore cannot prevent a fork. A token is installed only once a required set of members has promised it. The sets for
any two successors overlap, and a member promises only one successor, so at most one of them gets all its promises
(M14).
"""

from collections.abc import Iterable
from typing import Final

import msgspec

from keystead.core.domain.change_request import RecoverDomain, RemoveHost, RemoveMember
from keystead.core.domain.state import DomainState
from keystead.core.domain.succession import VerifiedDomainToken
from keystead.core.encoding import Bytes16, Bytes32, DocumentCodec
from keystead.core.tokens.envelope import join_length_prefixed
from keystead.errors import PromiseMissing
from keystead.identifiers import ModuleId
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.signatures import IdentityKey, verify


class PromiseToInstall(msgspec.Struct, frozen=True, array_like=True):
    """A member's signed commitment to install this successor of this predecessor, and no other."""

    domain: Bytes32
    predecessor: Bytes32
    successor: Bytes32
    member: Bytes16
    signature: bytes


PROMISE_CODEC: Final[DocumentCodec[PromiseToInstall]] = DocumentCodec(PromiseToInstall, "keystead promise", 1)


def sign_promise_to_install_domain_token(
    domain: bytes, predecessor: bytes, successor: bytes, member: ModuleId, identity: IdentityKey
) -> PromiseToInstall:
    """Sign a member's promise to install a domain token. The promise must be stored durably before it is sent."""
    content = _build_signed_content(domain, predecessor, successor, member)
    return PromiseToInstall(
        domain, predecessor, successor, member, identity.sign(DomainSeparationLabel.PROMISE, content)
    )


def get_members_needed_to_install_token(
    predecessor: DomainState, successor: VerifiedDomainToken
) -> frozenset[ModuleId]:
    """Return the modules that must promise to install the next domain token before any module installs it.

    Normally these are the members that stay active after the change. If they are not a majority of the current active
    members, all active members must promise, except those that the change request declares permanently lost.

    This prevents a fork: any two majorities overlap, and a module promises only one token per version. The guarantee
    fails only if a quorum declares too many members lost.
    """
    remaining = successor.state.active_member_ids & predecessor.members_by_id.keys()
    if 2 * len(remaining) > len(predecessor.active_member_ids):
        return remaining
    return (predecessor.active_member_ids | remaining) - _get_members_declared_lost(predecessor, successor)


def _get_members_declared_lost(predecessor: DomainState, successor: VerifiedDomainToken) -> frozenset[ModuleId]:
    change = successor.request.change
    if isinstance(change, RecoverDomain) or (isinstance(change, RemoveMember | RemoveHost) and change.lost):
        return frozenset(predecessor.members_by_id.keys() - successor.state.members_by_id.keys())
    return frozenset()


def require_promises_to_install_domain_token(
    predecessor: DomainState, predecessor_hash: bytes, successor: VerifiedDomainToken, encoded: Iterable[bytes]
) -> None:
    """Verify the required members' promises to install a token; raises FormatError, SignatureError, PromiseMissing."""
    missing = set(get_members_needed_to_install_token(predecessor, successor))
    for document in encoded:
        missing.discard(verify_promise_to_install_domain_token(predecessor, predecessor_hash, successor.hash, document))
    if missing:
        raise PromiseMissing(f"{len(missing)} required promises for this successor are missing")


def verify_promise_to_install_domain_token(
    predecessor: DomainState, predecessor_hash: bytes, successor_hash: bytes, encoded: bytes
) -> ModuleId:
    """Verify a member's signed promise to install this domain token and no other; return the member's id.

    Raises FormatError, SignatureError, and PromiseMissing if the promise is for a different token or not from a member.
    """
    promise = PROMISE_CODEC.decode(encoded)
    member = predecessor.find_member(ModuleId(promise.member))
    expected = (predecessor.domain, predecessor_hash, successor_hash)
    # Stops the coordinator (T5) from counting a promise that was given for a competing token, or by an outsider.
    if member is None or (promise.domain, promise.predecessor, promise.successor) != expected:
        raise PromiseMissing("the promise is for another successor, or not from a member")
    verify(
        member.identity, DomainSeparationLabel.PROMISE, _build_signed_content(*expected, member.id), promise.signature
    )
    return member.id


def _build_signed_content(domain: bytes, predecessor: bytes, successor: bytes, member: bytes) -> bytes:
    return join_length_prefixed(domain, predecessor, successor, member)
