"""A front end's client of the authentication services: sends requests in batches, and returns the verdicts.

If no batch is in flight, one is sent as soon as the event loop has no more requests to read. Otherwise it is sent when
the previous batch returns. Batches therefore grow with the load, and a lone request does not wait. Once
PIPELINE_THRESHOLD_REQUESTS are waiting, they are sent as a second batch in flight, so that both processes work in
parallel instead of taking turns.

One service is active, normally the one on this host. The others stay connected, and take over if it disconnects, stops
responding, or has no session with some region's modules. Unanswered requests are then resent, because verifying a
request twice is harmless.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from keystead.core import metrics
from keystead.core.backoff import Backoff
from keystead.core.ports import Buffer, Channel, ChannelHandler, Network
from keystead.core.protocols.authentication import (
    Authenticated,
    AuthenticatedRequest,
    AuthenticationRequest,
    Batch,
    Challenge,
    Denied,
    Introduction,
    PermittedRequest,
    StorageBatch,
    StorageRequest,
    Verdicts,
    decode_at_front_end,
    encode,
)
from keystead.errors import FormatError, PeerUnavailable, ServiceError
from keystead.identifiers import OperatorId
from keystead.primitives.digest import sha256
from keystead.primitives.labels import Label
from keystead.primitives.openssh import OperatorKey
from keystead.transport.replies import PendingReply

MAX_BATCH: Final = 64
WORTH_A_FRAME: Final = 16
"""This many waiting requests are sent immediately, even while another batch is in flight."""
FEW: Final = 8
"""Once this many requests are waiting, the batch is sent without waiting for more to arrive."""
DEADLINE: Final = 2.0
_TICK: Final = 0.25
"""Each tick checks for overdue requests."""
_MAX_TICKS: Final = round(DEADLINE / _TICK) + 1
"""One extra tick, because the first may come immediately after the request."""
_UNANSWERED: Final = 0.5
"""A batch that is unanswered for this long is resent to another service at the next tick."""
_TICKS_PER_PROBE: Final = 4
"""If there are several services, idle ones are probed with an empty batch at this interval."""
_CONNECT_TIMEOUT: Final = 1.0
"""Includes the wait for the service's challenge."""
_LONGEST_WAIT: Final = 0.1
"""Short, so that a restarted service on this host is found quickly."""
_LONGEST_REMOTE_WAIT: Final = 1.0
_UNSIGNED: Final = AuthenticationRequest(b"", b"", (), sha256(), "", False)  # noqa: FBT003 - not TLS


class Permitted(NamedTuple):
    """The verdict that allows a storage request, with the voucher that modules use to verify its proofs."""

    request: PermittedRequest
    voucher: bytes


class _Pending(msgspec.Struct, frozen=True):
    request: AuthenticationRequest | StorageRequest
    verdict: PendingReply[Any]
    """Resolves to an AuthenticatedRequest or a StoragePermission."""
    due: int


