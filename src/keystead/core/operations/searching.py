"""SearchKeys: finds keys by words in their ids, aliases, tags and descriptions (``spec/key-search.md``).

The front end scans many records and filters out those that cannot match. A module opens the rest, and decides which of
them match. Key states and descriptions are encrypted, so the front end cannot filter by them.
"""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from keystead.core.keys.attachments import decode_aliases, decode_tags
from keystead.core.keys.description import describe_key_metadata, to_api_timestamp
from keystead.core.keys.record import (
    ALIASES_ATTACHMENT,
    POLICY_ATTACHMENT,
    ROLLED_BACK_ATTACHMENT,
    TAGS_ATTACHMENT,
    VerifiedKeyRecord,
)
from keystead.core.keys.states import is_held
from keystead.core.operations.context import ActionOnResource, OperationContext, OperationResult
from keystead.core.operations.key_stores import is_key_store_connected
from keystead.core.operations.lifecycle.rotation import is_rotation_enabled
from keystead.core.operations.lookup import SearchPage
from keystead.core.operations.paging import decode_marker, encode_marker, get_page_size
from keystead.core.protocols.aws_json import extension, shapes
from keystead.errors import ServiceError
from keystead.identifiers import AccountId, KeyId, Region, is_key_id

_ARN_PREFIX: Final = "arn:"
_ALIAS_PREFIX: Final = "alias/"
_KEYS_SCANNED_PER_FILTERED_PAGE: Final = 1_000
"""The number of keys that a module decrypts per page if the search filters by key state or description."""


def select_page_of_keys_to_search(
    request: extension.SearchKeysRequest, account: AccountId, region: Region
) -> SearchPage:
    """Build the query for the next page of keys that may match the words in a SearchKeys request."""
    limit = get_page_size(extension.SEARCH_KEYS_OPERATION, request.limit)
    after = decode_marker(extension.SEARCH_KEYS_OPERATION, request.marker)
    if after and not is_key_id(after):
        raise ServiceError("InvalidMarkerException")
    words = _parse_words(request)
    if words and request.include_descriptions:
        words, limit = (), _KEYS_SCANNED_PER_FILTERED_PAGE
    elif request.key_state is not None:
        limit = _KEYS_SCANNED_PER_FILTERED_PAGE
    return SearchPage(account, region, KeyId(after), words, limit, with_policies=bool(request.include_rotation))


