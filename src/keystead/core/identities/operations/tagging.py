"""Tags of users, roles and managed policies. Tag keys are compared case-insensitively, and keep their case."""

from collections.abc import Iterable, Mapping
from typing import Final

from keystead.core.identities.operations.operation import Done
from keystead.core.identities.operations.paging import Paged, number_of, numbered, page
from keystead.core.identities.register import MOST_TAGS
from keystead.core.policy.condition_keys import Values, ignoring_case, values_by_key
from keystead.core.protocols.aws_query.iam_shapes import Tag
from keystead.core.protocols.aws_query.rendering import Content
from keystead.errors import ServiceError

_RESERVED: Final = "aws:"


def requested_tags(tags: Iterable[Tag] | None) -> dict[str, str]:
    """Return the tags in a request; raises ServiceError InvalidInput."""
    found = {tag.key: tag.value for tag in tags or ()}
    if len({ignoring_case(name) for name in found}) < len(list(tags or ())):
        raise ServiceError("InvalidInput", "Duplicate tag keys found. Please note that Tag keys are case insensitive.")
    if any(ignoring_case(name).startswith(_RESERVED) for name in found):
        raise ServiceError("InvalidInput", "Tag keys beginning with aws: are reserved.")
    return found


def with_tags(before: Mapping[str, str], added: Mapping[str, str]) -> dict[str, str]:
    """Return the tags with others added, replacing those with the same key; raises ServiceError LimitExceeded."""
    tags = {**without_tags(before, added), **added}
    if len(tags) > MOST_TAGS:
        raise ServiceError("LimitExceeded", f"Cannot exceed quota for TagsPerResource: {MOST_TAGS}")
    return tags


def without_tags(before: Mapping[str, str], names: Iterable[str]) -> dict[str, str]:
    """Return the tags except those with these keys."""
    gone = {ignoring_case(name) for name in names}
    return {name: value for name, value in before.items() if ignoring_case(name) not in gone}


def of_request(tags: Mapping[str, str]) -> dict[str, Values]:
    """Return the condition keys ``aws:RequestTag/*`` and ``aws:TagKeys`` for a request that sets these tags."""
    return {**values_by_key("aws:requesttag/", tags.items()), **of_names(tags)}


def of_names(names: Iterable[str]) -> dict[str, Values]:
    """Return the condition key ``aws:TagKeys`` for a request that names these tag keys."""
    found = tuple(names)
    return {"aws:tagkeys": found} if found else {}


def tags_page(request: Paged, tags: Mapping[str, str]) -> Done:
    """Return one page of the response to ListUserTags, ListRoleTags or ListPolicyTags."""
    shown, following = page(request, numbered(_shown(tags)), number_of)
    return Done(content={"Tags": [tag for _, tag in shown], **following})


def _shown(tags: Mapping[str, str]) -> list[Content]:
    return [{"Key": name, "Value": value} for name, value in sorted(tags.items())]


def shown_tags(tags: Mapping[str, str]) -> dict[str, Content]:
    """Return the Tags member of a response; nothing if there are no tags."""
    return {"Tags": _shown(tags)} if tags else {}
