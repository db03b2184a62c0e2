"""Lists of AWS IAM in pages."""

from collections.abc import Callable, Iterable, Mapping
from typing import Final, Protocol, TypeVar

from keystead.core.protocols.aws_query.rendering import Content

_MOST: Final = 100
"""Items of a page, unless the request says otherwise."""
MAX_PAGE_BYTES: Final = 256 * 1024
"""A page ends once its items have this size, so it has at least one item."""
T = TypeVar("T")


class Paged(Protocol):
    """A request for a page."""

    @property
    def marker(self) -> str | None:
        """The marker of the page before."""

    @property
    def max_items(self) -> int | None:
        """Maximum items of the page."""


def page(request: Paged, items: Iterable[T], place: Callable[[T], str]) -> tuple[list[T], dict[str, Content]]:
    """Return the items of a page, and what the answer says of those that follow.

    ``place`` returns an item's place in the list, as text that sorts like it. The marker is the place of the last item.
    So nothing is left out or comes twice if others are added or removed in between.
    """
    after, most = request.marker or "", request.max_items or _MOST
    left = sorted([item for item in items if place(item) > after], key=place)
    if len(left) <= most:
        return left, {"IsTruncated": "false"}
    return left[:most], {"IsTruncated": "true", "Marker": place(left[most - 1])}


def render_page(
    request: Paged, items: Iterable[T], place: Callable[[T], str], render: Callable[[T], Mapping[str, Content]]
) -> tuple[list[Content], dict[str, Content]]:
    """Return a page like ``page``, with rendered items, and with fewer of them if they are long."""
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
    """Return items of a short list in their order, each with its place."""
    return [(f"{number:03}", item) for number, item in enumerate(items, 1)]


def number_of(item: tuple[str, object]) -> str:
    """Return the place of an item of ``numbered``."""
    return item[0]
