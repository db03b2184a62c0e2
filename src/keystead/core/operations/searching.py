"""SearchKeys: finds keys by words in their ids, aliases and tags (``spec/key-search.md``).

The front end scans many records and filters out those that cannot match. A module opens the rest, and decides which of
them match.
"""

from collections.abc import Iterable
from typing import Final

from keystead.core.keys.attachments import read_aliases, read_tags
from keystead.core.keys.description import describe, seconds
from keystead.core.keys.record import ALIASES, TAGS, OpenedKey
from keystead.core.keys.states import is_gone
from keystead.core.operations.context import OperationContext, OperationResult
from keystead.core.operations.key_stores import is_connected
from keystead.core.operations.lookup import SearchedPage
from keystead.core.operations.paging import page_limit, read_marker, write_marker
from keystead.core.protocols.aws_json import extension, shapes
from keystead.errors import ServiceError
from keystead.identifiers import AccountId, KeyId, Region, is_key_id

_ARN: Final = "arn:"
_ALIAS: Final = "alias/"
_IN_A_STATE: Final = 1_000
"""The number of keys that a module opens per page to filter by key state, which the front end cannot see."""


def want_matching(request: extension.SearchKeysRequest, account: AccountId, region: Region) -> SearchedPage:
    """Return the lookup for keys that may match, starting at the marker."""
    limit = page_limit(extension.SEARCH_KEYS, request.limit)
    after = read_marker(extension.SEARCH_KEYS, request.marker)
    if after and not is_key_id(after):
        raise ServiceError("InvalidMarkerException")
    words = tuple([_bare(word) for word in (request.text or "").casefold().split()])
    return SearchedPage(account, region, KeyId(after), words, limit if request.key_state is None else _IN_A_STATE)


def search_keys(
    context: OperationContext, request: extension.SearchKeysRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Return the keys that match. Omits deleted and shredded keys."""
    limit = page_limit(extension.SEARCH_KEYS, request.limit)
    words = want_matching(request, context.account, context.region).words
    found = [
        described
        for key in keys
        if not is_gone(key.metadata, context.now)
        and _matches(words, described := _described(context, key))
        and request.key_state in {None, described.key_metadata.key_state}
    ]
    shown = found[:limit]
    # More keys may follow the last record; `context.names` then holds the last id that the front end scanned.
    places = [shown[-1].key_metadata.key_id] if len(found) > limit else list(context.names)
    marker = write_marker(extension.SEARCH_KEYS, places[0]) if places else None
    return OperationResult(extension.SearchKeysResponse(keys=shown, next_marker=marker, truncated=marker is not None))


def _bare(word: str) -> str:
    """Strip the ARN and ``alias/`` prefixes from a search word, because users paste whole ARNs and alias names."""
    resource = word.partition("/")[2] if word.startswith(_ARN) else word
    return resource.removeprefix(_ALIAS)


def _described(context: OperationContext, key: OpenedKey) -> extension.FoundKey:
    metadata = key.metadata
    return extension.FoundKey(
        key_metadata=describe(metadata, context.now, connected=is_connected(context, metadata)),
        aliases=[alias.name for alias in read_aliases(key.attachment(ALIASES))],
        tags=[shapes.Tag(tag_key=tag.key, tag_value=tag.value) for tag in read_tags(key.attachment(TAGS))],
        last_used_date=seconds(metadata.used) if metadata.used else None,
    )


def _matches(words: Iterable[str], found: extension.FoundKey) -> bool:
    """Whether each word occurs in the key's id, in one of its aliases or in one of its tags."""
    texts = [
        found.key_metadata.key_id,
        *[name.removeprefix(_ALIAS).casefold() for name in found.aliases],
        *[f"{tag.tag_key}={tag.tag_value}".casefold() for tag in found.tags],
    ]
    return all(any(word in text for text in texts) for word in words)
