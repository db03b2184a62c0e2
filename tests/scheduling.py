"""A pytest plugin that puts all tests into one queue."""

from itertools import islice
from math import inf

import pytest
from xdist.scheduler import LoadGroupScheduling

PROCESS_TEST_DIRECTORIES = ("walk", "scenarios", "integration", "acceptance")
IN_MEMORY_DIRECTORIES = ("simulation", "properties", "model", "fuzzing", "vectors", "unit")
DIRECTORY_ORDER = (*PROCESS_TEST_DIRECTORIES, *IN_MEMORY_DIRECTORIES)
"""Other directories come first. The workers meet among the short tests, and so finish together."""
SHARED_INSTALLATIONS = {"service", "kmip_service", "storage"}
"""Fixtures that run until the last acceptance test. They start late, because idle services use the CPU too."""
_MAX_PENDING_GROUPS = 3
"""xdist gives a worker the next group only when at most two of its tests are pending."""


class TwoEndedScheduling(LoadGroupScheduling):
    """Lets every second worker take its tests from the end of the queue.

    In-memory tests then use the CPU while the others wait. More tests with processes at a time would also fill those
    gaps, but each would take longer, and its idle services and paced clients use the CPU for as long as it runs.
    """

    def _assign_work_unit(self, node):
        if self.nodes.index(node) % 2:
            self.workqueue.move_to_end(next(reversed(self.workqueue)), last=False)
        super()._assign_work_unit(node)

    def _pending_of(self, workload):
        # xdist would look at every test that the worker has ever had, after each test.
        return super()._pending_of(dict(islice(reversed(workload.items()), _MAX_PENDING_GROUPS)))


def pytest_xdist_make_scheduler(config, log):
    return TwoEndedScheduling(config, log) if config.getvalue("dist") == "loadgroup" else None


def get_directory(item: pytest.Item) -> str:
    """Return the name of the directory below ``tests`` that contains a test."""
    return item.nodeid.removeprefix("tests/").partition("/")[0]


def is_grouped(item: pytest.Item) -> bool:
    return item.get_closest_marker("xdist_group") is not None


def compute_position(item: pytest.Item) -> tuple[int, bool, float]:
    """Return a sort key. Within a directory, long tests come first, then groups, then tests of shared installations."""
    directory = get_directory(item)
    rank = DIRECTORY_ORDER.index(directory) if directory in DIRECTORY_ORDER else -1
    if directory in IN_MEMORY_DIRECTORIES:
        # A file that waits for processes would otherwise leave a core idle at the end.
        return rank, item.get_closest_marker("slow") is None, 0
    is_late = not SHARED_INSTALLATIONS.isdisjoint(item.fixturenames)
    if is_grouped(item):
        return rank, True, -inf
    timeout = item.get_closest_marker("timeout")
    return rank, is_late, -timeout.args[0] if timeout else 0


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    items.sort(key=compute_position)
    for item in items:
        # One worker then starts that installation, instead of all of them.
        if get_directory(item) == "acceptance" and "service" in item.fixturenames and not is_grouped(item):
            item.add_marker(pytest.mark.xdist_group("service"))
        # Handing out these tests one by one would take longer than running them, and repeat their files' fixtures.
        if get_directory(item) in IN_MEMORY_DIRECTORIES:
            item.add_marker(pytest.mark.xdist_group(item.nodeid.partition("::")[0]))
