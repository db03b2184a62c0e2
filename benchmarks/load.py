"""Loads an HTTP server with wrk."""

import subprocess
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from math import ceil
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import msgspec

CONNECTION_COUNT: Final = 32
SCRIPT: Final = Path(__file__).with_name("load.lua")
_HANDSHAKES_PER_SECOND: Final = 32
"""Leaves time for the slowest key exchange that a host may prefer."""
_MAX_SECONDS: Final = 300


class _Summary(msgspec.Struct, frozen=True):
    requests: int
    microseconds: int
    p50: int
    p99: int
    refused: int
    broken: int


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadResult:
    """The result of one load."""

    requests: int
    seconds: float
    p50: float
    """Median latency in milliseconds."""
    p99: float

    @property
    def rate(self) -> float:
        """Completed requests per second."""
        return self.requests / self.seconds


def apply_load(
    port: int,
    requests: Sequence[bytes],
    seconds: float,
    connections: int = CONNECTION_COUNT,
    *,
    tls: bool = False,
    threads: int = 1,
    on_start: Callable[[], object] = lambda: None,
) -> LoadResult:
    """Send the requests in turn to a local port, and return the result.

    With TLS, the clock starts after the handshakes, and ``on_start`` is called then. ``threads`` of the client share
    the connections. Raises RuntimeError if any request failed, because the speed of errors is irrelevant.
    """
    return _run_wrk(port, requests, max(1, round(seconds)), connections, threads, "repeat", on_start, tls=tls)


def send_each_once(
    port: int, requests: Sequence[bytes], *, tls: bool = False, on_start: Callable[[], object] = lambda: None
) -> LoadResult:
    """Like ``apply_load``, but end before a request would be repeated. The result has no latencies."""
    return _run_wrk(port, requests, _MAX_SECONDS, CONNECTION_COUNT, 1, "once", on_start, tls=tls)


def _run_wrk(
    port: int,
    requests: Sequence[bytes],
    seconds: int,
    connections: int,
    threads: int,
    mode: str,
    on_start: Callable[[], object],
    *,
    tls: bool,
) -> LoadResult:
    opening_seconds = ceil(connections / _HANDSHAKES_PER_SECOND) if tls else 0
    url = f"{'https' if tls else 'http'}://127.0.0.1:{port}/"
    lines = []
    with TemporaryDirectory() as folder:
        file = Path(folder) / "requests"
        file.write_bytes(b"".join(b"%d\n%b" % (len(request), request) for request in requests))
        options = ("-t", threads, "-c", connections, "-d", opening_seconds + seconds, "-s", SCRIPT)
        command = ["wrk", *map(str, (*options, url, "--", file, mode, opening_seconds, connections // threads))]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as wrk:
            for line in wrk.stdout or ():
                if line == "started\n" and line not in lines:
                    on_start()
                lines.append(line)
    if wrk.returncode:
        raise RuntimeError(f"wrk exited with {wrk.returncode}")
    if "late\n" in lines:
        raise RuntimeError(f"{connections} handshakes took more than {opening_seconds} s: this machine is too busy")
    line = next(line for line in lines if line.startswith("summary "))
    summary = msgspec.json.decode(line.removeprefix("summary "), type=_Summary)
    if summary.refused or summary.broken:
        raise RuntimeError(f"{summary.refused} requests were refused and {summary.broken} lost")
    if not summary.requests:
        raise RuntimeError("no request completed: this machine is too busy, or too few cores were given")
    return LoadResult(
        requests=summary.requests,
        seconds=summary.microseconds / 1e6,
        p50=summary.p50 / 1000,
        p99=summary.p99 / 1000,
    )
