"""A pytest plugin that leaves the longest unit tests out of ``make check``. ``make test`` runs them.

``make long-tests`` measures them again. A new or renamed test is not listed, so ``make check`` runs it.
"""

from collections import defaultdict
from pathlib import Path
from statistics import mean

import pytest

LIST_FILE = Path(__file__).with_suffix(".txt")
QUICK_SHARE_OF_TIME = 0.15
"""The quickest tests that together take this share of the time stay. A share does not depend on the machine."""
CONSISTENCY_TESTS = (
    "tests/unit/test_",
    "tests/unit/interfaces/",
    "tests/unit/admin/iam/test_policy_review.py",
    "tests/unit/core/test_failpoints.py",
    "tests/unit/host/config/test_service_table.py",
)
"""These always stay, because they notice a forgotten step of any change, such as an outdated reference page."""


def get_function_id(node_id: str) -> str:
    return node_id.partition("[")[0]


def select_long_tests(seconds_by_node_id: dict[str, float]) -> list[str]:
    """Return the test functions whose cases take longest."""
    cases = defaultdict(list)
    for node_id, seconds in seconds_by_node_id.items():
        if not node_id.startswith(CONSISTENCY_TESTS):
            cases[get_function_id(node_id)].append(seconds)
    remaining_seconds = QUICK_SHARE_OF_TIME * sum(map(sum, cases.values()))
    selected = []
    for function in sorted(cases, key=lambda function: mean(cases[function])):
        remaining_seconds -= sum(cases[function])
        if remaining_seconds < 0:
            selected.append(function)
    return sorted(selected)


class DurationRecorder:
    """Rewrites the list after a run in which all tests passed."""

    def __init__(self) -> None:
        self._seconds = defaultdict(float)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._seconds[report.nodeid] += report.duration

    def pytest_sessionfinish(self, exitstatus: int) -> None:
        if exitstatus == pytest.ExitCode.OK:
            LIST_FILE.write_text("".join(f"{function}\n" for function in select_long_tests(self._seconds)))


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--list-long-tests", action="store_true", help=f"run them too, and rewrite {LIST_FILE.name}")


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("list_long_tests") and not hasattr(config, "workerinput"):
        config.pluginmanager.register(DurationRecorder())


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if not config.getoption("list_long_tests"):
        listed = set(LIST_FILE.read_text().split())
        items[:] = [item for item in items if get_function_id(item.nodeid) not in listed]
