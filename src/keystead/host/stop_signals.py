"""Lets a command clean up, or finish a short step, before a signal ends it."""

import signal
import sys
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from typing import Final

STOP_SIGNALS: Final = tuple(number for number in signal.Signals if number.name in {"SIGHUP", "SIGQUIT", "SIGTERM"})
"""By default, these end a Python program without running its ``finally`` blocks. Windows has only the last."""


def exit_on_signals() -> AbstractContextManager[None]:
    """Turn the stop signals into SystemExit during a ``with`` block."""
    return _handle_signals(STOP_SIGNALS, lambda number, _: sys.exit(128 + number))


@contextmanager
def postpone_signals() -> Iterator[None]:
    """Let the stop signals and Ctrl-C take effect only after a ``with`` block."""
    received: list[int] = []
    try:
        with _handle_signals((signal.SIGINT, *STOP_SIGNALS), lambda number, _: received.append(number)):
            yield
    finally:
        for number in received:
            signal.raise_signal(number)


@contextmanager
def _handle_signals(numbers: Iterable[int], handler: Callable[[int, object], None]) -> Iterator[None]:
    with ExitStack() as stack:
        if threading.current_thread() is threading.main_thread():
            for number in numbers:
                if signal.getsignal(number) is not signal.SIG_IGN:  # as under nohup
                    stack.callback(signal.signal, number, signal.signal(number, handler))
        yield
