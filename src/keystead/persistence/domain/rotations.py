"""Stores rotations of domain keys, the usage of domain keys, and the times of backups."""

from collections.abc import Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from keystead.core.domain_key_rotation.repository import RotationRepository, TotalDomainKeyUsage
from keystead.core.domain_key_rotation.rotation import Rotation, RotationCause, RotationStage
from keystead.core.failpoints import DurableWriteKind, mark_durable_write
from keystead.core.protocols.module_session.rewrapping import DomainKeyUsage
from keystead.errors import ConflictError
from keystead.identifiers import DomainKeyId, ModuleId
from keystead.persistence.database import ConstraintViolation, Database, Transaction
from keystead.persistence.domain.backups import fetch_last_backup, has_content_columns

_ROTATION_COLUMNS: Final = (
    "number, cause, begun, stage, paused, pace, orders, waived, retired, resealed, last_reseal, revision"
)
SELECT_NEWEST_ROTATION: Final = f"SELECT {_ROTATION_COLUMNS} FROM rotations ORDER BY number DESC LIMIT 1"  # noqa: S608 - constants of ours
SELECT_OLD_DOMAIN_KEYS: Final = "SELECT domain_key FROM rotation_keys WHERE rotation = ? ORDER BY place"
INSERT_ROTATION: Final = f"""
INSERT INTO rotations ({_ROTATION_COLUMNS}, is_open) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)
"""  # noqa: S608 - constants of ours
INSERT_OLD_DOMAIN_KEY: Final = "INSERT INTO rotation_keys (rotation, place, domain_key) VALUES (?, ?, ?)"
UPDATE_ROTATION: Final = """
UPDATE rotations SET stage = ?, paused = ?, pace = ?, orders = ?, waived = ?, retired = ?, is_open = ?,
    revision = revision + 1 WHERE number = ? AND revision = ?
"""
UPSERT_DOMAIN_KEY_USAGE: Final = """
INSERT INTO domain_key_usage (domain_key, module, incarnation, operations, refusals) VALUES (?, ?, ?, ?, ?)
ON CONFLICT (domain_key, module, incarnation)
DO UPDATE SET operations = excluded.operations, refusals = excluded.refusals
WHERE excluded.operations >= domain_key_usage.operations AND excluded.refusals >= domain_key_usage.refusals
"""
_SELECT_TOTAL_USAGE: Final = """
SELECT domain_key, CAST(sum(operations) AS BIGINT), CAST(sum(refusals) AS BIGINT)
FROM domain_key_usage WHERE domain_key IN ({keys}) GROUP BY domain_key
"""
SELECT_DOMAIN_KEY_ADDED_TIME: Final = "SELECT added FROM domain_keys WHERE id = ?"
SELECT_DOMAIN_KEYS_NEEDED_BY_BACKUPS: Final = (
    "SELECT domain_keys FROM backups WHERE taken > ? AND domain_keys IS NOT NULL"
)
_DOMAIN_KEY_ID_BYTES: Final = 16


class SqlRotationRepository(RotationRepository):
    """Stores domain key rotations in the database."""

    def __init__(self, database: Database) -> None:
        self._database = database

    async def get_latest(self) -> Rotation | None:
        """Return the most recent domain key rotation."""
        return await self._database.write(read_newest_rotation)

    async def begin(self, rotation: Rotation) -> None:
        """Store a new rotation. A database constraint allows only one unfinished rotation."""
        with mark_durable_write(DurableWriteKind.ROTATION):
            await self._database.write(partial(_insert_rotation, rotation))

    async def update(self, rotation: Rotation) -> Rotation:
        """Store the new state of a rotation; raises ConflictError if it has changed since it was read."""
        with mark_durable_write(DurableWriteKind.ROTATION_CHANGE):
            return await self._database.write(partial(_update_rotation, rotation))

    async def record_usage(self, module: ModuleId, incarnation: bytes, usages: Sequence[DomainKeyUsage]) -> None:
        """Store the domain key usage counts that a module reports for the time since its last start."""
        with mark_durable_write(DurableWriteKind.USAGE):
            await self._database.write(partial(_save_domain_key_usage, module, incarnation, usages))

    async def list_usage(self, domain_keys: Sequence[DomainKeyId]) -> list[TotalDomainKeyUsage]:
        """Return the usage counts of each of these domain keys, summed over all modules."""
        statement = _SELECT_TOTAL_USAGE.format(keys=", ".join("?" * len(domain_keys)))
        rows = await self._database.scan(statement, domain_keys) if domain_keys else ()
        found = {key: TotalDomainKeyUsage(operations, refusals) for key, operations, refusals in rows}
        return [found.get(key, TotalDomainKeyUsage()) for key in domain_keys]

    async def get_domain_key_added_time(self, domain_key: DomainKeyId) -> int:
        """Return when the repository started to accept records under a domain key."""
        rows = await self._database.fetch(SELECT_DOMAIN_KEY_ADDED_TIME, (domain_key,))
        return int(rows[0][0]) if rows else 0

    async def list_domain_keys_needed_by_backups(self, after: int) -> Sequence[frozenset[DomainKeyId]]:
        """Return the domain keys needed to restore each backup that was taken after this time.

        Backups that did not record their domain keys are skipped, and so are automatic ones on a host's own disk.
        """
        statement = SELECT_DOMAIN_KEYS_NEEDED_BY_BACKUPS
        if await has_content_columns(self._database):
            statement += " AND COALESCE(permits_drop, 1) = 1"
        rows = await self._database.fetch(statement, (after,))
        return [frozenset(map(DomainKeyId, _split_domain_key_ids(ids))) for (ids,) in rows]

    async def list_lagging_replicas(self) -> Sequence[str]:
        """Return the replicas of the database that may lack rewrapped records."""
        return await self._database.list_lagging_replicas()


