"""A pytest plugin that decides which starts of Keystead go through the fork server."""

import os
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from keystead.cli import app
from tests.forking.botocore_cache import install_caches
from tests.forking.programs import NO_FORKING, Forking, use_forking

_SOAK_VARIABLES = ("KEYSTEAD_SOAK", "KEYSTEAD_TEST_POSTGRESQL")
"""A fork has every module loaded, so only a real start shows an import that fails. Soak runs have the time for it."""


def pytest_addoption(parser):
    parser.addoption("--real-processes", action="store_true", help="start Keystead without the fork server")


def pytest_configure():
    install_caches()
    app.build_cli = cache(app.build_cli)


@pytest.fixture
def other_disk(monkeypatch) -> Iterator[Path]:
    """Return an empty directory that passes for another disk, as a backup target must for ``status --check``.

    Without root, the only other file system is in memory. Only forks overlook that, so the test always gets those.
    """
    monkeypatch.setenv("KEYSTEAD_TEST_MEMORY_IS_A_DISK", "1")
    with TemporaryDirectory(dir="/dev/shm") as directory:
        yield Path(directory)


def choose_forking(node) -> Forking:
    """Return what is forked for a test, or for a fixture whose scope is this node."""
    if "other_disk" in getattr(node, "fixturenames", ()):
        return Forking()
    if node.config.getoption("real_processes") or any(map(os.environ.get, _SOAK_VARIABLES)):
        return NO_FORKING
    # Any test may inspect an installation that several files share.
    if isinstance(node, pytest.Session | pytest.Package):
        return Forking(services=False)
    if mark := node.get_closest_marker("real_processes"):
        return Forking(services=bool(mark.args), real_services=mark.args)
    return Forking()


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(request):
    with use_forking(choose_forking(request.node)):
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    with use_forking(choose_forking(item)):
        return (yield)
