"""The units of ``make soak``, their order and their record."""

import os
import re
import subprocess
import sys
from collections import Counter
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests import effort
from tests.fuzzing.targets import TARGETS
from tests.selection import TARGET_BY_DIRECTORY
from tests.soak import release, report, schedule, units
from tests.soak.example_repository import commit_all, write_files
from tests.soak.job import Workspace
from tests.soak.record import Result, Run, append_run, read_runs
from tests.soak.runner import Runner
from tests.soak.source import describe_commit

TESTS = Path(__file__).parents[1]


@dataclass
class ScriptUnit:
    name: str
    script: str = "pass"
    environment: dict = field(default_factory=dict)

    def build_arguments(self, seed):
        return ["-S", "-c", self.script]


@pytest.fixture
def workspace(tmp_path):
    """The real .ci/contain needs root, so test_soak_cleanup.py tests it, also together with the runner."""
    write_files(tmp_path, {".gitignore": "build", ".ci/contain": '#!/bin/sh\nshift\nexec "$@"\n'})
    (tmp_path / ".ci/contain").chmod(0o755)
    commit_all(tmp_path)
    return Workspace(tmp_path, tmp_path / "build/record.jsonl")


def make_run(day, result=Result.PASSED, source="today", seed=1, seconds=60):
    return Run("unit", "commit", source, seed, datetime(2026, 1, day, tzinfo=UTC), seconds, result)


def run_due_units(workspace, scripts, times=1, **options):
    queue = schedule.plan_queue(scripts, read_runs(workspace.record), workspace.compute_digest(), times)
    return Runner(workspace, queue, **options).run()


def test_the_units_cover_what_make_test_leaves_out_and_the_tables_are_current():
    found = list(units.list_pytest_units(TESTS))
    assert len({unit.name for unit in found}) == len(found)
    files = {TESTS / unit.file for unit in found if not unit.function}
    for directory, target in TARGET_BY_DIRECTORY.items():
        assert target != "soak" or set((TESTS / directory).rglob("test_*.py")) <= files
    parts = Counter(unit.name.partition("@")[0] for unit in found)
    for name in units.REPETITION_PARTS | units.CASE_PARTS:
        expected = units.REPETITION_PARTS.get(name, 1) * units.CASE_PARTS.get(name, 1)
        assert expected in (parts[name], parts[f"postgresql/{name}"]), name


def test_every_fuzz_target_has_all_its_parts():
    found = list(units.list_fuzzing_units(TARGETS))
    parts = Counter(unit.target for unit in found)
    assert parts.keys() == TARGETS.keys()
    assert all(unit.environment["KEYSTEAD_SOAK_PARTS"] == str(parts[unit.target]) for unit in found)
    assert len({tuple(unit.build_arguments(1)) for unit in found}) == len(found)


def test_new_test_files_join_the_soak(tmp_path):
    files = {
        "acceptance/test_long.py": "pytestmark = pytest.mark.soak",
        "acceptance/test_plain.py": "",
        "acceptance/test_sqlite_file.py": "pytestmark = [\n    slow,\n    only_sqlite('reason'),\n]",
        "acceptance/test_sqlite_in_part.py": "\n@only_sqlite('reason')\ndef test_a(): ...\ndef test_b(): ...",
        "acceptance/test_sqlite_tests.py": "\n@only_sqlite('reason')\ndef test_a(): ...",
        "hosts/test_new.py": "def test_a(): ...\ndef test_b(): ...",
        "model/test_new.py": "",
        "new/test_marked.py": "@pytest.mark.soak",
        "unit/test_plain.py": "",
        "unit/test_property.py": "from hypothesis import given",
        "unit/test_repeated.py": "from tests.effort import choose_repetitions",
    }
    write_files(tmp_path, files)
    assert [unit.name for unit in units.list_pytest_units(tmp_path)] == [
        "acceptance/test_long.py",
        "postgresql/acceptance/test_plain.py",
        "postgresql/acceptance/test_sqlite_in_part.py",
        "hosts/test_new.py::test_a",
        "hosts/test_new.py::test_b",
        "model/test_new.py",
        "new/test_marked.py",
        "unit/test_property.py",
        "unit/test_repeated.py",
    ]


SPLIT_FILE = """
import pytest
from tests.effort import choose_repetitions, draw_seed

@pytest.mark.parametrize("case", "xyz")
def test_a(case):
    for _ in range(choose_repetitions(1, 4)):
        print("RAN", case, draw_seed())

def test_a_longer_name():
    print("RAN longer", draw_seed())

class TestClass:
    def test_a(self):
        print("RAN method", draw_seed())
"""


