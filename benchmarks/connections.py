"""Compares Encrypt with OpenBao's Transit engine under TLS, for few and many connections."""

import socket
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from statistics import median
from typing import Final, NamedTuple

import psutil

from benchmarks import openbao
from benchmarks.batches import SINGLE_ITEM_COMPARISON, make_keystead_body, make_openbao_body
from benchmarks.client import make_unverified_tls_context
from benchmarks.load import apply_load
from benchmarks.processor import ProcessorTime
from benchmarks.report import Figure, Options
from benchmarks.service import create_certificate, create_key, make_root_signer, run_temporary_keystead

TLS_GOAL_BY_CONNECTIONS: Final = {1: 0.7, 4: 1.0, 8: 1.4, 32: 2.0}
"""Keystead's rate as a multiple of OpenBao's."""
DISTINCT_REQUEST_COUNT: Final = 2_000
KEYSTEAD, OPENBAO = "Keystead", "OpenBao"
_HANDSHAKE_COUNT: Final = 100


class Server(NamedTuple):
    """A running server, and the requests to send to it."""

    port: int
    requests: Sequence[bytes]
    processes: Sequence[psutil.Process]


class Result(NamedTuple):
    """The result of one load."""

    rate: float
    p50_ms: float
    p99_ms: float
    cpu_microseconds: float
    """For each request, in all of the server's processes."""


def measure(options: Options) -> list[Figure]:
    """Return the rate, latency and CPU time of both servers, whose loads alternate, and the cost of a handshake."""
    plaintexts = replace(SINGLE_ITEM_COMPARISON, distinct_requests=DISTINCT_REQUEST_COUNT).make_plaintexts()
    figures: list[Figure] = []
    with (
        create_certificate() as files,
        run_temporary_keystead(certificate=files) as service,
        openbao.run_server(tls=True) as (openbao_port, openbao_process),
    ):
        signer = make_root_signer(service)
        key = create_key(signer)
        processes = psutil.Process(service.process.pid).children(recursive=True)
        path = f"transit/encrypt/{openbao.KEY}"
        openbao_requests = [openbao.build_request(openbao_port, path, make_openbao_body(items)) for items in plaintexts]
        for connections in TLS_GOAL_BY_CONNECTIONS:
            # Signed again each time, because signatures expire.
            requests = signer.sign_requests(
                SINGLE_ITEM_COMPARISON.target, [make_keystead_body(key, items) for items in plaintexts]
            )
            servers = {
                KEYSTEAD: Server(signer.port, requests, processes),
                OPENBAO: Server(openbao_port, openbao_requests, [openbao_process]),
            }
            rounds = [
                {name: _run_load(server, connections, options.seconds) for name, server in servers.items()}
                for _ in range(options.rounds)
            ]
            figures += _make_figures(rounds, connections)
        costs = [{name: _measure_handshake(server) for name, server in servers.items()} for _ in range(options.rounds)]
    for name in servers:
        value, ratio = median(cost[name] for cost in costs), median(cost[name] / cost[OPENBAO] for cost in costs)
        figures.append(Figure(name=f"handshake, {name}", value=value, unit="ms of CPU", ratio=ratio))
    return figures


def _measure_handshake(server: Server) -> float:
    """Return the server's milliseconds for a connection without a request, with the host's own key exchange."""
    tls = make_unverified_tls_context()
    processor = ProcessorTime({str(process.pid): process for process in server.processes})
    for _ in range(_HANDSHAKE_COUNT):
        with tls.wrap_socket(socket.create_connection(("127.0.0.1", server.port))) as connection:
            connection.unwrap()
    return sum(processor.read_microseconds().values()) / _HANDSHAKE_COUNT / 1000


def _run_load(server: Server, connections: int, seconds: float) -> Result:
    processor = ProcessorTime({str(process.pid): process for process in server.processes})
    load = apply_load(server.port, server.requests, seconds, connections, tls=True, on_start=processor.restart)
    return Result(load.rate, load.p50, load.p99, sum(processor.read_microseconds().values()) / load.requests)


def _make_figures(rounds: Sequence[Mapping[str, Result]], connections: int) -> Iterator[Figure]:
    """Yield the medians of all rounds. Each rate has its ratio to OpenBao's rate in the same round."""
    for server in (KEYSTEAD, OPENBAO):
        name = f"{connections} at once, {server}"
        rate, p50_ms, p99_ms, cpu_microseconds = map(median, zip(*[results[server] for results in rounds], strict=True))
        ratio = median(results[server].rate / results[OPENBAO].rate for results in rounds)
        goal = f"{TLS_GOAL_BY_CONNECTIONS[connections]} times OpenBao" if server == KEYSTEAD else ""
        yield Figure(name=name, value=rate, unit="req/s", ratio=ratio, goal=goal)
        yield Figure(name=f"{name}, p50", value=p50_ms, unit="ms")
        yield Figure(name=f"{name}, p99", value=p99_ms, unit="ms")
        yield Figure(name=f"{name}, all processes", value=cpu_microseconds, unit="us/request")
