"""Processes tell each other how busy they are, and leave connections to those with less to do."""

import asyncio
import socket
from collections.abc import Awaitable, Callable, Sequence

from keystead.host.system import HostClock
from keystead.transport.http.messages import HttpRequest, HttpResponse, Responder, encode_response_head
from keystead.transport.http.server import HttpServer
from keystead.transport.shared_memory.load_balancer import (
    MAX_REPORT_AGE_SECONDS,
    MEASUREMENT_INTERVAL_SECONDS,
    LoadBalancer,
    ProcessLoadTable,
)
from tests.simulators.loop import simulate
from tests.simulators.simulated_host import SimClock

REQUEST = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"


class Member:
    """One of several processes, with the connections and the demand that a test gives it."""

    def __init__(self, loads: ProcessLoadTable, number: int, clock: SimClock, demand: float, connections: int) -> None:
        self.can_serve = True
        self.connections = connections
        self.balance = LoadBalancer(loads, number, clock, lambda: clock.monotonic() * demand)
        self.balance.count_connections = lambda: self.connections
        self.running = asyncio.create_task(self.balance.run(self._can_serve))

    async def _can_serve(self) -> bool:
        return self.can_serve


def run_with_members(story: Callable[[Sequence[Member]], Awaitable[None]], *loads: tuple[float, int]) -> None:
    """Tell a story of processes, of each of which the demand and the number of connections are given."""

    async def told() -> None:
        clock, shared = SimClock(asyncio.get_running_loop()), ProcessLoadTable(len(loads))  # type: ignore[arg-type]
        members = [Member(shared, number, clock, *load) for number, load in enumerate(loads, start=1)]
        await asyncio.sleep(10 * MEASUREMENT_INTERVAL_SECONDS)
        await story(members)
        for member in members:
            member.running.cancel()

    simulate(told, 1)


def test_each_process_knows_the_load_of_the_others() -> None:
    """A new connection counts at once, and demand after a moment."""

    async def story(members: Sequence[Member]) -> None:
        one, other = members
        assert one.balance.compute_accept_delay() == 0.002
        other.connections += 2
        other.balance.publish_connection_count()
        assert one.balance.compute_accept_delay() == 0

    run_with_members(story, (0.5, 3), (0.5, 1))


def test_an_overloaded_process_sheds_connections_while_another_has_capacity() -> None:
    """As many as it has too many, and after a response."""

    async def story(members: Sequence[Member]) -> None:
        full, spare = members
        assert [full.balance.shed_connection() for _ in range(9)] == [True] * 4 + [False] * 5
        assert not spare.balance.shed_connection()

    run_with_members(story, (1.0, 8), (0.0, 0))


def test_an_exited_or_unready_process_does_not_count() -> None:
    """Others take its clients without hesitation."""

    async def story(members: Sequence[Member]) -> None:
        one, other = members
        assert one.balance.compute_accept_delay() == 0.005
        other.can_serve = False
        await asyncio.sleep(8 * MEASUREMENT_INTERVAL_SECONDS)
        assert (one.balance.compute_accept_delay(), other.balance.compute_accept_delay()) == (0, None)
        other.can_serve = True
        await asyncio.sleep(8 * MEASUREMENT_INTERVAL_SECONDS)
        assert one.balance.compute_accept_delay() == 0.005
        other.running.cancel()
        await asyncio.sleep(MAX_REPORT_AGE_SECONDS + MEASUREMENT_INTERVAL_SECONDS)
        assert one.balance.compute_accept_delay() == 0

    run_with_members(story, (0.5, 9), (0.5, 0))


def test_servers_on_one_socket_get_the_same_number_of_clients() -> None:
    """Real ones, each with an event loop's own turns. A client whose connection ends comes back."""

    async def main() -> None:
        def answer(_: HttpRequest, client: Responder) -> None:
            client.respond(HttpResponse(encode_response_head(200, {}), b"ab"))

        listener = socket.create_server(("127.0.0.1", 0))
        loads, clock = ProcessLoadTable(2), HostClock()
        balances = [LoadBalancer(loads, number, clock, lambda: 0.0) for number in (1, 2)]
        servers = [HttpServer(answer, clock, balancer=balance) for balance in balances]
        serving = [asyncio.create_task(server.serve(listener.dup())) for server in servers]

        async def can_serve() -> bool:
            return True

        looking = [asyncio.create_task(balance.run(can_serve)) for balance in balances]
        clients = []
        for _ in range(12):
            reader, writer = await asyncio.open_connection(*listener.getsockname())
            writer.write(REQUEST)
            assert (await reader.readuntil(b"ab")).startswith(b"HTTP/1.1 200 ")
            clients.append(writer)
        assert [balance.count_connections() for balance in balances] == [6, 6]
        for writer in clients:
            writer.close()
        for task in looking:
            task.cancel()
        for server in servers:
            server.stop()
        await asyncio.gather(*serving)
        listener.close()

    asyncio.run(main())
