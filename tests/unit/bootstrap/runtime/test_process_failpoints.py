"""Failpoints do nothing unless two environment variables are set."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping

import pytest

from keystead.bootstrap.runtime.process import (
    ENABLE_FAILPOINTS_VARIABLE,
    FAILPOINT_MESSAGE_PREFIX,
    FAILPOINT_VARIABLE,
    arm_failpoints,
)
from keystead.core.failpoints import DurableWriteKind, mark_durable_write, set_failpoint_hook
from keystead.errors import OperatorError

SAMPLE_FAILPOINT = "after-module-file"
PROGRAM = """
import os
from keystead.bootstrap.runtime.process import arm_failpoints
from keystead.core.failpoints import DurableWriteKind, mark_durable_write
arm_failpoints(os.environ)
for step in [*DurableWriteKind, *DurableWriteKind]:
    with mark_durable_write(step):
        pass
"""


@pytest.fixture(autouse=True)
def _failpoint_cleanup() -> Iterator[None]:
    yield
    set_failpoint_hook(None)


@pytest.mark.slow
@pytest.mark.parametrize(
    "environment",
    [
        {},
        {FAILPOINT_VARIABLE: f"{SAMPLE_FAILPOINT}:kill"},
        {ENABLE_FAILPOINTS_VARIABLE: "1"},
        {ENABLE_FAILPOINTS_VARIABLE: "0", FAILPOINT_VARIABLE: f"{SAMPLE_FAILPOINT}:kill"},
        {ENABLE_FAILPOINTS_VARIABLE: "", FAILPOINT_VARIABLE: f"{SAMPLE_FAILPOINT}:kill"},
    ],
)
def test_without_both_variables_every_failpoint_is_inert(environment: Mapping[str, str]) -> None:
    """The process passes all failpoints twice, and ends normally."""
    ended = subprocess.run([sys.executable, "-c", PROGRAM], env=os.environ | environment, check=False)
    assert ended.returncode == 0


@pytest.mark.slow
@pytest.mark.parametrize("nth", ["", ":1", ":2"])
def test_with_both_variables_the_chosen_failpoint_kills_the_process(nth: str) -> None:
    """The process dies at the nth pass, and prints the name of the failpoint first."""
    environment = {ENABLE_FAILPOINTS_VARIABLE: "1", FAILPOINT_VARIABLE: f"{SAMPLE_FAILPOINT}:kill{nth}"}
    ended = subprocess.run([sys.executable, "-c", PROGRAM], env=os.environ | environment, stderr=-1, check=False)
    assert ended.returncode == -signal.SIGKILL
    assert ended.stderr.decode() == f"{FAILPOINT_MESSAGE_PREFIX}{SAMPLE_FAILPOINT}\n"


def test_the_first_of_several_failpoints_to_be_reached_triggers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Several failpoints may be named."""
    sent: list[signal.Signals] = []
    monkeypatch.setattr(signal, "raise_signal", sent.append)
    arm_failpoints({ENABLE_FAILPOINTS_VARIABLE: "1", FAILPOINT_VARIABLE: f"{SAMPLE_FAILPOINT},before-stage:kill"})
    with mark_durable_write(DurableWriteKind.FENCE):
        assert sent == []
    with mark_durable_write(DurableWriteKind.STAGE):
        assert sent == [signal.SIGKILL]


def test_a_failpoint_triggers_only_on_its_nth_hit(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the chosen failpoint counts, and it acts once."""
    sent: list[signal.Signals] = []
    monkeypatch.setattr(signal, "raise_signal", sent.append)
    arm_failpoints({ENABLE_FAILPOINTS_VARIABLE: "1", FAILPOINT_VARIABLE: f"{SAMPLE_FAILPOINT}:stop:3"})
    seen = []
    for _ in range(5):
        with mark_durable_write(DurableWriteKind.DECISION), mark_durable_write(DurableWriteKind.MODULE_FILE):
            pass
        seen.append(list(sent))
    assert seen == [[], [], [signal.SIGSTOP], [signal.SIGSTOP], [signal.SIGSTOP]]


@pytest.mark.parametrize(
    "chosen",
    [
        "",
        "nowhere:kill",
        f"{SAMPLE_FAILPOINT},nowhere:kill",
        f"{SAMPLE_FAILPOINT}",
        f"{SAMPLE_FAILPOINT}:explode",
        f"{SAMPLE_FAILPOINT}:kill:x",
        f"{SAMPLE_FAILPOINT}:kill:0",
        f"{SAMPLE_FAILPOINT}:kill:-1",
    ],
)
def test_an_invalid_failpoint_setting_is_rejected(chosen: str) -> None:
    """A misspelt name does not let a test pass."""
    with pytest.raises(OperatorError, match="does not name a failpoint"):
        arm_failpoints({ENABLE_FAILPOINTS_VARIABLE: "1", FAILPOINT_VARIABLE: chosen})
