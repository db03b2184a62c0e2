"""Keeps a client from timing out during a long copy, or the completion of a large upload.

Like Amazon S3, the service sends status 200 early, then white space, and finally the result or the error.
"""

import asyncio
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Final

from aiohttp.web import BaseRequest, RequestKey, Response, StreamResponse

from keystead.core.objects.documents import XML_DECLARATION
from keystead.services.storage.responses import XML_CONTENT_TYPE

EARLY_RESPONSE: Final = RequestKey("early_response", StreamResponse)
_WHITE_SPACE_INTERVAL_SECONDS: Final = 2.0
_MAX_SILENCE_SECONDS: Final = 25.0
"""The AWS SDK for Java waits 30 seconds by default."""


@contextmanager
def keep_client_waiting(http: BaseRequest, headers: Mapping[str, str], *, is_head_known: bool) -> Iterator[None]:
    """Begin the response with these headers if the block takes long.

    An early response cannot have a version ID, or the status of a failed condition. If the result may have either,
    pass ``is_head_known=False``, so that the response begins as late as clients tolerate.
    """
    delay = _WHITE_SPACE_INTERVAL_SECONDS if is_head_known else _MAX_SILENCE_SECONDS
    sending = asyncio.create_task(_send_white_space(http, headers, delay))
    try:
        yield
    finally:
        sending.cancel()


async def _send_white_space(http: BaseRequest, headers: Mapping[str, str], delay: float) -> None:
    with suppress(ConnectionError):  # the operation continues without its client
        if EARLY_RESPONSE not in http:  # a copy starts over if its source is replaced
            await asyncio.sleep(delay)
            http[EARLY_RESPONSE] = StreamResponse(headers={**headers, "Content-Type": XML_CONTENT_TYPE})
            await http[EARLY_RESPONSE].prepare(http)
            await http[EARLY_RESPONSE].write(XML_DECLARATION.encode())  # XML allows no white space before it
        while True:
            await asyncio.sleep(_WHITE_SPACE_INTERVAL_SECONDS)
            await http[EARLY_RESPONSE].write(b" ")


async def finish_early_response(http: BaseRequest, result: StreamResponse) -> StreamResponse:
    """Return the response to a request. If one has begun early, end it with the document of ``result``."""
    early: StreamResponse | None = http.get(EARLY_RESPONSE)
    if early is None:
        return result
    if early.prepared and isinstance(result, Response) and isinstance(result.body, bytes):
        with suppress(ConnectionError):
            await early.write_eof(result.body.removeprefix(XML_DECLARATION.encode()))
    return early
