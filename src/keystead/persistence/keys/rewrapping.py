"""Lists and replaces the records under a domain key, without blocking the event loop."""

from collections.abc import Callable, Sequence
from functools import cache, partial
from itertools import groupby
from operator import itemgetter
from typing import Any, Final

from keystead.core.domain_key_rotation import repository
from keystead.core.failpoints import DurableWriteKind, mark_durable_write
from keystead.core.journal import encode_rewrapped_key_changes
from keystead.core.keys.record import KeyChange
from keystead.core.protocols.module_session.rewrapping import WrappedKeyRecord
from keystead.errors import ConflictError
from keystead.identifiers import DomainKeyId, KeyId
from keystead.persistence.database import Database, Rows, Transaction, TransactionWork, Value
from keystead.persistence.history.journal_pending import ChangeRecorder
from keystead.persistence.keys.key_writer import require_writable_domain_key
from keystead.persistence.value_lists import build_placeholders
from keystead.primitives.digest import sha256

_IS_KEY_SKIPPED_BY_REWRAP_SQL: Final = """
SELECT 1 FROM keys_left_behind JOIN keys ON keys.key_id = keys_left_behind.key_id
WHERE keys_left_behind.domain_key = key_tokens.domain_key AND keys_left_behind.key_id = key_tokens.key_id
AND keys.head_hash = keys_left_behind.head_hash
"""
SELECT_KEYS_WHOSE_METADATA_NEEDS_REWRAP: Final = (
    "SELECT key_id FROM keys WHERE head_domain_key = ? AND key_id > ? ORDER BY key_id LIMIT ?"
)
SELECT_KEYS_WHOSE_MATERIAL_NEEDS_REWRAP: Final = f"""
SELECT DISTINCT key_id FROM key_tokens
WHERE domain_key = ? AND key_id > ? AND ({_IS_KEY_SKIPPED_BY_REWRAP_SQL}) IS NULL ORDER BY key_id LIMIT ?
"""  # noqa: S608 - a constant of ours
"""Avoids NOT EXISTS, which PostgreSQL would turn into a join that reads all of ``keys_left_behind`` for each page."""
SELECT_KEY_IDS: Final = f"""
SELECT key_id FROM (
    SELECT * FROM ({SELECT_KEYS_WHOSE_METADATA_NEEDS_REWRAP}) AS by_head
    UNION SELECT * FROM ({SELECT_KEYS_WHOSE_MATERIAL_NEEDS_REWRAP}) AS by_token
) AS both_lists ORDER BY key_id LIMIT ?
"""  # noqa: S608 - constants of ours
_SELECT_LISTED_RECORDS: Final = """
SELECT keys.key_id, keys.head, key_tokens.version, key_tokens.token
FROM listed JOIN keys ON keys.key_id = listed.key_id LEFT JOIN key_tokens ON key_tokens.key_id = listed.key_id
ORDER BY keys.key_id, key_tokens.version
"""
SELECT_KEYS_PAGE: Final = f"WITH listed AS ({SELECT_KEY_IDS}) {_SELECT_LISTED_RECORDS}"
COUNT_KEYS_TO_REWRAP_SQL: Final = f"SELECT count(*), max(key_id) FROM ({SELECT_KEY_IDS}) AS listed"  # noqa: S608 - a constant of ours
_SELECT_SKIPPED_KEY_IDS: Final = """
SELECT key_id FROM keys_left_behind WHERE domain_key = ? AND key_id > ?
AND head_hash = (SELECT keys.head_hash FROM keys WHERE keys.key_id = keys_left_behind.key_id)
ORDER BY key_id LIMIT ?
"""
_SELECT_SKIPPED_KEYS_PAGE: Final = f"WITH listed AS ({_SELECT_SKIPPED_KEY_IDS}) {_SELECT_LISTED_RECORDS}"
COUNT_KEYS_SKIPPED_BY_REWRAP_SQL: Final = f"SELECT count(*), max(key_id) FROM ({_SELECT_SKIPPED_KEY_IDS}) AS listed"  # noqa: S608 - a constant of ours
_UNMARK_SKIPPED_KEY: Final = "DELETE FROM keys_left_behind WHERE key_id = ?"
MAX_KEYS_COUNTED_PER_QUERY: Final = 20_000
"""Number of keys that one statement counts. PostgreSQL cancels statements that take too long."""
SELECT_DOMAIN_KEYS_USED_BY_METADATA: Final = """
SELECT id FROM domain_keys WHERE EXISTS (SELECT 1 FROM keys WHERE keys.head_domain_key = domain_keys.id)
"""
"""Selects the domain keys under which at least one metadata record is encrypted."""
SELECT_DOMAIN_KEYS_USED_BY_KEY_MATERIAL: Final = f"""
SELECT id FROM domain_keys WHERE EXISTS (
    SELECT 1 FROM key_tokens WHERE key_tokens.domain_key = domain_keys.id
    AND NOT EXISTS ({_IS_KEY_SKIPPED_BY_REWRAP_SQL})
)
"""  # noqa: S608 - a constant of ours
"""Selects the domain keys under which key material is encrypted, ignoring keys that are left there to be shredded."""
_FILTER_USED_DOMAIN_KEYS: Final = """
SELECT column1 FROM (VALUES {rows}) AS listed
WHERE (SELECT min(key_id) FROM keys WHERE head_domain_key = listed.column1) IS NOT NULL
OR (SELECT min(key_id) FROM key_tokens WHERE domain_key = listed.column1) IS NOT NULL
"""
_MIN_DOMAIN_KEYS_TO_FILTER: Final = 10
MARK_KEY_SKIPPED_BY_REWRAP_SQL: Final = """
INSERT INTO keys_left_behind (domain_key, key_id, head_hash)
SELECT DISTINCT key_tokens.domain_key, key_tokens.key_id, keys.head_hash
FROM key_tokens JOIN keys ON keys.key_id = key_tokens.key_id
WHERE keys.key_id = ? AND keys.head_hash = ? AND key_tokens.domain_key <> keys.head_domain_key
ON CONFLICT (domain_key, key_id) DO UPDATE SET head_hash = excluded.head_hash
"""
KEYS_PER_SQL_STATEMENT: Final = 128
"""Keys are batched because each statement releases the GIL and then has to win it back from the event loop."""
UPDATE_REWRAP_PROGRESS: Final = "UPDATE rotations SET resealed = resealed + ?, last_reseal = ? WHERE number = ?"


