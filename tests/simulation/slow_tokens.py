"""A token repository with delays, so that the coordinator can die before, during and after each operation."""

import asyncio
from collections.abc import Callable

from keystead.core.domain.installation import AcceptedToken, InstallationStage, TokenRepository, TokenSubmission
from keystead.identifiers import ModuleId
from tests.simulators.memory_domain_tokens import MemoryTokenRepository


class SlowTokenRepository(TokenRepository):
    """One coordinator's access to the repository."""

    def __init__(self, repository: MemoryTokenRepository, latency: Callable[[], float]) -> None:
        """Take the repository and the source of delays."""
        self._repository = repository
        self._latency = latency

    async def save_submission(self, submission: TokenSubmission) -> None:
        """Store a submission."""
        await self._pause()
        try:
            await self._repository.save_submission(submission)
        finally:
            await self._pause()

    async def save_install_promise(self, token: bytes, member: ModuleId, promise: bytes) -> None:
        """Store a promise."""
        await self._pause()
        await self._repository.save_install_promise(token, member, promise)
        await self._pause()

    async def save_installation(self, token: bytes, member: ModuleId, now: int) -> None:
        """Store an installation."""
        await self._pause()
        await self._repository.save_installation(token, member, now)
        await self._pause()

    async def set_stage(self, token: bytes, stage: InstallationStage) -> None:
        """Store a stage."""
        await self._pause()
        await self._repository.set_stage(token, stage)
        await self._pause()

    async def save_abandonment_request(self, token: bytes, approved: bytes) -> None:
        """Store a request to abandon."""
        await self._pause()
        await self._repository.save_abandonment_request(token, approved)
        await self._pause()

    async def save_abandon_confirmation(self, token: bytes, member: ModuleId, release: bytes) -> None:
        """Store a release."""
        await self._pause()
        await self._repository.save_abandon_confirmation(token, member, release)
        await self._pause()

    async def mark_abandoned(self, token: bytes) -> None:
        """Mark a token as abandoned."""
        await self._pause()
        await self._repository.mark_abandoned(token)
        await self._pause()

    async def list_abandoned(self) -> list[AcceptedToken]:
        """Return the abandoned tokens."""
        await self._pause()
        return await self._repository.list_abandoned()

    async def list_accepted(self) -> list[AcceptedToken]:
        """Return the accepted tokens."""
        await self._pause()
        return await self._repository.list_accepted()

    async def _pause(self) -> None:
        await asyncio.sleep(self._latency())
