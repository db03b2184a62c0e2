"""A front end's pool of security modules: batches items into frames, and retries lost frames on another module.

An item is one KMS request with its key records, and any module can execute any item. Items wait in one queue. If no
frame is in flight, one is sent on the next event loop iteration; otherwise it is sent when the previous frame returns.
Frames therefore grow with the load, and a lone item does not wait. Once PIPELINE_THRESHOLD_ITEMS are waiting, they are
sent as a second frame in flight, so that both processes work in parallel instead of taking turns. All frames go to one
module, which keeps its caches warm, until it cannot keep up.

Modules are ranked in three tiers: those on this host, those on other hosts, and those that were recently slow or
unresponsive. A tier gets work only when the tier before it is unavailable or busy.

If a module does not respond within a second, its items go to another one. This is safe because modules keep no
per-customer state, and repositories accept a change only once. A host that vanishes does not close its connections, so
idle modules on other hosts are probed continuously.
"""

import asyncio
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Final

import msgspec

from keystead.core import metrics
from keystead.core.keys.record import KeyRecord
from keystead.core.ports import Buffer, Clock, Network, Randomness
from keystead.core.protocols.module_session.handshake import Session
from keystead.core.protocols.module_session.messages import Answer, Identify, Request
from keystead.core.protocols.module_session.work import (
    MAX_ITEMS,
    Item,
    Outcome,
    Outcomes,
    Work,
    decode_outcomes,
    encode_work,
    pack_work,
)
from keystead.errors import FormatError, KeysteadError, PeerUnavailable, Refusal, ServiceError
from keystead.identifiers import ModuleId
from keystead.primitives.digest import sha256
from keystead.transport.connected_modules import ConnectedModules
from keystead.transport.module_client import ModuleClient
from keystead.transport.module_connection import ModuleConnection
from keystead.transport.replies import PendingReply
from keystead.transport.session_keeper import DomainView, OperatorIdentity


class PendingItem(msgspec.Struct):
    """An item that has no outcome yet."""

    item: Item
    digest: bytes
    """SHA-256 of the item's body, which its outcome must repeat."""
    voucher: bytes
    """The operator key token under which the item's proof was made."""
    outcome: PendingReply[Outcome]
    due: int
    """The number of the sweep at which the item times out."""
    attempts: int = 0


def encode(batch: Sequence[PendingItem], most: int) -> tuple[bytes, int]:
    """Encode the first items of the batch, and return the frame's content and the number of items in it.

    The frame has as many items as fit into about ``max_bytes``, and at least one.
    """
    work = pack_work([(pending.item, pending.voucher) for pending in batch], most)
    return encode_work(work), len(work.items)


def outcomes_for(batch: Sequence[PendingItem], content: Buffer) -> Outcomes:
    """Decode the outcomes in a response frame; raises FormatError unless each matches its item."""
    decoded = decode_outcomes(content)
    if len(decoded.outcomes) != len(batch):
        raise FormatError(f"the module returned {len(decoded.outcomes)} outcomes for {len(batch)} items")
    for pending, outcome in zip(batch, decoded.outcomes, strict=True):
        if outcome.request != pending.digest:
            raise FormatError("the module returned the outcome of another request")
    return decoded


DEADLINE: Final = 2.0
UNANSWERED: Final = 1.0
"""A frame that is unanswered for this long is resent to another module."""
WORTH_A_FRAME: Final = 16
"""This many waiting items are sent immediately, even as a second frame in flight to the same module."""
SHARED: Final = 32
"""This many waiting items go to a second module while the first is busy.

For fewer items, one larger frame slightly later is cheaper.
"""
FRAME_WAIT: Final = 0.005
"""How long fewer items than that wait for the frame in flight before they go to another module."""
LATE: Final = 0.1
"""After this long in flight, a frame no longer holds up other items, and its module counts as slow."""
CHECK_INTERVAL: Final = 0.5
FIRST_PENALTY: Final = 2.0
LONGEST_PENALTY: Final = 64.0
"""A slow module is ranked last for a penalty period, which doubles each time that it is soon slow again."""
MAX_ATTEMPTS: Final = 3
"""Limited so that an item that crashes modules cannot crash all of them."""
MAX_CONTENT: Final = 8 * 1024 * 1024
"""Half of a channel's maximum message size."""
ENOUGH_CONTENT: Final = 256 * 1024
"""Beyond this size, further items go into another frame, because a frame blocks its module for all other clients."""
_SWEEP: Final = 0.1
_SWEEPS: Final = round(DEADLINE / _SWEEP) + 1


