"""Posts notifications to a webhook: JSON over verified HTTPS, with a few retries, without delaying the caller.

Only the status of a response is read, and redirects are not followed.
"""

import asyncio
import ipaddress
from collections.abc import Awaitable, Callable
from http import HTTPStatus
from typing import Final, TypeAlias
from urllib.parse import SplitResult, urlsplit

from keystead.core.backoff import Backoff
from keystead.core.ports import Randomness
from keystead.errors import FormatError, PeerUnavailable
from keystead.transport.http.client import REQUEST_ERRORS, HttpClient

MAX_QUEUED_NOTIFICATIONS: Final = 64
"""Further notifications are dropped, which is logged."""
MAX_DELIVERY_ATTEMPTS: Final = 6
INITIAL_RETRY_DELAY_SECONDS: Final = 1.0
MAX_RETRY_DELAY_SECONDS: Final = 60.0
REQUEST_TIMEOUT_SECONDS: Final = 5.0
"""Applies separately to connecting and to receiving the response."""
_SUCCESS_STATUSES: Final = range(HTTPStatus.OK, HTTPStatus.MULTIPLE_CHOICES)

PostFunction: TypeAlias = Callable[[SplitResult, bytes], Awaitable[int]]
"""Posts once and returns the HTTP status; raises OSError or HTTPException."""
Reporter: TypeAlias = Callable[..., object]


def parse_webhook_url(text: str) -> SplitResult:
    """Parse the URL of a webhook; raises FormatError unless it is HTTPS, or HTTP to the loopback interface."""
    try:
        url = urlsplit(text)
        host = url.hostname
        url.port  # noqa: B018 - reading it validates it
    except ValueError:
        raise FormatError("the webhook URL is malformed") from None
    if not host or url.username is not None:
        raise FormatError("a webhook URL must have a host name and no user name")
    if url.scheme != "https" and not (url.scheme == "http" and _is_loopback(host)):
        raise FormatError("a webhook URL must use https, unless the host is a loopback address")
    return url


async def post(url: SplitResult, body: bytes) -> int:
    """Send one POST request from a worker thread, verifying HTTPS certificates."""
    return await asyncio.to_thread(_post_blocking, url, body, asyncio.get_running_loop().time)


def _post_blocking(url: SplitResult, body: bytes, monotonic: Callable[[], float]) -> int:
    headers = {"Content-Type": "application/json", "User-Agent": "keystead"}
    with HttpClient(REQUEST_TIMEOUT_SECONDS, deadline_clock=monotonic).request(
        "POST", url.geturl(), body, headers
    ) as response:
        return response.status


class Webhook:
    """One webhook. Every field is owned by the event loop."""

    def __init__(self, url: SplitResult, randomness: Randomness, report: Reporter, post: PostFunction = post) -> None:
        """Set up the queue; ``run`` sends. The URL's path may be a secret, so it is never logged."""
        self._url = url
        self._randomness = randomness
        self._report = report
        self._post = post
        self._queue: asyncio.Queue[bytes] = asyncio.Queue(MAX_QUEUED_NOTIFICATIONS)

    def send(self, body: bytes) -> None:
        """Queue a notification."""
        try:
            self._queue.put_nowait(body)
        except asyncio.QueueFull:
            self._report("notice_dropped", host=self._url.hostname, why="the queue for this webhook is full")

    async def run(self) -> None:
        """Post queued notifications in order, until cancelled."""
        while True:
            await self._deliver(await self._queue.get())

    async def _deliver(self, body: bytes) -> None:
        backoff = Backoff(INITIAL_RETRY_DELAY_SECONDS, MAX_RETRY_DELAY_SECONDS, jitter=self._randomness)
        failure = ""
        for attempt in range(MAX_DELIVERY_ATTEMPTS):
            if attempt:
                await asyncio.sleep(backoff.next_delay())
            try:
                await self._attempt_delivery(body)
            except PeerUnavailable as error:
                failure = str(error)
            else:
                return
        self._report("notice_dropped", host=self._url.hostname, why=failure)

    async def _attempt_delivery(self, body: bytes) -> None:
        try:
            status = await self._post(self._url, body)
        except REQUEST_ERRORS as error:
            raise PeerUnavailable(f"the POST request failed: {type(error).__name__}") from None
        if status not in _SUCCESS_STATUSES:
            raise PeerUnavailable(f"the webhook responded with status {status}")


def _is_loopback(host: str) -> bool:
    try:
        return host == "localhost" or ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False