async def read_last_backup(database: Database) -> tuple[int, frozenset[DomainKeyId] | None] | None:
    """Return the time of the last backup and, if known, the domain keys that it needs; None if there is no backup."""
    rows = await fetch_last_backup(database, "taken, domain_keys")
    return (
        None
        if not rows
        else (
            rows[0][0],
            None if rows[0][1] is None else frozenset(map(DomainKeyId, _split_domain_key_ids(rows[0][1]))),
        )
    )


def _split_domain_key_ids(ids: bytes) -> list[bytes]:
    return [ids[begin : begin + _DOMAIN_KEY_ID_BYTES] for begin in range(0, len(ids), _DOMAIN_KEY_ID_BYTES)]


async def read_newest_rotation(reader: Database | Transaction) -> Rotation | None:
    """Return the last rotation; None if there never was one."""
    rows = await reader.fetch(SELECT_NEWEST_ROTATION)
    if not rows:
        return None
    number, cause, begun, stage, paused, pace, orders, waived, retired, rewrapped, last_rewrap, revision = rows[0]
    return Rotation(
        number=number,
        cause=RotationCause(cause),
        begun=begun,
        old=tuple([DomainKeyId(key) for (key,) in await reader.fetch(SELECT_OLD_DOMAIN_KEYS, (number,))]),
        stage=RotationStage(stage),
        paused=bool(paused),
        limit=pace,
        orders=orders,
        waived=bool(waived),
        retired=retired,
        rewrapped=rewrapped,
        last_rewrap=last_rewrap,
        revision=revision,
    )


async def _insert_rotation(rotation: Rotation, transaction: Transaction) -> None:
    values = (
        rotation.number,
        int(rotation.cause),
        rotation.begun,
        int(rotation.stage),
        int(rotation.paused),
        rotation.limit,
        rotation.orders,
        int(rotation.waived),
        rotation.retired,
        rotation.rewrapped,
        rotation.last_rewrap,
        rotation.revision,
        _encode_unfinished_flag(rotation),
    )
    try:
        await transaction.execute(INSERT_ROTATION, values)
    except ConstraintViolation:
        raise ConflictError("another rotation was begun") from None
    for index, domain_key in enumerate(rotation.old):
        await transaction.execute(INSERT_OLD_DOMAIN_KEY, (rotation.number, index, domain_key))


async def _update_rotation(rotation: Rotation, transaction: Transaction) -> Rotation:
    values = (
        int(rotation.stage),
        int(rotation.paused),
        rotation.limit,
        rotation.orders,
        int(rotation.waived),
        rotation.retired,
        _encode_unfinished_flag(rotation),
        rotation.number,
        rotation.revision,
    )
    if not await transaction.execute(UPDATE_ROTATION, values):
        raise ConflictError("the rotation is not as it was read")
    return replace(rotation, revision=rotation.revision + 1)


async def _save_domain_key_usage(
    module: ModuleId, incarnation: bytes, usages: Sequence[DomainKeyUsage], transaction: Transaction
) -> None:
    for usage in usages:
        await transaction.execute(
            UPSERT_DOMAIN_KEY_USAGE, (usage.domain_key, module, incarnation, usage.operations, usage.refusals)
        )


def _encode_unfinished_flag(rotation: Rotation) -> int | None:
    """Return 1 for an unfinished rotation, otherwise None. The column is unique, so only one can be unfinished."""
    return 1 if rotation.is_unfinished else None
