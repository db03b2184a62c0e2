"""Reads the key repository. Each result comes from one statement, so it is one snapshot."""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from functools import cache
from typing import Any, Final

from keystead.core.keys.kmip import format_owner_index_entry
from keystead.core.keys.record import (
    ALIASES_ATTACHMENT,
    GRANTS_ATTACHMENT,
    KMIP_ATTRIBUTES_ATTACHMENT,
    POLICY_ATTACHMENT,
    ROLLED_BACK_ATTACHMENT,
    TAGS_ATTACHMENT,
    KeyOwner,
    KeyRecord,
)
from keystead.core.keys.repository import (
    AliasQuery,
    FoundRecord,
    KeyIdQuery,
    KeyReader,
    QueryResult,
    RecordQuery,
    SealedMetadataReader,
)
from keystead.errors import KeyRolledBack, RecordError
from keystead.identifiers import AccountId, AliasName, KeyId, Region, key_arn
from keystead.persistence.database import Queries, Rows
from keystead.persistence.value_lists import build_placeholders, flatten_rows, round_up_row_count

ROW_KIND_FOR_ROLLED_BACK_KEY: Final = ROLLED_BACK_ATTACHMENT
"""The ``kind`` in ``key_attachments`` of a row that flags a key for which the database has lost changes.

The flag is stored there because it is then read together with the key, without an extra lookup.
"""
SELECT_KEY_RECORD: Final = """
SELECT '', NULL, head, account, region FROM keys WHERE key_id = ?
UNION ALL SELECT '', version, token, NULL, NULL FROM key_tokens WHERE key_id = ?
UNION ALL SELECT kind, 0, content, NULL, NULL FROM key_attachments WHERE key_id = ?
"""
SELECT_ALIAS_TARGET: Final = "SELECT key_id FROM aliases WHERE account = ? AND region = ? AND name = ?"
SELECT_KEYS_PAGE: Final = (
    "SELECT head FROM keys WHERE account = ? AND region = ? AND key_id > ? ORDER BY key_id LIMIT ?"
)
_METADATA_AND_ATTACHMENT_SUBQUERIES: Final = """
(SELECT head FROM keys WHERE keys.key_id = {0}.key_id),
(SELECT content FROM key_attachments WHERE key_attachments.key_id = {0}.key_id AND key_attachments.kind = '{1}')
"""
"""Subqueries instead of a join: for a merge join, PostgreSQL might read all keys that precede the requested page."""
SELECT_ALIASES_PAGE: Final = f"""
SELECT name, {_METADATA_AND_ATTACHMENT_SUBQUERIES.format("aliases", ALIASES_ATTACHMENT)}
FROM aliases WHERE account = ? AND region = ? AND name > ? AND name < 'alias0' ORDER BY name LIMIT ?
"""  # noqa: S608 - constants of ours
"""The upper bound ``alias0`` selects only names that start with ``alias/``, because ``0`` follows ``/`` in ASCII.

This excludes the index entries of KMIP objects, which are in the same table.
"""
SELECT_KMIP_OBJECTS_PAGE: Final = f"""
SELECT {_METADATA_AND_ATTACHMENT_SUBQUERIES.format("aliases", KMIP_ATTRIBUTES_ATTACHMENT)}
FROM aliases WHERE account = ? AND region = ? AND name > ? AND name < ? ORDER BY name LIMIT ?
"""  # noqa: S608 - constants of ours
SELECT_RETIRABLE_GRANTS_PAGE: Final = f"""
SELECT {_METADATA_AND_ATTACHMENT_SUBQUERIES.format("grant_retirers", GRANTS_ATTACHMENT)}
FROM grant_retirers WHERE region = ? AND principal = ? AND key_id >= ? ORDER BY key_id LIMIT ?
"""  # noqa: S608 - constants of ours
SELECT_ALIASES_AND_TAGS_PAGE: Final = f"""
SELECT key_id, head,
(SELECT content FROM key_attachments WHERE key_attachments.key_id = keys.key_id AND kind = '{ALIASES_ATTACHMENT}'),
(SELECT content FROM key_attachments WHERE key_attachments.key_id = keys.key_id AND kind = '{TAGS_ATTACHMENT}'),
(SELECT content FROM key_attachments WHERE key_attachments.key_id = keys.key_id AND kind = '{ROLLED_BACK_ATTACHMENT}'),
NULL FROM keys WHERE account = ? AND region = ? AND key_id > ? ORDER BY key_id LIMIT ?
"""  # noqa: S608 - constants of ours
SELECT_ALIASES_TAGS_AND_POLICIES_PAGE: Final = SELECT_ALIASES_AND_TAGS_PAGE.replace(
    "NULL", "(SELECT content FROM key_attachments WHERE key_attachments.key_id = keys.key_id AND kind = 'policy')"
)
_SELECT_ANY_LOST_CHANGE: Final = """
SELECT 1 FROM lost_changes WHERE recovered = 0
UNION ALL SELECT 1 FROM rolled_back_keys WHERE NOT EXISTS (
SELECT 1 FROM keys WHERE keys.key_id = rolled_back_keys.key_id AND (account <> ? OR region <> ?)
) LIMIT 1
"""
"""A rolled-back key counts unless it is known to have another owner. One whose row is missing could be anybody's."""
SELECT_ACCESS_RULES_PAGE: Final = f"""
SELECT region, account, key_id,
(SELECT content FROM key_attachments WHERE key_attachments.key_id = keys.key_id AND kind = '{POLICY_ATTACHMENT}'),
(SELECT content FROM key_attachments WHERE key_attachments.key_id = keys.key_id AND kind = '{GRANTS_ATTACHMENT}'),
(SELECT content FROM key_attachments WHERE key_attachments.key_id = keys.key_id AND kind = '{ALIASES_ATTACHMENT}')
FROM keys WHERE key_id > ? ORDER BY key_id LIMIT ?
"""  # noqa: S608 - constants of ours
SELECT_METADATA_PAGE: Final = "SELECT key_id, head FROM keys WHERE key_id > ? ORDER BY key_id LIMIT ?"
SELECT_KEYS_AWAITING_REPLICATION: Final = (
    "SELECT key_id, head FROM keys WHERE unsettled = 1 AND key_id > ? ORDER BY key_id LIMIT ?"
)
COUNT_KEYS_SQL: Final = "SELECT CAST(coalesce(sum(amount), 0) AS BIGINT) FROM living_keys"