@pytest.mark.slow
@pytest.mark.soak
def test_the_parts_of_a_file_run_every_repetition_with_its_own_repeatable_seed(tmp_path, monkeypatch):
    write_files(tmp_path / "tests", {"hosts/test_new.py": SPLIT_FILE})
    monkeypatch.setitem(units.REPETITION_PARTS, "hosts/test_new.py::test_a", 2)
    monkeypatch.setitem(units.CASE_PARTS, "hosts/test_new.py::test_a", 2)

    def run(unit):
        environment = os.environ | unit.environment | {"PYTHONPATH": str(TESTS.parent)}
        command = [sys.executable, *unit.build_arguments(1), "-s"]
        output = subprocess.check_output(command, cwd=tmp_path, env=environment, text=True)
        return re.findall(r"RAN (\w+) (\d+)", output)

    found = list(units.list_pytest_units(tmp_path / "tests"))
    outputs = [run(unit) for unit in found]
    case_by_seed = {seed: case for output in outputs for case, seed in output}
    assert Counter(case_by_seed.values()) == {"x": 4, "y": 4, "z": 4, "longer": 1, "method": 1}
    assert run(found[0]) == outputs[0]


INTERRUPTED_FILE = """
import os, signal

def test_interrupted():
    try:
        signal.raise_signal(signal.SIGINT)
    except KeyboardInterrupt:
        os._exit(7)
"""


@pytest.mark.slow
def test_a_unit_that_is_killed_after_its_time_limit_shows_where_it_was(tmp_path):
    write_files(tmp_path, {"tests/test_new.py": INTERRUPTED_FILE})
    arguments = units.PytestUnit("new", "test_new.py").build_arguments(1)
    # A shell starts background jobs with SIGINT ignored.
    command = ["env", "--default-signal=INT", f"PYTHONPATH={TESTS.parent}", sys.executable, *arguments]
    ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert ended.returncode == 7
    assert "line 6 in test_interrupted" in ended.stderr


def test_parts_never_lower_the_total(monkeypatch):
    monkeypatch.setattr(effort, "SOAK_MULTIPLIER", 1)
    monkeypatch.setattr(effort, "SOAK_PARTS", 7)
    assert effort.choose_repetitions(1, 50) == 8


def test_units_are_selected_by_name_or_by_a_part_of_it():
    found = [ScriptUnit("a/test_b.py"), ScriptUnit("postgresql/a/test_b.py"), ScriptUnit("c")]
    assert units.select_units(found, []) == found
    assert units.select_units(found, ["test_b"]) == found[:2]
    assert units.select_units(found, ["a/test_b.py"]) == found[:1]
    with pytest.raises(LookupError, match=r"typo.* a/"):
        units.select_units(found, ["c", "typo"])


def test_the_stalest_unit_runs_first():
    runs = {
        "fails": [make_run(1, Result.FAILED)],
        "done": [make_run(1)],
        "newer": [make_run(3, source="old")],
        "older": [make_run(2, source="old"), make_run(4, Result.UNFINISHED)],
        "never": [],
    }
    queue = schedule.plan_queue([ScriptUnit(name) for name in runs], runs, "today", 1)
    assert [unit.name for unit in queue] == ["never", "older", "newer", "fails"]
    summary = "1 of 5 units have passed on this source, 1 failed, 1 never run, 1 stale, 1 unfinished"
    assert report.format_summary(runs, "today", 1) == summary


def test_a_pass_does_not_hide_a_failure():
    runs = [make_run(1, Result.FAILED), make_run(2, seed=2)]
    assert report.find_state(runs, "today", 1) == ("failed", runs[0])
    runs.append(make_run(3))
    assert report.find_state(runs, "today", 1) == ("passed", runs[2])
    assert "failed earlier on the same source" in report.format_table({"unit": runs}, "today", 1)


def test_records_can_be_concatenated_and_survive_an_incomplete_line(tmp_path, capsys):
    record = tmp_path / "record"
    record.write_text('{"unit":')
    for run in (make_run(2), make_run(1), make_run(1, Result.UNFINISHED, seconds=0)):
        append_run(record, run)
    record.write_text(record.read_text() * 2)
    assert read_runs(record) == {"unit": [make_run(1), make_run(2)]}
    assert "ignoring line 1 " in capsys.readouterr().err


def test_the_source_depends_on_the_files_and_not_on_the_commit(workspace):
    digests = [workspace.compute_digest()]
    for content in ("new", "edited"):
        write_files(workspace.checkout, {"file": content})
        assert describe_commit(workspace.checkout).endswith("+")
        digests.append(workspace.compute_digest())
        commit_all(workspace.checkout)
        assert workspace.compute_digest() == digests[-1]
    assert len(set(digests)) == 3
    (workspace.checkout / "file").unlink()
    assert workspace.compute_digest() == digests[0]


