"""A front end's pool of security modules: batches items into frames, and retries lost frames on another module.

An item is one KMS request with its key records, and a frame is one encrypted message with a batch of items. Any module
can execute any item. Items wait in one queue. If no frame is in flight, one is sent on the next event loop iteration;
otherwise it is sent when the previous frame returns. Frames therefore grow with the load, and a lone item does not
wait. Once MIN_REQUESTS_TO_SEND_IMMEDIATELY are waiting, they are sent as a second frame in flight, so that both
processes work in parallel instead of taking turns. All frames go to one module, which keeps its caches warm, until it
cannot keep up. On a slow disk, a module mostly waits for its audit trail, so another one takes the next frame.

Modules are ranked in three tiers: those on this host, those on other hosts, and those that were recently slow or
unresponsive. A tier gets work only when the tier before it is unavailable or busy.

Slow items, such as RSA signatures, have their own queue and frames, and are spread over all idle modules. While fast
items arrive, the first half of this host's modules is reserved for those.

If a module does not respond within a second, its items go to another one. This is safe because modules keep no
per-customer state, and repositories accept a change only once. A host that vanishes does not close its connections, so
idle modules on other hosts are probed continuously.
"""

import asyncio
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from math import ceil
from typing import Final

import msgspec

from keystead.core import metrics
from keystead.core.common_metrics import Sample
from keystead.core.keys.record import KeyRecord
from keystead.core.ports import Buffer, Clock, Network, Randomness
from keystead.core.protocols.module_session.handshake import Session
from keystead.core.protocols.module_session.messages import Identify, Request, Response
from keystead.core.protocols.module_session.work import (
    MAX_ITEMS_PER_FRAME,
    RequestFrame,
    ResponseFrame,
    WorkItem,
    WorkItemResult,
    decode_response_frame,
    encode_request_frame,
    pack_requests_into_frame,
)
from keystead.errors import FormatError, KeysteadError, PeerUnavailable, Refusal, ServiceError
from keystead.identifiers import ModuleId
from keystead.primitives.digest import sha256
from keystead.transport.modules.connected_modules import ConnectedModules
from keystead.transport.modules.module_client import ModuleClient
from keystead.transport.modules.module_connection import ModuleConnection
from keystead.transport.modules.session_keeper import OperatorIdentity, TrustedDomain
from keystead.transport.replies import PendingReply
from keystead.transport.shared_memory.request_activity import RequestActivity


class PendingWorkItem(msgspec.Struct):
    """A queued or sent request that no module has answered yet."""

    item: WorkItem
    digest: bytes
    """SHA-256 of the request body. The module's response must contain the same hash."""
    voucher: bytes
    """The authentication service's encrypted session key, with which a module verifies who sent the request."""
    outcome: PendingReply[WorkItemResult]
    deadline_sweep: int
    """The run of the periodic timeout check (``_enforce_timeouts``) in which the item times out."""
    attempts: int = 0


def encode_frame(batch: Sequence[PendingWorkItem], max_bytes: int) -> tuple[bytes, int]:
    """Encode the first items of the batch, and return the frame's content and the number of items in it.

    The frame has as many items as fit into about ``max_bytes``, and at least one.
    """
    work = pack_requests_into_frame([(pending.item, pending.voucher) for pending in batch], max_bytes)
    return encode_request_frame(work), len(work.items)


def decode_batch_outcomes(batch: Sequence[PendingWorkItem], content: Buffer) -> ResponseFrame:
    """Decode a security module's results for a batch of requests.

    Raises FormatError unless there is one result per request, in order, with the hash of that request's body.
    """
    decoded = decode_response_frame(content)
    if len(decoded.outcomes) != len(batch):
        raise FormatError(f"the module returned {len(decoded.outcomes)} outcomes for {len(batch)} items")
    for pending, outcome in zip(batch, decoded.outcomes, strict=True):
        if outcome.request != pending.digest:
            raise FormatError("the module returned the outcome of another request")
    return decoded


