"""The memory of a restore and a drill with a tenth of ``--keys``, and with all of them."""

import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil

from benchmarks.client import send_requests
from benchmarks.report import Figure, Options
from benchmarks.service import make_root_signer, run_temporary_keystead
from tests.acceptance.backup.shipped_changes import run
from tests.acceptance.service import Service

_KEYS_PER_BATCH: Final = 2000
_CONNECTIONS: Final = 64
_SAMPLE_SECONDS: Final = 0.1


def measure(options: Options) -> list[Figure]:
    """Return the peak memory at both sizes. Half of the new keys are in a full backup, and all are in the segments."""
    small, large = options.keys // 10, options.keys
    peaks = {}
    with run_temporary_keystead() as service:
        folder = service.data.parent
        (folder / "target").mkdir()
        key = ("--recovery-key", folder / "recovery.key")
        run("backup", "setup", "--to", folder / "target", *key, "--data", service.data)
        for count, added in ((small, small), (large, large - small)):
            _create_keys(service, added // 2)
            run("backup", "now", "--data", service.data)
            _create_keys(service, added - added // 2)
            peaks["drill", count] = _measure_peak_mib("backup", "drill", *key, "--data", service.data)
            restored = folder / f"restored-{count}"
            peaks["restore", count] = _measure_peak_mib(
                "restore", "--from", folder / "target", *key, "--data", restored
            )
    figures = [Figure(name=f"{job}, {count:,} keys", value=peak, unit="MiB") for (job, count), peak in peaks.items()]
    for job in ("drill", "restore"):
        growth = peaks[job, large] / peaks[job, small]
        figures.append(Figure(name=f"{job}: growth", value=growth, unit="times", goal="at most 1.5"))
    return figures


def _create_keys(service: Service, count: int) -> None:
    signer = make_root_signer(service)
    for done in range(0, count, _KEYS_PER_BATCH):  # in batches, because signatures expire
        requests = signer.sign_requests("CreateKey", [{}] * min(_KEYS_PER_BATCH, count - done))
        send_requests(signer.port, requests, connections=_CONNECTIONS, decode=bytes)


def _measure_peak_mib(*words: str | Path) -> float:
    """Return the highest sum of a command's and its child processes' resident memory."""
    peak = 0
    command = [sys.executable, "-m", "keystead", *map(str, words)]
    with psutil.Popen(command, stdout=subprocess.DEVNULL) as process:
        while process.poll() is None:
            with suppress(psutil.NoSuchProcess):
                # Between its fork and its exec, a child has the command line of its parent, and shares its memory.
                children = [child for child in process.children(recursive=True) if child.cmdline() != command]
                peak = max(peak, sum(one.memory_info().rss for one in (process, *children)))
            time.sleep(_SAMPLE_SECONDS)
    if process.returncode:
        raise RuntimeError(f"keystead {words[0]} ended with status {process.returncode}")
    return peak / 2**20
