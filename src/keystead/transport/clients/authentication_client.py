"""A front end's client of the authentication services: sends requests in batches, and returns the verdicts.

If no batch is in flight, one is sent as soon as the event loop has no more requests to read. Otherwise it is sent when
the previous batch returns. Batches therefore grow with the load, and a lone request does not wait. Once
MIN_REQUESTS_TO_SEND_IMMEDIATELY are waiting, they are sent as a second batch in flight, so that both processes work in
parallel instead of taking turns.

One service is active, normally the one on this host. The others stay connected, and take over if it disconnects, stops
responding, or has no session with the security modules of some region (it then cannot issue the proofs that they
require). Unanswered requests are then resent, because verifying a request twice is harmless.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from keystead.core import metrics
from keystead.core.backoff import GREETING_TIMEOUT_SECONDS, Backoff
from keystead.core.common_metrics import Sample
from keystead.core.ports import Buffer, Channel, ChannelHandler, Network
from keystead.core.protocols.authentication import (
    AuthenticatedRequest,
    AuthenticationBatch,
    AuthenticationRequest,
    AuthenticationResultBatch,
    AuthenticationSuccess,
    Challenge,
    ChallengeResponse,
    KmipRequest,
    RequestBatch,
    RequestFailure,
    S3AuthorizationSuccess,
    StorageRequest,
    decode_message_to_front_end,
    encode,
)
from keystead.errors import FormatError, PeerUnavailable, ServiceError
from keystead.identifiers import OperatorId
from keystead.primitives.digest import sha256
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.openssh import OperatorKey
from keystead.transport.replies import PendingReply

MAX_BATCH_REQUESTS: Final = 64
MIN_REQUESTS_TO_SEND_IMMEDIATELY: Final = 16
"""This many waiting requests are sent immediately, even while another batch is in flight."""
BATCH_FLUSH_THRESHOLD_REQUESTS: Final = 8
"""Once this many requests are waiting, the batch is sent without waiting for more to arrive."""
REQUEST_TIMEOUT_SECONDS: Final = 2.0
REFUSED_BY_ALL_PROBLEM: Final = "no authentication service accepts requests: check the link to the other hosts"
_TIMEOUT_CHECK_INTERVAL_SECONDS: Final = 0.25
"""Interval of the timer (the *tick*) that checks for overdue requests."""
_TIMER_TICKS_UNTIL_REQUEST_TIMEOUT: Final = round(REQUEST_TIMEOUT_SECONDS / _TIMEOUT_CHECK_INTERVAL_SECONDS) + 1
"""The request timeout in timer ticks, plus one, because the first tick may come immediately after the request."""
_FAILOVER_TIMEOUT_SECONDS: Final = 0.5
"""A batch that is unanswered for this long is resent to another service at the next tick."""
_HEALTH_PROBE_INTERVAL_TICKS: Final = 4
"""If there are several services, idle ones are probed with an empty batch at this interval."""
_FULL_BATCH_BYTES: Final = 1024 * 1024
"""S3 requests carry documents. A batch above the channel's limit would fail the requests of other clients too."""
_MAX_LOCAL_RECONNECT_DELAY_SECONDS: Final = 0.1
"""Short, so that a restarted service on this host is found quickly."""
_MAX_REMOTE_RECONNECT_DELAY_SECONDS: Final = 1.0
_UNSIGNED_PROBE_REQUEST: Final = AuthenticationRequest(b"", b"", (), sha256(), "", False)  # noqa: FBT003 - not TLS


class AuthorizedStorageRequest(NamedTuple):
    """An allowed S3 request, with the encrypted session key that modules need to verify who sent it."""

    request: S3AuthorizationSuccess
    voucher: bytes


class _PendingRequest(msgspec.Struct, frozen=True):
    request: AuthenticationRequest | StorageRequest | KmipRequest
    verdict: PendingReply[Any]
    """Resolves to an AuthenticatedRequest or an AuthorizedStorageRequest."""
    deadline_tick: int