WORK_ITEM_TIMEOUT_SECONDS: Final = 2.0
FRAME_TIMEOUT_SECONDS: Final = 1.0
"""A frame that is unanswered for this long is resent to another module."""
MIN_REQUESTS_TO_SEND_IMMEDIATELY: Final = 16
"""This many waiting items are sent immediately, even as a second frame in flight to the same module."""
MIN_QUEUED_REQUESTS_FOR_SECOND_MODULE: Final = 32
"""This many waiting items go to a second module while the first is busy.

For fewer items, one larger frame slightly later is cheaper.
"""
MAX_BATCHING_DELAY_SECONDS: Final = 0.005
"""How long a queue below that threshold waits for the frame in flight before its items go to another module."""
QUICK_FRAME_SECONDS: Final = 0.002
LONG_FRAMES_FOR_SLOW_DISK: Final = 1024
"""The disk counts as slow if none of this many frames in a row was quick.

Each frame waits for one sync, so the quickest frame shows what a sync takes, whatever the others contain. A slow
processor under full load has a quick frame only once in some hundreds.
"""
SLOW_RESPONSE_THRESHOLD_SECONDS: Final = 0.1
"""After this long in flight, a frame no longer holds up other items, and its module counts as slow."""
REMOTE_PROBE_INTERVAL_SECONDS: Final = 0.5
MIN_SLOW_MODULE_BACKOFF_SECONDS: Final = 2.0
MAX_SLOW_MODULE_BACKOFF_SECONDS: Final = 64.0
"""A slow module is chosen last for a penalty period. The period doubles if the module is slow again soon after."""
MAX_SLOW_ITEMS_PER_FRAME: Final = 16
"""A frame of RSA-4096 signatures must return well within FRAME_TIMEOUT_SECONDS."""
MAX_WORK_ITEM_ATTEMPTS: Final = 3
"""Limited so that an item that crashes modules cannot crash all of them."""
MAX_FRAME_CONTENT_BYTES: Final = 8 * 1024 * 1024
"""Half of a channel's maximum message size."""
TARGET_FRAME_CONTENT_BYTES: Final = 256 * 1024
"""Beyond this size, further items go into another frame, because a frame blocks its module for all other clients."""
_TIMEOUT_CHECK_INTERVAL_SECONDS: Final = 0.1
_TIMER_TICKS_UNTIL_REQUEST_TIMEOUT: Final = round(WORK_ITEM_TIMEOUT_SECONDS / _TIMEOUT_CHECK_INTERVAL_SECONDS) + 1


class _SlowModulePenalty(msgspec.Struct, eq=False):
    """A period during which a slow module is ranked last."""

    seconds: float
    end: float
    """In event loop time."""
    is_over: bool = False


