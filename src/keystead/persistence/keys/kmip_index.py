"""Reads the index of KMIP objects for limits and warnings. No module verifies these results."""

from typing import Final, NamedTuple

from keystead.core.keys.kmip import (
    PENDING_DELETION_INDEX_PREFIX,
    format_destroyed_index_entry,
    format_owner_index_entry,
    get_owner_name,
)
from keystead.core.keys.record import KMIP_ATTRIBUTES_ATTACHMENT
from keystead.persistence.database import Queries

_AFTER_EVERY_NAME: Final = "~"
"""Sorts after every character of a user name or a key ID."""
_SELECT_ACCOUNTS: Final = "SELECT account, region FROM living_keys"
_SELECT_REGIONS: Final = "SELECT region FROM living_keys WHERE account = ?"
_SELECT_ENTRIES_WITH_ATTRIBUTES: Final = """
SELECT name, (SELECT content FROM key_attachments WHERE key_attachments.key_id = aliases.key_id AND kind = ?)
FROM aliases WHERE account = ? AND region = ? AND name > ? AND name < ? ORDER BY name
"""
_COUNT_ENTRIES: Final = "SELECT count(*) FROM aliases WHERE account = ? AND region = ? AND name > ? AND name < ?"


class PendingObject(NamedTuple):
    """A KMIP object whose deletion an administrator has scheduled."""

    owner: str
    key_id: str
    attributes: bytes


async def list_objects_pending_deletion(database: Queries) -> list[PendingObject]:
    """Return the objects of all accounts whose deletion an administrator has scheduled; raises RepositoryError."""
    prefix = PENDING_DELETION_INDEX_PREFIX
    pending = []
    for account, region in await database.fetch(_SELECT_ACCOUNTS):
        parameters = (KMIP_ATTRIBUTES_ATTACHMENT, account, region, prefix, prefix + _AFTER_EVERY_NAME)
        for entry, attributes in await database.fetch(_SELECT_ENTRIES_WITH_ATTRIBUTES, parameters):
            owner, _, key_id = str(entry).removeprefix(prefix).partition("/")
            pending.append(PendingObject(owner, key_id, attributes if isinstance(attributes, bytes) else b""))
    return pending


async def count_objects(database: Queries, client: str, *, with_destroyed: bool = True) -> int:
    """Return how many objects belong to the user with this ARN; raises RepositoryError."""
    account, owner = client.split(":")[4], get_owner_name(client)
    prefixes = [format_owner_index_entry(owner, "")]
    if with_destroyed:
        prefixes.append(format_destroyed_index_entry(owner, ""))
    total = 0
    for (region,) in await database.fetch(_SELECT_REGIONS, (account,)):
        for prefix in prefixes:
            ((count,),) = await database.fetch(_COUNT_ENTRIES, (account, region, prefix, prefix + _AFTER_EVERY_NAME))
            total += int(count)
    return total
