"""Recovers object names whose control characters the object store replaced in a listing.

XML cannot contain most control characters. Amazon S3 URL-encodes names in all listings. SeaweedFS does so only in
listings of objects; in listings of versions and uploads it writes U+FFFD for each such character. It does compare
prefixes exactly, so prefix queries reveal the real name.
"""

from collections.abc import Awaitable, Callable
from typing import Final

from keystead.core.objects.documents import FORBIDDEN_XML_CHARACTERS
from keystead.errors import ServiceError

_REPLACEMENT_CHARACTER: Final = "\ufffd"
_CHARACTERS_REPLACED_IN_LISTINGS: Final = sorted({*FORBIDDEN_XML_CHARACTERS, _REPLACEMENT_CHARACTER} - {"\0"})
"""The characters that U+FFFD can stand for. SeaweedFS stores no name with NUL."""
_MAX_QUERIES_PER_PAGE: Final = 2_000
"""Limit on object store queries for one page of a listing. A name with 30 control characters needs half of them."""


class OriginalObjectNameFinder:
    """Resolves the names of one page, with a bounded number of queries."""

    def __init__(self) -> None:
        self._query_count = 0

    @property
    def is_near_request_limit(self) -> bool:
        """Whether the listing page should end early, because resolving names has taken too many requests.

        Each page may send the object store ``_MAX_QUERIES_PER_PAGE`` requests. Ending the page after half of them
        reserves the other half for finishing the current name.
        """
        return self._query_count > _MAX_QUERIES_PER_PAGE // 2

    async def resolve(self, listed_name: str, has_prefix: Callable[[str], Awaitable[bool]]) -> str:
        """Recover an object's real name from a listing in which control characters were replaced with U+FFFD.

        Each possible character is tested with ``has_prefix``, which asks the object store whether the object's name
        starts with a given string. After ``_MAX_QUERIES_PER_PAGE`` such tests, names are returned unchanged. Raises
        ServiceError ServiceUnavailable if the object has been deleted in the meantime.
        """
        name, *rest = listed_name.split(_REPLACEMENT_CHARACTER)
        if (
            not rest
            or self._query_count >= _MAX_QUERIES_PER_PAGE
            or await self._find_matching_prefix([listed_name], has_prefix)
        ):
            return listed_name
        for following in rest:
            if self._query_count >= _MAX_QUERIES_PER_PAGE:
                return listed_name
            name = await self._find_matching_prefix(
                [name + character + following for character in _CHARACTERS_REPLACED_IN_LISTINGS], has_prefix
            )
            if not name:
                raise ServiceError("ServiceUnavailable", "The bucket changed while it was being listed. Try again.")
        return name

    async def _find_matching_prefix(self, prefixes: list[str], has_prefix: Callable[[str], Awaitable[bool]]) -> str:
        """Return the first of these prefixes that the name has, or an empty string."""
        for prefix in prefixes:
            self._query_count += 1
            if await has_prefix(prefix):
                return prefix
        return ""