class ModulePool(ConnectedModules):
    """Distributes items over the modules of one domain. Owned by the event loop that runs ``run``."""

    def __init__(  # noqa: PLR0913, PLR0917 - the last three are optional
        self,
        network: Network,
        addresses: Sequence[str],
        identity: OperatorIdentity,
        view: TrustedDomain,
        clock: Clock,
        randomness: Randomness,
        remote: Sequence[str] = (),
        local_index: int | None = None,
        activity: RequestActivity | None = None,
    ) -> None:
        """Set up the pool; ``run`` connects. ``remote`` lists the addresses of modules on other hosts.

        ``local_index`` selects the preferred module on this host. If it is None, one is chosen at random.
        ``activity`` is shared with the other processes of this service, if there are any.
        """
        super().__init__(network, (*addresses, *remote), identity, view, clock, randomness)
        self._waiting: deque[PendingWorkItem] = deque()
        self._waiting_slow: deque[PendingWorkItem] = deque()
        self._activity = activity or RequestActivity()
        self._busy: dict[ModuleConnection, None] = {}  # a dict, because a set would make simulations differ
        """Connections with a frame in flight. New items are held back and batched until such a frame returns."""
        self._watched: dict[ModuleConnection, None] = {}
        """Connections whose frames in flight do not hold back new items (slow or empty frames), but can time out."""
        self._preferred_remote_index = randomness.generate_bytes(1)[0]
        """Random, so that different front ends prefer different modules on other hosts."""
        self._preferred_local_index = self._preferred_remote_index if local_index is None else local_index
        self._local_count = len(dict.fromkeys(addresses))
        """Number of modules on this host. They come first in the list of modules."""
        self._penalties: dict[ModuleClient, _SlowModulePenalty] = {}
        self._tiers: tuple[tuple[ModuleClient, ...], ...] = ()
        """The modules in the order in which they get work."""
        self._unreserved: Sequence[ModuleClient] = ()
        """The modules on this host that take slow items even while fast ones arrive."""
        self._tiers_beside_slow_items: tuple[tuple[ModuleClient, ...], ...] = ()
        """Like ``_tiers``, but with the unreserved modules last in their tier."""
        self._rank_modules()
        self._sweeps = 0
        self._is_flush_scheduled = False
        self._is_frame_late = False
        self._long_frames_in_a_row = LONG_FRAMES_FOR_SLOW_DISK  # until the first quick one
        self._last_sent = 0.0
        """Event loop time at which the last frame was sent."""
        self._batch_metrics = metrics.BatchStatistics()
        self._waiting_since = 0.0
        """Event loop time at which the oldest waiting item arrived."""
        self._frame_timer: asyncio.TimerHandle | None = None
        self._sweeper: asyncio.TimerHandle | None = None
        self._became_ready = asyncio.Event()

    @property
    def session(self) -> Session:
        """The current session; raises PeerUnavailable if there is none."""
        session = self._session_keeper.session
        if session is None:
            raise PeerUnavailable("this service has no session with a security module yet")
        return session

    def collect_samples(self, region: str) -> Iterator[Sample]:
        """Yield metrics about the region's modules and the batches of requests sent to them."""
        yield from super().collect_samples(region)
        yield from self._batch_metrics.collect_samples(len(self._waiting) + len(self._waiting_slow), "modules", region)

    async def has_responsive_module(self) -> bool:
        """Return whether any connected module responds."""
        connections = [module.connection for module in self._modules]
        calls = [
            asyncio.ensure_future(connection.call(Identify()))
            for connection in connections
            if connection is not None and connection.has_session
        ]
        try:
            for response in asyncio.as_completed(calls, timeout=FRAME_TIMEOUT_SECONDS):
                with suppress(PeerUnavailable):
                    with suppress(Refusal):  # a refusal also shows that the module responds
                        await response
                    return True
        except TimeoutError:
            pass
        finally:
            for call in calls:
                call.cancel()
        return False

    async def find_responsive_modules(self) -> frozenset[ModuleId]:
        """Return the IDs of all modules that respond in time."""
        connections = [module.connection for module in self._modules]
        found = await asyncio.gather(
            *[
                _identify_module(connection)
                for connection in connections
                if connection is not None and connection.has_session
            ]
        )
        return frozenset(filter(None, found))

    async def run(self) -> None:
        """Maintain the connections and the session until cancelled, then fail waiting items with PeerUnavailable."""
        checking = asyncio.create_task(self._probe_remote_modules())
        try:
            await super().run()
        finally:
            checking.cancel()
            if self._sweeper is not None:
                self._sweeper.cancel()
                self._sweeper = None
            if self._frame_timer is not None:
                self._frame_timer.cancel()
                self._frame_timer = None
            for queue in (self._waiting, self._waiting_slow):
                while queue:
                    _fail_pending_request(queue.popleft(), "this process is stopping")

    def set_addresses(self, addresses: Sequence[str], remote: Sequence[str] = ()) -> None:
        """Replace the addresses of the security modules. Requests in flight to removed modules still complete."""
        super().set_addresses(addresses, remote)
        self._local_count = len(dict.fromkeys(addresses))
        self._penalties = {
            module: penalty for module, penalty in self._penalties.items() if module in self._modules.current
        }
        self._rank_modules()

    async def wait_until_ready(self) -> None:
        """Wait until a module is connected."""
        while not self.live_count:
            self._became_ready.clear()
            await self._became_ready.wait()

    def submit(self, item: WorkItem, voucher: bytes, digest: bytes = b"") -> PendingReply[WorkItemResult]:
        """Queue a KMS request for a security module, and return an awaitable result.

        ``voucher`` is the authentication service's encrypted session key, which the module needs to verify that the
        request was authenticated. ``digest`` is the SHA-256 of the request body, if the caller has already computed it.

        The result raises PeerUnavailable if no module responds within WORK_ITEM_TIMEOUT_SECONDS. It raises
        LimitExceededException if the request and its key records are too large, which can happen only if the keys have
        many grants.
        """
        outcome: PendingReply[WorkItemResult] = PendingReply()
        if not self._waiting and not self._waiting_slow:
            self._waiting_since = asyncio.get_running_loop().time()
        deadline_sweep = self._sweeps + _TIMER_TICKS_UNTIL_REQUEST_TIMEOUT
        queue = self._waiting_slow if item.is_slow else self._waiting
        queue.append(PendingWorkItem(item, digest or sha256(item.body), voucher, outcome, deadline_sweep))
        if not len(queue) % MIN_REQUESTS_TO_SEND_IMMEDIATELY:
            self._flush()
        elif not self._is_flush_scheduled and (item.is_slow or not self._busy or self._should_overlap_syncs()):
            self._is_flush_scheduled = True
            asyncio.get_running_loop().call_soon(self._flush)
        if self._busy and self._frame_timer is None:
            self._frame_timer = asyncio.get_running_loop().call_later(
                MAX_BATCHING_DELAY_SECONDS, self._check_batching_delay
            )
        if self._sweeper is None:
            self._sweeper = asyncio.get_running_loop().call_later(
                _TIMEOUT_CHECK_INTERVAL_SECONDS, self._enforce_timeouts
            )
        return outcome

    def broadcast_committed_metadata(self, heads: Sequence[bytes]) -> None:
        """Send newly stored key metadata to every connected module, so that it arrives before any later request."""
        content = encode_request_frame(RequestFrame((), tuple([KeyRecord(head, {}, {}) for head in heads]), ()))
        self._broadcast_frame([module.connection for module in self._modules.current], content)

    async def send_admin_request(self, request: Request) -> Response:
        """Send an administrative request to each connected module in turn, and return the first successful response.

        Raises the last module's Refusal, or PeerUnavailable.
        """
        failure: KeysteadError = PeerUnavailable("no module is connected")
        connected = [client for client in self._modules if client.connection is not None]
        # The unreserved modules come first, because a message from another region may need an RSA key validated.
        for module in sorted(connected, key=self._is_reserved):
            try:
                return await module.send_admin_request(request)
            except (PeerUnavailable, Refusal) as error:
                failure = error
        raise failure

    def on_response(self, connection: ModuleConnection, content: bytearray) -> None:
        """Deliver a security module's results to the requests in its oldest unanswered batch.

        Raises FormatError, which closes the connection, if the results do not belong to those requests.
        """
        batch, sent_at = connection.in_flight[0].batch, connection.in_flight[0].sent_at
        decoded = decode_batch_outcomes(batch, content)
        connection.in_flight.popleft()
        if batch:
            seconds = asyncio.get_running_loop().time() - sent_at
            self._batch_metrics.count_completed_batch(len(batch), seconds)
            if seconds >= QUICK_FRAME_SECONDS:
                self._long_frames_in_a_row += 1
            elif any(outcome.body for outcome in decoded.outcomes):  # other outcomes may need no audit record
                self._long_frames_in_a_row = 0
        if not connection.in_flight:
            self._busy.pop(connection, None)
        if self._waiting or self._waiting_slow:
            self._flush()
        for pending, outcome in zip(batch, decoded.outcomes, strict=True):
            pending.outcome.resolve(outcome)

    def on_connection_lost(self, connection: ModuleConnection) -> None:
        """Requeue the requests that a closed connection left unanswered, ahead of all other requests."""
        self._busy.pop(connection, None)
        self._watched.pop(connection, None)
        unanswered = [
            pending for frame in connection.in_flight for pending in frame.batch if not pending.outcome.done()
        ]
        connection.in_flight.clear()
        for pending in reversed(unanswered):
            if pending.attempts < MAX_WORK_ITEM_ATTEMPTS:
                (self._waiting_slow if pending.item.is_slow else self._waiting).appendleft(pending)
            else:
                _fail_pending_request(
                    pending, f"no outcome after {MAX_WORK_ITEM_ATTEMPTS} attempts; {connection.close_reason}"
                )
        self._flush()

    def on_connected(self) -> None:
        """Send the queued requests, now that a security module has connected."""
        self._became_ready.set()
        self._flush()

    def _flush(self) -> None:
        self._is_flush_scheduled = False
        if self._waiting_slow:
            self._flush_slow_items()
        while self._waiting and (connection := self._choose_connection()) is not None:
            self._send_batch(connection, self._waiting, MAX_ITEMS_PER_FRAME)
        self._is_frame_late = self._is_frame_late and bool(self._waiting)

    def _flush_slow_items(self) -> None:
        """Spread the slow items evenly over the idle modules that may take them."""
        queue = self._waiting_slow
        if not self._waiting and not self._activity.has_fast_requests(asyncio.get_running_loop().time()):
            # The unreserved modules come first, so that a lone fast item finds a reserved one idle.
            modules = [module for tier in self._tiers for module in sorted(tier, key=self._is_reserved)]
        elif self._can_reserve_modules():
            modules = list(self._unreserved)
        else:
            # Both kinds of items need the same modules. In one queue, neither can starve the other.
            self._waiting.extend(queue)
            queue.clear()
            return
        while queue and (idle := list(_iter_idle_connections(modules))):
            self._send_batch(idle[0], queue, min(ceil(len(queue) / len(idle)), MAX_SLOW_ITEMS_PER_FRAME))

    def _is_reserved(self, module: ModuleClient) -> bool:
        return module not in self._unreserved

    def _can_reserve_modules(self) -> bool:
        """Whether this host has a working module for fast items, and another one for slow items."""
        local = self._modules.current[: self._local_count]
        reserved = [module for module in local if self._is_reserved(module) and not self._is_penalized(module)]
        return any(map(_accepts_frames, reserved)) and any(map(_accepts_frames, self._unreserved))

    def _is_penalized(self, module: ModuleClient) -> bool:
        return module in self._penalties and not self._penalties[module].is_over

    def _should_overlap_syncs(self) -> bool:
        """Whether the disk is slow, and enough items wait to use another module meanwhile."""
        if self._long_frames_in_a_row < LONG_FRAMES_FOR_SLOW_DISK:
            return False
        # A small frame beside a large one would occupy a module for a whole sync, just before more items arrive.
        in_flight = sum(len(frame.batch) for connection in self._busy for frame in connection.in_flight)
        return len(self._waiting) >= min(in_flight, MIN_REQUESTS_TO_SEND_IMMEDIATELY)

    def _choose_connection(self) -> ModuleConnection | None:
        """Return the connection for the next batch of requests.

        Returns None if the queued requests should wait until an earlier batch is answered.
        """
        waiting = len(self._waiting)
        may_use_idle = not self._busy or self._is_frame_late or waiting >= MIN_QUEUED_REQUESTS_FOR_SECOND_MODULE
        has_slow_items = self._activity.has_slow_requests(asyncio.get_running_loop().time())
        tiers = self._tiers_beside_slow_items if has_slow_items else self._tiers
        # Only in the first tier, because a remote or slow module may take longer than the sync.
        if tiers and not has_slow_items and self._should_overlap_syncs():
            connection = next(_iter_idle_connections(tiers[0]), None)
            if connection is not None:
                return connection
        for tier in tiers:
            if may_use_idle and (connection := next(_iter_idle_connections(tier), None)) is not None:
                return connection
            if (
                waiting >= MIN_REQUESTS_TO_SEND_IMMEDIATELY
                and (connection := _find_connection_with_spare_capacity(tier)) is not None
            ):
                return connection
        return None

    def _rank_modules(self) -> None:
        """Group the modules by priority: local ones, remote ones, then recently slow ones.

        Within each group, the modules that this process prefers come first.
        """
        modules, local_count = self._modules.current, self._local_count
        ordered = [
            *_rotate_list_left(modules[:local_count], self._preferred_local_index),
            *_rotate_list_left(modules[local_count:], self._preferred_remote_index),
        ]
        penalized = [module for module in ordered if self._is_penalized(module)]
        tiers = [
            [module for module in ordered if module in group and module not in penalized]
            for group in (modules[:local_count], modules[local_count:])
        ]
        self._tiers = tuple([tuple(tier) for tier in (*tiers, penalized) if tier])
        # All processes of a host reserve the same modules, whichever they prefer.
        self._unreserved = _rotate_list_left(modules[ceil(local_count / 2) : local_count], self._preferred_local_index)
        self._tiers_beside_slow_items = tuple(
            [tuple(sorted(tier, key=self._is_reserved, reverse=True)) for tier in self._tiers]
        )

    def _lower_module_priority(self, connection: ModuleConnection) -> None:
        """Lower a slow module's priority for a while, unless it is already lowered.

        The penalty stays even if the late response then arrives, because the module may be slow again.
        """
        loop = asyncio.get_running_loop()
        now = loop.time()
        for module in self._modules.current:
            previous = self._penalties.get(module)
            if module.connection is connection and (previous is None or previous.is_over):
                is_repeated = previous is not None and now < previous.end + previous.seconds
                seconds = (
                    min(2 * previous.seconds, MAX_SLOW_MODULE_BACKOFF_SECONDS)
                    if previous and is_repeated
                    else MIN_SLOW_MODULE_BACKOFF_SECONDS
                )
                self._penalties[module] = penalty = _SlowModulePenalty(seconds, now + seconds)
                loop.call_at(penalty.end, self._restore_module_priority, penalty)
                self._rank_modules()

    def _restore_module_priority(self, penalty: _SlowModulePenalty) -> None:
        penalty.is_over = True
        self._rank_modules()

    async def _probe_remote_modules(self) -> None:
        """Send empty frames to modules on other hosts until cancelled, so that unresponsive ones time out."""
        empty_frame = encode_request_frame(RequestFrame((), (), ()))
        while True:
            await asyncio.sleep(REMOTE_PROBE_INTERVAL_SECONDS)
            connections = [module.connection for module in self._modules.current[self._local_count :]]
            self._broadcast_frame(
                [connection for connection in connections if connection is not None and connection.is_idle], empty_frame
            )

    def _broadcast_frame(self, connections: Iterable[ModuleConnection | None], content: bytes) -> None:
        """Send a frame on each connection that accepts frames, without waiting for the responses."""
        loop = asyncio.get_running_loop()
        for connection in connections:
            if connection is not None and connection.accepts_frames:
                self._watched[connection] = None
                connection.send_frame([], content, loop.time())
                if self._sweeper is None:
                    self._sweeper = loop.call_later(_TIMEOUT_CHECK_INTERVAL_SECONDS, self._enforce_timeouts)

    def _check_batching_delay(self) -> None:
        """Send the queued requests to another module if the batch in flight has exceeded the batching delay."""
        self._frame_timer = None
        if not (self._waiting and self._busy):
            return
        loop = asyncio.get_running_loop()
        left = self._last_sent + MAX_BATCHING_DELAY_SECONDS - loop.time()
        if left > 0:
            self._frame_timer = loop.call_later(left, self._check_batching_delay)
        else:
            self._is_frame_late = True
            self._flush()

    def _send_batch(self, connection: ModuleConnection, queue: deque[PendingWorkItem], max_items: int) -> None:
        """Send the oldest items of a queue in one frame."""
        batch = _take_batch(queue, max_items)
        content, fitting = encode_frame(batch, TARGET_FRAME_CONTENT_BYTES)
        if fitting < len(batch):
            queue.extendleft(reversed(batch[fitting:]))
            batch = batch[:fitting]
        if len(content) > MAX_FRAME_CONTENT_BYTES and fitting == 1:
            batch[0].outcome.resolve(_make_too_large_error())
            return
        for pending in batch:
            pending.attempts += 1
        now = asyncio.get_running_loop().time()
        if queue is self._waiting:
            self._busy[connection] = None
            self._last_sent = now
        else:
            self._watched[connection] = None
        self._activity.record_request(now, is_slow=batch[0].item.is_slow)
        self._batch_metrics.count_sent_batch(now - self._waiting_since)
        self._waiting_since = now  # of the items that are left
        connection.send_frame(batch, content, now)

    def _enforce_timeouts(self) -> None:
        """Fail overdue requests, and close the connections to unresponsive modules."""
        self._sweeps += 1
        loop = asyncio.get_running_loop()
        self._close_unresponsive(loop.time())
        for connection in self._busy | self._watched:
            for frame in connection.in_flight:
                _fail_overdue_items(frame.batch, self._sweeps)
        for queue in (self._waiting, self._waiting_slow):
            while queue and queue[0].deadline_sweep <= self._sweeps:
                _fail_pending_request(queue.popleft(), "no module answered in time")
        if self._waiting_slow:
            self._flush()  # the reservation may have ended
        is_needed = self._waiting or self._waiting_slow or self._busy or self._watched
        self._sweeper = loop.call_later(_TIMEOUT_CHECK_INTERVAL_SECONDS, self._enforce_timeouts) if is_needed else None

    def _close_unresponsive(self, now: float) -> None:
        """Close the connections to unresponsive modules, and lower the priority of slow ones.

        A module is slow after SLOW_RESPONSE_THRESHOLD_SECONDS without a response, and queued requests may then go to
        other modules. It is unresponsive after FRAME_TIMEOUT_SECONDS.
        """
        unresponsive = []
        for connection in self._busy | self._watched:
            waited = now - connection.in_flight[0].sent_at if connection.in_flight else 0.0
            has_slow_items = _has_slow_items_in_flight(connection)
            if has_slow_items:
                self._activity.record_request(now, is_slow=True)
            if waited >= SLOW_RESPONSE_THRESHOLD_SECONDS:
                # A slow item does not mean that the module is slow.
                if not has_slow_items or waited >= FRAME_TIMEOUT_SECONDS:
                    self._lower_module_priority(connection)
                self._busy.pop(connection, None)
                self._watched[connection] = None
            elif not connection.in_flight:
                self._watched.pop(connection, None)
            if waited >= FRAME_TIMEOUT_SECONDS:
                unresponsive.append(connection)
        for connection in unresponsive:  # after the loop above, so that none of them receives another's requeued items
            connection.close(PeerUnavailable("the module did not answer in time"))


