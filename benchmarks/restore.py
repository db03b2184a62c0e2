"""A restore and a drill after 14 days of the reference load. This needs about 4 GB of disk space."""

import time
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from benchmarks.aging import KEYS_USED_PER_HOUR, add_days
from benchmarks.client import send_requests
from benchmarks.commands import measure_cost
from benchmarks.distant_bucket import serve_as_bucket
from benchmarks.report import Figure, Options
from benchmarks.service import make_root_signer
from keystead.backup.shipping.shipper import HEARTBEAT_INTERVAL_MS
from keystead.core.backup.catalog import DAY_MS, DEFAULT_KEPT_DAYS
from tests.acceptance.backup.shipped_changes import run
from tests.acceptance.moving_clock import use_moving_clock
from tests.acceptance.service import running_keystead

_SEGMENT_INTERVAL_OF_0_6_MS: Final = 5000


def measure(options: Options) -> list[Figure]:
    """Return the files, the memory and the time, for this version's segments and for those of version 0.6."""
    keys = min(options.keys, KEYS_USED_PER_HOUR)
    with TemporaryDirectory(prefix="keystead-") as name:
        folder = Path(name)
        segments = create_aged_installation(folder, keys, HEARTBEAT_INTERVAL_MS)
        figures = [Figure(name="segments of 14 days", value=segments, unit="files", goal="at most 25,000")]
        figures += measure_command("restore", folder, "under 300 s", "restore", "--data", "restored")
        figures += measure_command("drill", folder, "under 300 s", "backup", "drill", "--data", "data")
    with TemporaryDirectory(prefix="keystead-") as name:
        folder = Path(name)
        segments = create_aged_installation(folder, keys, _SEGMENT_INTERVAL_OF_0_6_MS)
        figures.append(Figure(name="segments of version 0.6", value=segments, unit="files"))
        figures += measure_command("drill with those", folder, "", "backup", "drill", "--data", "data")
    return figures


def create_aged_installation(folder: Path, keys: int, segment_interval_ms: int) -> int:
    """Leave a stopped host whose last full backup is a day old, and return the number of its segments."""
    data = folder / "data"
    target = folder / "target"
    target.mkdir()
    with use_moving_clock(folder / "clock") as clock:
        clock.advance(-DEFAULT_KEPT_DAYS * DAY_MS)
        with running_keystead(data) as service:
            signer = make_root_signer(service)
            send_requests(signer.port, signer.sign_requests("CreateKey", [{}] * keys))
            run("backup", "setup", "--to", target, "--recovery-key", folder / "recovery.key", "--data", data)
        add_days(data, DEFAULT_KEPT_DAYS - 1, segment_interval_ms)
        clock.advance((DEFAULT_KEPT_DAYS - 1) * DAY_MS)
        with running_keystead(data):
            run("backup", "now", "--data", data)
        add_days(data, 1, segment_interval_ms)
    return sum(1 for _ in target.glob("*/*.segment"))


def measure_command(name: str, folder: Path, time_goal: str, *words: str) -> list[Figure]:
    """Run a command that reads the target through a bucket; raises RuntimeError if it fails."""
    with serve_as_bucket(folder / "target") as source:
        began = time.perf_counter()
        memory_mib, processor_seconds = measure_cost(folder, *words, *source, "--recovery-key", "recovery.key")
        seconds = time.perf_counter() - began
    return [
        Figure(name=f"{name}: peak memory", value=memory_mib, unit="MiB", goal="under 256 MiB"),
        Figure(name=f"{name}: processor time", value=processor_seconds, unit="s"),
        Figure(name=f"{name}: time with 30 ms of latency", value=seconds, unit="s", goal=time_goal),
    ]