@cache
def build_metadata_update_sql(keys: int) -> str:
    """Return the SQL statement that replaces the metadata records of a batch of keys.

    ``keys`` is the batch size. A record is replaced only if it is unchanged since it was read.
    """
    return f"""
UPDATE keys SET head = new.column1, head_hash = new.column2, head_domain_key = new.column3
FROM (VALUES {build_placeholders(keys, "BLOB", "BLOB", "BLOB", "TEXT", "TEXT", "TEXT", "BLOB")}) AS new
WHERE keys.key_id = new.column4 AND keys.account = new.column5 AND keys.region = new.column6
AND keys.head_hash = new.column7
"""  # noqa: S608 - question marks


@cache
def build_query_for_keys_by_metadata_hash(keys: int) -> str:
    """Return a query that selects, in one row, the IDs of the keys whose metadata record has the expected hash.

    ``keys`` is the number of keys to check. The query takes two parameters for each key: its ID and the expected hash.
    """
    return f"""
SELECT group_concat(keys.key_id, ' ') FROM (VALUES {build_placeholders(keys, "TEXT", "BLOB")}) AS new
JOIN keys ON keys.key_id = new.column1 AND keys.head_hash = new.column2
"""  # noqa: S608 - question marks


@cache
def build_key_token_update_sql(tokens: int) -> str:
    """Return the SQL statement that replaces a batch of key tokens (encrypted key material).

    ``tokens`` is the batch size. A token is replaced only if it is unchanged since it was read.
    """
    return f"""
UPDATE key_tokens SET domain_key = new.column1, token = new.column2
FROM (VALUES {build_placeholders(tokens, "BLOB", "BLOB", "TEXT", "BIGINT", "BLOB")}) AS new
WHERE key_tokens.key_id = new.column3 AND key_tokens.version = new.column4 AND key_tokens.token = new.column5
"""  # noqa: S608 - question marks


