"""``make bench`` runs rarely, and its code has no types to check: so some of it runs here."""

import ast
from pathlib import Path

import pytest

from benchmarks import stages
from benchmarks.report import Options


@pytest.mark.slow
def test_stages_measures_each_process() -> None:
    """With ten rounds, which say nothing about speed."""
    figures = stages.measure(Options(seconds=10 / stages.ROUNDS_PER_SECOND, rounds=1, keys=0))
    assert {figure.name.partition(", ")[2] for figure in figures} == {"authentication", "module", "front end"}
    assert all(figure.value > 0 for figure in figures)


def test_every_benchmark_and_tool_imports_names_that_exist():
    """Read from their source, because some of them need packages that only ``make bench`` installs."""
    root = Path(__file__).parents[2]
    missing = [
        f"{path.name}: {node.module}.{alias.name}"
        for directory in ("benchmarks", "tools")
        for path in (root / directory).glob("*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.ImportFrom) and node.module.startswith("keystead")
        for alias in node.names
        if not hasattr(__import__(node.module, fromlist=[alias.name]), alias.name)
    ]
    assert missing == []
