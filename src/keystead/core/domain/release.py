"""The signed statements of modules that decide whether a domain token can be abandoned after members promised it.

A member that has promised to install a token accepts no other successor, so a token that cannot be installed everywhere
would block all further changes. A quorum can therefore abandon the token. That is safe only if no module has installed
it or ever will, because the domain would otherwise fork.

Each module confirms this for itself by signing a ``ConsentToAbandon`` (a *release* in the specification),
and ``is_domain_token_abandoned`` decides when there are enough of them. A ``InstallationStatement`` proves
the opposite: a module has installed the token, so the others must install it too.
"""

from collections.abc import Iterable
from collections.abc import Set as AbstractSet
from typing import Final

import msgspec

from keystead.core.domain.change_request import APPROVED_REQUEST_CODEC, AbandonPendingDomainToken
from keystead.core.domain.promise import get_members_needed_to_install_token
from keystead.core.domain.state import DomainState, Member
from keystead.core.domain.succession import VerifiedDomainToken, verify_approved_change, verify_next_domain_token
from keystead.core.encoding import Bytes16, Bytes32, DocumentCodec
from keystead.core.tokens.envelope import join_length_prefixed
from keystead.errors import Abandoned, NotAMember, PromiseBroken, StateMismatch
from keystead.identifiers import ModuleId
from keystead.primitives.digest import sha256
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.signatures import IdentityKey, verify


class DecisionToAbandonDomainToken(msgspec.Struct, frozen=True, array_like=True):
    """A quorum's decision to abandon a successor, with the hash of the request."""

    successor: Bytes32
    lost: tuple[Bytes16, ...]
    request: Bytes32


class ConsentToAbandon(msgspec.Struct, frozen=True, array_like=True):
    """A module's signed statement that it has not installed this successor, and will neither promise nor install it.

    The one exception: the module still installs the successor if another module proves that it has already installed
    it.
    """

    domain: Bytes32
    predecessor: Bytes32
    abandonment: DecisionToAbandonDomainToken
    had_promised: bool
    """Whether the module had already promised to install the successor. If so, others may still hold that promise."""
    module: Bytes16
    signature: bytes


class ProofOfAbandonedDomainToken(msgspec.Struct, frozen=True, array_like=True):
    """The documents that prove that a successor can never be installed."""

    token: bytes
    """The abandoned successor."""
    approved: bytes
    """The approved request to abandon it."""
    releases: tuple[bytes, ...]
    """The modules' signed statements, in response to this request, that they will not install the token."""


CONSENT_TO_ABANDON_CODEC: Final[DocumentCodec[ConsentToAbandon]] = DocumentCodec(
    ConsentToAbandon, "keystead release", 1
)


def verify_request_to_abandon_token(
    state: DomainState, state_hash: bytes, encoded: bytes, now: int | None
) -> DecisionToAbandonDomainToken:
    """Verify a quorum's request to abandon (cancel) a domain token that is not installed yet.

    Returns the token's hash, the members declared lost, and the request's hash. Errors from ``verify_approved_change``
    propagate.
    """
    abandonment = verify_approved_change(state, state_hash, encoded, now, AbandonPendingDomainToken)
    return DecisionToAbandonDomainToken(
        abandonment.successor, abandonment.lost, sha256(APPROVED_REQUEST_CODEC.decode(encoded).request)
    )


def sign_consent_to_abandon_domain_token(
    domain: bytes,
    predecessor: bytes,
    abandonment: DecisionToAbandonDomainToken,
    module: ModuleId,
    key: IdentityKey,
    *,
    had_promised: bool,
) -> ConsentToAbandon:
    """Sign a module's consent to abandon a pending domain token: its statement that it will not install the token.

    The consent must be stored durably before it is sent.
    """
    unsigned = ConsentToAbandon(domain, predecessor, abandonment, had_promised, module, b"")
    return msgspec.structs.replace(
        unsigned, signature=key.sign(DomainSeparationLabel.RELEASE, _encode_consent_for_signing(unsigned))
    )


def verify_consent_to_abandon_domain_token(
    state: DomainState, state_hash: bytes, abandonment: DecisionToAbandonDomainToken, releaser: Member, encoded: bytes
) -> bool:
    """Verify a module's confirmation that it will not install an abandoned domain token.

    Returns whether the module had earlier promised to install that token. Raises FormatError, SignatureError,
    StateMismatch.
    """
    release = CONSENT_TO_ABANDON_CODEC.decode(encoded)
    # Stops a release from being reused for another token, or for a request with a different list of lost members.
    if (release.domain, release.predecessor, release.abandonment) != (state.domain, state_hash, abandonment):
        raise StateMismatch("the release is for another successor or another request")
    verify(releaser.identity, DomainSeparationLabel.RELEASE, _encode_consent_for_signing(release), release.signature)
    return release.had_promised


def read_signer_id_from_consent(encoded: bytes) -> ModuleId:
    """Return the id of the module that an encoded ConsentToAbandon names as its signer.

    The signature is not verified. Raises FormatError.
    """
    return ModuleId(CONSENT_TO_ABANDON_CODEC.decode(encoded).module)


def get_union_of_old_and_new_members(
    predecessor: DomainState, successor: VerifiedDomainToken
) -> dict[ModuleId, Member]:
    """Return the modules that could install the next domain token: the members before and after the change."""
    return {**predecessor.members_by_id, **successor.state.members_by_id}


def get_members_needed_to_abandon_token(
    predecessor: DomainState, successor: VerifiedDomainToken
) -> frozenset[ModuleId]:
    """Return the modules that must consent to abandon a domain token that all members have promised to install.

    These are all modules that are active now or would be active after the change. Offline recovery members are not
    needed, because they install a token only if a quorum separately tells them to.
    """
    return predecessor.active_member_ids | successor.state.active_member_ids


