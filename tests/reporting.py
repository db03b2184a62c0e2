"""A pytest plugin that keeps the workers of a quiet run from sending messages that nobody would see.

Most tests take a few milliseconds, which is as long as xdist needs to send and decode five messages for each.
"""

from collections.abc import Callable
from functools import partial

import pytest


def is_needed(event: str, report: dict | None) -> bool:
    if event != "testreport":
        return event not in {"logstart", "logfinish"}
    has_teardown_output = any(title.endswith("teardown") for title, _ in report["sections"])
    return report["when"] == "call" or report["outcome"] != "passed" or has_teardown_output


def send_if_needed(send: Callable[..., None], event: str, **fields) -> None:
    if is_needed(event, fields.get("data")):
        send(event, **fields)


def pytest_collection_finish(session: pytest.Session) -> None:
    config = session.config
    # Durations include those of the fixtures.
    if config.get_verbosity() >= 0 or config.getoption("durations") is not None:
        return
    for plugin in config.pluginmanager.get_plugins():
        if type(plugin).__name__ == "WorkerInteractor":  # xdist sends this class to the worker as source code
            plugin.sendevent = partial(send_if_needed, plugin.sendevent)
