"""An in-memory token repository for simulations, with the same guarantees as the database."""

from msgspec.structs import replace

from keystead.core.domain.installation import AcceptedToken, Decision, InstallationStage, Submission, TokenRepository
from keystead.errors import ConflictError
from keystead.identifiers import ModuleId


class MemoryTokenRepository(TokenRepository):
    """Stores accepted tokens in dictionaries, by hash."""

    def __init__(self) -> None:
        """Start empty."""
        self.submissions: dict[bytes, Submission] = {}
        self._accepted: dict[bytes, AcceptedToken] = {}
        self._buried: dict[bytes, AcceptedToken] = {}

    async def record(self, submission: Submission) -> None:
        """Store a submission with its decision."""
        token_hash = submission.position.hash
        if token_hash in self._accepted:
            return
        if submission.decision is Decision.ACCEPTED:
            self._check_alone(submission.predecessor)
            self._accepted[token_hash] = AcceptedToken(
                token=submission.token,
                submitter=submission.submitter,
                decided=submission.decided,
                stage=InstallationStage.ACCEPTED,
                promises={},
                installed={},
            )
        self.submissions[token_hash] = submission

    async def save_promise(self, token: bytes, member: ModuleId, promise: bytes) -> None:
        """Store a member's promise."""
        kept = self._accepted[token]
        self._accepted[token] = replace(kept, promises=dict(kept.promises) | {member: promise})

    async def save_installation(self, token: bytes, member: ModuleId, now: int) -> None:
        """Store that a member has installed a token."""
        kept = self._accepted[token]
        self._accepted[token] = replace(kept, installed={member: now} | dict(kept.installed))

    async def set_stage(self, token: bytes, stage: InstallationStage) -> None:
        """Store the stage of an installation."""
        if self._accepted[token].stage is not InstallationStage.INSTALLED:
            self._accepted[token] = replace(self._accepted[token], stage=stage)

    async def save_abandonment(self, token: bytes, approved: bytes) -> None:
        """Store that a quorum abandons a token."""
        kept = self._accepted[token]
        releases = kept.releases if kept.abandonment == approved else {}
        self._accepted[token] = replace(kept, abandonment=approved, releases=dict(releases))
        await self.set_stage(token, InstallationStage.ABANDONING)

    async def save_release(self, token: bytes, member: ModuleId, release: bytes) -> None:
        """Store a module's release."""
        kept = self._accepted[token]
        self._accepted[token] = replace(kept, releases={member: release} | dict(kept.releases))

    async def mark_abandoned(self, token: bytes) -> None:
        """Mark a token as abandoned."""
        self._buried[token] = self._accepted.pop(token)
        self.submissions[token] = replace(self.submissions[token], decision=Decision.ABANDONED)

    async def abandoned(self) -> list[AcceptedToken]:
        """Return the abandoned tokens."""
        return self._in_order(self._buried)

    async def accepted(self) -> list[AcceptedToken]:
        """Return the accepted tokens by version."""
        return self._in_order(self._accepted)

    def _in_order(self, kept: dict[bytes, AcceptedToken]) -> list[AcceptedToken]:
        return [kept[one] for one in sorted(kept, key=lambda one: self.submissions[one].position.version)]

    def _check_alone(self, predecessor: bytes) -> None:
        if any(self.submissions[one].predecessor == predecessor for one in self._accepted):
            raise ConflictError("another token was accepted after the same predecessor")
