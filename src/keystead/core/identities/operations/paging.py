"""Pagination of IAM list responses."""

from collections.abc import Callable, Iterable, Mapping
from typing import Final, Protocol, TypeVar

from keystead.core.protocols.aws_query.rendering import Content

_MOST: Final = 100
MAX_PAGE_BYTES: Final = 256 * 1024
"""A page ends after the item with which it reaches this size, so it always has at least one item."""
T = TypeVar("T")


class Paged(Protocol):
    """The pagination parameters of a list request."""

    @property
    def marker(self) -> str | None:
        """The marker that the previous page returned."""

    @property
    def max_items(self) -> int | None:
        """The maximum number of items on the page."""


def page(request: Paged, items: Iterable[T], place: Callable[[T], str]) -> tuple[list[T], dict[str, Content]]:
    """Return the items of a page, and the IsTruncated and Marker members of the response.

    The marker is the ``sort_key`` of the last item. So no item is skipped or repeated if others are added or removed
    between two requests.
    """
    after, most = request.marker or "", request.max_items or _MOST
    left = sorted([item for item in items if place(item) > after], key=place)
    if len(left) <= most:
        return left, {"IsTruncated": "false"}
    return left[:most], {"IsTruncated": "true", "Marker": place(left[most - 1])}


def render_page(
    request: Paged, items: Iterable[T], place: Callable[[T], str], render: Callable[[T], Mapping[str, Content]]
) -> tuple[list[Content], dict[str, Content]]:
    """Select and render a page. The page ends early if its items reach ``MAX_PAGE_BYTES``."""
    chosen, following = page(request, items, place)
    rendered: list[Content] = []
    size = 0
    for index, item in enumerate(chosen):
        if size >= MAX_PAGE_BYTES:
            return rendered, {"IsTruncated": "true", "Marker": place(chosen[index - 1])}
        members = render(item)
        rendered.append(members)
        size += sum(len(name) + len(value) for name, value in members.items())
    return rendered, following


def numbered(items: Iterable[T]) -> list[tuple[str, T]]:
    """Pair each item of a short list with a sort key that preserves the order."""
    return [(f"{number:03}", item) for number, item in enumerate(items, 1)]


def number_of(item: tuple[str, object]) -> str:
    """Return the sort key of a pair from ``add_sort_keys``."""
    return item[0]
