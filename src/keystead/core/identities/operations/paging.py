"""Pagination of IAM list responses."""

from collections.abc import Callable, Iterable, Mapping
from typing import Final, Protocol

from keystead.core.protocols.aws_query.rendering import ResponseContent

_DEFAULT_PAGE_ITEMS: Final = 100
MAX_PAGE_BYTES: Final = 256 * 1024
"""Size at which a page ends. The item that reaches this size is still included, so a page is never empty."""


class PageRequest(Protocol):
    """The pagination parameters of a list request."""

    @property
    def marker(self) -> str | None:
        """The marker that the previous page returned."""

    @property
    def max_items(self) -> int | None:
        """The maximum number of items on the page."""


def select_page[T](
    request: PageRequest, items: Iterable[T], sort_key: Callable[[T], str]
) -> tuple[list[T], dict[str, ResponseContent]]:
    """Return the items of a page, and the IsTruncated and Marker members of the response.

    Items are sorted by ``sort_key`` without regard to case, as in AWS IAM. The marker is the key of the last item, so
    no item is skipped or repeated if others are added or removed between two requests.
    """
    after, limit = _make_sort_key_case_insensitive(request.marker or ""), request.max_items or _DEFAULT_PAGE_ITEMS
    remaining = [item for item in items if _make_sort_key_case_insensitive(sort_key(item)) > after]
    remaining.sort(key=lambda item: _make_sort_key_case_insensitive(sort_key(item)))
    if len(remaining) <= limit:
        return remaining, {"IsTruncated": "false"}
    return remaining[:limit], {"IsTruncated": "true", "Marker": sort_key(remaining[limit - 1])}


def _make_sort_key_case_insensitive(key: str) -> tuple[str, str]:
    return key.lower(), key  # keys that differ only in case still need an order


def render_page[T](
    request: PageRequest,
    items: Iterable[T],
    sort_key: Callable[[T], str],
    render: Callable[[T], Mapping[str, ResponseContent]],
) -> tuple[list[ResponseContent], dict[str, ResponseContent]]:
    """Select and render a page. The page ends early if its items reach ``MAX_PAGE_BYTES``."""
    chosen, pagination = select_page(request, items, sort_key)
    rendered: list[ResponseContent] = []
    size = 0
    for index, item in enumerate(chosen):
        if size >= MAX_PAGE_BYTES:
            return rendered, {"IsTruncated": "true", "Marker": sort_key(chosen[index - 1])}
        members = render(item)
        rendered.append(members)
        size += sum(len(name) + len(value) for name, value in members.items())
    return rendered, pagination


def add_sort_keys[T](items: Iterable[T]) -> list[tuple[str, T]]:
    """Pair each item of a short list with a sort key that preserves the order."""
    return [(f"{number:03}", item) for number, item in enumerate(items, 1)]


def get_sort_key(item: tuple[str, object]) -> str:
    """Return the sort key of a pair from ``add_sort_keys``."""
    return item[0]
