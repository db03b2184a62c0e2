"""Shows the progress of work that can take more than a few seconds."""

import time
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from keystead.host.advice import is_cluster_selected
from keystead.host.terminal import do_messages_reach_terminal
from keystead.output.printing import TerminalDialog
from keystead.output.result import Dialog

PROGRESS_INTERVAL_SECONDS: Final = 2.0


def show_progress[T](
    items: Iterable[T], dialog: Dialog | None, describe: Callable[[int], str], weigh: Callable[[T], int] = lambda _: 1
) -> Iterator[T]:
    """Yield the items, and every few seconds report ``describe`` of the total weight so far."""
    due = time.monotonic() + PROGRESS_INTERVAL_SECONDS
    done = 0
    for item in items:
        yield item
        done += weigh(item)
        if dialog is not None and time.monotonic() >= due:
            dialog.report_progress(describe(done))
            due = time.monotonic() + PROGRESS_INTERVAL_SECONDS


def show_progress_on_terminal[T](items: Iterable[T], describe: Callable[[int], str]) -> Iterator[T]:
    """Like ``show_progress``, but silent if a script or a log gets the messages."""
    has_terminal = do_messages_reach_terminal(is_in_pod=is_cluster_selected())
    return show_progress(items, TerminalDialog() if has_terminal else None, describe)