_SELECT_WANTED_RECORDS: Final = """
SELECT key_id, CAST(NULL AS TEXT), '', CAST(NULL AS BIGINT), head, account, region FROM wanted
CROSS JOIN keys ON key_id = id
UNION ALL SELECT key_id, NULL, '', version, token, NULL, NULL FROM wanted
CROSS JOIN key_tokens ON key_id = id
UNION ALL SELECT key_id, NULL, kind, 0, content, NULL, NULL FROM wanted
CROSS JOIN key_attachments ON key_id = id
"""


@cache
def build_records_query(keys: int, aliases: int) -> str:
    """Return a query for the records of several keys, which are given by ID or by alias.

    Its parameters are the account, region and name of each alias, followed by the key IDs. Each row has a key ID, then
    an alias name or NULL, and then the columns of ``SELECT_KEY_RECORD``.

    CROSS JOIN looks up each key in an index. With a plain join or a list of IDs, PostgreSQL scans whole tables until it
    has statistics on them, such as after a bulk import.
    """
    key_ids = f"VALUES {build_placeholders(keys, 'TEXT')}"
    if not aliases:
        return f"WITH wanted (id) AS ({key_ids}) {_SELECT_WANTED_RECORDS}"
    return f"""
WITH named AS (
SELECT key_id, name, account, region FROM (VALUES {build_placeholders(aliases, "TEXT", "TEXT", "TEXT")}) AS names
CROSS JOIN aliases ON account = column1 AND region = column2 AND name = column3
), wanted (id) AS (SELECT key_id FROM named {f"UNION ALL {key_ids}" if keys else ""})
{_SELECT_WANTED_RECORDS} UNION ALL SELECT key_id, name, '', NULL, NULL, account, region FROM named
"""  # noqa: S608 - question marks