class _SentBatch(msgspec.Struct, frozen=True):
    """A batch in flight."""

    number: int
    pending: list[_PendingRequest]
    sent_at: float
    """In event loop time."""


class AuthenticationClient:
    """Client of the authentication services. Every field is owned by the event loop that ``run`` runs on."""

    def __init__(
        self,
        network: Network,
        address: str,
        operator: OperatorId,
        key: OperatorKey,
        remote: Sequence[str] = (),
        batch: type[RequestBatch] = AuthenticationBatch,
    ) -> None:
        """Set up the client; ``run`` connects. ``remote`` lists the addresses of services on other hosts.

        A client sends only one kind of batch, so use either ``authenticate`` or ``authorize``, not both.
        """
        self._batch_type: Callable[[int, tuple[Any, ...]], RequestBatch] = batch
        self._network = network
        self._addresses = tuple(dict.fromkeys((address, *remote)))
        """In order of preference."""
        self._operator = operator
        self._key = key
        self._waiting: deque[_PendingRequest] = deque()
        self._tasks: asyncio.TaskGroup | None = None
        self._connecting: dict[str, asyncio.Task[None]] = {}
        self._ready: dict[str, _ServiceConnection] = {}
        """The services to which this client has authenticated itself, by address."""
        self._channel: Channel | None = None
        """The channel to the active service."""
        self._in_flight: deque[_SentBatch] = deque()
        """The batches in flight to the active service."""
        self._batch_number = 0
        self._is_flush_scheduled = False
        self._batch_metrics = metrics.BatchStatistics()
        self._waiting_since = 0.0
        """Event loop time at which the oldest waiting request arrived."""
        self._ticks = 0
        self._ticker: asyncio.TimerHandle | None = None

    def get_addresses(self) -> Sequence[str]:
        """Return the present addresses of the authentication services, in order of preference."""
        return self._addresses

    def collect_samples(self) -> Iterator[Sample]:
        """Return the metrics for the batches of requests that are sent to the authentication service."""
        return self._batch_metrics.collect_samples(len(self._waiting), "authentication", "")

    def authenticate(self, request: AuthenticationRequest | KmipRequest) -> PendingReply[AuthenticatedRequest]:
        """Queue a request for authentication, and return an awaitable result.

        The result raises ServiceError if the request is rejected, or PeerUnavailable if no service responds.
        """
        return self._enqueue(request)

    def authorize(self, request: StorageRequest) -> PendingReply[AuthorizedStorageRequest]:
        """Authenticate and authorize an S3 request. Awaiting the result raises the same errors as ``authenticate``."""
        return self._enqueue(request)

    async def can_authenticate(self) -> bool:
        """Return whether any authentication service responds and has a session with the modules of every region."""
        try:
            await self.authenticate(_UNSIGNED_PROBE_REQUEST)
        except ServiceError:  # the denial comes with the service's vouchers
            return any(service.can_vouch for service in self._ready.values())
        except PeerUnavailable:
            return False
        return False

    def is_refused_by_all(self) -> bool:
        """Return whether services are connected, but all refuse every request, as those that lack changes to users do.

        A lone service is not probed, so its last response may be old, and does not count.
        """
        services = self._ready.values()
        return len(self._addresses) > 1 and bool(services) and all(service.is_refusing for service in services)

    def _enqueue(self, request: AuthenticationRequest | StorageRequest | KmipRequest) -> PendingReply[Any]:
        verdict: PendingReply[Any] = PendingReply()
        if not self._waiting:
            self._waiting_since = asyncio.get_running_loop().time()
        self._waiting.append(_PendingRequest(request, verdict, self._ticks + _TIMER_TICKS_UNTIL_REQUEST_TIMEOUT))
        if len(self._waiting) % MIN_REQUESTS_TO_SEND_IMMEDIATELY:
            self._flush_soon()
        else:
            self._flush()
        return verdict

    async def run(self) -> None:
        """Maintain a connection to each authentication service until cancelled, then fail the queued requests."""
        self._enforce_timeouts()
        try:
            async with asyncio.TaskGroup() as tasks:
                self._tasks = tasks
                self.set_addresses(self._addresses[0], self._addresses[1:])
                await asyncio.Event().wait()
        finally:
            self._tasks = None
            self._connecting.clear()
            if self._ticker is not None:
                self._ticker.cancel()
            while self._waiting:
                _fail_request(self._waiting.popleft())

    def set_addresses(self, address: str, remote: Sequence[str] = ()) -> None:
        """Replace the addresses. Requests in flight to a removed service are resent to another one."""
        self._addresses = tuple(dict.fromkeys((address, *remote)))
        for removed in self._connecting.keys() - set(self._addresses):
            self._connecting.pop(removed).cancel()
        if self._tasks is not None:
            for service_address in self._addresses:
                if service_address not in self._connecting:
                    self._connecting[service_address] = self._tasks.create_task(self._keep_connected(service_address))
        self._choose_service()

    def answer_challenge(self, service: _ServiceConnection, channel: Channel, challenge: Challenge) -> None:
        """Sign an authentication service's challenge, and mark that service as ready for requests."""
        signature = self._key.sign_ed25519(DomainSeparationLabel.AUTHENTICATION_CHALLENGE, challenge.nonce)
        channel.send(encode(ChallengeResponse(self._operator, signature)))
        self._ready[service.address] = service
        self._choose_service()
        self._probe(service)

    def handle_authentication_results(self, service: _ServiceConnection, verdicts: AuthenticationResultBatch) -> None:
        """Deliver an authentication service's results to the requests in its oldest unanswered batch.

        Raises FormatError if the results do not match that batch.
        """
        if not service.in_flight:
            raise FormatError("the authentication service sent results, but no batch of requests is pending")
        batch = service.in_flight[0]
        sent = batch.pending
        if verdicts.number != batch.number or len(verdicts.verdicts) != len(sent):
            raise FormatError("the authentication service's results do not match the oldest pending batch of requests")
        try:
            results = [_convert_verdict(verdict, verdicts.vouchers) for verdict in verdicts.verdicts]
        except IndexError:
            raise FormatError(
                "the authentication service's response refers to an encrypted session key that it does not contain"
            ) from None
        service.in_flight.popleft()
        if sent:
            self._batch_metrics.count_completed_batch(len(sent), asyncio.get_running_loop().time() - batch.sent_at)
        service.is_refusing = not any(verdicts.vouchers)
        can_vouch = b"" not in verdicts.vouchers
        if can_vouch is not service.can_vouch and self._update_service_readiness(service, can_vouch=can_vouch):
            self._requeue(sent)
            return
        if self._waiting:
            self._flush()
        for pending, verdict in zip(sent, results, strict=True):
            pending.verdict.resolve(verdict)

    def handle_disconnect(self, service: _ServiceConnection) -> None:
        """Requeue the unanswered requests of a lost connection.

        They are sent to another service, or to the same one after it reconnects.
        """
        if self._ready.get(service.address) is service:
            del self._ready[service.address]
        unanswered = [pending for sent in service.in_flight for pending in sent.pending]
        service.in_flight.clear()
        self._choose_service()
        self._requeue(unanswered)

    async def _keep_connected(self, address: str) -> None:
        """Connect to a service, and reconnect whenever the connection fails or closes."""
        backoff = Backoff(
            max_seconds=_MAX_LOCAL_RECONNECT_DELAY_SECONDS
            if address == self._addresses[0]
            else _MAX_REMOTE_RECONNECT_DELAY_SECONDS
        )
        while True:
            service = _ServiceConnection(self, address)
            try:
                async with asyncio.timeout(GREETING_TIMEOUT_SECONDS):
                    await self._network.connect(address, service)
                    await service.challenged.wait()
                if not service.ended.is_set():
                    backoff.reset()
                await service.ended.wait()
            except PeerUnavailable, TimeoutError:
                pass
            finally:
                service.close()
            await asyncio.sleep(backoff.next_delay())

    def _choose_service(self) -> None:
        """Choose the authentication service for new batches.

        This is the first connected one that has a session with the security modules of every region, or else the first
        connected one.
        """
        ready = [self._ready[address] for address in self._addresses if address in self._ready]
        chosen = next((service for service in ready if service.can_vouch), ready[0] if ready else None)
        if chosen is None:
            self._channel, self._in_flight = None, deque()
        else:
            self._channel, self._in_flight = chosen.channel, chosen.in_flight
        self._flush_soon()

    def _update_service_readiness(self, service: _ServiceConnection, *, can_vouch: bool) -> bool:
        """Record whether an authentication service is ready, and choose the service for new requests again.

        A service is ready if it has a session with the security modules of every region. Returns True if the service is
        not ready and another one has taken over.
        """
        service.can_vouch = can_vouch
        self._choose_service()
        return not can_vouch and self._channel is not service.channel

    def _requeue(self, unanswered: list[_PendingRequest]) -> None:
        if not self._waiting:
            self._waiting_since = asyncio.get_running_loop().time()
        self._waiting.extendleft(reversed(unanswered))
        self._flush_soon()

    def _flush_soon(self) -> None:
        if not self._is_flush_scheduled and self._can_send() and self._channel is not None:
            self._is_flush_scheduled = True
            asyncio.get_running_loop().call_soon(self._gather_requests, 0)

    def _gather_requests(self, previous_count: int) -> None:
        """Send the waiting requests when the batch is full or has stopped growing.

        Requests often arrive together, so this checks again in each event loop iteration. ``previous_count`` is the
        queue length at the previous check.
        """
        if previous_count < len(self._waiting) < BATCH_FLUSH_THRESHOLD_REQUESTS:
            asyncio.get_running_loop().call_soon(self._gather_requests, len(self._waiting))
        else:
            self._flush()

    def _flush(self) -> None:
        self._is_flush_scheduled = False
        if self._channel is None or not self._waiting or not self._can_send():
            return
        batch = [self._waiting.popleft() for _ in range(self._count_requests_of_next_batch())]
        now = asyncio.get_running_loop().time()
        self._batch_metrics.count_sent_batch(now - self._waiting_since)
        self._waiting_since = now  # of the requests that are left
        self._send(self._channel, self._in_flight, batch)

    def _count_requests_of_next_batch(self) -> int:
        count = min(MAX_BATCH_REQUESTS, len(self._waiting))
        if not isinstance(self._waiting[0].request, StorageRequest):
            return count
        size = 0
        for index in range(count - 1):
            size += len(msgspec.msgpack.encode(self._waiting[index].request))
            if size >= _FULL_BATCH_BYTES:
                return index + 1
        return count

    def _send(self, channel: Channel, in_flight: deque[_SentBatch], batch: list[_PendingRequest]) -> None:
        self._batch_number += 1
        in_flight.append(_SentBatch(self._batch_number, batch, asyncio.get_running_loop().time()))
        channel.send(encode(self._batch_type(self._batch_number, tuple([pending.request for pending in batch]))))

    def _can_send(self) -> bool:
        return not self._in_flight or (
            len(self._in_flight) == 1 and len(self._waiting) >= MIN_REQUESTS_TO_SEND_IMMEDIATELY
        )

    def _probe(self, service: _ServiceConnection) -> None:
        """Check an idle authentication service's health by sending it a batch with no requests.

        Does nothing if it is the only configured authentication service.
        """
        if len(self._addresses) > 1 and service.channel is not None and not service.in_flight:
            self._send(service.channel, service.in_flight, [])

    def _enforce_timeouts(self) -> None:
        """Disconnect from unresponsive services, and fail overdue requests."""
        self._ticks += 1
        self._ticker = asyncio.get_running_loop().call_later(_TIMEOUT_CHECK_INTERVAL_SECONDS, self._enforce_timeouts)
        for service in list(self._ready.values()):
            if service.in_flight and self._is_unresponsive(service):
                service.close()
            elif self._ticks % _HEALTH_PROBE_INTERVAL_TICKS == 0:
                self._probe(service)
        while self._waiting and self._waiting[0].deadline_tick <= self._ticks:
            _fail_request(self._waiting.popleft())

    def _is_unresponsive(self, service: _ServiceConnection) -> bool:
        """Return whether an authentication service's response to its oldest batch of requests is overdue.

        If there is no other service to fail over to, the limit is the request timeout instead of the shorter failover
        timeout.
        """
        pending, sent_at = service.in_flight[0].pending, service.in_flight[0].sent_at
        if pending and pending[0].deadline_tick <= self._ticks:
            return True
        waited = asyncio.get_running_loop().time() - sent_at
        if len(self._ready) > 1:
            return waited >= _FAILOVER_TIMEOUT_SECONDS
        return not pending and waited >= REQUEST_TIMEOUT_SECONDS


