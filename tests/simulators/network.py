"""A network in virtual time with seeded delays and broken connections, and a trace of every message."""

import asyncio
import random
from collections import deque
from collections.abc import Callable

from keystead.core.ports import Buffer, Channel, ChannelHandler, Listener
from keystead.errors import OperatorError, PeerUnavailable
from tests.simulators.loop import SimLoop
from tests.simulators.simulated_host import SimProcess

Describe = Callable[[bytes], str]


def describe_by_first_byte(message: bytes) -> str:
    """Describe a message by its first byte, which is its type in most of our protocols."""
    return f"kind-{message[0]}" if message else "empty"


class SimNetwork:
    """Connects the processes of one simulation. Its seed determines all delays and faults."""

    def __init__(self, loop: SimLoop, seed: int, describe: Describe = describe_by_first_byte) -> None:
        """Take the loop, the seed, and a function that describes messages in the trace."""
        self.loop = loop
        self.rng = random.Random(f"network/{seed}")
        self.delay = (0.00005, 0.002)
        """Minimum and maximum latency of a message, in seconds."""
        self.cut_chance = 0.0
        """How likely a message is to break its connection instead of arriving."""
        self.trace: list[str] = []
        """A line for each event: virtual time, from, to, kind, length. Never contents: some are random by standard."""
        self.describe = describe
        self.listeners: dict[str, _SimListener] = {}
        self.severed: set[frozenset[str]] = set()
        self.pairs: list[_Connection] = []
        self.hosts: dict[str, str] = {}
        """The host of each process and address. All that are not listed are on one host."""
        self._partitions: set[tuple[str, str]] = set()
        self._held: list[_Endpoint] = []
        """The recipient of each message that cannot pass yet."""
        self._changed = asyncio.Event()
        """Set when a partition ends."""

    def make_node(self, process: SimProcess) -> SimNode:
        """Return the network as this process sees it."""
        return SimNode(self, process)

    def sever(self, one: str, other: str) -> None:
        """Break the connections between two processes, and refuse new ones until ``heal``."""
        self.severed.add(frozenset((one, other)))
        self.cut(one, other)

    def heal(self, one: str, other: str) -> None:
        """Allow connections between two processes again."""
        self.severed.discard(frozenset((one, other)))

    def cut(self, one: str, other: str) -> None:
        """Break the connections between two processes, which may connect again."""
        for pair in list(self.pairs):
            if {pair.client.process.name, pair.server.process.name} == {one, other}:
                pair.cut()

    def partition(self, source: str, target: str) -> None:
        """Block traffic from one host to another until ``join``. No connection breaks and no process is notified."""
        self._partitions.add((source, target))

    def end_partition(self, source: str, target: str) -> None:
        """End a partition from one host to another, and deliver the messages that it held back."""
        self._partitions.discard((source, target))
        held, self._held = self._held, []
        for end in held:
            end.schedule_delivery()
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    def is_partitioned(self, source: str, target: str) -> bool:
        """Whether traffic is blocked from the host of one process or address to the host of another."""
        return (self.hosts.get(source, ""), self.hosts.get(target, "")) in self._partitions

    def hold(self, end: _Endpoint) -> None:
        """Deliver a message to this end when the partition has ended."""
        self._held.append(end)

    async def wait_until_reachable(self, one: str, other: str) -> None:
        """Return when messages pass between two processes or addresses, in both directions."""
        while self.is_partitioned(one, other) or self.is_partitioned(other, one):
            await self._changed.wait()

    def add_to_trace(self, source: str, target: str, kind: str, length: int) -> None:
        """Add a line to the trace."""
        self.trace.append(f"{self.loop.time():.9f} {source} {target} {kind} {length}")

    def draw_latency(self) -> float:
        """Return the delay of the next message in seconds."""
        return self.rng.uniform(*self.delay)


class SimNode:
    """Implements ``core.ports.Network`` for one process."""

    def __init__(self, network: SimNetwork, process: SimProcess) -> None:
        self._network = network
        self._process = process

    async def connect(self, address: str, handler: ChannelHandler) -> Channel:
        """Connect; like a kernel, also to a paused process. Waits while a partition is in between."""
        network = self._network
        await network.wait_until_reachable(self._process.name, address)
        await asyncio.sleep(network.draw_latency())
        listener = network.listeners.get(address)
        if listener is None or frozenset((self._process.name, listener.process.name)) in network.severed:
            network.add_to_trace(self._process.name, address, "refused", 0)
            raise PeerUnavailable(f"connection to {address} refused")
        pair = _Connection(network, _Endpoint(network, self._process), _Endpoint(network, listener.process))
        network.pairs.append(pair)
        network.add_to_trace(self._process.name, listener.process.name, "connect", 0)
        pair.server.schedule(lambda: pair.server.begin(listener.accept()))
        pair.client.begin(handler)
        return pair.client

    async def listen(self, address: str, accept: Callable[[], ChannelHandler]) -> Listener:
        """Listen at an address."""
        if address in self._network.listeners:
            raise OperatorError(f"{address} is in use", "choose another name")
        listener = _SimListener(self._network, self._process, address, accept)
        self._network.listeners[address] = listener
        self._process.add_kill_callback(listener.vanish)
        return listener


