"""Reads the key repository. Each result comes from one statement, so it is one snapshot."""

from collections.abc import Mapping
from typing import Final

from keystead.core.keys.record import ALIASES, GRANTS, TAGS, KeyRecord, Owner
from keystead.core.keys.repository import HeadReader, KeyReader
from keystead.errors import KeyRolledBack, RecordError
from keystead.identifiers import AccountId, AliasName, KeyId, Region
from keystead.persistence.database import Queries, Rows

ROLLED_BACK: Final = "rolled_back"
"""Kind of the attachment that marks a key whose changes are missing. Reading it costs no further lookup."""
RECORD: Final = """
SELECT '', NULL, head, account, region FROM keys WHERE key_id = ?
UNION ALL SELECT '', version, token, NULL, NULL FROM key_tokens WHERE key_id = ?
UNION ALL SELECT kind, 0, content, NULL, NULL FROM key_attachments WHERE key_id = ?
"""
ALIAS: Final = "SELECT key_id FROM aliases WHERE account = ? AND region = ? AND name = ?"
PAGE_OF_KEYS: Final = "SELECT head FROM keys WHERE account = ? AND region = ? AND key_id > ? ORDER BY key_id LIMIT ?"
_HEAD_AND_ATTACHMENT: Final = """
(SELECT head FROM keys WHERE keys.key_id = {0}.key_id),
(SELECT content FROM key_attachments WHERE key_attachments.key_id = {0}.key_id AND key_attachments.kind = '{1}')
"""
"""Not a join: PostgreSQL might read all keys before those of the page, in order to merge two lists."""
PAGE_OF_ALIASES: Final = f"""
SELECT name, {_HEAD_AND_ATTACHMENT.format("aliases", ALIASES)}
FROM aliases WHERE account = ? AND region = ? AND name > ? ORDER BY name LIMIT ?
"""  # noqa: S608 - constants of ours
PAGE_OF_RETIRABLE: Final = f"""
SELECT {_HEAD_AND_ATTACHMENT.format("grant_retirers", GRANTS)}
FROM grant_retirers WHERE region = ? AND principal = ? AND key_id >= ? ORDER BY key_id LIMIT ?
"""  # noqa: S608 - constants of ours
PAGE_WITH_LABELS: Final = f"""
SELECT key_id, head,
(SELECT content FROM key_attachments WHERE key_attachments.key_id = keys.key_id AND kind = '{ALIASES}'),
(SELECT content FROM key_attachments WHERE key_attachments.key_id = keys.key_id AND kind = '{TAGS}')
FROM keys WHERE account = ? AND region = ? AND key_id > ? ORDER BY key_id LIMIT ?
"""  # noqa: S608 - constants of ours
PAGE_OF_HEADS: Final = "SELECT key_id, head FROM keys WHERE key_id > ? ORDER BY key_id LIMIT ?"
PAGE_OF_PENDING_REPLICATION: Final = (
    "SELECT key_id, head FROM keys WHERE unsettled = 1 AND key_id > ? ORDER BY key_id LIMIT ?"
)
COUNT: Final = "SELECT CAST(coalesce(sum(amount), 0) AS BIGINT) FROM living_keys"


