"""Recovers object names whose control characters the object store replaced in a listing.

XML cannot contain most control characters. Amazon S3 URL-encodes names in all listings. SeaweedFS does so only in
listings of objects; in listings of versions and uploads it writes U+FFFD for each such character. It does compare
prefixes exactly, so prefix queries reveal the real name.
"""

from collections.abc import Awaitable, Callable
from typing import Final

from keystead.core.objects.documents import NOT_IN_XML
from keystead.errors import ServiceError

_REPLACEMENT: Final = "\ufffd"
_REPLACED: Final = sorted({*NOT_IN_XML, _REPLACEMENT} - {"\0"})
"""The characters that U+FFFD can stand for. SeaweedFS stores no name with NUL."""
_MOST_QUESTIONS: Final = 2_000
"""Limit on object store queries for one client page. Half of it resolves a name with 30 control characters."""


class ExactNames:
    """Resolves the names of one page, with a bounded number of queries."""

    def __init__(self) -> None:
        self._questions = 0

    @property
    def should_pause(self) -> bool:
        """Whether the page should end, because the remaining queries may not be enough for another name."""
        return self._questions > _MOST_QUESTIONS // 2

    async def find(self, shown: str, begins_with: Callable[[str], Awaitable[bool]]) -> str:
        """Return the real name of an entry, or the listed name if the query limit is reached.

        ``has_prefix`` queries whether the object store lists the entry under a prefix. Raises ServiceError
        ServiceUnavailable if the entry has been deleted in the meantime.
        """
        name, *rest = shown.split(_REPLACEMENT)
        if not rest or self._questions >= _MOST_QUESTIONS or await self._first([shown], begins_with):
            return shown
        for following in rest:
            if self._questions >= _MOST_QUESTIONS:
                return shown
            name = await self._first([name + character + following for character in _REPLACED], begins_with)
            if not name:
                raise ServiceError("ServiceUnavailable", "The bucket changed while it was being listed. Try again.")
        return name

    async def _first(self, prefixes: list[str], begins_with: Callable[[str], Awaitable[bool]]) -> str:
        """Return the first of these prefixes that the name has, or an empty string."""
        for prefix in prefixes:
            self._questions += 1
            if await begins_with(prefix):
                return prefix
        return ""
