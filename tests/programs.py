"""A pytest plugin for the programs that tests run: it finds them, and lists the tests that lack one."""

import os
import shutil
from collections import Counter
from pathlib import Path

import pytest

from keystead.__main__ import list_foreign_variables

FALLBACK_DIRECTORY = Path(__file__).parents[1] / ".venv-programs" / "bin"
"""``make test`` installs ``programs.txt`` here, for systems that lack these programs."""
CLIENT_DIRECTORY = Path(__file__).parents[1] / ".venv-clients" / "programs" / "bin"
"""``make test-all`` installs ``clients/programs.txt`` here."""


def require_program(name: str, package: str) -> str:
    """Return the path of a program that only the system can provide. Without it, the test is listed as not run."""
    path = shutil.which(name)
    if path is None:
        _leave_out(f"install the package {package}")
    return path


def require_root() -> None:
    if os.geteuid() != 0:
        _leave_out("run them as root")


def _leave_out(remedy: str) -> None:
    if os.environ.get("KEYSTEAD_RUN_ALL_TESTS"):
        pytest.fail(remedy)
    pytest.skip(remedy)


def pytest_configure() -> None:
    os.environ.pop("MAKEFLAGS", None)  # a test that runs make would get the variables of the make that runs pytest
    for name in list_foreign_variables():  # a forked service would restart itself, and lose what the fork has changed
        del os.environ[name]
    os.environ["PATH"] = os.pathsep.join([*os.get_exec_path(), str(FALLBACK_DIRECTORY), str(CLIENT_DIRECTORY)])


def pytest_terminal_summary(terminalreporter) -> None:
    skipped = terminalreporter.stats.get("skipped", [])
    counts = Counter((report.fspath, report.longrepr[2].removeprefix("Skipped: ")) for report in skipped)
    for (file, reason), count in sorted(counts.items()):
        terminalreporter.write_line(f"not run: {count} of the tests in {file}: {reason}")
