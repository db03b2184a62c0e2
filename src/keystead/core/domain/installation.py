"""Installation of a domain token: the decision to accept it, its stages, and the interface that stores both."""

from collections.abc import Collection, Mapping
from enum import IntEnum, unique
from typing import Final, Protocol

import msgspec

from keystead.identifiers import ModuleId, OperatorId


class DomainVersionReference(msgspec.Struct, frozen=True):
    """A version of a domain, and the hash of its token (of the genesis body for version 0)."""

    version: int
    hash: bytes


@unique
class SubmissionDecision(IntEnum):
    """The coordinator's decision about a submitted token. Numbers are never reused."""

    ACCEPTED = 1
    """The token will be installed."""
    NOT_GREATER = 2
    """The version is not newer than an installed one."""
    IN_FLIGHT = 3
    """Another token is being installed."""
    NO_DESCENDANT = 4
    """The token does not follow the installed one."""
    ALREADY_ACCEPTED = 5
    """The token is installed or being installed already; nothing needs to be done."""
    INVALID = 6
    """The token is malformed, or is not what a quorum approved."""
    ABANDONED = 7
    """The token was accepted and then abandoned; it can never be installed."""


def decide_whether_to_accept_domain_token(
    requested: DomainVersionReference,
    predecessor: bytes,
    installed: DomainVersionReference,
    in_flight: DomainVersionReference | None,
    reported: Collection[DomainVersionReference],
) -> SubmissionDecision:
    """Decide whether to accept a submitted domain token, based only on its version and the previous token's hash.

    - ``predecessor`` is the previous token's hash, according to the submitted token.
    - ``installed`` is the token that every member has.
    - ``in_flight`` is the token that is being installed.
    - ``reported`` lists the tokens that modules report as installed.

    The submitted token must be newer than all reported tokens, unless it is one of them. The exception lets a
    coordinator catch up after it was restored from a backup. The token must also pass
    ``succession.verify_next_domain_token``, which modules call too.
    """
    if requested in {in_flight, installed}:
        return SubmissionDecision.ALREADY_ACCEPTED
    beyond = () if requested in reported else reported
    if requested.version <= max((installed.version, *(position.version for position in beyond))):
        return SubmissionDecision.NOT_GREATER
    if in_flight is not None:
        return SubmissionDecision.IN_FLIGHT
    if predecessor != installed.hash:
        return SubmissionDecision.NO_DESCENDANT
    return SubmissionDecision.ACCEPTED


@unique
class TokenInstallationStage(IntEnum):
    """The progress of an accepted token's installation. Numbers are never reused."""

    ACCEPTED = 1
    """The coordinator collects each member's signed promise to install this token and no competing one."""
    SPREADING = 2
    """All members promised, and the key repository accepts records under the new domain key. Members install the
    token."""
    INSTALLED = 3
    """All active members have installed the token."""
    ABANDONING = 4
    """A quorum abandoned the token. The coordinator collects a signed statement (release) from each module that could
    install the token, saying that it will not.
    """


@unique
class TokenInstallationEvent(IntEnum):
    """An event that moves an installation to its next stage."""

    PROMISED_BY_ALL = 1
    INSTALLED_BY_ALL = 2
    FOUND_INSTALLED = 3
    """A module has installed the token, so it can no longer be abandoned."""
    ABANDON_APPROVED = 4
    """A quorum approves a request to abandon the token, or a further such request with a different list of lost
    members.
    """


