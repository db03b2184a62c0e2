"""Blocks and releases single keys whose stored records are not current (``spec/journal.md``, section 6)."""

from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import Any, Final

from keystead.core.current_records import NO_RECORD, Fingerprint, to_fingerprint
from keystead.core.journal import Checkpoint
from keystead.core.tokens.envelope import read_domain_key_id
from keystead.identifiers import KeyId
from keystead.persistence.database import Database, Queries, Transaction
from keystead.persistence.history.journal import contains_checkpoint, read_newest
from keystead.persistence.history.lost_changes import mark_keys_as_rolled_back, unmark_keys_as_rolled_back
from keystead.persistence.schema import SELECT_INSTALLED_REVISIONS
from keystead.primitives.digest import sha256

_FIRST_SCHEMA_REVISION: Final = "0014"
_KEYS_PER_RELEASE: Final = 500
_SELECT_HASHES: Final = "SELECT key_id, head_hash FROM keys WHERE key_id BETWEEN ? AND ? ORDER BY key_id LIMIT ?"
_SELECT_RECORD: Final = "SELECT head, head_hash, head_domain_key FROM keys WHERE key_id = ?"
_SELECT_ANY_LOST_CHANGE: Final = "SELECT 1 FROM lost_changes WHERE recovered = 0 LIMIT 1"
_INSERT_KEY: Final = "INSERT INTO rolled_back_keys (key_id) VALUES (?) ON CONFLICT (key_id) DO NOTHING"
_DELETE_KEY: Final = "DELETE FROM rolled_back_keys WHERE key_id = ?"
_SELECT_KEYS: Final = "SELECT key_id FROM rolled_back_keys ORDER BY key_id"
_COUNT_KEYS_SQL: Final = "SELECT count(*) FROM rolled_back_keys"


async def read_fingerprints(database: Queries, first: str, last: str, limit: int) -> dict[KeyId, Fingerprint]:
    """Return the durable records of the first ``limit`` keys with IDs in a range, in order."""
    rows = await database.fetch_durable_rows(_SELECT_HASHES, (first, last, limit))
    return {key_id: to_fingerprint(head_hash) for key_id, head_hash in rows if _has_valid_types(key_id, head_hash)}


def _has_valid_types(key_id: object, head_hash: object) -> bool:
    return isinstance(key_id, str) and isinstance(head_hash, bytes)


async def block_keys(database: Database, outdated: Mapping[KeyId, Fingerprint], evidence: Checkpoint) -> list[KeyId]:
    """Block the keys that still have these outdated records, and return them.

    ``evidence`` is the journal entry up to which the caller has followed the changes.
    """

    async def block(transaction: Transaction) -> list[KeyId]:
        # Since the caller's comparison, an operator may have accepted the loss, or the whole database may have gone
        # back in time, which has its own detection and recovery.
        newest = await read_newest(transaction)
        if newest is None or newest.epoch != evidence.epoch or not await contains_checkpoint(transaction, evidence):
            return []
        if await transaction.fetch(_SELECT_ANY_LOST_CHANGE):
            return []
        blocked = [key_id for key_id in sorted(outdated) if await _has_record(key_id, outdated[key_id], transaction)]
        for key_id in blocked:
            await transaction.execute(_INSERT_KEY, (key_id,))
        await mark_keys_as_rolled_back(blocked, transaction)
        return blocked

    return await database.write(block)


async def _has_record(key_id: KeyId, fingerprint: Fingerprint, transaction: Transaction) -> bool:
    rows = await transaction.fetch_and_lock_rows(_SELECT_RECORD, (key_id,))
    if not rows:
        return fingerprint == NO_RECORD
    return not _is_damaged(rows[0]) and to_fingerprint(rows[0][1]) == fingerprint


def _is_damaged(row: Sequence[Any]) -> bool:
    """Modules reject a damaged record anyway, and blocking it would keep a quorum from discarding it."""
    head, head_hash, domain_key = row
    return not isinstance(head, bytes) or sha256(head) != head_hash or read_domain_key_id(head) != domain_key


async def release_keys(database: Database, key_ids: Sequence[KeyId]) -> None:
    """Let these keys be used again."""
    for start in range(0, len(key_ids), _KEYS_PER_RELEASE):
        await database.write(partial(_release_keys, key_ids[start : start + _KEYS_PER_RELEASE]))


async def _release_keys(key_ids: Iterable[KeyId], transaction: Transaction) -> None:
    released = [key_id for key_id in key_ids if await transaction.execute(_DELETE_KEY, (key_id,))]
    await unmark_keys_as_rolled_back(released, transaction)


async def list_keys(database: Database) -> list[KeyId]:
    """Return the keys that are blocked because they were rolled back, or that are missing."""
    if (await database.fetch(SELECT_INSTALLED_REVISIONS))[-1][0] < _FIRST_SCHEMA_REVISION:
        return []
    return [key_id for (key_id,) in await database.scan(_SELECT_KEYS)]


async def count_keys(database: Queries) -> int:
    """Return the number of keys that ``list_keys`` would return."""
    return int((await database.fetch(_COUNT_KEYS_SQL))[0][0])
