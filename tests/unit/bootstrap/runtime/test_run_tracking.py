"""A service without a supervisor counts its own crashes."""

import socket
import subprocess
import sys
from pathlib import Path

import pytest

from keystead.host.run_record import RunRecord, locate_run_record, read_run_record

PROGRAM = """
import os, signal, sys
from pathlib import Path
from keystead.bootstrap.runtime.run_tracking import track_run
with track_run(Path("service.toml")):
    {}
"""


def run_service(directory: Path, code: str) -> RunRecord | None:
    (directory / "service.toml").write_text('monitoring = "unix:monitoring"')
    subprocess.run([sys.executable, "-c", PROGRAM.format(code)], cwd=directory, check=False, capture_output=True)
    return read_run_record(directory / locate_run_record("unix:monitoring"))


@pytest.mark.parametrize(
    ("end", "crashes"),
    [
        ("pass", 0),
        ("sys.exit(0)", 0),
        ("signal.raise_signal(signal.SIGTERM)", 0),
        ("signal.raise_signal(signal.SIGKILL)", 1),
        ("raise MemoryError", 1),
        ("os.fork() and os.wait() and signal.raise_signal(signal.SIGKILL)", 1),
    ],
)
def test_only_an_unclean_end_is_a_crash(tmp_path: Path, end: str, crashes: int) -> None:
    run_service(tmp_path, end)
    record = run_service(tmp_path, "pass")
    assert (record.should_run, len(record.crash_times_ms)) == (False, crashes)


def test_a_second_process_leaves_the_record_of_the_running_one_alone(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    with socket.socket(socket.AF_UNIX) as running:
        running.bind("monitoring")
        running.listen()
        assert run_service(tmp_path, "pass") is None
