"""Messages never block or stop a process, even if nobody reads them."""

import errno
import os
import subprocess
import sys
import termios
from collections import deque
from pathlib import Path

import pytest

from keystead.host import terminal
from keystead.host.os_errors import convert_os_error

pytestmark = pytest.mark.slow


PRINTING_PROGRAM = """
from keystead.host.terminal import try_print_lines, try_print_message
try_print_lines('ready')
try_print_message('a role ended')
raise SystemExit(7)
"""


def test_a_process_exits_normally_if_its_output_pipe_is_closed() -> None:
    """A process without readers of its output ends normally."""
    reading, writing = os.pipe()
    os.close(reading)
    try:
        ended = subprocess.run([sys.executable, "-c", PRINTING_PROGRAM], stdout=writing, stderr=writing, check=False)
    finally:
        os.close(writing)
    assert ended.returncode == 7


def test_a_paused_terminal_does_not_block_the_process() -> None:
    """A terminal paused by Ctrl-S does not stop the process."""
    reading, terminal = os.openpty()
    try:
        termios.tcflow(terminal, termios.TCOOFF)
        command = [sys.executable, "-c", PRINTING_PROGRAM]
        ended = subprocess.run(command, stdout=terminal, stderr=terminal, timeout=60, check=False)
    finally:
        os.close(terminal)
        os.close(reading)
    assert ended.returncode == 7


def test_descriptors_of_closed_standard_streams_are_not_reused_for_files(tmp_path: Path) -> None:
    """Messages never go into files that the process opened itself."""
    program = (
        "from keystead.host.terminal import try_print_lines, reopen_closed_standard_streams, try_print_message\n"
        "reopen_closed_standard_streams()\n"
        f"opened = [open({str(tmp_path)!r} + '/' + name, 'wb') for name in 'ab']\n"
        "try_print_lines('ready')\n"
        "try_print_message('a role ended')\n"
        "raise SystemExit(7)\n"
    )
    ended = subprocess.run(["sh", "-c", 'exec "$0" -c "$1" >&- 2>&-', sys.executable, program], check=False)
    assert ended.returncode == 7
    assert [(tmp_path / name).read_bytes() for name in "ab"] == [b"", b""]


def test_messages_go_to_the_terminal_or_else_to_standard_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """On the terminal, because AWS clients hide standard error; there, if there is no terminal."""
    seen = tmp_path / "tty"
    monkeypatch.setattr(terminal, "_TERMINAL_DEVICE_PATH", seen)
    assert terminal.print_to_terminal("open the page", "https://idp.example/\x1b[2J")
    assert seen.read_text() == "keystead: open the page\n  https://idp.example/\\u001b[2J\n"
    assert capsys.readouterr().err == ""
    monkeypatch.setattr(terminal, "_TERMINAL_DEVICE_PATH", tmp_path)
    assert not terminal.print_to_terminal("open the page")
    assert capsys.readouterr().err == "keystead: open the page\n"


@pytest.mark.parametrize(("number", "advice"), [(errno.ENOSPC, "the disk is full"), (errno.ENOENT, "that it exists")])
def test_the_advice_fits_the_file_error(number: int, advice: str) -> None:
    assert advice in convert_os_error(OSError(number, os.strerror(number))).next_step


def test_a_question_and_what_it_refers_to_reach_the_terminal_although_the_output_is_redirected(monkeypatch, capsys):
    screen, device = os.openpty()
    with os.fdopen(screen, "r+b", buffering=0) as keyboard, os.fdopen(device) as standard_input:
        monkeypatch.setattr("sys.stdin", standard_input)
        # The messages of earlier tests would fill the terminal, which nobody reads yet.
        monkeypatch.setattr(terminal, "_messages_since_question", deque())
        keyboard.write(b"yes\n")
        terminal.print_message("orders was used today")
        assert terminal.confirm("Delete it?")
        shown = b""
        while b"Type yes" not in shown:
            shown += keyboard.read(4096)
    assert b"orders was used today\r\nDelete it? Type yes: " in shown
    assert capsys.readouterr().err.endswith("Delete it? Type yes: ")