@cache
def _build_tags_query(keys: int) -> str:
    """Return a query for the metadata and tags of keys. Its parameters are their IDs, the account and the region."""
    return f"""
SELECT head,
(SELECT content FROM key_attachments WHERE key_attachments.key_id = keys.key_id AND kind = '{TAGS_ATTACHMENT}')
FROM (VALUES {build_placeholders(keys, "TEXT")}) AS wanted CROSS JOIN keys
WHERE key_id = column1 AND account = ? AND region = ? ORDER BY key_id
"""  # noqa: S608 - question marks


class SqlKeyReader(KeyReader, SealedMetadataReader):
    """Reads the keys in a database."""

    def __init__(self, database: Queries) -> None:
        self._database = database

    async def get_record(self, key_id: KeyId, owner: KeyOwner | None = None) -> KeyRecord | None:
        """Return a key's stored record, or None if it does not exist.

        Raises KeyRolledBack if the database has lost changes to the key, and RecordError if a column has a value of the
        wrong type.
        """
        rows = await self._database.fetch(SELECT_KEY_RECORD, (key_id, key_id, key_id))
        return _build_key_record(rows, owner) if rows else None

    async def get_durable_record(self, key_id: KeyId, owner: KeyOwner | None = None) -> KeyRecord | None:
        """Return a key's stored record, after waiting until a failover can no longer discard it."""
        rows = await self._database.fetch_durable_rows(SELECT_KEY_RECORD, (key_id, key_id, key_id))
        return _build_key_record(rows, owner) if rows else None

    async def resolve_alias(self, account: AccountId, region: Region, name: AliasName) -> KeyId | None:
        """Return the ID of the key that an alias points to; raises RecordError for a malformed row."""
        if "\0" in name:  # clients can send any name, and PostgreSQL rejects this character
            return None
        rows = await self._database.fetch(SELECT_ALIAS_TARGET, (account, region, name))
        return KeyId(_require_str(rows[0][0])) if rows else None

    async def find_records(self, queries: Sequence[RecordQuery], *, durable: bool = False) -> list[QueryResult]:
        """Return a result for each query, from one statement. A malformed record affects only its own queries."""
        keys = {(query.key_id,): None for query in queries if isinstance(query, KeyIdQuery)}
        aliases = {(q.account, q.region, q.name): None for q in queries if isinstance(q, AliasQuery)}
        # Clients can send any name. PostgreSQL rejects this character, which would fail the queries of other clients.
        key_rows = [row for row in keys if "\0" not in row[0]]
        alias_rows = [row for row in aliases if "\0" not in "".join(row)]
        if not key_rows and not alias_rows:
            return [None] * len(queries)
        statement = build_records_query(round_up_row_count(key_rows), round_up_row_count(alias_rows))
        fetch = self._database.fetch_durable_rows if durable else self._database.fetch
        # With NULL as the filler, PostgreSQL would find a cheaper plan for each call, and so plan each call again.
        rows = await fetch(statement, flatten_rows(alias_rows, "") + flatten_rows(key_rows, ""))

        targets: dict[AliasQuery, object] = {}
        rows_by_key: defaultdict[object, list[Sequence[Any]]] = defaultdict(list)
        for row in rows:
            if row[1] is None:
                rows_by_key[row[0]].append(row[2:])
            else:
                targets[AliasQuery(row[5], row[6], row[1])] = row[0]
        return [_build_query_result(query, targets, rows_by_key) for query in queries]

    async def list_keys(self, account: AccountId, region: Region, after: KeyId, limit: int) -> list[KeyRecord]:
        """Return a page of an account's keys, ordered by key ID; raises RecordError for a malformed row."""
        rows = await self._database.fetch(SELECT_KEYS_PAGE, (account, region, after, limit))
        return [KeyRecord(_require_bytes(head), {}, {}) for (head,) in rows]

    async def list_sealed_metadata(self, after: KeyId, limit: int) -> list[tuple[KeyId, bytes]]:
        """Return a page of all keys' encrypted metadata, ordered by key ID; raises RecordError for a malformed row."""
        return await self._fetch_metadata_page(SELECT_METADATA_PAGE, after, limit)

    async def list_keys_awaiting_replication(self, after: KeyId, limit: int) -> list[tuple[KeyId, bytes]]:
        """Return a page of the keys with changes to replicate to other regions, ordered by key ID.

        Raises RecordError for a malformed row.
        """
        return await self._fetch_metadata_page(SELECT_KEYS_AWAITING_REPLICATION, after, limit)

    async def list_aliases(
        self, account: AccountId, region: Region, after: AliasName, limit: int
    ) -> list[tuple[AliasName, KeyRecord]]:
        """Return a page of an account's aliases, ordered by name; raises RecordError for a malformed row."""
        rows = await self._database.fetch(SELECT_ALIASES_PAGE, (account, region, after, limit))
        return [
            (AliasName(_require_str(name)), _build_record_with_attachment(head, ALIASES_ATTACHMENT, names))
            for name, head, names in rows
        ]

    async def list_first_aliases(self) -> list[tuple[str, ...]]:
        """Return the region, account, ID and first alias of every key that has one; raises RecordError."""
        rows = await self._database.fetch(
            "SELECT region, account, key_id, min(name) FROM aliases GROUP BY region, account, key_id", ()
        )
        return [tuple(map(_require_str, row)) for row in rows]

    async def list_kmip_objects(
        self, account: AccountId, region: Region, owner: str, after: KeyId, limit: int
    ) -> list[KeyRecord]:
        """Return a page of an owner's KMIP objects, ordered by key ID; raises RecordError for a malformed row."""
        # "~" sorts after every key ID.
        bounds = (
            format_owner_index_entry(owner, after),
            format_owner_index_entry(owner, "~"),
        )
        rows = await self._database.fetch(SELECT_KMIP_OBJECTS_PAGE, (account, region, *bounds, limit))
        return [_build_record_with_attachment(head, KMIP_ATTRIBUTES_ATTACHMENT, content) for head, content in rows]

    async def list_keys_with_aliases_and_tags(
        self, account: AccountId, region: Region, after: KeyId, limit: int, *, with_policies: bool = False
    ) -> list[tuple[KeyId, KeyRecord]]:
        """Return a page of keys with their aliases and tags, by key ID; raises RecordError for a malformed row."""
        statement = SELECT_ALIASES_TAGS_AND_POLICIES_PAGE if with_policies else SELECT_ALIASES_AND_TAGS_PAGE
        rows = await self._database.fetch(statement, (account, region, after, limit))
        kinds = (ALIASES_ATTACHMENT, TAGS_ATTACHMENT, ROLLED_BACK_ATTACHMENT, POLICY_ATTACHMENT)
        return [
            (KeyId(_require_str(key_id)), _build_record_with_attachments(head, dict(zip(kinds, contents, strict=True))))
            for key_id, head, *contents in rows
        ]

    async def find_keys_with_tags(
        self, account: AccountId, region: Region, key_ids: Collection[KeyId]
    ) -> list[KeyRecord]:
        """Return those of these keys that exist, with their tags, by key ID; raises RecordError for a malformed row."""
        if not key_ids:
            return []
        wanted = [(key_id,) for key_id in key_ids]
        statement = _build_tags_query(round_up_row_count(wanted))
        rows = await self._database.fetch(statement, (*flatten_rows(wanted), account, region))
        return [_build_record_with_attachment(head, TAGS_ATTACHMENT, tags) for head, tags in rows]

    async def has_lost_changes(self, account: AccountId, region: Region) -> bool:
        """Whether the database is known to lack changes that may concern this account's keys in the region."""
        return bool(await self._database.fetch(_SELECT_ANY_LOST_CHANGE, (account, region)))

    async def list_access_rules(self, after: KeyId, limit: int) -> list[tuple[str, dict[str, bytes]]]:
        """Return a page of key ARNs with their policy, grants and aliases; raises RecordError for a malformed row."""
        rows = await self._database.fetch(SELECT_ACCESS_RULES_PAGE, (after, limit))
        page: list[tuple[str, dict[str, bytes]]] = []
        for region, account, key_id, policy, grants, aliases in rows:
            stored = {POLICY_ATTACHMENT: policy, GRANTS_ATTACHMENT: grants, ALIASES_ATTACHMENT: aliases}
            page.append((key_arn(region, account, key_id), _build_record_with_attachments(b"", stored).attachments))
        return page

    async def list_keys_with_retirable_grants(
        self, region: Region, principal: str, start: KeyId, limit: int
    ) -> list[KeyRecord]:
        """Return a page of the keys with grants that a principal can retire, ordered by key ID.

        Raises RecordError for a malformed row.
        """
        rows = await self._database.fetch(SELECT_RETIRABLE_GRANTS_PAGE, (region, principal, start, limit))
        return [_build_record_with_attachment(head, GRANTS_ATTACHMENT, grants) for head, grants in rows]

    async def count_keys(self) -> int:
        """Return the total number of keys in all accounts."""
        ((count,),) = await self._database.fetch(COUNT_KEYS_SQL)
        return int(count)

    async def _fetch_metadata_page(self, statement: str, after: KeyId, limit: int) -> list[tuple[KeyId, bytes]]:
        rows = await self._database.fetch(statement, (after, limit))
        return [(KeyId(_require_str(key_id)), _require_bytes(head)) for key_id, head in rows]


