"""Lets a reader skip pruned rotations, up to a token whose hash the default quorum has signed.

A *checkpoint* is that token, the *base*, together with its successor, which contains the quorum's signatures
(``spec/bounded-history.md``, section 3).
"""

from msgspec.structs import replace

from keystead import errors
from keystead.core.domain import change_request, lineage
from keystead.core.domain.domain_token import decode_body, hash_token
from keystead.core.domain.quorum import KEY_ROTATION_REQUEST_KINDS
from keystead.core.domain.state import DomainState
from keystead.core.domain.succession import VerifiedDomainToken, verify_next_domain_token


def can_end_gap(token: bytes) -> bool:
    """Whether an unverified token is of a kind that always needs the default quorum; raises FormatError."""
    request = change_request.CODEC.decode(decode_body(token).approved.request)
    return request.kind not in KEY_ROTATION_REQUEST_KINDS


def verify_later_token(
    known: DomainState, known_hash: bytes, token: bytes, base: bytes, now: int | None = None
) -> tuple[DomainState, VerifiedDomainToken]:
    """Verify the successor of ``base``, or of the known state if ``base`` is empty; return it with its predecessor.

    The caller must still verify the promises. Raises the errors of ``verify_next_domain_token``.
    """
    if not base:
        return known, verify_next_domain_token(known, known_hash, token, now)
    base_state = decode_body(base).state
    _check_gap(known, base_state, token)
    successor = verify_next_domain_token(base_state, hash_token(base), token, now)
    return base_state, replace(successor, base=base)


def _check_gap(known: DomainState, base: DomainState, token: bytes) -> None:
    if not known.parameters.has_bounded_history or base.version <= known.version:
        raise errors.WrongVersion(f"cannot skip from version {known.version} to version {base.version}")
    # Stops the coordinator (T5), which may sign the steps of a rotation, from vouching for a forged base.
    if not can_end_gap(token):
        raise errors.QuorumNotMet(f"the default quorum has not vouched for version {base.version}")
    # Stops a forged base from naming the operators and modules that vouch for it.
    if not lineage.has_same_authority(known, base):
        raise errors.StateMismatch(
            f"a change of members, operators, rules or settings is missing after version {known.version}"
        )
    if not lineage.is_on_same_branch(known, base):
        raise errors.WrongPredecessor(f"version {base.version} belongs to another branch of the domain")
