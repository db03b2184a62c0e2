"""Answers a kubelet's HTTP probes for all services of a pod, most of which have no port (``spec/links.md``)."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from http import HTTPStatus
from typing import Final

from keystead.core.ports import Disk, Network
from keystead.errors import PeerUnavailable, Refusal
from keystead.transport.http import health
from keystead.transport.http.messages import HttpRequest, HttpResponse, Responder, encode_response_head
from keystead.transport.monitoring import read_report

_LIVENESS_TIMEOUT_SECONDS: Final = 55.0
"""A restart does not help a service that is only slow, as on an overloaded node. The chart's probes wait a minute."""
_NOT_FOUND_RESPONSE: Final = HttpResponse(encode_response_head(HTTPStatus.NOT_FOUND, {}), b"")


class ContactRecord:
    """Remembers durably which hosts this link has ever been connected to."""

    def __init__(self, disk: Disk, get_connection_states: Callable[[], Mapping[str, bool]]) -> None:
        """``get_connection_states`` returns whether each configured host is connected now."""
        self._disk = disk
        self._get_connection_states = get_connection_states

    def update(self) -> None:
        """Record the hosts that are connected; raises OSError."""
        for host, is_connected in self._get_connection_states().items():
            if is_connected and self._disk.read(host) is None:
                self._disk.write(host, b"")

    def has_met(self, host: str) -> bool | None:
        """Return whether the host was ever connected; None if this link does not contact it."""
        if host not in self._get_connection_states():
            return None
        return self._disk.read(host) is not None


class ProbeApplication:
    """Responds with a status only, because anyone may ask. ``keystead health`` gives the reason."""

    def __init__(
        self,
        network: Network,
        probed: Mapping[str, str],
        find_version_problem: Callable[[], Awaitable[str]],
        contacts: ContactRecord | None,
    ) -> None:
        """``probed`` has the addresses of monitoring sockets by name."""
        self._network = network
        self._probed = probed
        self._find_version_problem = find_version_problem
        self._contacts = contacts
        self._running: dict[bytes, asyncio.Task[HttpResponse]] = {}

    def __call__(self, request: HttpRequest, responder: Responder) -> None:
        """Respond to a probe. Concurrent ones share a check, so that a flood does not reach a security module."""
        path = request.path
        if path not in self._running:
            self._running[path] = asyncio.create_task(self._build_response(path.decode("latin-1")))
            self._running[path].add_done_callback(lambda _: self._running.pop(path))

        def respond(check: asyncio.Task[HttpResponse]) -> None:
            if not check.cancelled():
                responder.respond(check.result())

        self._running[path].add_done_callback(respond)

    async def _build_response(self, path: str) -> HttpResponse:
        await asyncio.sleep(health.RESULT_CACHE_SECONDS)  # limits the rate of checks
        try:
            match path.split("/"):
                case ["", "livez", name] if name in self._probed:
                    await read_report(self._network, self._probed[name], _LIVENESS_TIMEOUT_SECONDS)
                    is_healthy = True
                case ["", "readyz", name] if name in self._probed:
                    is_healthy = not (await read_report(self._network, self._probed[name])).problem
                case ["", "newest-domain"]:
                    is_healthy = not await self._find_version_problem()
                case ["", "contacts", host] if self._contacts is not None:
                    has_met = self._contacts.has_met(host)
                    return health.build_response(has_met, is_healthy=has_met is not None)
                case _:
                    return _NOT_FOUND_RESPONSE
        except PeerUnavailable, Refusal, OSError:
            is_healthy = False
        return health.build_response(is_healthy, is_healthy=is_healthy)
