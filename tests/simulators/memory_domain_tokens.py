"""An in-memory token repository for simulations, with the same guarantees as the database."""

from msgspec.structs import replace

from keystead.core.domain.installation import (
    AcceptedDomainToken,
    SubmissionDecision,
    TokenInstallationStage,
    TokenRepository,
    TokenSubmission,
)
from keystead.errors import ConflictError
from keystead.identifiers import ModuleId


class MemoryTokenRepository(TokenRepository):
    """Stores accepted tokens in dictionaries, by hash."""

    def __init__(self) -> None:
        """Start empty."""
        self.submissions: dict[bytes, TokenSubmission] = {}
        self._accepted: dict[bytes, AcceptedDomainToken] = {}
        self._abandoned_tokens: dict[bytes, AcceptedDomainToken] = {}

    async def save_submitted_domain_token(self, submission: TokenSubmission) -> None:
        """Store a submission with its decision."""
        token_hash = submission.position.hash
        if token_hash in self._accepted:
            return
        if submission.decision is SubmissionDecision.ACCEPTED:
            self._check_no_other_successor(submission.predecessor)
            self._accepted[token_hash] = AcceptedDomainToken(
                token=submission.token,
                submitter=submission.submitter,
                decided=submission.decided,
                stage=TokenInstallationStage.ACCEPTED,
                promises={},
                installed={},
                version=submission.position.version,
            )
        self.submissions[token_hash] = submission

    async def save_promise_to_install_token(self, token: bytes, member: ModuleId, promise: bytes) -> None:
        """Store a member's promise."""
        stored = self._accepted[token]
        self._accepted[token] = replace(stored, promises=dict(stored.promises) | {member: promise})

    async def mark_token_installed_on_member(self, token: bytes, member: ModuleId, now: int) -> None:
        """Store that a member has installed a token."""
        stored = self._accepted[token]
        self._accepted[token] = replace(stored, installed={member: now} | dict(stored.installed))

    async def set_token_installation_stage(self, token: bytes, stage: TokenInstallationStage) -> None:
        """Store the stage of an installation."""
        if self._accepted[token].stage is not TokenInstallationStage.INSTALLED:
            self._accepted[token] = replace(self._accepted[token], stage=stage)

    async def save_request_to_abandon_token(self, token: bytes, approved: bytes) -> None:
        """Store that a quorum abandons a token."""
        stored = self._accepted[token]
        releases = stored.releases if stored.abandonment == approved else {}
        self._accepted[token] = replace(stored, abandonment=approved, releases=dict(releases))
        await self.set_token_installation_stage(token, TokenInstallationStage.ABANDONING)

    async def save_consent_to_abandon_token(self, token: bytes, member: ModuleId, release: bytes) -> None:
        """Store a module's release."""
        stored = self._accepted[token]
        self._accepted[token] = replace(stored, releases={member: release} | dict(stored.releases))

    async def mark_abandoned(self, token: bytes) -> None:
        """Mark a token as abandoned."""
        self._abandoned_tokens[token] = self._accepted.pop(token)
        self.submissions[token] = replace(self.submissions[token], decision=SubmissionDecision.ABANDONED)

    async def list_abandoned_domain_tokens(self) -> list[AcceptedDomainToken]:
        """Return the abandoned tokens."""
        return self._sort_by_version(self._abandoned_tokens)

    async def list_accepted_domain_tokens(self, after_version: int = 0) -> list[AcceptedDomainToken]:
        """Return the accepted tokens by version."""
        return [token for token in self._sort_by_version(self._accepted) if token.version > after_version]

    async def list_versions(self) -> list[int]:
        """Return the versions of all stored tokens."""
        return sorted({submission.position.version for submission in self.submissions.values()})

    async def delete_version(self, version: int) -> None:
        """Delete all tokens of a version."""
        for token_hash, submission in list(self.submissions.items()):
            if submission.position.version == version:
                for stored in (self.submissions, self._accepted, self._abandoned_tokens):
                    stored.pop(token_hash, None)

    def _sort_by_version(self, stored: dict[bytes, AcceptedDomainToken]) -> list[AcceptedDomainToken]:
        return [
            stored[token_hash]
            for token_hash in sorted(stored, key=lambda token_hash: self.submissions[token_hash].position.version)
        ]

    def _check_no_other_successor(self, predecessor: bytes) -> None:
        if any(self.submissions[token_hash].predecessor == predecessor for token_hash in self._accepted):
            raise ConflictError("another token was accepted after the same predecessor")
