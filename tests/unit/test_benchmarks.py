"""``make bench`` runs rarely, and its code has no types to check: so some of it runs here."""

import ast
from pathlib import Path

import pytest

from benchmarks import accounts, idle, production, stages
from benchmarks.report import Options


@pytest.mark.slow
def test_stages_measures_each_process() -> None:
    """With ten rounds, which say nothing about speed."""
    figures = stages.measure(Options(seconds=10 / stages.ROUNDS_PER_SECOND, rounds=1, keys=0))
    assert {figure.name.partition(", ")[2] for figure in figures} == {"authentication", "module", "front end"}
    assert all(figure.value > 0 for figure in figures)


@pytest.mark.slow
@pytest.mark.real_processes
def test_accounts_measures_each_command() -> None:
    """With 200 keys, which say nothing about growth."""
    figures = accounts.measure(Options(seconds=0, rounds=1, keys=200))
    assert {"access who: CPU time", "drill: peak memory"} <= {figure.name for figure in figures}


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


def test_production_has_one_first_use_for_each_key_and_hour():
    plan = production.plan_requests(tenant_count=600, steady_count=60 * production.REQUESTS_PER_SECOND)
    assert len(set(plan.first_uses)) == len(plan.first_uses) == 590
    assert len(set(plan.steady) - {*plan.first_uses, *plan.warm_up}) == 10


@pytest.mark.parametrize(
    ("arguments", "program"),
    [
        (["/opt/keystead/bin/python", "/opt/keystead/bin/keystead", "serve", "database"], "keystead database"),
        (["/usr/bin/etcd", "--data-dir=/var/lib/keystead/database/etcd"], "etcd"),
        (["/opt/keystead-patroni/bin/python", "/opt/keystead-patroni/bin/patroni", "patroni.yml"], "Patroni"),
        (["postgres: keystead: keystead_coordinator keystead idle", ""], "PostgreSQL"),
        (["/lib/systemd/systemd-journald"], "other programs"),
    ],
)
def test_idle_tells_our_processes_from_those_of_the_database(arguments, program):
    assert idle.identify_program(arguments) == program