def is_domain_token_abandoned(
    predecessor: DomainState,
    successor: VerifiedDomainToken,
    abandonment: DecisionToAbandonDomainToken,
    had_promised: dict[ModuleId, bool],
) -> bool:
    """Return whether the next domain token can never be installed, because enough modules consented to abandon it.

    ``had_promised`` maps each consenting module to whether it had earlier promised to install the token. Either of
    these conditions is sufficient:

    - One of the modules whose promise is required has consented without ever making that promise.
    - Every module in ``get_members_needed_to_abandon_token`` has consented or was declared lost.
    """
    if any(had_promised.get(module) is False for module in get_members_needed_to_install_token(predecessor, successor)):
        return True
    return get_members_needed_to_abandon_token(predecessor, successor) <= had_promised.keys() | set(
        map(ModuleId, abandonment.lost)
    )


def verify_domain_token_was_abandoned(
    state: DomainState, state_hash: bytes, abandonment_proof: ProofOfAbandonedDomainToken
) -> bytes:
    """Verify the proof that a pending domain token was abandoned (cancelled), and return the token's hash.

    Raises PromiseBroken if too few modules consented, which means that the token could still be installed. Errors from
    ``succession.verify_next_domain_token``, ``verify_request_to_abandon_token`` and
    ``verify_consent_to_abandon_domain_token`` propagate.
    """
    successor = verify_next_domain_token(state, state_hash, abandonment_proof.token, None)
    abandonment = verify_request_to_abandon_token(state, state_hash, abandonment_proof.approved, None)
    if abandonment.successor != successor.hash:
        raise StateMismatch("the request abandons another successor")
    if not is_domain_token_abandoned(
        state,
        successor,
        abandonment,
        _verify_consents_to_abandon_token(state, state_hash, successor, abandonment, abandonment_proof.releases),
    ):
        raise PromiseBroken("the abandoned successor may still be installed somewhere")
    return successor.hash


def _verify_consents_to_abandon_token(
    state: DomainState,
    state_hash: bytes,
    successor: VerifiedDomainToken,
    abandonment: DecisionToAbandonDomainToken,
    releases: Iterable[bytes],
) -> dict[ModuleId, bool]:
    installers = get_union_of_old_and_new_members(state, successor)
    had_promised = {}
    for encoded in releases:
        releaser = installers.get(read_signer_id_from_consent(encoded))
        if releaser is None:
            raise StateMismatch("the release is from a module that could not install the successor")
        had_promised[releaser.id] = verify_consent_to_abandon_domain_token(
            state, state_hash, abandonment, releaser, encoded
        )
    return had_promised


def _encode_consent_for_signing(release: ConsentToAbandon) -> bytes:
    abandonment = release.abandonment
    lost = join_length_prefixed(*abandonment.lost)
    return join_length_prefixed(
        release.domain,
        release.predecessor,
        abandonment.successor,
        lost,
        abandonment.request,
        bytes((release.had_promised,)),
        release.module,
    )


class InstallationStatement(msgspec.Struct, frozen=True, array_like=True):
    """A module's signed statement that it has installed this token."""

    domain: Bytes32
    token: Bytes32
    member: Bytes16
    signature: bytes


INSTALL_CONFIRMATION_CODEC: Final[DocumentCodec[InstallationStatement]] = DocumentCodec(
    InstallationStatement, "keystead followed token", 1
)


def confirm_domain_token_is_installed(
    domain: bytes, token: bytes, member: ModuleId, key: IdentityKey
) -> InstallationStatement:
    """Sign a module's confirmation that it has installed a version of the domain.

    ``token`` is the hash of the domain token that describes this version.
    """
    return InstallationStatement(
        domain, token, member, key.sign(DomainSeparationLabel.FOLLOWED, join_length_prefixed(domain, token, member))
    )


def verify_member_installed_token(state: DomainState, token: bytes, encoded: bytes) -> Member:
    """Verify a member's signed confirmation that it installed this domain token, and return the member.

    The token can then no longer be abandoned, unless a quorum declares that member lost. Raises NotAMember,
    FormatError, SignatureError.
    """
    statement = INSTALL_CONFIRMATION_CODEC.decode(encoded)
    member = state.find_member(ModuleId(statement.member))
    if member is None or (statement.domain, statement.token) != (state.domain, token):
        raise NotAMember("the statement is for another token, or not from a member")
    verify(
        member.identity,
        DomainSeparationLabel.FOLLOWED,
        join_length_prefixed(state.domain, token, member.id),
        statement.signature,
    )
    return member


def verify_any_member_installed_token(
    predecessor: DomainState, successor: VerifiedDomainToken, lost: AbstractSet[bytes], encoded: bytes
) -> None:
    """Verify a module's signed confirmation that it has installed the domain token ``successor``.

    Such a confirmation overrides a quorum's request to abandon the token. Raises Abandoned if the confirmation does not
    count, because:

    - it is for a different token,
    - its signer was declared lost, or
    - its signer is a member neither before nor after the change.

    Also raises FormatError and SignatureError.
    """
    statement = INSTALL_CONFIRMATION_CODEC.decode(encoded)
    member = get_union_of_old_and_new_members(predecessor, successor).get(ModuleId(statement.member))
    expected = (predecessor.domain, successor.hash)
    # A member that was declared lost must not be able to revive a token that the others have replaced.
    if member is None or member.id in lost or (statement.domain, statement.token) != expected:
        raise Abandoned("no eligible module states that it has installed the token")
    verify(
        member.identity, DomainSeparationLabel.FOLLOWED, join_length_prefixed(*expected, member.id), statement.signature
    )