class _SentBatch(NamedTuple):
    """A batch in flight."""

    number: int
    pending: list[_Pending]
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
        batch: type[Batch] | type[StorageBatch] = Batch,
    ) -> None:
        """Set up the client; ``run`` connects. ``remote`` lists the addresses of services on other hosts.

        A client sends only one kind of batch, so use either ``authenticate`` or ``authorize``, not both.
        """
        self._batch: Callable[[int, tuple[Any, ...]], Batch | StorageBatch] = batch
        self._network = network
        self._addresses = tuple(dict.fromkeys((address, *remote)))
        """In order of preference."""
        self._operator = operator
        self._key = key
        self._waiting: deque[_Pending] = deque()
        self._tasks: asyncio.TaskGroup | None = None
        self._connecting: dict[str, asyncio.Task[None]] = {}
        self._ready: dict[str, _Service] = {}
        """Services whose challenge has been answered, by address."""
        self._channel: Channel | None = None
        """The channel to the active service."""
        self._under_way: deque[_SentBatch] = deque()
        """The batches in flight to the active service."""
        self._number = 0
        self._flush_is_due = False
        self._batches = metrics.Batches()
        self._waiting_since = 0.0
        """Event loop time at which the oldest waiting request arrived."""
        self._ticks = 0
        self._ticker: asyncio.TimerHandle | None = None

    def samples(self) -> Iterator[metrics.Sample]:
        """Return the metric samples about batches."""
        return self._batches.samples(len(self._waiting), "authentication", "")

    def authenticate(self, request: AuthenticationRequest) -> PendingReply[AuthenticatedRequest]:
        """Return the verdict; awaiting it raises the ServiceError for the client, or PeerUnavailable."""
        return self._ask(request)

    def authorize(self, request: StorageRequest) -> PendingReply[Permitted]:
        """Return the verdict on a request to the storage service; awaiting it raises like ``authenticate``."""
        return self._ask(request)

    async def vouches(self) -> bool:
        """Return whether some service responds and has a session with the modules of every region."""
        try:
            await self.authenticate(_UNSIGNED)
        except ServiceError:  # the denial comes with the service's vouchers
            return any(service.can_vouch for service in self._ready.values())
        except PeerUnavailable:
            return False
        return False

    def _ask(self, request: AuthenticationRequest | StorageRequest) -> PendingReply[Any]:
        verdict: PendingReply[Any] = PendingReply()
        if not self._waiting:
            self._waiting_since = asyncio.get_running_loop().time()
        self._waiting.append(_Pending(request, verdict, self._ticks + _MAX_TICKS))
        if len(self._waiting) % WORTH_A_FRAME:
            self._flush_soon()
        else:
            self._flush()
        return verdict

    async def run(self) -> None:
        """Keep the services connected until cancelled, then fail the pending requests."""
        self._tick()
        try:
            async with asyncio.TaskGroup() as tasks:
                self._tasks = tasks
                self.use(self._addresses[0], self._addresses[1:])
                await asyncio.Event().wait()
        finally:
            self._tasks = None
            self._connecting.clear()
            if self._ticker is not None:
                self._ticker.cancel()
            while self._waiting:
                _fail(self._waiting.popleft())

    def use(self, address: str, remote: Sequence[str] = ()) -> None:
        """Replace the addresses. Requests in flight to a removed service are resent to another one."""
        self._addresses = tuple(dict.fromkeys((address, *remote)))
        for removed in self._connecting.keys() - set(self._addresses):
            self._connecting.pop(removed).cancel()
        if self._tasks is not None:
            for one in self._addresses:
                if one not in self._connecting:
                    self._connecting[one] = self._tasks.create_task(self._keep_connected(one))
        self._choose()

    def answer_challenge(self, service: "_Service", channel: Channel, challenge: Challenge) -> None:
        """Sign the service's challenge, after which batches can be sent to it."""
        signature = self._key.sign_ed25519(Label.AUTHENTICATION_CHALLENGE, challenge.nonce)
        channel.send(encode(Introduction(self._operator, signature)))
        self._ready[service.address] = service
        self._choose()
        self._probe(service)

    def receive_verdicts(self, service: "_Service", verdicts: Verdicts) -> None:
        """Resolve the service's oldest batch in flight; raises FormatError if the verdicts do not match it."""
        if not service.under_way:
            raise FormatError("received verdicts, but no batch is in flight")
        number, sent, sent_at = service.under_way[0]
        if verdicts.number != number or len(verdicts.verdicts) != len(sent):
            raise FormatError("the verdicts do not match the oldest batch in flight")
        try:
            results = [_result(verdict, verdicts.vouchers) for verdict in verdicts.verdicts]
        except IndexError:
            raise FormatError("a proof refers to a voucher that is missing") from None
        service.under_way.popleft()
        if sent:
            self._batches.count_answered(len(sent), asyncio.get_running_loop().time() - sent_at)
        can_vouch = b"" not in verdicts.vouchers
        if can_vouch is not service.can_vouch and self._is_replaced(service, can_vouch=can_vouch):
            self._send_again(sent)
            return
        if self._waiting:
            self._flush()
        for pending, verdict in zip(sent, results, strict=True):
            pending.verdict.resolve(verdict)

    def lost(self, service: "_Service") -> None:
        """Resend the requests in flight to another service, or to this one after it reconnects."""
        if self._ready.get(service.address) is service:
            del self._ready[service.address]
        unanswered = [pending for sent in service.under_way for pending in sent.pending]
        service.under_way.clear()
        self._choose()
        self._send_again(unanswered)

    async def _keep_connected(self, address: str) -> None:
        """Connect to a service, and reconnect whenever the connection fails or closes."""
        backoff = Backoff(max_seconds=_LONGEST_WAIT if address == self._addresses[0] else _LONGEST_REMOTE_WAIT)
        while True:
            service = _Service(self, address)
            try:
                async with asyncio.timeout(_CONNECT_TIMEOUT):
                    await self._network.connect(address, service)
                    await service.challenged.wait()
                if not service.ended.is_set():
                    backoff.reset()
                await service.ended.wait()
            except (PeerUnavailable, TimeoutError):
                pass
            finally:
                service.close()
            await asyncio.sleep(backoff.next_delay())

    def _choose(self) -> None:
        """Activate the first service that has sessions in all regions, or else the first one that is connected."""
        ready = [self._ready[address] for address in self._addresses if address in self._ready]
        chosen = next((service for service in ready if service.can_vouch), ready[0] if ready else None)
        if chosen is None:
            self._channel, self._under_way = None, deque()
        else:
            self._channel, self._under_way = chosen.channel, chosen.under_way
        self._flush_soon()

    def _is_replaced(self, service: "_Service", *, can_vouch: bool) -> bool:
        """Record whether a service has sessions in all regions; return True if not, and another service is active."""
        service.can_vouch = can_vouch
        self._choose()
        return not can_vouch and self._channel is not service.channel

    def _send_again(self, unanswered: list[_Pending]) -> None:
        if not self._waiting:
            self._waiting_since = asyncio.get_running_loop().time()
        self._waiting.extendleft(reversed(unanswered))
        self._flush_soon()

    def _flush_soon(self) -> None:
        if not self._flush_is_due and self._may_send() and self._channel is not None:
            self._flush_is_due = True
            asyncio.get_running_loop().call_soon(self._gather, 0)

    def _gather(self, before: int) -> None:
        """Send a batch once an event loop iteration adds no request, because requests often arrive together.

        ``previous_count`` is the number that were waiting in the previous iteration.
        """
        if before < len(self._waiting) < FEW:
            asyncio.get_running_loop().call_soon(self._gather, len(self._waiting))
        else:
            self._flush()

    def _flush(self) -> None:
        self._flush_is_due = False
        if self._channel is None or not self._waiting or not self._may_send():
            return
        batch = [self._waiting.popleft() for _ in range(min(MAX_BATCH, len(self._waiting)))]
        now = asyncio.get_running_loop().time()
        self._batches.count_sent(now - self._waiting_since)
        self._waiting_since = now  # of the requests that are left
        self._send(self._channel, self._under_way, batch)

    def _send(self, channel: Channel, under_way: deque[_SentBatch], batch: list[_Pending]) -> None:
        self._number += 1
        under_way.append(_SentBatch(self._number, batch, asyncio.get_running_loop().time()))
        channel.send(encode(self._batch(self._number, tuple([pending.request for pending in batch]))))

    def _may_send(self) -> bool:
        return not self._under_way or (len(self._under_way) == 1 and len(self._waiting) >= WORTH_A_FRAME)

    def _probe(self, service: "_Service") -> None:
        """Send an empty batch to learn whether a service responds and has its sessions, if there are several."""
        if len(self._addresses) > 1 and service.channel is not None and not service.under_way:
            self._send(service.channel, service.under_way, [])

    def _tick(self) -> None:
        """Disconnect from unresponsive services, and fail overdue requests."""
        self._ticks += 1
        self._ticker = asyncio.get_running_loop().call_later(_TICK, self._tick)
        for service in list(self._ready.values()):
            if service.under_way and self._is_silent(service):
                service.close()
            elif self._ticks % _TICKS_PER_PROBE == 0:
                self._probe(service)
        while self._waiting and self._waiting[0].due <= self._ticks:
            _fail(self._waiting.popleft())

    def _is_silent(self, service: "_Service") -> bool:
        """Return whether to give up on the oldest batch. If no other service is ready, wait until it is overdue."""
        _, pending, sent_at = service.under_way[0]
        is_overdue = bool(pending) and pending[0].due <= self._ticks
        must_wait = bool(pending) and len(self._ready) == 1
        return is_overdue or (not must_wait and sent_at + _UNANSWERED <= asyncio.get_running_loop().time())


