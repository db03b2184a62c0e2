"""Compares Encrypt with OpenBao's Transit engine and the floor, for few and many connections, with and without TLS."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from statistics import median
from typing import Final, NamedTuple

import psutil

from benchmarks import floor, openbao
from benchmarks.batches import SINGLE_ITEM_COMPARISON, make_keystead_body, make_openbao_body
from benchmarks.load import apply_load
from benchmarks.processor import ProcessorTime
from benchmarks.report import Figure, Options
from benchmarks.service import create_certificate, create_key, make_root_signer, run_temporary_keystead

TLS_GOAL_BY_CONNECTIONS: Final = {1: 0.7, 4: 1.0, 8: 1.4, 32: 2.0}
"""Keystead's rate as a multiple of OpenBao's."""
DISTINCT_REQUEST_COUNT: Final = 2_000
KEYSTEAD, OPENBAO, FLOOR = "Keystead", "OpenBao", "floor"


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
    """Return the rate, latency and CPU time of the three servers, whose loads alternate."""
    return [figure for tls in (False, True) for figure in _compare_servers(options, tls=tls)]


def _compare_servers(options: Options, *, tls: bool) -> Iterator[Figure]:
    plaintexts = replace(SINGLE_ITEM_COMPARISON, distinct_requests=DISTINCT_REQUEST_COUNT).make_plaintexts()
    with (
        create_certificate() as files,
        run_temporary_keystead(certificate=files if tls else ()) as service,
        openbao.run_server(tls=tls) as (openbao_port, openbao_process),
        floor.run_server(files if tls else ()) as (floor_port, floor_processes),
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
                FLOOR: Server(floor_port, requests, floor_processes),
            }
            rounds = [
                {name: _run_load(server, connections, options.seconds, tls=tls) for name, server in servers.items()}
                for _ in range(options.rounds)
            ]
            yield from _make_figures(rounds, connections, tls=tls)


def _run_load(server: Server, connections: int, seconds: float, *, tls: bool) -> Result:
    processor = ProcessorTime({str(process.pid): process for process in server.processes})
    load = apply_load(server.port, server.requests, seconds, connections, tls=tls)
    return Result(load.rate, load.p50, load.p99, sum(processor.read_microseconds().values()) / load.requests)


def _make_figures(rounds: Sequence[Mapping[str, Result]], connections: int, *, tls: bool) -> Iterator[Figure]:
    """Yield the medians of all rounds. Each rate has its ratio to OpenBao's rate in the same round."""
    for server in (KEYSTEAD, OPENBAO, FLOOR):
        name = f"{connections} at once{', TLS' if tls else ''}, {server}"
        rate, p50_ms, p99_ms, cpu_microseconds = map(median, zip(*[results[server] for results in rounds], strict=True))
        ratio = median(results[server].rate / results[OPENBAO].rate for results in rounds)
        goal = f"{TLS_GOAL_BY_CONNECTIONS[connections]} times OpenBao" if tls and server == KEYSTEAD else ""
        yield Figure(name=name, value=rate, unit="req/s", ratio=ratio, goal=goal)
        yield Figure(name=f"{name}, p50", value=p50_ms, unit="ms")
        yield Figure(name=f"{name}, p99", value=p99_ms, unit="ms")
        yield Figure(name=f"{name}, all processes", value=cpu_microseconds, unit="us/request")
