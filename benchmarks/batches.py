"""Compares Encrypt and EncryptBatch with OpenBao's Transit engine: one key, 64 bytes per item."""

from base64 import b64encode
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from operator import truediv
from statistics import median
from typing import Any, Final

import psutil

from benchmarks import openbao
from benchmarks.load import apply_load
from benchmarks.processor import ProcessorTime
from benchmarks.report import Figure, Options
from benchmarks.service import create_key, find_processes, make_root_signer, run_temporary_keystead
from keystead.core.protocols.aws_json.model import KEYSTEAD_TARGET_PREFIX
from keystead.primitives.randomness import SystemRandomness

PLAINTEXT_BYTES: Final = 64


@dataclass(frozen=True, slots=True)
class Comparison:
    """A way to encrypt that both servers offer."""

    name: str
    items: int
    """Items per request."""
    connections: int
    distinct_requests: int
    """The number of distinct requests, which are prepared in advance and sent in turn."""
    goal: str

    @property
    def target(self) -> str:
        """The operation as requests name it."""
        return self.name if self.items == 1 else f"{KEYSTEAD_TARGET_PREFIX}{self.name}"

    def make_plaintexts(self) -> list[list[str]]:
        """Return the items of each request."""
        token = SystemRandomness().generate_bytes
        return [
            [b64encode(token(PLAINTEXT_BYTES)).decode() for _ in range(self.items)]
            for _ in range(self.distinct_requests)
        ]


SINGLE_ITEM_COMPARISON: Final = Comparison("Encrypt", 1, 32, 10_000, "more than OpenBao")
BATCH_COMPARISON: Final = Comparison("EncryptBatch", 400, 8, 50, "60,000 on two cores; twice OpenBao")


def measure(options: Options) -> list[Figure]:
    """Return items per second and CPU time per item for both servers, whose loads alternate."""
    with run_temporary_keystead() as service, openbao.run_server() as (port, process):
        request_signer = make_root_signer(service)
        key = create_key(request_signer)
        figures = []
        for comparison in (SINGLE_ITEM_COMPARISON, BATCH_COMPARISON):
            plaintexts = comparison.make_plaintexts()
            path, requests = f"transit/encrypt/{openbao.KEY}", [make_keystead_body(key, items) for items in plaintexts]
            their_requests = [openbao.build_request(port, path, make_openbao_body(items)) for items in plaintexts]
            measured = {comparison.name: _ServerResults(), f"OpenBao, {comparison.name}": _ServerResults()}
            for _ in range(options.rounds):
                mine, other = measured.values()
                other.run_load(comparison, port, their_requests, options.seconds, {"one process": process})
                mine.run_load(
                    comparison,
                    request_signer.port,
                    request_signer.sign_requests(comparison.target, requests),
                    options.seconds,
                    find_processes(service),
                )
            ratio = median(map(truediv, mine.rates, other.rates, strict=True))
            for name, results in measured.items():
                beside = (ratio, comparison.goal) if results is mine else (None, "")
                figures += results.make_figures(name, *beside)
        return figures


class _ServerResults:
    """The results of one server."""

    def __init__(self) -> None:
        self.rates: list[float] = []
        self._spent: defaultdict[str, list[float]] = defaultdict(list)

    def run_load(
        self,
        what: Comparison,
        port: int,
        requests: Sequence[bytes],
        seconds: float,
        processes: Mapping[str, psutil.Process],
    ) -> None:
        """Load the server once."""
        processor = ProcessorTime(processes)
        measured = apply_load(port, requests, seconds, what.connections)
        self.rates.append(measured.rate * what.items)
        for role, microseconds in processor.read_microseconds().items():
            self._spent[role].append(microseconds / measured.requests / what.items)

    def make_figures(self, name: str, ratio: float | None, goal: str) -> list[Figure]:
        """Return the medians."""
        return [
            Figure(name=name, value=median(self.rates), unit="items/s", ratio=ratio, goal=goal),
            *(Figure(name=f"{name}, {role}", value=median(one), unit="us/item") for role, one in self._spent.items()),
        ]


def make_keystead_body(key: str, items: Sequence[str]) -> dict[str, Any]:
    """Return the body of a request to Keystead."""
    if len(items) == 1:
        return {"KeyId": key, "Plaintext": items[0]}
    return {"KeyId": key, "Items": [{"Plaintext": item} for item in items]}


def make_openbao_body(items: Sequence[str]) -> dict[str, Any]:
    """Return the body of a request to OpenBao."""
    if len(items) == 1:
        return {"plaintext": items[0]}
    return {"batch_input": [{"plaintext": item} for item in items]}