class SqlKeyReader(KeyReader, HeadReader):
    """Reads the keys in a database."""

    def __init__(self, database: Queries) -> None:
        self._database = database

    async def record(self, key_id: KeyId, owner: Owner | None = None) -> KeyRecord | None:
        """Return one key; also raises KeyRolledBack, and RecordError if a column has a value of the wrong type."""
        rows = await self._database.fetch(RECORD, (key_id, key_id, key_id))
        return _record(rows, owner) if rows else None

    async def alias(self, account: AccountId, region: Region, name: AliasName) -> KeyId | None:
        """Return the key of an alias; raises RecordError too."""
        if "\0" in name:  # clients can send any name, and PostgreSQL rejects this character
            return None
        rows = await self._database.fetch(ALIAS, (account, region, name))
        return KeyId(_text(rows[0][0])) if rows else None

    async def page_of_keys(self, account: AccountId, region: Region, after: KeyId, limit: int) -> list[KeyRecord]:
        """Return a page of an account's keys, ordered by key ID; also raises RecordError."""
        rows = await self._database.fetch(PAGE_OF_KEYS, (account, region, after, limit))
        return [KeyRecord(_octets(head), {}, {}) for (head,) in rows]

    async def page_of_heads(self, after: KeyId, limit: int) -> list[tuple[KeyId, bytes]]:
        """Return a page of all accounts' metadata records, ordered by key ID; also raises RecordError."""
        return await self._heads(PAGE_OF_HEADS, after, limit)

    async def page_of_pending_replication(self, after: KeyId, limit: int) -> list[tuple[KeyId, bytes]]:
        """Return a page of the keys that await replication, ordered by key ID; also raises RecordError."""
        return await self._heads(PAGE_OF_PENDING_REPLICATION, after, limit)

    async def page_of_aliases(
        self, account: AccountId, region: Region, after: AliasName, limit: int
    ) -> list[tuple[AliasName, KeyRecord]]:
        """Return a page of an account's aliases, ordered by name; also raises RecordError."""
        rows = await self._database.fetch(PAGE_OF_ALIASES, (account, region, after, limit))
        return [(AliasName(_text(name)), _listed(head, ALIASES, names)) for name, head, names in rows]

    async def page_with_labels(
        self, account: AccountId, region: Region, after: KeyId, limit: int
    ) -> list[tuple[KeyId, KeyRecord]]:
        """Return a page of keys with their aliases and tags, ordered by key ID; also raises RecordError."""
        rows = await self._database.fetch(PAGE_WITH_LABELS, (account, region, after, limit))
        return [
            (KeyId(_text(key_id)), _labelled(head, {ALIASES: aliases, TAGS: tags}))
            for key_id, head, aliases, tags in rows
        ]

    async def page_of_retirable(self, region: Region, principal: str, start: KeyId, limit: int) -> list[KeyRecord]:
        """Return a page of the keys with grants that a principal can retire, by key ID; also raises RecordError."""
        rows = await self._database.fetch(PAGE_OF_RETIRABLE, (region, principal, start, limit))
        return [_listed(head, GRANTS, grants) for head, grants in rows]

    async def count(self) -> int:
        """Return the total number of keys in all accounts."""
        ((count,),) = await self._database.fetch(COUNT)
        return int(count)

    async def _heads(self, statement: str, after: KeyId, limit: int) -> list[tuple[KeyId, bytes]]:
        rows = await self._database.fetch(statement, (after, limit))
        return [(KeyId(_text(key_id)), _octets(head)) for key_id, head in rows]


def _record(rows: Rows, owner: Owner | None) -> KeyRecord | None:
    head = b""
    tokens: dict[int, bytes] = {}
    attachments: dict[str, bytes] = {}
    for kind, version, content, *belongs in rows:
        if kind:
            attachments[_text(kind)] = _octets(content)
        elif version is None:
            if owner is not None and tuple(belongs) != owner:
                return None
            head = _octets(content)
        else:
            tokens[_number(version)] = _octets(content)
    if ROLLED_BACK in attachments:
        raise KeyRolledBack("the database has lost changes of the key: see keystead status")
    return KeyRecord(head, tokens, attachments)


def _listed(head: object, kind: str, content: object) -> KeyRecord:
    return _labelled(head, {kind: content})


def _labelled(head: object, attachments: Mapping[str, object]) -> KeyRecord:
    return KeyRecord(
        _octets(head), {}, {kind: _octets(content) for kind, content in attachments.items() if content is not None}
    )


def _octets(value: object) -> bytes:
    """Check the type. SQLite stores any type in any column, and a wrong one would break a whole frame."""
    if not isinstance(value, bytes):
        raise RecordError("a stored record holds a value of the wrong type")
    return value


def _number(value: object) -> int:
    if not isinstance(value, int):
        raise RecordError("a stored record holds a value of the wrong type")
    return value


def _text(value: object) -> str:
    if not isinstance(value, str):
        raise RecordError("a stored record holds a value of the wrong type")
    return value
