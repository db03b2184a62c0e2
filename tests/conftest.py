"""The effort of property tests, and the order in which tests start.

``make check`` tries few examples (``--hypothesis-profile=quick``), ``make test`` some more, and ``make soak`` at least
a thousand.
"""

import gc
import signal
from collections.abc import Generator
from math import inf

import pytest
from hypothesis import settings

from tests.effort import SOAK_MULTIPLIER

settings.register_profile("default", deadline=None, max_examples=30)
settings.register_profile("quick", deadline=None, max_examples=15)
settings.register_profile("soak", deadline=None, max_examples=1_000 * max(SOAK_MULTIPLIER, 1))
settings.load_profile("soak" if SOAK_MULTIPLIER else "default")


def pytest_configure() -> None:
    """Let Ctrl-C end the processes that tests start, even in a background job that ignores it."""
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Start groups and slow tests first, so that no worker runs them alone at the end."""

    def limit(item: pytest.Item) -> float:
        mark = item.get_closest_marker("timeout")
        return inf if item.get_closest_marker("xdist_group") else mark.args[0] if mark else 0

    items.sort(key=limit, reverse=True)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Exempt modules and collected tests from garbage collection, because they stay until the end."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()
