"""A token repository with delays, so that the coordinator can die before, during and after each operation."""

import asyncio
from collections.abc import Callable

from keystead.core.domain.installation import (
    AcceptedDomainToken,
    TokenInstallationStage,
    TokenRepository,
    TokenSubmission,
)
from keystead.identifiers import ModuleId
from tests.simulators.memory_domain_tokens import MemoryTokenRepository


class SlowTokenRepository(TokenRepository):
    """One coordinator's access to the repository."""

    def __init__(self, repository: MemoryTokenRepository, latency: Callable[[], float]) -> None:
        """Take the repository and the source of delays."""
        self._repository = repository
        self._latency = latency

    async def save_submitted_domain_token(self, submission: TokenSubmission) -> None:
        """Store a submission."""
        await self._pause()
        try:
            await self._repository.save_submitted_domain_token(submission)
        finally:
            await self._pause()

    async def save_promise_to_install_token(self, token: bytes, member: ModuleId, promise: bytes) -> None:
        """Store a promise."""
        await self._pause()
        await self._repository.save_promise_to_install_token(token, member, promise)
        await self._pause()

    async def mark_token_installed_on_member(self, token: bytes, member: ModuleId, now: int) -> None:
        """Store an installation."""
        await self._pause()
        await self._repository.mark_token_installed_on_member(token, member, now)
        await self._pause()

    async def set_token_installation_stage(self, token: bytes, stage: TokenInstallationStage) -> None:
        """Store a stage."""
        await self._pause()
        await self._repository.set_token_installation_stage(token, stage)
        await self._pause()

    async def save_request_to_abandon_token(self, token: bytes, approved: bytes) -> None:
        """Store a request to abandon."""
        await self._pause()
        await self._repository.save_request_to_abandon_token(token, approved)
        await self._pause()

    async def save_consent_to_abandon_token(self, token: bytes, member: ModuleId, release: bytes) -> None:
        """Store a release."""
        await self._pause()
        await self._repository.save_consent_to_abandon_token(token, member, release)
        await self._pause()

    async def mark_abandoned(self, token: bytes) -> None:
        """Mark a token as abandoned."""
        await self._pause()
        await self._repository.mark_abandoned(token)
        await self._pause()

    async def list_abandoned_domain_tokens(self) -> list[AcceptedDomainToken]:
        """Return the abandoned tokens."""
        await self._pause()
        return await self._repository.list_abandoned_domain_tokens()

    async def list_accepted_domain_tokens(self, after_version: int = 0) -> list[AcceptedDomainToken]:
        """Return the accepted tokens."""
        await self._pause()
        return await self._repository.list_accepted_domain_tokens(after_version)

    async def _pause(self) -> None:
        await asyncio.sleep(self._latency())
