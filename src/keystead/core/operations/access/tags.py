"""TagResource, UntagResource and ListResourceTags."""

from collections.abc import Iterable, Sequence, Sized
from typing import Final
from unicodedata import category

from keystead.core.keys.attachments import KeyTag, decode_tags, encode_tags
from keystead.core.keys.record import TAGS_ATTACHMENT, KeyTransaction, VerifiedKeyRecord
from keystead.core.operations.context import OperationContext, OperationResult, build_key_change
from keystead.core.operations.paging import paginate
from keystead.core.protocols.aws_json import shapes
from keystead.errors import ServiceError

MAX_TAGS: Final = 50
RESERVED_TAG_PREFIX: Final = "aws:"
ALLOWED_PUNCTUATION: Final = "_.:/=+-@"


def validate_tags(tags: Sequence[shapes.Tag]) -> tuple[KeyTag, ...]:
    """Validate and return a request's tags; raises TagException for too many, duplicate, invalid or reserved tags."""
    _reject_too_many_tags(tags)  # first, because it is cheap
    _require_not_reserved(tag.tag_key for tag in tags)
    if not all(is_valid_tag_character(character) for tag in tags for character in tag.tag_key + tag.tag_value):
        raise ServiceError("TagException", "Invalid tag")
    if len({tag.tag_key for tag in tags}) != len(tags):
        raise ServiceError("TagException", "Duplicate tag keys")
    return tuple(KeyTag(tag.tag_key, tag.tag_value) for tag in tags)


def tag_resource(
    context: OperationContext, request: shapes.TagResourceRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Add tags, or replace the values of existing ones."""
    (key,) = keys
    added = {tag.key: tag for tag in validate_tags(request.tags)}
    merged = {tag.key: tag for tag in decode_tags(key.get_attachment(TAGS_ATTACHMENT))} | added
    _reject_too_many_tags(merged)
    return _change_tags(context, key, tuple(merged.values()))


def untag_resource(
    context: OperationContext, request: shapes.UntagResourceRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Remove tags. Ignores tags that the key does not have."""
    (key,) = keys
    _require_not_reserved(request.tag_keys)
    removed = frozenset(request.tag_keys)
    return _change_tags(
        context, key, tuple(tag for tag in decode_tags(key.get_attachment(TAGS_ATTACHMENT)) if tag.key not in removed)
    )


def list_resource_tags(
    _context: OperationContext, request: shapes.ListResourceTagsRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """List the key's tags, sorted by tag key."""
    (key,) = keys
    tags = decode_tags(key.get_attachment(TAGS_ATTACHMENT))
    page_items, marker = paginate(
        "ListResourceTags", key.metadata.key_id, tags, lambda tag: tag.key, request.limit, request.marker
    )
    entries = [shapes.Tag(tag_key=tag.key, tag_value=tag.value) for tag in page_items]
    return OperationResult(
        shapes.ListResourceTagsResponse(tags=entries, next_marker=marker, truncated=marker is not None)
    )


def _change_tags(context: OperationContext, key: VerifiedKeyRecord, tags: tuple[KeyTag, ...]) -> OperationResult:
    return OperationResult(
        None, KeyTransaction((build_key_change(context, key, attachments={TAGS_ATTACHMENT: encode_tags(tags)}),))
    )


def is_valid_tag_character(character: str) -> bool:
    """Whether the character is a Unicode letter, number or separator, or is in ``ALLOWED_PUNCTUATION``."""
    return character in ALLOWED_PUNCTUATION or category(character)[0] in "LNZ"


def _require_not_reserved(keys: Iterable[str]) -> None:
    if any(key.lower().startswith(RESERVED_TAG_PREFIX) for key in keys):
        raise ServiceError("TagException", "Tags beginning with aws: are reserved")


def _reject_too_many_tags(tags: Sized) -> None:
    if len(tags) > MAX_TAGS:
        raise ServiceError("TagException", "Too many tags")
