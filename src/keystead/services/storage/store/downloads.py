"""Reads a byte range of a stored object as one stream, even if the store closes the connection of a slow client."""

from collections.abc import Awaitable, Callable

import aiohttp


class RangeDownload:
    """The bytes of a range, in order."""

    def __init__(
        self, response: aiohttp.ClientResponse, start: int, resume: Callable[[int], Awaitable[aiohttp.ClientResponse]]
    ) -> None:
        """``response`` has the range, which begins at ``start``. ``resume`` requests its rest from an offset."""
        self._response = response
        self._offset = start
        self._resume = resume

    async def readexactly(self, size: int, /) -> bytes:
        """Return the next bytes. If the connection fails, one new connection gets the chance to deliver them."""
        try:
            content = await self._response.content.readexactly(size)
        except aiohttp.ClientError, OSError:
            self.close()
            self._response = await self._resume(self._offset)
            content = await self._response.content.readexactly(size)
        self._offset += size
        return content

    def close(self) -> None:
        """Give up the connection. It is reused only if its response has arrived completely."""
        self._response.release()
