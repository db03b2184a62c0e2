"""Reads the progress of domain token installations, key rotations and backups, without waiting for any writer."""

from collections.abc import Mapping, Sequence
from typing import Final

from keystead.core.backup.catalog import Proof
from keystead.core.backup.ways_back import Backup
from keystead.core.domain.installation import TokenInstallationStage
from keystead.core.domain_description import DomainStatusReader, RotationBacklog, StoredDomainVersion
from keystead.core.domain_key_rotation.rotation import Rotation
from keystead.identifiers import DomainKeyId, ModuleId
from keystead.persistence.database import Database
from keystead.persistence.domain import domain_tokens, rotations
from keystead.persistence.domain.backups import read_last_backup_content, read_last_test
from keystead.persistence.keys.rewrapping import SqlKeysToRewrapReader

_SELECT_NEWEST_TOKENS: Final = """
SELECT hash, version, token, decided, stage FROM domain_tokens WHERE stage IS NOT NULL ORDER BY version DESC LIMIT ?
"""
_SELECT_DOMAIN_VERSION_BY_MODULE: Final = """
SELECT member, max(version) FROM domain_installations
JOIN domain_tokens ON domain_tokens.hash = domain_installations.token GROUP BY member
"""


class SqlDomainStatusReader(DomainStatusReader):
    """Reads the progress of domain changes from the database."""

    def __init__(self, database: Database) -> None:
        self._database = database

    async def list_versions(self, limit: int) -> Sequence[StoredDomainVersion]:
        """Return the most recent domain tokens that the coordinator accepted, newest first."""
        return [
            StoredDomainVersion(
                version=version,
                token=token,
                accepted=decided,
                stage=TokenInstallationStage(stage),
                promised=await self._fetch_members(domain_tokens.SELECT_PROMISES_TO_INSTALL_TOKEN_SQL, token_hash),
                installed=await self._fetch_members(domain_tokens.SELECT_MODULES_THAT_INSTALLED_TOKEN_SQL, token_hash),
            )
            for token_hash, version, token, decided, stage in await self._database.scan(_SELECT_NEWEST_TOKENS, (limit,))
        ]

    async def _fetch_members(self, statement: str, token_hash: bytes) -> frozenset[ModuleId]:
        return frozenset(ModuleId(member) for member, _ in await self._database.fetch(statement, (token_hash,)))

    async def read_installed_versions(self) -> Mapping[ModuleId, int]:
        """Return the newest domain token version that each module is known to have installed."""
        return {
            ModuleId(member): version for member, version in await self._database.scan(_SELECT_DOMAIN_VERSION_BY_MODULE)
        }

    async def read_last_rotation(self) -> Rotation | None:
        """Return the most recent domain key rotation."""
        return await rotations.read_newest_rotation(self._database)

    async def read_rotation_backlog(self, rotation: Rotation) -> RotationBacklog:
        """Return the keys, backups and replicas that still depend on the old domain keys of a rotation."""
        keys, stored = SqlKeysToRewrapReader(self._database), rotations.SqlRotationRepository(self._database)
        return RotationBacklog(
            sum([(await keys.count_keys_under_domain_key(domain_key)).live for domain_key in rotation.old]),
            await stored.list_domain_keys_needed_by_backups(rotation.last_rewrap),
            await stored.list_lagging_replicas(),
        )

    async def read_last_backup(self) -> tuple[int, frozenset[DomainKeyId] | None] | None:
        """Return when the last backup was taken, and the domain keys that it needs if they are known."""
        return await rotations.read_last_backup(self._database)

    async def read_last_backup_content(self) -> Backup | None:
        """Return what the last backup contains."""
        return await read_last_backup_content(self._database)

    async def read_last_backup_test(self) -> tuple[Proof, int] | None:
        """Return the result and time of the last backup that was proved or checked."""
        return await read_last_test(self._database)
