"""Writes key records to the database.

One transaction checks that the domain key still accepts new records (the *write fence*), replaces the key record only
if it has not changed since it was read, and adds the change to the journal.
"""

from collections.abc import Sequence
from functools import cache, partial
from typing import Final

from keystead.core.failpoints import DurableWriteKind, mark_durable_write
from keystead.core.journal import CHANGE_CODEC, KeyRemovedEvent
from keystead.core.keys.record import (
    GRANTS_ATTACHMENT,
    UNLIMITED_KEY_QUOTA,
    AliasChange,
    KeyChange,
    KeyOwner,
    KeyTransaction,
)
from keystead.core.keys.repository import KeyWriter, WriteFenceForDomainKeys
from keystead.errors import ConflictError, DuplicateError, FencedError, QuotaExceeded
from keystead.identifiers import DomainKeyId, KeyId
from keystead.persistence.database import ConstraintViolation, Database, Statement, Transaction, TransactionWork, Value
from keystead.persistence.history.journal_pending import (
    ChangeRecorder,
    execute_journal_statements,
    require_journal_rows_inserted,
)
from keystead.persistence.value_lists import build_placeholders, flatten_rows, round_up_row_count
from keystead.primitives.digest import sha256

IS_DOMAIN_KEY_WRITABLE_SQL: Final = "SELECT writable FROM domain_keys WHERE id = ?"
INSERT_KEY_SQL: Final = """
INSERT INTO keys (key_id, account, region, head, head_hash, head_domain_key, unsettled) VALUES (?, ?, ?, ?, ?, ?, ?)
ON CONFLICT (key_id) DO NOTHING
"""
UPDATE_KEY_METADATA_SQL: Final = """
UPDATE keys SET head = ?, head_hash = ?, head_domain_key = ?, unsettled = ?
WHERE key_id = ? AND account = ? AND region = ? AND head_hash = ?
"""
INCREMENT_KEY_COUNT_SQL: Final = """
INSERT INTO living_keys (account, region, amount) VALUES (?, ?, 1)
ON CONFLICT (account, region) DO UPDATE SET amount = living_keys.amount + 1 WHERE living_keys.amount < ?
"""
DECREMENT_KEY_COUNT_SQL: Final = "UPDATE living_keys SET amount = amount - 1 WHERE account = ? AND region = ?"
UPSERT_KEY_TOKEN_SQL: Final = """
INSERT INTO key_tokens (key_id, version, domain_key, token) VALUES (?, ?, ?, ?)
ON CONFLICT (key_id, version) DO UPDATE SET domain_key = excluded.domain_key, token = excluded.token
"""  # noqa: S105 - not a secret
DELETE_KEY_TOKEN_SQL: Final = "DELETE FROM key_tokens WHERE key_id = ? AND version = ?"  # noqa: S105 - not a secret
UPSERT_KEY_ATTACHMENT_SQL: Final = """
INSERT INTO key_attachments (key_id, kind, content) VALUES (?, ?, ?)
ON CONFLICT (key_id, kind) DO UPDATE SET content = excluded.content
"""
INSERT_ALIAS_SQL: Final = """
INSERT INTO aliases (account, region, name, key_id) VALUES (?, ?, ?, ?) ON CONFLICT (account, region, name) DO NOTHING
"""
UPDATE_ALIAS_TARGET_SQL: Final = (
    "UPDATE aliases SET key_id = ? WHERE account = ? AND region = ? AND name = ? AND key_id = ?"
)
DELETE_ALIAS_SQL: Final = "DELETE FROM aliases WHERE account = ? AND region = ? AND name = ? AND key_id = ?"
SELECT_RETIRING_PRINCIPALS: Final = "SELECT principal FROM grant_retirers WHERE key_id = ?"
DELETE_RETIRING_PRINCIPAL: Final = "DELETE FROM grant_retirers WHERE region = ? AND principal = ? AND key_id = ?"
INSERT_RETIRING_PRINCIPAL: Final = "INSERT INTO grant_retirers (region, principal, key_id) VALUES (?, ?, ?)"
SELECT_KEY_WITH_METADATA_HASH: Final = "SELECT 1 FROM keys WHERE key_id = ? AND head_hash = ?"
PER_KEY_TABLES: Final = ("aliases", "grant_retirers", "key_attachments", "keys_left_behind", "key_tokens", "keys")
REGISTER_WRITABLE_DOMAIN_KEY_SQL: Final = (
    "INSERT INTO domain_keys (id, writable, added) VALUES (?, 1, ?) ON CONFLICT (id) DO NOTHING"
)
FORBID_WRITES_UNDER_DOMAIN_KEY_SQL: Final = "UPDATE domain_keys SET writable = 0 WHERE id = ?"
MAX_USES_PER_STATEMENT: Final = 64


