"""Narrows down which keys were shredded or deleted. Only a module can tell, because a key's state is sealed."""

from collections.abc import AsyncIterator, Iterable
from itertools import pairwise
from typing import Final

from keystead.core import journal
from keystead.core.keys.record import ALIASES_ATTACHMENT
from keystead.identifiers import KeyId
from keystead.persistence.database import Database, Value
from keystead.persistence.history.journal import SqlJournal
from keystead.persistence.keys.key_reader import COUNT_KEYS_SQL

_COUNT_ENDED_KEYS: Final = f"SELECT count(*) - ({COUNT_KEYS_SQL}) FROM keys"  # noqa: S608 - a constant of ours
_SELECT_NAMELESS_KEYS: Final = """
SELECT key_id FROM keys WHERE coalesce(
    (SELECT length(content) FROM key_attachments WHERE key_attachments.key_id = keys.key_id AND kind = ?), 0
) = 0 AND key_id > ? ORDER BY key_id LIMIT 1000
"""
_SELECT_KEYS_WITH_MATERIAL: Final = """
SELECT DISTINCT key_id FROM key_tokens WHERE domain_key = ? AND key_id > ? ORDER BY key_id LIMIT 1000
"""
_SELECT_TOKENS_BETWEEN: Final = """
SELECT domain_key, key_id FROM key_tokens WHERE (domain_key, key_id) > (?, ?) AND domain_key < ?
ORDER BY domain_key, key_id LIMIT 1000
"""
_AFTER_ALL_DOMAIN_KEYS: Final = b"\xff" * 17


async def count_ended_keys(database: Database) -> int:
    """Return the number of tombstones."""
    ((count,),) = await database.scan(_COUNT_ENDED_KEYS, ())
    return int(count)


def iter_nameless_keys(database: Database) -> AsyncIterator[KeyId]:
    """Yield the keys without aliases, which include all tombstones."""
    return _iter_key_ids(database, _SELECT_NAMELESS_KEYS, ALIASES_ATTACHMENT)


async def list_keys_with_material_under(database: Database, domain_key: bytes) -> list[KeyId]:
    """Return the keys that have a key token under a domain key, even if that was dropped."""
    return [key_id async for key_id in _iter_key_ids(database, _SELECT_KEYS_WITH_MATERIAL, domain_key)]


async def list_tokens_left_behind(database: Database, active: Iterable[bytes]) -> list[tuple[bytes, KeyId]]:
    """Return the domain key and the key of the tokens under all domain keys except the active ones."""
    tokens: list[tuple[bytes, KeyId]] = []
    # Ranges of the index pass over the live keys, and need no query for each dropped domain key.
    for lower, upper in pairwise([b"", *sorted(active), _AFTER_ALL_DOMAIN_KEYS]):
        after = (lower + b"\x00", "")
        while rows := await database.scan(_SELECT_TOKENS_BETWEEN, (*after, upper)):
            tokens += [(bytes(domain_key), key_id) for domain_key, key_id in rows]
            after = tokens[-1]
    return tokens


async def _iter_key_ids(database: Database, statement: str, value: Value) -> AsyncIterator[KeyId]:
    after = ""
    while rows := await database.scan(statement, (value, after)):
        for (key_id,) in rows:
            yield key_id
        (after,) = rows[-1]


async def read_former_names(database: Database, max_entries: int | None = None) -> dict[KeyId, list[str]]:
    """Return the names of the keys whose end is still in the journal, or in its newest ``max_entries`` entries."""
    stored = SqlJournal(database)
    newest = await stored.read_newest()
    start = newest.position - max_entries if newest and max_entries else 0
    names = {}
    async for content in stored.read_changes_after(start):
        for key in journal.list_key_changes(content):
            if key.ends and isinstance(
                event := journal.CHANGE_CODEC.decode(content), journal.KeysChangedEvent | journal.GrantsChangedEvent
            ):
                removed = [alias.name for alias in event.change.aliases if alias.replaces == key.key_id]
                names[key.key_id] = [name.removeprefix("alias/") for name in removed if name.startswith("alias/")]
    return names
