"""The log of a role."""

import json
import sys
from pathlib import Path

import pytest

from keystead.bootstrap.runtime.process import ServiceLog
from keystead.core.log_throttle import REPEAT_INTERVAL_SECONDS
from tests.simulators.simulated_host import SettableClock


def test_each_event_is_a_line_of_json(capfd: pytest.CaptureFixture[str]) -> None:
    """A line has time, level, role and event; values that JSON cannot represent are written as text."""
    log = ServiceLog("coordinator", SettableClock(1_750_000_000_000))
    log.info("installed", version=7)
    log.warning("module_not_reached", reason=ValueError("gone"))
    log.error("configuration_not_followed")
    beginning = {"time": 1_750_000_000_000, "role": "coordinator"}
    assert [json.loads(line) for line in capfd.readouterr().err.splitlines()] == [
        {**beginning, "level": "info", "event": "installed", "version": 7},
        {**beginning, "level": "warning", "event": "module_not_reached", "reason": "ValueError('gone')"},
        {**beginning, "level": "error", "event": "configuration_not_followed"},
    ]


def test_a_service_keeps_running_when_its_log_is_full(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lines are lost, and the role continues."""
    with Path("/dev/full").open("w", encoding="ascii") as full:
        monkeypatch.setattr(sys, "stderr", full)
        ServiceLog("coordinator", SettableClock(0)).error("configuration_not_followed")


def test_a_repeated_failure_is_logged_once(capfd: pytest.CaptureFixture[str]) -> None:
    """It is written again after a while, or for another reason."""
    clock = SettableClock(0)
    log = ServiceLog("coordinator", clock)
    for reason in ("gone", "gone", "gone", "refused"):
        log.log_throttled("warning", "module_troubled", reason=reason)
    clock.time = round(REPEAT_INTERVAL_SECONDS * 1000)
    log.log_throttled("warning", "module_troubled", reason="gone")
    written = [json.loads(line) for line in capfd.readouterr().err.splitlines()]
    assert [(line["reason"], line.get("left_out")) for line in written] == [
        ("gone", None),
        ("refused", None),
        ("gone", 2),
    ]