@cache
def build_last_use_update_sql(keys: int, *, may_change_indexes: bool) -> str:
    """Return ``UPDATE_KEY_METADATA_SQL`` for several keys. It returns the IDs of the keys that it changed.

    SQLite rewrites the index of every column that a statement sets, even to the same value. That would double the pages
    that a last use writes. Without ``may_change_indexes``, the statement therefore skips keys that need new values.
    """
    placeholders = build_placeholders(keys, "BLOB", "BLOB", "BLOB", "BIGINT", "TEXT", "TEXT", "TEXT", "BLOB")
    assignments = ", head_domain_key = new.column3, unsettled = new.column4" if may_change_indexes else ""
    conditions = "" if may_change_indexes else "AND (head_domain_key, unsettled) = (new.column3, new.column4)"
    return f"""
UPDATE keys SET head = new.column1, head_hash = new.column2 {assignments}
FROM (VALUES {placeholders}) AS new
WHERE key_id = new.column5 AND account = new.column6 AND region = new.column7 AND head_hash = new.column8 {conditions}
RETURNING key_id
"""  # noqa: S608 - question marks


class SqlKeyWriter(KeyWriter):
    """Writes the keys in a database."""

    def __init__(self, database: Database, max_keys: int = UNLIMITED_KEY_QUOTA) -> None:
        """``max_keys`` is the quota per account. It applies only to new keys."""
        self._database = database
        self._max_keys = max_keys
        self._recorder = ChangeRecorder()

    async def apply(self, change: KeyTransaction, *, revokes_access: bool = False, records_use: bool = False) -> None:
        """Apply a change atomically."""
        new_key_owner = next(((key.account, key.region) for key in change.keys if not key.replaces), None)
        await self._write(
            partial(self._apply, change, revokes_access=revokes_access, records_use=records_use), new_key_owner
        )

    async def record_uses(self, uses: Sequence[KeyChange]) -> list[KeyChange]:
        """Apply last-use updates in one transaction, and return those that were written."""
        return await self._write(partial(self._record_uses, uses))

    async def remove(self, key_id: KeyId, head: bytes) -> None:
        """Delete the records of a key whose metadata no module can decrypt. The account's key count is not reduced."""
        await self._write(partial(self._delete_key_in_transaction, key_id, sha256(head)))

    async def _apply(
        self, change: KeyTransaction, transaction: Transaction, *, revokes_access: bool, records_use: bool
    ) -> None:
        for key in change.keys:
            await _require_writable_domain_keys(key, transaction)
        content = CHANGE_CODEC.encode(await self._recorder.build_event(change, transaction, records_use=records_use))
        recording = await self._recorder.build_statements(content, transaction, revokes_access=revokes_access)
        await write_change(change, self._max_keys, recording, transaction)

    async def _record_uses(self, uses: Sequence[KeyChange], transaction: Transaction) -> list[KeyChange]:
        domain_keys = sorted({use.head_domain_key for use in uses})
        writable = [key for key in domain_keys if await _is_domain_key_writable(key, transaction)]
        # A statement can change a row only once. The last use of a key was computed from its newest record.
        uses_by_key = {use.key_id: use for use in uses if use.head_domain_key in writable}
        # Sorted, so that concurrent transactions lock their rows in the same order.
        ordered = [uses_by_key[key_id] for key_id in sorted(uses_by_key)]
        written = []
        for start in range(0, len(ordered), MAX_USES_PER_STATEMENT):
            changes = await _update_last_uses(ordered[start : start + MAX_USES_PER_STATEMENT], transaction)
            await self._recorder.record_uses(changes, transaction)
            written += changes
        return written

    async def _delete_key_in_transaction(self, key_id: KeyId, head_hash: bytes, transaction: Transaction) -> None:
        await remove_key(key_id, head_hash, transaction)
        await self._recorder.record(CHANGE_CODEC.encode(KeyRemovedEvent(key_id, head_hash)), transaction)

    async def _write[T](self, work: TransactionWork[T], new_key_owner: KeyOwner | None = None) -> T:
        """Run a write transaction. ``new_key_owner`` is the account and region of the key that it creates, if any.

        Writes with the same owner are grouped, because they all update the row that counts the owner's keys.
        """
        with mark_durable_write(DurableWriteKind.KEY_CHANGE):
            return await self._database.write(work, new_key_owner)