class _SimListener(Listener):
    def __init__(
        self, network: SimNetwork, process: SimProcess, address: str, accept: Callable[[], ChannelHandler]
    ) -> None:
        self.process = process
        self.accept = accept
        self._network = network
        self._address = address

    def vanish(self) -> None:
        if self._network.listeners.get(self._address) is self:
            del self._network.listeners[self._address]

    async def close(self) -> None:
        self.vanish()
        for pair in list(self._network.pairs):
            if pair.server.process is self.process:
                pair.server.close()


class _Connection:
    """A connection: two ends, and the messages on their way to each."""

    def __init__(self, network: SimNetwork, client: _Endpoint, server: _Endpoint) -> None:
        self.client = client
        self.server = server
        self._network = network
        client.pair = server.pair = self
        for end in (client, server):
            end.process.add_kill_callback(self.cut)

    def get_other_end(self, end: _Endpoint) -> _Endpoint:
        return self.server if end is self.client else self.client

    def cut(self) -> None:
        """Break the connection: messages on their way are lost, and both ends are notified."""
        if self in self._network.pairs:
            self._network.pairs.remove(self)
            self._network.add_to_trace(self.client.process.name, self.server.process.name, "cut", 0)
            for end in (self.client, self.server):
                end.lose()


class _Endpoint(Channel):
    """One end of a connection. Incoming messages queue here, and each delivery takes the oldest."""

    pair: _Connection

    def __init__(self, network: SimNetwork, process: SimProcess) -> None:
        self.process = process
        self._network = network
        self._handler: ChannelHandler | None = None
        self._inbox: deque[bytes | None] = deque()
        self._last_arrival = 0.0
        self._open = True
        self._begun = False

    def begin(self, handler: ChannelHandler) -> None:
        """Pass the end to its handler."""
        self._begun = True
        self._handler = handler
        handler.on_channel_open(self)

    def send(self, message: Buffer) -> None:
        """Send a copy, unless this end is closed or the seed breaks the connection."""
        if not self._open or not self.process.alive:
            return
        peer = self.pair.get_other_end(self)
        content = bytes(message)
        self._network.add_to_trace(self.process.name, peer.process.name, self._network.describe(content), len(content))
        if self._network.rng.random() < self._network.cut_chance:
            self.pair.cut()
        else:
            peer.enqueue(content)

    def close(self) -> None:
        """Close; messages that were sent before still arrive."""
        if self._open and self.process.alive:
            self._open = False
            if self.pair in self._network.pairs:
                self._network.pairs.remove(self.pair)
                self.pair.get_other_end(self).enqueue(None)
            self.schedule(self._end)

    def lose(self) -> None:
        """Drop the messages on their way, and notify the handler that the connection ended."""
        self._inbox.clear()
        self.enqueue(None)

    def enqueue(self, message: bytes | None) -> None:
        """Deliver a message after a delay and in order; None is the end of the connection."""
        self._inbox.append(message)
        self.schedule_delivery()

    def schedule_delivery(self) -> None:
        """Have a message delivered, unless a partition is in between."""
        if self._network.is_partitioned(self.pair.get_other_end(self).process.name, self.process.name):
            self._network.hold(self)
            return
        self._last_arrival = max(self._last_arrival, self._network.loop.time() + self._network.draw_latency())
        self.schedule(self._deliver, self._last_arrival)

    def schedule(self, call: Callable[[], None], when: float | None = None) -> None:
        """Call a function in this end's process: later if it is paused, never if it is dead."""
        loop = self._network.loop
        moment = loop.time() + self._network.draw_latency() if when is None else when
        loop.call_at(moment, call, context=self.process.context)

    def _deliver(self) -> None:
        if not self._begun:
            self.schedule(self._deliver)
        elif self._inbox and self._handler is not None:
            message = self._inbox.popleft()
            if message is None:
                self._open = False
                self._end()
            elif self._open:
                self._handler.on_channel_message(message)

    def _end(self) -> None:
        handler, self._handler = self._handler, None
        self._inbox.clear()
        if handler is not None:
            handler.on_channel_close()
