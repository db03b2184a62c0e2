"""Moves the tokens of old rotations out of a bounded history (``spec/bounded-history.md``, section 4)."""

import asyncio
from typing import Final

from keystead.core.domain import lineage
from keystead.core.domain.installation import TokenRepository
from keystead.core.ports import SharedDisk
from keystead.errors import RepositoryError
from keystead.persistence.domain.domain_directory import DomainTokenFiles, delete_pruned_files
from keystead.services.coordinator.installation.coordinator import Coordinator, EventLogger

_RETRY_INTERVAL_SECONDS: Final = 60.0


class HistoryPruner:
    """Prunes the leader's database, domain directory and ledger. Every step is safe to repeat after a crash."""

    def __init__(
        self, coordinator: Coordinator, repository: TokenRepository, documents: SharedDisk, archive: DomainTokenFiles
    ) -> None:
        self._coordinator = coordinator
        self._repository = repository
        self._documents = documents
        self._archive = archive

    async def run(self, warn: EventLogger) -> None:
        """Prune now and after each change of the domain, until cancelled."""
        while True:
            _, position = self._coordinator.ledger.installed
            try:
                await self.prune()
            except (OSError, RepositoryError) as error:
                warn("history_not_pruned", reason=str(error))
                await asyncio.sleep(_RETRY_INTERVAL_SECONDS)
            else:
                await self._coordinator.wait_until_installed(position.version + 1)

    async def prune(self) -> None:
        """Archive and delete the tokens that no reader needs; raises OSError, RepositoryError."""
        newest, _ = self._coordinator.ledger.installed
        self._coordinator.ledger.remove_pruned_tokens(newest)
        versions = {version for version in await self._repository.list_versions() if lineage.is_pruned(newest, version)}
        if versions:
            for stored in await self._repository.list_accepted_domain_tokens(min(versions) - 1):
                if stored.version in versions:
                    await asyncio.to_thread(
                        self._archive.write_installed_domain_token, stored.version, stored.token, stored.promises
                    )
        for version in sorted(versions):
            await self._repository.delete_version(version)
        await asyncio.to_thread(delete_pruned_files, self._documents, newest)
