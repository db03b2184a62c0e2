"""The database's record of each full backup.

Commands use it before the first start of a new version too, when the table may still lack its newer columns.
"""

from typing import Final, NamedTuple

from keystead.core.backup.catalog import BackupEntry, Proof
from keystead.core.backup.ways_back import Backup
from keystead.persistence.database import Database, Queries, Rows, Statement, Value
from keystead.persistence.schema import SELECT_INSTALLED_REVISIONS

_FIRST_REVISION_WITH_DOMAIN_KEYS: Final = "0007"
_FIRST_REVISION_WITH_ROOT_SECRETS: Final = "0013"
_SELECT_LAST_TEST: Final = (
    "SELECT proof, taken FROM backups WHERE proof IN ('proved', 'checked') ORDER BY taken DESC LIMIT 1"
)
SELECT_VERSION_DATES: Final = (
    "SELECT version, max(installed) FROM domain_installations JOIN domain_tokens ON hash = domain_installations.token "
    "GROUP BY version"
)
"""When the last module installed each version of the domain."""
_IS_NOT_ONLY_FOR_DROPS: Final = "(proof IS NOT NULL OR permits_drop IS NULL)"
_CORRECT_FUTURE_TIMES: Final = "UPDATE backups SET taken = ? WHERE taken > ?"


class BackupContent(NamedTuple):
    """What a backup has with which to open its keys."""

    domain_version: int
    has_root_secrets: bool | None
    """None if that was not recorded."""
    proof: Proof | None = None
    """None for an unencrypted backup, which is not tested."""
    permits_drop: bool = True
    """False for a backup without a way back, and for an automatic one on the host's own disk."""
    is_only_for_drops: bool = False
    """True for a file beside automatic backups, which must not pass for the last of them. Its row has no proof."""


def build_backup_statements(
    revision: str, backup_id: bytes, taken: int, domain_keys: bytes, content: BackupContent
) -> list[Statement]:
    """Return the statements that record a backup in a database with this schema revision. Run them in order."""
    row: dict[str, Value] = {"id": backup_id, "taken": taken, "version": content.domain_version}
    if revision >= _FIRST_REVISION_WITH_DOMAIN_KEYS:
        row["domain_keys"] = domain_keys
    if revision >= _FIRST_REVISION_WITH_ROOT_SECRETS and content.has_root_secrets is not None:
        row["has_root_secrets"] = int(content.has_root_secrets)
    if revision >= _FIRST_REVISION_WITH_ROOT_SECRETS and content.is_only_for_drops:
        return [_build_insert(row | {"permits_drop": int(content.permits_drop)})]
    if revision >= _FIRST_REVISION_WITH_ROOT_SECRETS and content.proof is not None:
        row["proof"] = content.proof.value
        row["permits_drop"] = int(content.permits_drop)
    # A backup that was taken while the clock was ahead would otherwise go on counting as the last one.
    return [(_CORRECT_FUTURE_TIMES, (taken - 1, taken - 1)), _build_insert(row)]


def _build_insert(row: dict[str, Value]) -> Statement:
    insert = f"INSERT INTO backups ({', '.join(row)}) VALUES ({', '.join('?' * len(row))})"  # noqa: S608 - our names
    return insert, tuple(row.values())


async def record_encrypted_backup(database: Database, entry: BackupEntry, *, permits_drop: bool) -> None:
    """Record a backup that a coordinator has stored; raises RepositoryUnavailable."""
    content = BackupContent(entry.domain_version, entry.has_root_secrets, entry.proof, permits_drop)
    domain_keys = bytes.fromhex("".join(entry.domain_keys))
    revision = await _read_revision(database)
    statements = build_backup_statements(revision, bytes.fromhex(entry.id), entry.taken, domain_keys, content)
    await database.write(lambda transaction: transaction.execute_all(statements))


async def has_content_columns(database: Queries) -> bool:
    """Whether the table says what each backup contains. Raises RepositoryUnavailable."""
    return await _read_revision(database) >= _FIRST_REVISION_WITH_ROOT_SECRETS


async def fetch_last_backup(database: Queries, columns: str, *, only_encrypted: bool = False) -> Rows:
    """Return these columns of the backup that status and metrics describe, if any. Raises RepositoryUnavailable."""
    condition = "proof IS NOT NULL" if only_encrypted else _IS_NOT_ONLY_FOR_DROPS
    where = f"WHERE {condition}" if await has_content_columns(database) else ""
    return await database.fetch(f"SELECT {columns} FROM backups {where} ORDER BY taken DESC LIMIT 1")  # noqa: S608


async def read_last_backup_content(database: Queries, *, only_encrypted: bool = False) -> Backup | None:
    """Return what the last backup contains; None if there is no backup. Raises RepositoryUnavailable."""
    columns = "has_root_secrets, proof" if await has_content_columns(database) else "NULL, NULL"
    rows = await fetch_last_backup(database, f"version, taken, {columns}", only_encrypted=only_encrypted)
    if not rows:
        return None
    version, taken, has_root_secrets, proof = rows[0]
    return Backup(
        version,
        None if has_root_secrets is None else bool(has_root_secrets),
        Proof(proof) if proof in tuple(Proof) else None,
        taken,
    )


async def read_last_test(database: Queries) -> tuple[Proof, int] | None:
    """Return the result and time of the last backup that was proved or checked. Raises RepositoryUnavailable."""
    rows = await database.fetch(_SELECT_LAST_TEST) if await has_content_columns(database) else ()
    return (Proof(rows[0][0]), rows[0][1]) if rows else None


async def has_untested_backup(database: Queries) -> bool:
    """Whether a backup without a proof was ever recorded. Raises RepositoryUnavailable.

    That is an unencrypted file, or any file beside automatic backups.
    """
    where = "WHERE proof IS NULL" if await has_content_columns(database) else ""
    return bool(await database.fetch(f"SELECT 1 FROM backups {where} LIMIT 1"))  # noqa: S608


async def _read_revision(database: Queries) -> str:
    return str((await database.fetch(SELECT_INSTALLED_REVISIONS))[-1][0])