def search_keys(
    context: OperationContext, request: extension.SearchKeysRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Return the keys that match. Omits deleted and shredded keys, and held keys unless they are asked for."""
    limit = get_page_size(extension.SEARCH_KEYS_OPERATION, request.limit)
    words = _parse_words(request)
    found = [
        described
        for key in keys
        if not key.metadata.shredded
        and (request.include_held or not is_held(key.metadata, context.now))
        and _matches_all_words(words, described := _describe_key_for_search_result(context, key), request)
        and request.key_state in {None, described.key_metadata.key_state}
    ]
    page_items = found[:limit]
    if request.include_rotation:
        page_items = _add_rotations(context, page_items, keys)
    # More keys may follow the last record; `context.names` then holds the last id that the front end scanned.
    positions = [page_items[-1].key_metadata.key_id] if len(found) > len(page_items) else list(context.names)
    marker = encode_marker(extension.SEARCH_KEYS_OPERATION, positions[0]) if positions else None
    return OperationResult(
        extension.SearchKeysResponse(keys=page_items, next_marker=marker, truncated=marker is not None)
    )


def _add_rotations(
    context: OperationContext, page: list[extension.FoundKey], keys: tuple[VerifiedKeyRecord, ...]
) -> list[extension.FoundKey]:
    """Return the page with rotations. It ends early if the account uses up its rate of policy evaluations."""
    records: dict[str | None, VerifiedKeyRecord] = {key.metadata.key_id: key for key in keys}
    completed: list[extension.FoundKey] = []
    try:
        for found in page:
            rotation = _describe_rotation(context, records[found.key_metadata.key_id])
            completed.append(replace(found, rotation=rotation))
    except ServiceError:
        if not completed:
            raise
    return completed


def _describe_rotation(context: OperationContext, key: VerifiedKeyRecord) -> extension.RotationOfKey:
    rotation, metadata = extension.RotationOfKey(), key.metadata
    # A front end may leave out the policy, and that of a rolled-back key may allow what has since been denied.
    if POLICY_ATTACHMENT not in key.attachments or ROLLED_BACK_ATTACHMENT in key.attachments:
        return rotation
    key = replace(key, metadata=replace(metadata, grants=b""))  # no grant can allow these actions, so none is loaded
    if _is_allowed(context, "kms:ListKeyRotations", key):
        dates = [to_api_timestamp(version.created) for version in metadata.versions if version.kind != "CREATED"]
        first_date = to_api_timestamp(metadata.versions[0].created) if metadata.versions else None
        rotation = replace(rotation, count=len(dates), first_date=first_date, last_date=dates[-1] if dates else None)
    if not _is_allowed(context, "kms:GetKeyRotationStatus", key):
        return rotation
    if not is_rotation_enabled(metadata):
        return replace(rotation, period_in_days=0)
    return replace(rotation, period_in_days=metadata.rotation_period, next_date=to_api_timestamp(metadata.rotation_due))


def _is_allowed(context: OperationContext, action: str, key: VerifiedKeyRecord) -> bool:
    try:
        context.authorizer.authorize(context, ActionOnResource(action, key.metadata.arn, key))
    except ServiceError as error:
        if error.code == "ThrottlingException":
            raise
        return False
    return True


def _parse_words(request: extension.SearchKeysRequest) -> tuple[str, ...]:
    return tuple([_strip_arn_and_alias_prefixes(word) for word in (request.text or "").casefold().split()])


def _strip_arn_and_alias_prefixes(word: str) -> str:
    """Strip the ARN and ``alias/`` prefixes from a search word, because users paste whole ARNs and alias names."""
    resource = word.partition("/")[2] if word.startswith(_ARN_PREFIX) else word
    return resource.removeprefix(_ALIAS_PREFIX)


def _describe_key_for_search_result(context: OperationContext, key: VerifiedKeyRecord) -> extension.FoundKey:
    metadata = key.metadata
    return extension.FoundKey(
        key_metadata=describe_key_metadata(metadata, context.now, connected=is_key_store_connected(context, metadata)),
        aliases=[alias.name for alias in decode_aliases(key.get_attachment(ALIASES_ATTACHMENT))],
        tags=[
            shapes.Tag(tag_key=tag.key, tag_value=tag.value) for tag in decode_tags(key.get_attachment(TAGS_ATTACHMENT))
        ],
        last_used_date=to_api_timestamp(min(metadata.used, context.now)) if metadata.used else None,
        is_suspended=metadata.suspended is not None,
        kmip_client=None if metadata.kmip is None else metadata.kmip.owner,
        is_rolled_back=ROLLED_BACK_ATTACHMENT in key.attachments or None,
        is_held=is_held(metadata, context.now) or None,
        restore_date=to_api_timestamp(context.restore_time) if metadata.created < context.restore_time else None,
    )


def _matches_all_words(words: Iterable[str], found: extension.FoundKey, request: extension.SearchKeysRequest) -> bool:
    """Whether each word occurs in the key's id, aliases, tags or, if the request includes it, description."""
    texts = [
        found.key_metadata.key_id,
        *[name.removeprefix(_ALIAS_PREFIX).casefold() for name in found.aliases],
        *[f"{tag.tag_key}={tag.tag_value}".casefold() for tag in found.tags],
        (found.key_metadata.description or "").casefold() if request.include_descriptions else "",
    ]
    return all(any(word in text for text in texts) for word in words)