def _fail(pending: _Pending) -> None:
    pending.verdict.resolve(PeerUnavailable("the authentication service does not answer"))


def _result(
    verdict: Authenticated | PermittedRequest | Denied, vouchers: tuple[bytes, ...]
) -> AuthenticatedRequest | Permitted | ServiceError:
    if isinstance(verdict, Authenticated):
        return AuthenticatedRequest(verdict.proof, vouchers[verdict.voucher], verdict.account, verdict.region)
    if isinstance(verdict, PermittedRequest):
        return Permitted(verdict, vouchers[verdict.voucher])
    return ServiceError(verdict.code, verdict.message)


class _Service(ChannelHandler):
    """One connection to an authentication service, which sends a challenge and then verdicts."""

    def __init__(self, owner: AuthenticationClient, address: str) -> None:
        self.address = address
        self.channel: Channel | None = None
        self.under_way: deque[_SentBatch] = deque()
        """The batches in flight, oldest first."""
        self.can_vouch = False
        """Whether the service had a session with the modules of every region when it last responded."""
        self.challenged = asyncio.Event()
        """Set when the challenge arrives or the connection closes."""
        self.ended = asyncio.Event()
        self._owner = owner

    def opened(self, channel: Channel) -> None:
        """Store the channel."""
        self.channel = channel

    def received(self, message: Buffer) -> None:
        """Handle a challenge or verdicts; close the channel after anything else."""
        channel = self.channel
        if channel is None:
            return
        try:
            decoded = decode_at_front_end(message)
            if isinstance(decoded, Challenge):
                self._owner.answer_challenge(self, channel, decoded)
                self.challenged.set()
            else:
                self._owner.receive_verdicts(self, decoded)
        except FormatError:
            self.close()

    def closed(self) -> None:
        """Notify the owner."""
        self.close()

    def close(self) -> None:
        """Close the connection without waiting for the service, which may be unresponsive."""
        channel, self.channel = self.channel, None
        if self.ended.is_set():
            return
        self.ended.set()
        self.challenged.set()
        self._owner.lost(self)
        if channel is not None:
            channel.close()