class SqlWriteFenceForDomainKeys(WriteFenceForDomainKeys):
    """Records in the database which domain keys may still be used to encrypt new key records."""

    def __init__(self, database: Database) -> None:
        self._database = database

    async def allow_writes(self, domain_key: DomainKeyId, now: int) -> None:
        """Allow key records that are encrypted under a new domain key to be stored."""
        with mark_durable_write(DurableWriteKind.ADMISSION):
            await self._database.write(
                lambda transaction: transaction.execute(REGISTER_WRITABLE_DOMAIN_KEY_SQL, (domain_key, now))
            )

    async def block_writes(self, domain_key: DomainKeyId) -> None:
        """Permanently reject new key records that are encrypted under this domain key.

        Writes that were already submitted complete first.
        """
        with mark_durable_write(DurableWriteKind.FENCE):
            await self._database.write(
                lambda transaction: transaction.execute(FORBID_WRITES_UNDER_DOMAIN_KEY_SQL, (domain_key,))
            )


async def write_change(
    change: KeyTransaction, max_keys: int, recording: list[Statement], transaction: Transaction
) -> None:
    """Write a change to the key tables and record it for the journal. Raises the same errors as ``KeyWriter.apply``."""
    # Sending the journal statement together with the key's statements saves a round trip. That is not safe if the
    # change affects an alias: another transaction may free the alias name while this one runs, and that change must
    # come first in the journal.
    records_with_key = len(change.keys) == 1 and not change.aliases
    for key in change.keys:
        await _put_key(key, max_keys, recording if records_with_key else [], transaction)
        for version in key.removed:
            await transaction.execute(DELETE_KEY_TOKEN_SQL, (key.key_id, version))
        if GRANTS_ATTACHMENT in key.attachments:
            await _update_retiring_principals(key, transaction)
    for alias in change.aliases:
        await _put_alias(alias, transaction)
    if not records_with_key:
        await execute_journal_statements(recording, transaction)


async def remove_key(key_id: KeyId, head_hash: bytes, transaction: Transaction) -> None:
    """Delete all rows of a key; raises ConflictError unless its metadata record has this hash."""
    if not await transaction.fetch_and_lock_rows(SELECT_KEY_WITH_METADATA_HASH, (key_id, head_hash)):
        raise ConflictError("the key has changed since it was read")
    for table in PER_KEY_TABLES:
        await transaction.execute(f"DELETE FROM {table} WHERE key_id = ?", (key_id,))  # noqa: S608 - a name of ours


async def _require_writable_domain_keys(key: KeyChange, transaction: Transaction) -> None:
    for domain_key in {key.head_domain_key, *(token.domain_key for token in key.tokens)}:
        await require_writable_domain_key(domain_key, transaction)


async def require_writable_domain_key(domain_key: DomainKeyId, transaction: Transaction) -> None:
    """Raise FencedError unless new key records may be encrypted under the domain key.

    The domain key's row stays locked until the transaction ends, so that a rotation cannot block writes in between.
    """
    if not await _is_domain_key_writable(domain_key, transaction):
        raise FencedError("the domain key takes no new records")


async def _is_domain_key_writable(domain_key: DomainKeyId, transaction: Transaction) -> bool:
    rows = await transaction.fetch_and_lock_rows(IS_DOMAIN_KEY_WRITABLE_SQL, (domain_key,))
    return bool(rows) and rows[0][0] == 1