TOKEN_INSTALLATION_TRANSITIONS: Final[
    Mapping[tuple[TokenInstallationStage, TokenInstallationEvent], TokenInstallationStage]
] = {
    (TokenInstallationStage.ACCEPTED, TokenInstallationEvent.PROMISED_BY_ALL): TokenInstallationStage.SPREADING,
    (TokenInstallationStage.SPREADING, TokenInstallationEvent.INSTALLED_BY_ALL): TokenInstallationStage.INSTALLED,
    (TokenInstallationStage.ACCEPTED, TokenInstallationEvent.ABANDON_APPROVED): TokenInstallationStage.ABANDONING,
    (TokenInstallationStage.SPREADING, TokenInstallationEvent.ABANDON_APPROVED): TokenInstallationStage.ABANDONING,
    (TokenInstallationStage.ABANDONING, TokenInstallationEvent.ABANDON_APPROVED): TokenInstallationStage.ABANDONING,
    (TokenInstallationStage.ABANDONING, TokenInstallationEvent.FOUND_INSTALLED): TokenInstallationStage.SPREADING,
}
"""The next stage, by current stage and event. The coordinator stores each stage before it starts that stage's work, so
that it can continue after a restart.
"""


class TokenSubmission(msgspec.Struct, frozen=True, kw_only=True):
    """A submitted token, and the coordinator's decision."""

    token: bytes
    position: DomainVersionReference
    predecessor: bytes
    """Hash of the previous token, as the token names it."""
    submitter: OperatorId
    decision: SubmissionDecision
    decided: int
    """Milliseconds since the epoch."""


class AcceptedDomainToken(msgspec.Struct, frozen=True, kw_only=True):
    """A domain token that the coordinator has accepted, and the progress of installing it on the modules."""

    token: bytes
    submitter: OperatorId
    decided: int
    stage: TokenInstallationStage
    promises: Mapping[ModuleId, bytes]
    installed: Mapping[ModuleId, int]
    """When the coordinator learned that each member had installed the token, in milliseconds since the epoch."""
    abandonment: bytes = b""
    """The approved request to abandon the token; empty if there is none."""
    releases: Mapping[ModuleId, bytes] = msgspec.field(default_factory=dict)
    """Each module's signed statement, in response to that request, that it will not install the token."""
    version: int = 0
    """Unverified."""


class TokenRepository(Protocol):
    """Stores the tokens of one domain. The coordinator verifies everything that it reads.

    Every change is durable before the method returns. Every method may raise RepositoryUnavailable. Tokens are named by
    their hash.
    """

    async def save_submitted_domain_token(self, submission: TokenSubmission) -> None:
        """Store a submission and its decision in one transaction.

        Raises ConflictError if another token with the same predecessor is already accepted. A token that was rejected
        can be accepted later, but not the reverse.
        """

    async def save_promise_to_install_token(self, token: bytes, member: ModuleId, promise: bytes) -> None:
        """Store a module's signed promise to install this domain token and no competing one.

        Calling this again has no effect.
        """

    async def mark_token_installed_on_member(self, token: bytes, member: ModuleId, now: int) -> None:
        """Store the time at which a member installed an accepted token. An earlier entry is not overwritten."""

    async def set_token_installation_stage(self, token: bytes, stage: TokenInstallationStage) -> None:
        """Store how far the installation of a domain token has progressed. The stage INSTALLED is final."""

    async def save_request_to_abandon_token(self, token: bytes, approved: bytes) -> None:
        """Store an approved request to abandon (cancel) a domain token, and update the installation's stage.

        Deletes the consents that modules signed for any other request to abandon this token.
        """

    async def save_consent_to_abandon_token(self, token: bytes, member: ModuleId, release: bytes) -> None:
        """Store a module's signed statement that it will not install a domain token; idempotent."""

    async def mark_abandoned(self, token: bytes) -> None:
        """Mark an accepted domain token as abandoned, so that another token can become the next version."""

    async def list_abandoned_domain_tokens(self) -> list[AcceptedDomainToken]:
        """Return the domain tokens that a quorum abandoned (cancelled before installation), in order of version."""

    async def list_accepted_domain_tokens(self, after_version: int = 0) -> list[AcceptedDomainToken]:
        """Return the domain tokens that the coordinator has accepted, in order of version."""

    async def list_versions(self) -> list[int]:
        """Return the versions of all stored tokens, including rejected and abandoned ones."""

    async def delete_version(self, version: int) -> None:
        """Delete all tokens of this version, and everything that is stored about them, in one transaction."""