async def _identify_module(connection: ModuleConnection) -> ModuleId | None:
    """Return the module's ID, or None if it does not respond in time."""
    try:
        async with asyncio.timeout(FRAME_TIMEOUT_SECONDS):
            await connection.call(Identify())
    except TimeoutError, PeerUnavailable, Refusal:
        return None
    return ModuleId(connection.greeting.result().module)


def _rotate_list_left(modules: Sequence[ModuleClient], offset: int) -> Sequence[ModuleClient]:
    """Return the modules rotated left by ``offset``."""
    start = offset % len(modules) if modules else 0
    return (*modules[start:], *modules[:start])


def _take_batch(queue: deque[PendingWorkItem], max_items: int) -> list[PendingWorkItem]:
    """Remove the oldest entries from a queue, up to ``max_items`` requests. One entry can count as several requests."""
    taken: list[PendingWorkItem] = []
    size = 0
    while queue and size < max_items:
        taken.append(queue.popleft())
        size += taken[-1].item.size
    return taken


def _accepts_frames(module: ModuleClient) -> bool:
    return module.connection is not None and module.connection.accepts_frames


def _iter_idle_connections(modules: Sequence[ModuleClient]) -> Iterator[ModuleConnection]:
    """Yield the connections that have no KMS requests in flight.

    Unanswered health probes and metadata broadcasts are ignored, unless they are overdue.
    """
    for module in modules:
        connection = module.connection
        if connection is not None and (
            connection.is_idle or (connection.accepts_frames and _has_only_recent_probes_in_flight(connection))
        ):
            yield connection


