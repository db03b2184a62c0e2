"""Tags of users, roles and managed policies. Tag keys are compared case-insensitively, and keep their case."""

from collections.abc import Iterable, Mapping
from typing import Final

from keystead.core.identities.operations.operation import IamResult
from keystead.core.identities.operations.paging import PageRequest, add_sort_keys, get_sort_key, select_page
from keystead.core.identities.principals import MAX_TAGS
from keystead.core.policy.condition_keys import ConditionValue, fold_case, group_by_condition_key
from keystead.core.protocols.aws_query.iam_shapes import Tag
from keystead.core.protocols.aws_query.rendering import ResponseContent
from keystead.errors import ServiceError

_RESERVED_TAG_PREFIX: Final = "aws:"


def validate_requested_tags(tags: Iterable[Tag] | None) -> dict[str, str]:
    """Return the tags in a request; raises ServiceError InvalidInput."""
    requested = {tag.key: tag.value for tag in tags or ()}
    if len({fold_case(name) for name in requested}) < len(list(tags or ())):
        raise ServiceError("InvalidInput", "Duplicate tag keys found. Please note that Tag keys are case insensitive.")
    if any(fold_case(name).startswith(_RESERVED_TAG_PREFIX) for name in requested):
        raise ServiceError("InvalidInput", "Tag keys beginning with aws: are reserved.")
    return requested


def merge_tags(before: Mapping[str, str], added: Mapping[str, str]) -> dict[str, str]:
    """Combine the existing tags (``before``) with new ones (``added``).

    A new tag replaces an existing tag that has the same key. Raises ServiceError with the code LimitExceeded if there
    would be too many tags.
    """
    tags = {**remove_tags(before, added), **added}
    if len(tags) > MAX_TAGS:
        raise ServiceError("LimitExceeded", f"Cannot exceed quota for TagsPerResource: {MAX_TAGS}")
    return tags


def remove_tags(before: Mapping[str, str], names: Iterable[str]) -> dict[str, str]:
    """Return the tags except those with these keys."""
    removed = {fold_case(name) for name in names}
    return {name: value for name, value in before.items() if fold_case(name) not in removed}


def build_request_tag_conditions(tags: Mapping[str, str]) -> dict[str, ConditionValue]:
    """Return the condition keys ``aws:RequestTag/*`` and ``aws:TagKeys`` for a request that sets these tags."""
    return {**group_by_condition_key("aws:requesttag/", tags.items()), **build_tag_key_conditions(tags)}


def build_tag_key_conditions(names: Iterable[str]) -> dict[str, ConditionValue]:
    """Return the condition key ``aws:TagKeys`` for a request that names these tag keys."""
    keys = tuple(names)
    return {"aws:tagkeys": keys} if keys else {}


def render_tags_page(request: PageRequest, tags: Mapping[str, str]) -> IamResult:
    """Return one page of the response to ListUserTags, ListRoleTags or ListPolicyTags."""
    selected, pagination = select_page(request, add_sort_keys(_render_tags(tags)), get_sort_key)
    return IamResult(content={"Tags": [tag for _, tag in selected], **pagination})


def _render_tags(tags: Mapping[str, str]) -> list[ResponseContent]:
    return [{"Key": name, "Value": value} for name, value in sorted(tags.items())]


def render_tags_if_any(tags: Mapping[str, str]) -> dict[str, ResponseContent]:
    """Return the Tags member of a response; nothing if there are no tags."""
    return {"Tags": _render_tags(tags)} if tags else {}
