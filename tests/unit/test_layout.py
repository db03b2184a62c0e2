"""Tests are where ARCHITECTURE.md says, and share code only through support modules."""

import re
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[1]
SOURCE = TESTS.parent / "src" / "keystead"
UNMIRRORED_DIRECTORIES = {".", "access", "hosts", "interfaces", "simulators"}
"""The directories of ``tests/unit`` that test no single package of the source."""
IMPORT_PATTERN = re.compile(r"^ *((?:from|import) (?:tests\b|\.)[\w. ,]*(?:\([^)]*\))?)", re.MULTILINE)
"""Parsing every file would take several seconds."""


def mirrors_source(test: Path) -> bool:
    """Return whether a path, relative to ``tests/unit``, names a source file or a whole package."""
    package = SOURCE / test.parent
    if package.name == "whole":
        return (package.parent / "__init__.py").is_file()
    return any(f"{test.stem}_".startswith(f"test_{file.stem}_") for file in package.glob("*.py"))


def imports_test_file(source: str) -> bool:
    return any(re.search(r"\btest_", statement) for statement in IMPORT_PATTERN.findall(source))


def test_unit_tests_mirror_the_source() -> None:
    tests = [path.relative_to(TESTS / "unit") for path in TESTS.glob("unit/**/test_*.py")]
    misplaced = [test for test in tests if str(test.parent) not in UNMIRRORED_DIRECTORIES and not mirrors_source(test)]
    assert misplaced == [], "the tests of a/b.py belong in a/test_b.py, a/test_b_TOPIC.py or a/whole"


def test_acceptance_tests_are_grouped_by_topic() -> None:
    assert list(TESTS.glob("acceptance/test_*.py")) == [], "move these into the directory of their topic"


def test_nothing_imports_from_a_test_file() -> None:
    files = [path for name in ("tests", "tools", "benchmarks") for path in (TESTS.parent / name).rglob("*.py")]
    importers = [path for path in files if "node_modules" not in path.parts and imports_test_file(path.read_text())]
    assert importers == [], "move what these import into a support module"


@pytest.mark.parametrize("path", ["core/test_journals.py", "host/test_journal.py", "missing/whole/test_journal.py"])
def test_a_misplaced_file_is_noticed(path: str) -> None:
    assert not mirrors_source(Path(path))


@pytest.mark.parametrize(
    "source",
    [
        "from tests.test_a import b",
        "from tests import (\n a,\n test_b,\n)",
        "  import tests.test_a",
        "from . import test_a",
    ],
)
def test_each_form_of_import_is_noticed(source: str) -> None:
    assert imports_test_file(source)