class _Penalty(msgspec.Struct, eq=False):
    """A period during which a slow module is ranked last."""

    seconds: float
    end: float
    """In event loop time."""
    is_over: bool = False


class ModulePool(ConnectedModules):
    """Distributes items over the modules of one domain. Owned by the event loop that runs ``run``."""

    def __init__(
        self,
        network: Network,
        addresses: Sequence[str],
        identity: OperatorIdentity,
        view: DomainView,
        clock: Clock,
        randomness: Randomness,
        remote: Sequence[str] = (),
        own: int | None = None,
    ) -> None:
        """Set up the pool; ``run`` connects. ``remote`` lists the addresses of modules on other hosts.

        ``local_index`` selects the preferred module on this host. If it is None, one is chosen at random.
        """
        super().__init__(network, (*addresses, *remote), identity, view, clock, randomness)
        self._waiting: deque[PendingItem] = deque()
        self._busy: dict[ModuleConnection, None] = {}  # a dict, because a set would make simulations differ
        """Connections with frames in flight that further items wait for."""
        self._watched: dict[ModuleConnection, None] = {}
        """Connections with frames in flight that no item waits for: slow frames, and frames without items."""
        self._preferred = randomness.token(1)[0]
        """Random, so that different front ends prefer different modules on other hosts."""
        self._own = self._preferred if own is None else own
        self._near = len(dict.fromkeys(addresses))
        """Number of modules on this host. They come first in the list of modules."""
        self._penalties: dict[ModuleClient, _Penalty] = {}
        self._tiers: tuple[tuple[ModuleClient, ...], ...] = ()
        """The modules in the order in which they get work."""
        self._rank()
        self._sweeps = 0
        self._flush_is_due = False
        self._is_frame_late = False
        self._last_sent = 0.0
        """Event loop time at which the last frame was sent."""
        self._batches = metrics.Batches()
        self._waiting_since = 0.0
        """Event loop time at which the oldest waiting item arrived."""
        self._frame_timer: asyncio.TimerHandle | None = None
        self._sweeper: asyncio.TimerHandle | None = None
        self._became_ready = asyncio.Event()

    @property
    def session(self) -> Session:
        """The current session; raises PeerUnavailable if there is none."""
        session = self._keeper.session
        if session is None:
            raise PeerUnavailable("no module has granted a session yet")
        return session

    def samples(self, region: str) -> Iterator[metrics.Sample]:
        """Return the metric samples about the region's modules and batches."""
        yield from super().samples(region)
        yield from self._batches.samples(len(self._waiting), "modules", region)

    async def answers(self) -> bool:
        """Return whether any connected module responds."""
        connections = [module.connection for module in self._modules]
        asked = [
            asyncio.ensure_future(connection.call(Identify()))
            for connection in connections
            if connection is not None and connection.attached
        ]
        try:
            for answer in asyncio.as_completed(asked, timeout=UNANSWERED):
                with suppress(PeerUnavailable):
                    with suppress(Refusal):  # a refusal also shows that the module responds
                        await answer
                    return True
        except TimeoutError:
            pass
        finally:
            for one in asked:
                one.cancel()
        return False

    async def answering(self) -> frozenset[ModuleId]:
        """Return the IDs of all modules that respond in time."""
        connections = [module.connection for module in self._modules]
        found = await asyncio.gather(*[_identified(one) for one in connections if one is not None and one.attached])
        return frozenset(filter(None, found))

    async def run(self) -> None:
        """Maintain the connections and the session until cancelled, then fail waiting items with PeerUnavailable."""
        checking = asyncio.create_task(self._check_remote())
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
            for pending in self._waiting:
                _fail(pending, "this process is stopping")
            self._waiting.clear()

    def use(self, addresses: Sequence[str], remote: Sequence[str] = ()) -> None:
        """Replace the addresses. Frames in flight to removed modules still complete."""
        super().use(addresses, remote)
        self._near = len(dict.fromkeys(addresses))
        self._penalties = {module: one for module, one in self._penalties.items() if module in self._modules.now}
        self._rank()

    async def ready(self) -> None:
        """Wait until a module is connected."""
        while not self.live:
            self._became_ready.clear()
            await self._became_ready.wait()

    def submit(self, item: Item, voucher: bytes, digest: bytes = b"") -> PendingReply[Outcome]:
        """Queue an item for a module, and return its outcome, which must be awaited.

        ``voucher`` is the operator key token under which the item's proof was made. ``digest`` is the SHA-256 of the
        item's body, if the caller has already computed it.

        Awaiting raises PeerUnavailable if no module responds within ITEM_TIMEOUT_SECONDS, and LimitExceededException if
        the item is too large, which can happen only if its keys have many grants.
        """
        outcome: PendingReply[Outcome] = PendingReply()
        if not self._waiting:
            self._waiting_since = asyncio.get_running_loop().time()
        self._waiting.append(PendingItem(item, digest or sha256(item.body), voucher, outcome, self._sweeps + _SWEEPS))
        if not len(self._waiting) % WORTH_A_FRAME:
            self._flush()
        elif not self._flush_is_due and not self._busy:
            self._flush_is_due = True
            asyncio.get_running_loop().call_soon(self._flush)
        if self._busy and self._frame_timer is None:
            self._frame_timer = asyncio.get_running_loop().call_later(FRAME_WAIT, self._check_frame)
        if self._sweeper is None:
            self._sweeper = asyncio.get_running_loop().call_later(_SWEEP, self._sweep)
        return outcome

    def announce(self, heads: Sequence[bytes]) -> None:
        """Send written metadata records to every connected module, ahead of any later item."""
        content = encode_work(Work((), tuple([KeyRecord(head, {}, {}) for head in heads]), ()))
        self._send_without_items([module.connection for module in self._modules.now], content)

    async def control(self, request: Request) -> Answer:
        """Try a control call on each connected module in turn, and return the first response.

        Raises the last module's Refusal, or PeerUnavailable.
        """
        failure: KeysteadError = PeerUnavailable("no module is connected")
        for module in [one for one in self._modules if one.connection is not None]:
            try:
                return await module.control(request)
            except (PeerUnavailable, Refusal) as error:
                failure = error
        raise failure

    def responded(self, connection: ModuleConnection, content: bytearray) -> None:
        """Resolve the items of a frame; raises FormatError, which closes the connection, if an outcome is wrong."""
        batch, sent_at = connection.under_way[0]
        decoded = outcomes_for(batch, content)
        connection.under_way.popleft()
        if batch:
            self._batches.count_answered(len(batch), asyncio.get_running_loop().time() - sent_at)
        if not connection.under_way:
            self._busy.pop(connection, None)
        if self._waiting:
            self._flush()
        for pending, outcome in zip(batch, decoded.outcomes, strict=True):
            pending.outcome.resolve(outcome)

    def lost(self, connection: ModuleConnection) -> None:
        """Put a closed connection's items in flight back at the front of the queue."""
        self._busy.pop(connection, None)
        self._watched.pop(connection, None)
        asked = [pending for frame in connection.under_way for pending in frame.batch if not pending.outcome.done()]
        connection.under_way.clear()
        for pending in reversed(asked):
            if pending.attempts < MAX_ATTEMPTS:
                self._waiting.appendleft(pending)
            else:
                _fail(pending, f"no outcome after {MAX_ATTEMPTS} attempts; {connection.why_ended}")
        self._flush()

    def usable(self) -> None:
        """Send waiting items over a new connection."""
        self._became_ready.set()
        self._flush()

    def _flush(self) -> None:
        self._flush_is_due = False
        while self._waiting and (connection := self._next()) is not None:
            self._send_batch(connection, self._next_batch())
        self._is_frame_late = self._is_frame_late and bool(self._waiting)

    def _next(self) -> ModuleConnection | None:
        """Return the connection for the next frame; None if the items should wait for the frame in flight."""
        waiting = len(self._waiting)
        may_use_idle = not self._busy or self._is_frame_late or waiting >= SHARED
        for tier in self._tiers:
            if may_use_idle and (connection := _idle(tier)) is not None:
                return connection
            if waiting >= WORTH_A_FRAME and (connection := _pipelined(tier)) is not None:
                return connection
        return None

    def _rank(self) -> None:
        """Sort the modules into tiers, each beginning with the preferred module."""
        modules, near = self._modules.now, self._near
        ordered = [*_rotated(modules[:near], self._own), *_rotated(modules[near:], self._preferred)]
        last = [module for module in ordered if module in self._penalties and not self._penalties[module].is_over]
        tiers = [
            [module for module in ordered if module in place and module not in last]
            for place in (modules[:near], modules[near:])
        ]
        self._tiers = tuple([tuple(tier) for tier in (*tiers, last) if tier])

    def _penalize(self, connection: ModuleConnection) -> None:
        """Rank a slow module last for a while, unless it already is. Even if it responds soon, it may be slow again."""
        loop = asyncio.get_running_loop()
        now = loop.time()
        for module in self._modules.now:
            before = self._penalties.get(module)
            if module.connection is connection and (before is None or before.is_over):
                is_repeated = before is not None and now < before.end + before.seconds
                seconds = min(2 * before.seconds, LONGEST_PENALTY) if before and is_repeated else FIRST_PENALTY
                self._penalties[module] = penalty = _Penalty(seconds, now + seconds)
                loop.call_at(penalty.end, self._end_penalty, penalty)
                self._rank()

    def _end_penalty(self, penalty: _Penalty) -> None:
        penalty.is_over = True
        self._rank()

    async def _check_remote(self) -> None:
        """Send empty frames to modules on other hosts until cancelled, so that ``_sweep`` detects unresponsive ones."""
        nothing = encode_work(Work((), (), ()))
        while True:
            await asyncio.sleep(CHECK_INTERVAL)
            connections = [module.connection for module in self._modules.now[self._near :]]
            self._send_without_items([one for one in connections if one is not None and one.idle], nothing)

    def _send_without_items(self, connections: Iterable[ModuleConnection | None], content: bytes) -> None:
        """Send a frame on each connection that accepts frames, without waiting for the responses."""
        loop = asyncio.get_running_loop()
        for connection in connections:
            if connection is not None and connection.open:
                self._watched[connection] = None
                connection.send_frame([], content, loop.time())
                if self._sweeper is None:
                    self._sweeper = loop.call_later(_SWEEP, self._sweep)

    def _check_frame(self) -> None:
        """Allow waiting items to go to another module once the frame in flight has taken too long."""
        self._frame_timer = None
        if not (self._waiting and self._busy):
            return
        loop = asyncio.get_running_loop()
        left = self._last_sent + FRAME_WAIT - loop.time()
        if left > 0:
            self._frame_timer = loop.call_later(left, self._check_frame)
        else:
            self._is_frame_late = True
            self._flush()

    def _next_batch(self) -> list[PendingItem]:
        """Take the oldest items until they add up to MAX_ITEMS requests, so large batches travel separately."""
        waiting, taken, size = self._waiting, list[PendingItem](), 0
        while waiting and size < MAX_ITEMS:
            taken.append(waiting.popleft())
            size += taken[-1].item.size
        return taken

    def _send_batch(self, connection: ModuleConnection, batch: list[PendingItem]) -> None:
        content, fitting = encode(batch, ENOUGH_CONTENT)
        if fitting < len(batch):
            self._waiting.extendleft(reversed(batch[fitting:]))
            batch = batch[:fitting]
        if len(content) > MAX_CONTENT and fitting == 1:
            batch[0].outcome.resolve(_too_large())
            return
        for pending in batch:
            pending.attempts += 1
        self._busy[connection] = None
        self._last_sent = asyncio.get_running_loop().time()
        self._batches.count_sent(self._last_sent - self._waiting_since)
        self._waiting_since = self._last_sent  # of the items that are left
        connection.send_frame(batch, content, self._last_sent)

    def _sweep(self) -> None:
        """Fail overdue items, and close the connections to unresponsive modules."""
        self._sweeps += 1
        loop = asyncio.get_running_loop()
        self._close_silent(loop.time())
        for connection in self._busy | self._watched:
            for frame in connection.under_way:
                _fail_overdue(frame.batch, self._sweeps)
        while self._waiting and self._waiting[0].due <= self._sweeps:
            _fail(self._waiting.popleft(), "no module answered in time")
        is_needed = self._waiting or self._busy or self._watched
        self._sweeper = loop.call_later(_SWEEP, self._sweep) if is_needed else None

    def _close_silent(self, now: float) -> None:
        """Close connections whose frame has timed out, and stop items from waiting for slow frames."""
        silent = []
        for connection in self._busy | self._watched:
            waited = now - connection.under_way[0].sent_at if connection.under_way else 0.0
            if waited >= LATE:
                self._penalize(connection)
                self._busy.pop(connection, None)
                self._watched[connection] = None
            elif not connection.under_way:
                self._watched.pop(connection, None)
            if waited >= UNANSWERED:
                silent.append(connection)
        for connection in silent:  # after the loop above, so that none of them receives another's requeued items
            connection.close(PeerUnavailable("the module did not answer in time"))