@pytest.mark.slow
def test_a_failure_stops_no_other_unit_and_the_next_soak_repeats_its_seed(workspace):
    scripts = [ScriptUnit("bad", "raise ValueError('reason')"), ScriptUnit("good")]
    failed, *passed = run_due_units(workspace, scripts, times=2)
    assert (failed.result, failed.commit) == (Result.FAILED, describe_commit(workspace.checkout))
    assert "reason" in (workspace.checkout / failed.log).read_text()
    assert [run.result for run in passed] == [Result.PASSED] * 2
    assert [(run.unit, run.seed) for run in run_due_units(workspace, scripts, times=2)] == [("bad", failed.seed)]


@pytest.mark.slow
def test_a_run_during_which_the_source_changes_is_no_pass(workspace):
    before = workspace.compute_digest()
    runs = run_due_units(workspace, [ScriptUnit("edits", "open('new', 'w')")])
    assert runs[0].result == Result.PASSED
    assert [schedule.count_passes(runs, source) for source in (before, workspace.compute_digest())] == [0, 0]


@pytest.mark.slow
def test_a_unit_that_exceeds_the_limit_fails(workspace):
    limited = Workspace(workspace.checkout, workspace.record, timeout_seconds=0.2)
    (run,) = run_due_units(limited, [ScriptUnit("hangs", "import signal; signal.pause()")])
    assert run.result == Result.TIMED_OUT


@pytest.mark.slow
def test_a_unit_that_would_not_end_in_time_is_passed_over(workspace):
    append_run(workspace.record, make_run(1, Result.UNFINISHED, seconds=600))
    runs = run_due_units(workspace, [ScriptUnit("unit"), ScriptUnit("short")], seconds=600)
    assert [run.unit for run in runs] == ["short"]


@pytest.mark.parametrize("other", ["hosts/other", "cluster/pods", "containers/compose", "fuzzing/http"])
def test_at_most_two_units_have_machines(other):
    assert schedule.can_run_together(["hosts/life", other])
    assert schedule.can_run_together(["hosts/life", "cluster/life", other]) == other.startswith("fuzzing/")
    assert not schedule.can_run_together([other, other])


RELEASE_KINDS = {
    "the year": "acceptance/faults/test_year.py",
    "the domain of ten years": "acceptance/domain/test_old_domains.py::test_after_ten_years",
    "the full installation": "acceptance/backup/test_full_installation.py",
    "the life of hosts": "hosts/test_whole_life.py",
    "the life of pods": "cluster/test_life_of_pods.py",
    "the life of a new installation": ".*life.*::test_a_new",
    "the life of an upgraded installation": ".*life.*::test_an_upgraded",
    "everyday jobs under Compose": "containers/test_everyday_jobs.py",
    "everyday jobs on Kubernetes": "cluster/test_everyday_jobs.py",
    "the upgrade of hosts": "hosts/test_upgrades.py::test_hosts_are_upgraded",
    "the upgrade of the chart": "cluster/.*::test_the_last_release",
    "the production guide on Debian's kernel": "hosts/test_debian_kernel.py",
    "released data": "acceptance/releases/",
    "random faults on Debian 12": "hosts/test_random_faults.py::test_no_acknowledged.*[13579]of",
    "random faults on Debian 13": "hosts/test_random_faults.py::test_no_acknowledged.*[02468]of",
    "random kills": "acceptance/faults/test_chaos.py",
    "backups": "acceptance/backup/",
    "stored objects under kills": "acceptance/storage/.*killed",
    "mutations": "acceptance/attacks/test_mistakes.py",
    "real clients": "acceptance/.*real_clients",
}


def test_the_release_selection_names_existing_units_of_every_kind():
    found = [*units.list_pytest_units(TESTS), *units.list_fuzzing_units(TARGETS)]
    names = [unit.name for unit in release.select_release_units(found)]
    directories = {unit.name.partition("/")[0] for unit in found}
    kinds = RELEASE_KINDS | {directory: f"{directory}/" for directory in directories}
    assert [kind for kind, pattern in kinds.items() if not any(re.match(pattern, name) for name in names)] == []
    minutes = list(map(release.read_estimated_minutes().get, names))
    assert minutes == sorted(minutes, reverse=True)
    minutes_with_two_jobs = sum(minutes) / 2
    assert minutes_with_two_jobs * schedule.DURATION_MARGIN <= release.MAX_RELEASE_MINUTES
    with pytest.raises(LookupError, match="test_year"):
        release.select_release_units([unit for unit in found if "test_year" not in unit.name])


def test_the_status_names_the_commit_of_each_last_pass():
    before, after = replace(make_run(1, source="old"), commit="before"), replace(make_run(2), commit="after")
    runs = {
        "unaffected": [before],
        "repeated": [before, after],
        "interrupted": [before, make_run(3, Result.UNFINISHED)],
        "broken": [before, make_run(3, Result.FAILED)],
        "edited meanwhile": [make_run(3, source="")],
    }
    assert report.format_table(runs, "today", 1).count("last passed on before") == 2
    assert report.format_commits(runs) == "last passes: 2 on before, 1 on after; failed or never passed: 2"