def _has_slow_items_in_flight(connection: ModuleConnection) -> bool:
    return any(frame.batch[0].item.is_slow for frame in connection.in_flight if frame.batch)


def _has_only_recent_probes_in_flight(connection: ModuleConnection) -> bool:
    now = asyncio.get_running_loop().time()
    in_flight = connection.in_flight
    return now - in_flight[0].sent_at < SLOW_RESPONSE_THRESHOLD_SECONDS and not any(frame.batch for frame in in_flight)


def _find_connection_with_spare_capacity(modules: Sequence[ModuleClient]) -> ModuleConnection | None:
    """Return a connection that can take a second batch of requests before its first is answered; None if none can.

    The first batch must have been sent less than MAX_BATCHING_DELAY_SECONDS ago, and must not have slow items.
    """
    now = asyncio.get_running_loop().time()
    for module in modules:
        connection = module.connection
        if (
            connection is not None
            and len(connection.in_flight) == 1
            and connection.accepts_frames
            and now - connection.in_flight[0].sent_at < MAX_BATCHING_DELAY_SECONDS
            and not _has_slow_items_in_flight(connection)
        ):
            return connection
    return None


def _fail_overdue_items(batch: Sequence[PendingWorkItem], sweeps: int) -> None:
    for pending in batch:
        if pending.deadline_sweep <= sweeps:
            _fail_pending_request(pending, "no module answered in time")


def _make_too_large_error() -> ServiceError:
    return ServiceError(
        "LimitExceededException",
        "The keys in this request are too large together. Name fewer keys, or lower the Limit.",
    )


def _fail_pending_request(pending: PendingWorkItem, reason: str) -> None:
    pending.outcome.resolve(PeerUnavailable(reason))
