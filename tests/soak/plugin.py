"""A pytest plugin that selects the tests of one unit, and derives their seeds from the unit's seed."""

import faulthandler
import os
import signal

import pytest

from tests import effort


def pytest_addoption(parser):
    parser.addoption("--soak-seed", help="the seed of the unit")
    # Pytest's --deselect would also drop every test whose name only starts with the given one.
    parser.addoption("--soak-exclude", action="append", default=[], help="a test function that another unit runs")
    parser.addoption("--soak-cases", default="0/1", help="INDEX/COUNT: run every COUNTth test case, from INDEX on")


def pytest_configure(config):
    effort.SEED_GENERATOR.seed(config.option.soak_seed)
    # At its time limit, a unit can be killed before pytest has torn down the fixtures and printed where it was.
    faulthandler.register(signal.SIGINT, file=os.dup(2), chain=True)


def pytest_collection_modifyitems(config, items):
    index, count = map(int, config.option.soak_cases.split("/"))
    # Sorted, because each unit shuffles its tests differently.
    cases = sorted(item.nodeid for item in items if _get_function_name(item) not in config.option.soak_exclude)
    selected = set(cases[index::count])
    config.hook.pytest_deselected(items=[item for item in items if item.nodeid not in selected])
    items[:] = [item for item in items if item.nodeid in selected]


def _get_function_name(item):
    return item.nodeid.partition("::")[2].partition("[")[0]


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    effort.SEED_GENERATOR.seed(f"{item.config.option.soak_seed} {item.nodeid}")