class SqlKeysToRewrapReader(repository.KeysToRewrapReader):
    """Lists and counts the key records that are still under a domain key."""

    def __init__(self, database: Database) -> None:
        self._database = database

    async def list_keys_under_domain_key(
        self, domain_key: DomainKeyId, after: KeyId, limit: int
    ) -> list[repository.KeyToRewrap]:
        """Return a page of the keys sealed under a domain key, ordered by id, from a single snapshot."""
        rows = await self._database.scan(SELECT_KEYS_PAGE, _build_key_page_parameters(domain_key, after, limit))
        return [_build_key_to_rewrap(KeyId(key_id), list(group)) for key_id, group in groupby(rows, key=itemgetter(0))]

    async def list_keys_left_behind(
        self, domain_key: DomainKeyId, after: KeyId, limit: int
    ) -> list[repository.KeyToRewrap]:
        """Return a page of the keys that the database lists as left under a domain key to be shredded."""
        rows = await self._database.scan(_SELECT_SKIPPED_KEYS_PAGE, (domain_key, after, limit))
        return [_build_key_to_rewrap(KeyId(key_id), list(group)) for key_id, group in groupby(rows, key=itemgetter(0))]

    async def filter_used_domain_keys(self, domain_keys: Sequence[DomainKeyId]) -> Sequence[DomainKeyId]:
        """Leave out the unused ones of many domain keys in one query. Automatic rotation can retire hundreds."""
        if len(domain_keys) < _MIN_DOMAIN_KEYS_TO_FILTER:
            return domain_keys
        statement = _FILTER_USED_DOMAIN_KEYS.format(rows=build_placeholders(len(domain_keys), "BLOB"))
        return [DomainKeyId(key) for (key,) in await self._database.scan(statement, domain_keys)]

    async def has_keys_under_domain_key(self, domain_key: DomainKeyId) -> bool:
        """Return whether any key under a domain key needs rewrapping."""
        if await self._database.scan(SELECT_KEYS_WHOSE_METADATA_NEEDS_REWRAP, (domain_key, "", 1)):
            return True  # the usual answer during a rotation, and much cheaper than a page
        return bool(await self._database.scan(SELECT_KEYS_PAGE, _build_key_page_parameters(domain_key, KeyId(""), 1)))

    async def count_keys_under_domain_key(self, domain_key: DomainKeyId) -> repository.RemainingKeyCounts:
        """Count the keys under a domain key. Other processes may change keys during the count."""
        live = await self._count_in_batches(
            COUNT_KEYS_TO_REWRAP_SQL,
            lambda after: _build_key_page_parameters(domain_key, after, MAX_KEYS_COUNTED_PER_QUERY),
        )
        left_behind = await self._count_in_batches(
            COUNT_KEYS_SKIPPED_BY_REWRAP_SQL, lambda after: (domain_key, after, MAX_KEYS_COUNTED_PER_QUERY)
        )
        return repository.RemainingKeyCounts(live, left_behind)

    async def _count_in_batches(self, statement: str, build_parameters: Callable[[KeyId], Sequence[Value]]) -> int:
        """Run a counting query over all keys in batches, and return the total.

        ``build_parameters`` is called with the last key ID of the previous batch.
        """
        total, count, after = 0, MAX_KEYS_COUNTED_PER_QUERY, KeyId("")
        while count == MAX_KEYS_COUNTED_PER_QUERY:
            ((count, after),) = await self._database.scan(statement, build_parameters(after))
            total += count
        return total


async def list_domain_keys_used_by_metadata(database: Database) -> list[bytes]:
    """Return the domain keys under which at least one metadata record is encrypted."""
    return [bytes(domain_key) for (domain_key,) in await database.fetch(SELECT_DOMAIN_KEYS_USED_BY_METADATA, ())]


