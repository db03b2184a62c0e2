"""A pytest plugin that selects the tests of a make target, as ``README.md`` describes."""

from collections.abc import Collection
from pathlib import Path

import pytest

TESTS = Path(__file__).parent
TARGET_BY_DIRECTORY = {
    "unit": "check",
    "vectors": "test",
    "conformance": "test",
    "cluster": "soak",
    "containers": "soak",
    "hosts": "soak",
}


def choose_target(directory: str, marks: Collection[str] = ()) -> str:
    """Return the smallest target that runs a test."""
    default = TARGET_BY_DIRECTORY.get(directory, "test-all")
    if "soak" in marks:
        return "soak"
    if "essential" in marks:
        return "test"
    if "slow" in marks and default == "check":
        return "test-all"
    return default


def get_directory(path: Path) -> str:
    return path.relative_to(TESTS).parts[0]


def pytest_addoption(parser: pytest.Parser) -> None:
    description = "run only the tests that this make target adds to the smaller ones; can be repeated"
    parser.addoption("--target", action="append", choices=("check", "test", "test-all"), help=description)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Do not import the files of larger targets, whose packages may not be installed."""
    targets = config.option.target
    if not targets or not collection_path.match("test_*.py"):
        return None
    marks = ["slow"]
    if "mark.essential" in collection_path.read_text():
        marks.append("essential")
    directory = get_directory(collection_path)
    possible = {choose_target(directory), *(choose_target(directory, [mark]) for mark in marks)}
    return possible.isdisjoint(targets) or None


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    def is_selected(item: pytest.Item) -> bool:
        marks = {mark.name for mark in item.iter_markers()}
        return choose_target(get_directory(item.path), marks) in config.option.target

    if config.option.target:
        items[:] = filter(is_selected, items)
