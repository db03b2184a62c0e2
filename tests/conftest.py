"""The effort of property tests, and the settings of the processes that run tests.

``make check`` tries few examples (``--hypothesis-profile=quick``), ``make test`` some more, and ``make soak`` at least
a thousand.
"""

import gc
import os
import signal
from collections.abc import Generator

import pytest
from hypothesis import HealthCheck, settings

from tests.effort import SOAK_MULTIPLIER
from tests.simulators.quick_signatures import verify_signatures_once

GC_THRESHOLD_OBJECTS = 100_000
"""With Python's default of 700, the collector would scan the same objects again and again."""

SHELL_VARIABLES = (
    # Commands would act on the installation that the developer has selected.
    "KEYSTEAD_SHELL_DATA",
    # No command would use the fork server, which also provides another disk, the moved clock and a target's faults.
    "PYTHONPATH",
    # Typer and Rich would change the colors and the line breaks of the output.
    *("GITHUB_ACTIONS", "FORCE_COLOR", "PY_COLORS", "NO_COLOR", "TTY_COMPATIBLE", "TTY_INTERACTIVE"),
    *("COLUMNS", "LINES", "TERMINAL_WIDTH", "TYPER_USE_RICH"),
)
"""Tests run without these, so that they give the same results in every shell and on every runner."""
for variable in SHELL_VARIABLES:  # before another conftest.py imports Typer, which reads them once
    os.environ.pop(variable, None)

# Both limits measure time, so they would fail tests on a busy machine.
_UNTIMED = settings(deadline=None, suppress_health_check=[HealthCheck.too_slow])
# Only the soak searches for new examples, so that a rare one does not fail an unrelated change.
settings.register_profile("default", _UNTIMED, max_examples=30, derandomize=True)
settings.register_profile("quick", _UNTIMED, max_examples=15, derandomize=True)
settings.register_profile("soak", _UNTIMED, max_examples=1_000 * max(SOAK_MULTIPLIER, 1))
settings.load_profile("soak" if SOAK_MULTIPLIER else "default")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup() -> None:
    """Give Ctrl-C its usual effect in each test, and in the processes that it starts.

    A background job ignores the signal, and a command that an earlier test ran in this process may still handle it.
    """
    if signal.getsignal(signal.SIGINT) is not signal.default_int_handler:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGINT])


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Exempt modules and collected tests from garbage collection, because they stay until the end."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(GC_THRESHOLD_OBJECTS)
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_runtestloop() -> Generator[None, object, object]:
    with verify_signatures_once():
        return (yield)