class SqlRewrapWriter(repository.RewrappedKeyWriter):
    """Stores rewrapped key records in the database."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._recorder = ChangeRecorder()

    async def unmark_left_behind(self, key_id: KeyId) -> None:
        """Make a key count as needing a rewrap again."""
        await self._write(lambda transaction: transaction.execute(_UNMARK_SKIPPED_KEY, (key_id,)))

    async def rewrap(
        self, rotation: int, moved: Sequence[repository.RewrapOutcome], now: int
    ) -> repository.RewrapResult:
        """Store rewrapped records in one transaction, skipping keys that have changed since they were listed."""
        return await self._write(partial(_save_rewrapped_keys, rotation, moved, now, self._recorder))

    async def _write[T](self, work: TransactionWork[T]) -> T:
        with mark_durable_write(DurableWriteKind.RESEALING):
            return await self._database.write(work)


def _build_key_page_parameters(domain_key: DomainKeyId, after: KeyId, limit: int) -> tuple[Value, ...]:
    """Return the parameters of ``SELECT_KEY_IDS``."""
    return (domain_key, after, limit, domain_key, after, limit, limit)


def _build_key_to_rewrap(key_id: KeyId, rows: Rows) -> repository.KeyToRewrap:
    tokens = {version: token for _, _, version, token in rows if version is not None}
    return repository.KeyToRewrap(key_id, WrappedKeyRecord(rows[0][1], tokens))


async def _save_rewrapped_keys(
    rotation: int,
    moved: Sequence[repository.RewrapOutcome],
    now: int,
    recorder: ChangeRecorder,
    transaction: Transaction,
) -> repository.RewrapResult:
    """Write key records that were re-encrypted under a new domain key to the database.

    Returns how many keys were updated, and whether other writers are waiting for the database.
    """
    changed = [(rewrapped, rewrapped.change) for rewrapped in moved if rewrapped.change is not None]
    named = {change.head_domain_key for _, change in changed}
    for domain_key in named.union(*({token.domain_key for token in change.tokens} for _, change in changed)):
        await require_writable_domain_key(domain_key, transaction)
    replaced: set[KeyId] = set()
    for begin in range(0, len(changed), KEYS_PER_SQL_STATEMENT):
        replaced |= await _replace_batch(changed[begin : begin + KEYS_PER_SQL_STATEMENT], transaction)
    for content in encode_rewrapped_key_changes(
        [change for outcome, change in changed if outcome.listed.key_id in replaced]
    ):
        await recorder.record(content, transaction)
    for rewrapped in moved:
        if rewrapped.left_behind:
            head = rewrapped.listed.resting.head if rewrapped.change is None else rewrapped.change.head
            await transaction.execute(MARK_KEY_SKIPPED_BY_REWRAP_SQL, (rewrapped.listed.key_id, sha256(head)))
    if replaced:
        await transaction.execute(UPDATE_REWRAP_PROGRESS, (len(replaced), now, rotation))
    return repository.RewrapResult(len(replaced), transaction.has_waiting_writers())


async def _replace_batch(
    changed: Sequence[tuple[repository.RewrapOutcome, KeyChange]], transaction: Transaction
) -> set[KeyId]:
    """Store the re-encrypted metadata and key material of a batch of keys, and return the IDs of the updated keys.

    A key is skipped if its metadata has changed since it was listed. Raises ConflictError if only its stored key
    material has changed.
    """
    heads: list[Any] = []
    for outcome, change in changed:
        owner = (outcome.listed.key_id, change.account, change.region)
        heads += (change.head, sha256(change.head), change.head_domain_key, *owner, change.replaces)
    replaced = {outcome.listed.key_id for outcome, _ in changed}
    if await transaction.execute(build_metadata_update_sql(len(changed)), heads) != len(changed):
        replaced = await _find_successfully_rewrapped_keys(changed, transaction)
    tokens: list[Any] = []
    for outcome, change in changed:
        if outcome.listed.key_id in replaced:
            before = outcome.listed.resting.tokens
            for token in change.tokens:
                expected = (outcome.listed.key_id, token.version, before.get(token.version))
                tokens += (token.domain_key, token.token, *expected)
    count = len(tokens) // 5
    if count and await transaction.execute(build_key_token_update_sql(count), tokens) != count:
        raise ConflictError("a key's encrypted material (key token) has changed since it was read")
    return replaced


async def _find_successfully_rewrapped_keys(
    changed: Sequence[tuple[repository.RewrapOutcome, KeyChange]], transaction: Transaction
) -> set[KeyId]:
    """Return the IDs of the keys whose re-encrypted metadata is now in the database, by comparing hashes."""
    values: list[Any] = []
    for outcome, change in changed:
        values += (outcome.listed.key_id, sha256(change.head))
    ((found,),) = await transaction.fetch(build_query_for_keys_by_metadata_hash(len(changed)), values)
    return set(map(KeyId, (found or "").split()))
