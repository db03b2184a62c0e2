"""Shows the progress of the long steps of a restore."""

import time
from collections.abc import Callable, Iterable, Iterator
from typing import Final, TypeVar

from keystead.output.result import Dialog

T = TypeVar("T")

PROGRESS_INTERVAL_SECONDS: Final = 2.0


def show_progress(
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
