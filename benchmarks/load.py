"""Loads an HTTP server with wrk."""

import os
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import msgspec

CONNECTION_COUNT: Final = 32
SCRIPT: Final = Path(__file__).with_name("load.lua")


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
) -> LoadResult:
    """Send the requests in turn to a local port, and return the result.

    ``threads`` of the client share the connections. Raises RuntimeError if any request failed, because the speed of
    errors is irrelevant.
    """
    options = ["-t", str(threads), "-c", str(connections), "-d", f"{max(1, round(seconds))}s", "-s", str(SCRIPT)]
    return _run_wrk(f"{'https' if tls else 'http'}://127.0.0.1:{port}/", options, requests)


def send_each_once(port: int, requests: Sequence[bytes]) -> LoadResult:
    """Like ``apply_load``, but end before a request would be repeated. The result has no latencies."""
    options = ["-t", "1", "-c", str(CONNECTION_COUNT), "-d", "5m", "-s", str(SCRIPT)]
    return _run_wrk(f"http://127.0.0.1:{port}/", options, requests, "once")


def _run_wrk(url: str, options: Sequence[str], requests: Sequence[bytes], mode: str = "repeat") -> LoadResult:
    with TemporaryDirectory() as folder:
        file = Path(folder) / "requests"
        file.write_bytes(b"".join(b"%d\n%b" % (len(request), request) for request in requests))
        ended = subprocess.run(
            ["wrk", *options, url, "--", str(file), mode],
            capture_output=True,
            text=True,
            check=True,
            # OpenSSL's defaults, so that the key exchange is X25519 on every host. A host may prefer P-384, whose
            # handshakes take several milliseconds each and would distort a short load.
            env=os.environ | {"OPENSSL_CONF": os.devnull},
        )
    line = next(line for line in ended.stdout.splitlines() if line.startswith("summary "))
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