def _fail_request(pending: _PendingRequest) -> None:
    pending.verdict.resolve(PeerUnavailable("the authentication service does not answer"))


def _convert_verdict(
    verdict: AuthenticationSuccess | S3AuthorizationSuccess | RequestFailure, vouchers: tuple[bytes, ...]
) -> AuthenticatedRequest | AuthorizedStorageRequest | ServiceError:
    if isinstance(verdict, AuthenticationSuccess):
        return AuthenticatedRequest(verdict.proof, vouchers[verdict.voucher], verdict.account, verdict.region)
    if isinstance(verdict, S3AuthorizationSuccess):
        return AuthorizedStorageRequest(verdict, vouchers[verdict.voucher])
    return ServiceError(verdict.code, verdict.message)


class _ServiceConnection(ChannelHandler):
    """One connection to an authentication service, which sends a challenge and then verdicts."""

    def __init__(self, owner: AuthenticationClient, address: str) -> None:
        self.address = address
        self.channel: Channel | None = None
        self.in_flight: deque[_SentBatch] = deque()
        """The batches in flight, oldest first."""
        self.can_vouch = False
        """Whether the service had a session with the modules of every region when it last responded."""
        self.is_refusing = False
        """Whether the service vouched for no region at all when it last responded."""
        self.challenged = asyncio.Event()
        """Set when the service's authentication challenge arrives, or when the connection closes."""
        self.ended = asyncio.Event()
        self._owner = owner

    def on_channel_open(self, channel: Channel) -> None:
        """Keep the new connection to the authentication service, for sending requests to it."""
        self.channel = channel

    def on_channel_message(self, message: Buffer) -> None:
        """Handle a challenge or a batch of results from the authentication service.

        Any other message closes the channel.
        """
        channel = self.channel
        if channel is None:
            return
        try:
            decoded = decode_message_to_front_end(message)
            if isinstance(decoded, Challenge):
                self._owner.answer_challenge(self, channel, decoded)
                self.challenged.set()
            else:
                self._owner.handle_authentication_results(self, decoded)
        except FormatError:
            self.close()

    def on_channel_close(self) -> None:
        """Tell the ``AuthenticationClient`` that the connection has closed, so that it resends unanswered requests."""
        self.close()

    def close(self) -> None:
        """Close the connection without waiting for the service, which may be unresponsive."""
        channel, self.channel = self.channel, None
        if self.ended.is_set():
            return
        self.ended.set()
        self.challenged.set()
        self._owner.handle_disconnect(self)
        if channel is not None:
            channel.close()
