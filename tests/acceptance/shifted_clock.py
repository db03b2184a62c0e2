"""Runs services and clients at another time."""

import time
from datetime import UTC, datetime
from pathlib import Path

import botocore.auth
import pytest

_SCRIPT = """
import time

def shift(read, offset):
    return lambda: read() + offset

time.time = shift(time.time, {offset_seconds})
time.time_ns = shift(time.time_ns, {offset_seconds} * 1_000_000_000)
"""


def shift_clock(directory: Path, offset_seconds: int, monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    """Shift the time of this process's signatures, and return the environment that shifts other processes."""
    directory.mkdir()
    (directory / "sitecustomize.py").write_text(_SCRIPT.format(offset_seconds=offset_seconds))
    monkeypatch.setattr(
        botocore.auth, "get_current_datetime", lambda: datetime.fromtimestamp(time.time() + offset_seconds, UTC)
    )
    return {"PYTHONPATH": str(directory)}