async def _identified(connection: ModuleConnection) -> ModuleId | None:
    """Return the module's ID, or None if it does not respond in time."""
    try:
        async with asyncio.timeout(UNANSWERED):
            await connection.call(Identify())
    except (TimeoutError, PeerUnavailable, Refusal):
        return None
    return ModuleId(connection.greeting.result().module)


def _rotated(modules: Sequence[ModuleClient], places: int) -> Sequence[ModuleClient]:
    """Return the modules rotated left by ``offset``."""
    start = places % len(modules) if modules else 0
    return (*modules[start:], *modules[:start])


def _idle(modules: Sequence[ModuleClient]) -> ModuleConnection | None:
    """Return the first connection that is idle, ignoring recently sent frames without items."""
    for module in modules:
        connection = module.connection
        if connection is not None and (connection.idle or (connection.open and _is_only_told(connection))):
            return connection
    return None


def _is_only_told(connection: ModuleConnection) -> bool:
    now = asyncio.get_running_loop().time()
    under_way = connection.under_way
    return now - under_way[0].sent_at < LATE and not any(frame.batch for frame in under_way)


def _pipelined(modules: Sequence[ModuleClient]) -> ModuleConnection | None:
    """Return the first connection that has exactly one frame in flight, sent recently."""
    now = asyncio.get_running_loop().time()
    for module in modules:
        connection = module.connection
        if (
            connection is not None
            and len(connection.under_way) == 1
            and connection.open
            and now - connection.under_way[0].sent_at < FRAME_WAIT
        ):
            return connection
    return None


def _fail_overdue(batch: Sequence[PendingItem], sweeps: int) -> None:
    for pending in batch:
        if pending.due <= sweeps:
            _fail(pending, "no module answered in time")


def _too_large() -> ServiceError:
    return ServiceError(
        "LimitExceededException", "The keys in this request have too many grants to be processed in one request."
    )


def _fail(pending: PendingItem, why: str) -> None:
    pending.outcome.resolve(PeerUnavailable(why))