async def _update_last_uses(uses: Sequence[KeyChange], transaction: Transaction) -> list[KeyChange]:
    """Write the metadata of the keys that have not changed since they were read, and return their changes."""
    if not transaction.has_returning_clause():
        updates = [(UPDATE_KEY_METADATA_SQL, _build_metadata_update_values(use)) for use in uses]
        counts = await transaction.execute_all(updates)
        return [use for use, count in zip(uses, counts, strict=True) if count]
    remaining = {use.key_id: use for use in uses}
    written = []
    for may_change_indexes in (False, True):
        if rows := [_build_metadata_update_values(use) for use in remaining.values()]:
            statement = build_last_use_update_sql(round_up_row_count(rows), may_change_indexes=may_change_indexes)
            written += [remaining.pop(key_id) for (key_id,) in await transaction.fetch(statement, flatten_rows(rows))]
    return written


def _build_metadata_update_values(key: KeyChange) -> tuple[Value, ...]:
    """Return the parameters of ``UPDATE_KEY_METADATA_SQL``."""
    state = (key.head, sha256(key.head), key.head_domain_key, int(key.replication_pending))
    return (*state, key.key_id, key.account, key.region, key.replaces)


async def _put_key(key: KeyChange, max_keys: int, recording: list[Statement], transaction: Transaction) -> None:
    """Store a key's record and update the account's key counter, so that quota checks never count rows."""
    owner = (key.account, key.region)
    state = (key.head, sha256(key.head), key.head_domain_key, int(key.replication_pending))
    is_new = not key.replaces
    statements: list[Statement] = [
        (INSERT_KEY_SQL, (key.key_id, *owner, *state))
        if is_new
        else (UPDATE_KEY_METADATA_SQL, (*state, key.key_id, *owner, key.replaces)),
        *[(UPSERT_KEY_TOKEN_SQL, (key.key_id, token.version, token.domain_key, token.token)) for token in key.tokens],
        *[(UPSERT_KEY_ATTACHMENT_SQL, (key.key_id, kind, content)) for kind, content in key.attachments.items()],
    ]
    if is_new or key.revives:
        statements.append((INCREMENT_KEY_COUNT_SQL, (*owner, max_keys)))
    try:
        counts = await transaction.execute_all([*statements, *recording])
    except ConstraintViolation:  # the key was removed, so its tokens belong to nothing
        raise ConflictError("the key has changed since it was read") from None
    require_journal_rows_inserted(counts[len(statements) :])
    if is_new and not counts[0]:
        raise DuplicateError("a key with this ID already exists")
    if not counts[0]:
        raise ConflictError("the key has changed since it was read")
    if (is_new or key.revives) and not counts[len(statements) - 1]:
        raise QuotaExceeded("the account has reached its key quota")
    if key.ends:
        await transaction.execute(DECREMENT_KEY_COUNT_SQL, owner)


async def _update_retiring_principals(key: KeyChange, transaction: Transaction) -> None:
    """Update the index of the retiring principals of a key's grants.

    Only the differences are written: a key may have thousands of such principals, but most changes affect only one.
    """
    # Imported here because it loads all KMS operations, which the coordinator does not need: it never runs this
    # function.
    from keystead.core.operations.access.grant_index import list_retiring_principals  # noqa: PLC0415

    before = {principal for (principal,) in await transaction.fetch(SELECT_RETIRING_PRINCIPALS, (key.key_id,))}
    after = list_retiring_principals(key.attachments[GRANTS_ATTACHMENT])
    for principal in before - after:
        await transaction.execute(DELETE_RETIRING_PRINCIPAL, (key.region, principal, key.key_id))
    for principal in after - before:
        await transaction.execute(INSERT_RETIRING_PRINCIPAL, (key.region, principal, key.key_id))


async def _put_alias(alias: AliasChange, transaction: Transaction) -> None:
    alias_key = (alias.account, alias.region, alias.name)
    try:
        if alias.target is None:
            found = await transaction.execute(DELETE_ALIAS_SQL, (*alias_key, alias.replaces))
        elif alias.replaces is None:
            if not await transaction.execute(INSERT_ALIAS_SQL, (*alias_key, alias.target)):
                raise DuplicateError("the alias name is taken")
            return
        else:
            found = await transaction.execute(UPDATE_ALIAS_TARGET_SQL, (alias.target, *alias_key, alias.replaces))
    except ConstraintViolation:
        raise ConflictError("the alias's target key does not exist") from None
    if not found:
        raise ConflictError("the alias has changed since it was read")
