"""Repeats the tests that depend most on SQLite with version 3.34, which RHEL 9 has."""

import os
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.acceptance.service import REPOSITORY

pytestmark = [pytest.mark.slow, pytest.mark.soak, pytest.mark.timeout(1_200)]

TESTS = (
    "tests/unit/persistence",
    "tests/conformance/test_last_usage.py",
    "tests/acceptance/audit/test_event_lookup.py",
    "tests/acceptance/backup/test_erasure.py::test_one_command_leads_to_receipts_and_to_a_backup_of_the_other_keys",
)
EXCLUDED_KEYWORDS = (
    "postgresql",
    # These undo old upgrades, which is refused.
    "test_earlier_versions_use_the_database_until_the_upgrade_is_finished",
    "test_an_upgrade_keeps_the_level",
    # This measures the statement that only newer versions run.
    "(test_a_statement_scans_only and record and uses)",
)
STUBS = b"void sqlite3_serialize() {} void sqlite3_deserialize() {}"
"""A Python that was built for a newer SQLite links to these functions. Keystead does not call them."""


@pytest.fixture
def folder():
    """Return a directory that the inner pytest does not clean up."""
    with TemporaryDirectory() as name:
        yield Path(name)


def test_keys_last_uses_and_events_are_stored(folder):
    installing = [sys.executable, "-m", "tools.install_conda_packages", f"--replace={folder}/old", "sqlite=3.34"]
    subprocess.run(installing, cwd=REPOSITORY, check=True)
    subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-", "-o", folder / "stubs.so"], input=STUBS, check=True)
    environment = {name: value for name, value in os.environ.items() if not name.startswith("KEYSTEAD_SOAK")}
    environment["LD_PRELOAD"] = f"{folder}/old/lib/libsqlite3.so.0 {folder}/stubs.so"
    asking = [sys.executable, "-c", "import sqlite3; print(sqlite3.sqlite_version)"]
    assert subprocess.check_output(asking, env=environment).startswith(b"3.34.")

    selection = f"not ({' or '.join(EXCLUDED_KEYWORDS)})"
    testing = [sys.executable, "-m", "pytest", "-q", "--tb=short", "-m", "not soak", "-k", selection, *TESTS]
    subprocess.run(testing, cwd=REPOSITORY, env=environment, check=True)