def _build_query_result(
    query: RecordQuery, targets: Mapping[AliasQuery, object], rows_by_key: Mapping[object, Rows]
) -> QueryResult:
    try:
        if isinstance(query, KeyIdQuery):
            key_id, owner = query.key_id, query.owner
        elif query in targets:
            key_id, owner = KeyId(_require_str(targets[query])), None
        else:
            return None
        record = _build_key_record(rows_by_key[key_id], owner) if key_id in rows_by_key else None
    except (KeyRolledBack, RecordError) as error:
        return error
    return None if record is None else FoundRecord(key_id, record)


def _build_key_record(rows: Rows, owner: KeyOwner | None) -> KeyRecord | None:
    head = b""
    tokens: dict[int, bytes] = {}
    attachments: dict[str, bytes] = {}
    for kind, version, content, account, region in rows:
        if kind:
            attachments[_require_str(kind)] = _require_bytes(content)
        elif version is None:
            if owner is not None and (account, region) != owner:
                return None
            head = _require_bytes(content)
        else:
            tokens[_require_int(version)] = _require_bytes(content)
    if ROW_KIND_FOR_ROLLED_BACK_KEY in attachments:
        raise KeyRolledBack("the database has lost changes to this key: see `keystead status`")
    return KeyRecord(head, tokens, attachments)


def _build_record_with_attachment(head: object, kind: str, content: object) -> KeyRecord:
    return _build_record_with_attachments(head, {kind: content})


def _build_record_with_attachments(head: object, attachments: Mapping[str, object]) -> KeyRecord:
    return KeyRecord(
        _require_bytes(head),
        {},
        {kind: _require_bytes(content) for kind, content in attachments.items() if content is not None},
    )


def _require_bytes(value: object) -> bytes:
    """Check that a column value is bytes.

    SQLite allows any type in any column. If such a value were passed on to a security module, all requests in the same
    batch would fail.
    """
    if not isinstance(value, bytes):
        raise RecordError("a stored record holds a value of the wrong type")
    return value


def _require_int(value: object) -> int:
    if not isinstance(value, int):
        raise RecordError("a stored record holds a value of the wrong type")
    return value


def _require_str(value: object) -> str:
    if not isinstance(value, str):
        raise RecordError("a stored record holds a value of the wrong type")
    return value
