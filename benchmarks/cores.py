"""Compares Encrypt with OpenBao's Transit engine on increasing numbers of CPU cores."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

import psutil

from benchmarks import openbao
from benchmarks.batches import SINGLE_ITEM_COMPARISON, make_keystead_body, make_openbao_body
from benchmarks.load import apply_load
from benchmarks.processor import ProcessorTime
from benchmarks.report import Figure, Options
from benchmarks.service import create_certificate, create_key, make_root_signer, run_temporary_keystead
from benchmarks.small_cores import Cores, choose_cores, limit_to_cores

CORE_COUNTS: Final = (2, 4, 8, 16)
CONNECTIONS_PER_CORE: Final = 16
FEW_CONNECTIONS_PER_CORE: Final = 2
"""So few that hardly any requests share a frame."""
GOAL: Final = "at most half of OpenBao's"
_PROCESS_KINDS: Final = {"cryptography": "front end", "authentication": "authentication service", "module": "module"}
"""The processes on a request's path, by the names of their configuration files."""


class Result(NamedTuple):
    """The result of one load of a server."""

    rate: float
    spent: float
    """Microseconds of processor time for each request."""
    p99: float
    """Milliseconds."""
    busiest: Mapping[str, float]
    """Percentage of its core that the busiest process of each kind used."""


def measure(options: Options) -> list[Figure]:
    """Return rates and processor time of both servers, in turn, with and without TLS."""
    return [
        figure
        for number in CORE_COUNTS
        for tls in (False, True)
        for figure in _measure_on_cores(choose_cores(number), options, tls=tls)
    ]


def _measure_on_cores(cores: Cores, options: Options, *, tls: bool) -> Iterator[Figure]:
    """Yield the medians on these cores."""
    our_results, their_results, with_few = list[Result](), list[Result](), list[Result]()
    with (
        create_certificate() as files,
        run_temporary_keystead("--cores", str(cores.number), certificate=files if tls else ()) as service,
        openbao.run_server(tls=tls, cores=cores.number) as (port, process),
    ):
        request_signer = make_root_signer(service)
        key, plaintexts = create_key(request_signer), SINGLE_ITEM_COMPARISON.make_plaintexts()
        their_requests = [
            openbao.build_request(port, f"transit/encrypt/{openbao.KEY}", make_openbao_body(items))
            for items in plaintexts
        ]
        family = psutil.Process(service.process.pid).children(recursive=True)
        with limit_to_cores(cores, family), limit_to_cores(cores, [process]):
            for _ in range(options.rounds):
                their_results.append(
                    _run_load(cores, CONNECTIONS_PER_CORE, port, their_requests, options, [process], tls=tls)
                )
                our_requests = request_signer.sign_requests(
                    SINGLE_ITEM_COMPARISON.target, [make_keystead_body(key, items) for items in plaintexts]
                )
                our_results.append(
                    _run_load(cores, CONNECTIONS_PER_CORE, request_signer.port, our_requests, options, family, tls=tls)
                )
                with_few.append(
                    _run_load(
                        cores, FEW_CONNECTIONS_PER_CORE, request_signer.port, our_requests, options, family, tls=tls
                    )
                )
    size = "" if cores.size == 1 else f" of {cores.size:.0%}"
    on = f"{cores.number} cores{size}{', TLS' if tls else ''}"
    yield from _make_figures(on, our_results, their_results)
    few = median(result.spent for result in with_few)
    yield Figure(name=f"{on}, Encrypt, all processes, few connections", value=few, unit="us/request")


def _run_load(
    cores: Cores,
    connections: int,
    port: int,
    requests: Sequence[bytes],
    options: Options,
    processes: Sequence[psutil.Process],
    *,
    tls: bool,
) -> Result:
    """Load a server once, with ``connections`` per core."""
    processor = ProcessorTime({str(process.pid): process for process in processes})
    threads = max(1, cores.number // 4) if cores.size == 1 else 1
    measured = apply_load(
        port,
        requests,
        options.seconds,
        connections * cores.number,
        tls=tls,
        threads=threads,
        on_start=processor.restart,
    )
    spent = processor.read_microseconds()
    busiest: defaultdict[str, float] = defaultdict(float)
    for process in processes:
        used = spent[str(process.pid)] / 1e6 / measured.seconds / cores.size * 100
        busiest[_classify_process(process)] = max(busiest[_classify_process(process)], used)
    return Result(measured.rate, sum(spent.values()) / measured.requests, measured.p99, busiest)


def _classify_process(process: psutil.Process) -> str:
    """Return a process's kind, or an empty string if it is not on a request's path."""
    configuration = next((Path(part).stem for part in process.cmdline() if part.endswith(".toml")), "")
    return _PROCESS_KINDS.get(configuration.partition("-")[0], "")


def _make_figures(on: str, our_results: Sequence[Result], their_results: Sequence[Result]) -> Iterator[Figure]:
    """Return the medians of all rounds, with the ratio to OpenBao in the same round."""
    pairs = list(zip(our_results, their_results, strict=True))
    rate = median(mine.rate / other.rate for mine, other in pairs)
    spent = median(mine.spent / other.spent for mine, other in pairs)
    for name, results in (("Encrypt", our_results), ("OpenBao, Encrypt", their_results)):
        is_ours = results is our_results
        rates, times, slowest, _ = zip(*results, strict=True)
        yield Figure(name=f"{on}, {name}", value=median(rates), unit="req/s", ratio=rate if is_ours else None)
        yield Figure(
            name=f"{on}, {name}, all processes",
            value=median(times),
            unit="us/request",
            ratio=spent if is_ours else None,
            goal=GOAL if is_ours else "",
        )
        yield Figure(name=f"{on}, {name}, p99", value=median(slowest), unit="ms")
    for kind in _PROCESS_KINDS.values():
        used = median(result.busiest[kind] for result in our_results)
        yield Figure(name=f"{on}, busiest {kind}", value=used, unit="% of core")
