"""A pytest plugin that sends one report instead of five messages for each test that passes in a quiet worker.

Most tests take a few milliseconds, which is as long as xdist needs to send and decode those messages.
"""

import pytest
from _pytest.runner import runtestprotocol


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> bool | None:
    if not hasattr(item.config, "workerinput") or item.config.get_verbosity() >= 0:
        return None
    reports = runtestprotocol(item, log=False, nextitem=nextitem)
    if [report.outcome for report in reports] == ["passed"] * 3:
        setup, call, teardown = reports
        call.duration += setup.duration + teardown.duration
        reports = [call]
    for report in reports:
        item.ihook.pytest_runtest_logreport(report=report)
    return True
