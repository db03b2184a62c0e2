"""Ordinary command lines give the same results as with the last release, except for the listed breaking changes."""

import json
import os
import re
import shutil
import subprocess
import time
import tomllib
from contextlib import contextmanager
from datetime import datetime
from functools import partial
from pathlib import Path

import pytest

from keystead import __version__
from tests.acceptance.probes import wait_until
from tests.acceptance.service import REPOSITORY, only_sqlite, running_keystead, send_raw_request
from tests.acceptance.shifted_clock import shift_clock
from tests.forking.programs import get_keystead_command
from tests.release_files import find_last_release_file, unpack_program

pytestmark = only_sqlite("both versions start from a copy of one directory")

LAST_PROGRAM = find_last_release_file("*/program.tar.xz")
SCRIPTS = tomllib.loads(Path(__file__).with_name("scripts.toml").read_text())
DAY_SECONDS = 86400
EXIT_STATUS = "exits"
WARNING_LISTS = {"warnings", "findings"}
"""A new entry in these is no change."""
VARYING_MEMBERS = {
    "audit show": {"module", "number", "accountNumber"},  # either module can serve a request
    "audit verify": {"module", "head", "first_part", "last_part", "uses", "last_use", "signed", "since", "until"},
    "backup": {"size"},
    "domain request": {"fingerprint"},
    "operator show": {"fingerprint"},
    "operator sign": {"fingerprint"},
    "principal": {"SecretAccessKey", "SessionToken"},
    "restore --from": {"key_changes"},  # the uses of keys are recorded in batches
    "rotation status": {"operations"},
    "status": {"lag_seconds", "age_seconds", "bytes", "volumes"},
}
"""Random values and measurements, by command."""
VARYING_TEXT = re.compile(r"(?<=127\.0\.0\.1:)\d+|\S*bin/(?=keystead)")
IDENTIFIER = re.compile(r"[0-9a-f][0-9a-f-]{15,}|A[KSI][ID]A[A-Z0-9]{16,}")
TIME = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+(Z|\+00:00)|\b[12]\d{12}\b")


class Shell:
    """Runs one version of Keystead in a folder."""

    def __init__(self, folder, *python_path):
        self.folder = folder
        self.variables = {"HOME": str(folder)}
        if python_path:
            self.variables["PYTHONPATH"] = os.pathsep.join(map(str, python_path))
        self.is_release = bool(python_path)
        self.results = []

    def run(self, line):
        command = [*get_keystead_command(), *line.split()]
        if "--json" not in command:
            command.append("--json")
        options = {"cwd": self.folder, "env": os.environ | self.variables, "stdin": subprocess.DEVNULL}
        return subprocess.run(command, capture_output=True, text=True, check=False, **options)

    def run_script(self, name):
        for status, line in re.findall(r"(\d )?(.+)", SCRIPTS[name]):
            ended = self.run(line)
            if self.is_release:  # otherwise both versions might only agree that the line is wrong
                assert ended.returncode == int(status or 0), (line, ended.stderr)
            documents = [json.loads(text) for text in re.split(r"\n(?=\{)", ended.stdout) if text]
            self.results.append((line, {EXIT_STATUS: ended.returncode, "output": documents}))

    @contextmanager
    def serve(self, name):
        self.variables["KEYSTEAD_DATA"] = name
        with running_keystead(self.folder / name, environment=self.variables) as service:
            yield service

    def wait_for_hold(self):
        wait_until(lambda: '"keys-held"' in self.run("status").stdout)

    def run_all_scripts(self):
        with self.serve("data"):
            self.wait_for_hold()
            self.run_script("running")
        self.run_script("stopped")
        with self.serve("restored"):
            self.wait_for_hold()
            self.run_script("restored")
        return self.results


class Comparison:
    """Ignores new members, and the identifiers and times that arise during a run."""

    def __init__(self, known_identifiers=frozenset(), tolerance_seconds=0):
        self._known_identifiers = known_identifiers
        self._tolerance_seconds = tolerance_seconds

    def find_changes(self, old, new, member="", varying=()):
        """Yield the name of each changed member, with both values."""
        if isinstance(old, dict) and isinstance(new, dict):
            for name, value in old.items():
                if name not in new:
                    yield name, value, "missing"
                elif name not in varying:
                    yield from self.find_changes(value, new[name], name, varying)
        elif isinstance(old, list) and isinstance(new, list):
            yield from self._compare_lists(old, new, member, varying)
        elif not self._is_same(json.dumps(old), json.dumps(new)):
            yield member, old, new

    def _compare_lists(self, old, new, member, varying):
        if member in WARNING_LISTS:
            new = [entry for entry in new if self._is_among(entry, old)]
        if len(old) != len(new):
            yield member, old, new
            return
        for before, after in zip(old, new, strict=True):
            yield from self.find_changes(before, after, member, varying)

    def _is_among(self, entry, old_entries):
        return [] in (list(self.find_changes(old, entry)) for old in old_entries)

    def _is_same(self, old, new):
        if self._mask(old) != self._mask(new):
            return False
        times = zip(list_times(old), list_times(new), strict=True)
        return all(abs(after - before) <= self._tolerance_seconds for before, after in times)

    def _mask(self, text):
        text = IDENTIFIER.sub(lambda found: found[0] if found[0] in self._known_identifiers else "NEW", text)
        return TIME.sub("TIME", VARYING_TEXT.sub("", text))


def list_times(text):
    times = [found[0] for found in TIME.finditer(text)]
    return [int(each) / 1000 if each.isdigit() else datetime.fromisoformat(each).timestamp() for each in times]


def read_breaking_changes():
    release = (REPOSITORY / "CHANGELOG.md").read_text().partition(f"\n## [{__version__}]")[2].partition("\n## ")[0]
    return release.partition("### Breaking changes")[2].splitlines()


def is_listed(line, member, rows):
    """A row names the command in backticks, and either the member or that the command "exits" otherwise."""
    for row in rows:
        terms = re.findall("`(.+?)`", row)
        names_change = EXIT_STATUS in row if member == EXIT_STATUS else member in terms
        if names_change and any(f"{line} ".startswith(f"{term} ") for term in terms):
            return True
    return False


def create_data(folder, program, monkeypatch):
    """Let the last release create an installation, and return its identifiers."""
    (folder / "target").mkdir(parents=True)
    (folder / "note").write_text("a note")
    clock = shift_clock(folder.with_name("clock"), -40 * DAY_SECONDS, monkeypatch)["PYTHONPATH"]
    with Shell(folder, program, clock).serve("data") as service:
        call = partial(send_raw_request, service.endpoint, service.environment)
        for name in ("payroll", "held"):
            key = call("TrentService.CreateKey", {})["KeyMetadata"]["KeyId"]
            call("TrentService.CreateAlias", {"AliasName": f"alias/{name}", "TargetKeyId": key})
        call("TrentService.ScheduleKeyDeletion", {"KeyId": key, "PendingWindowInDays": 7})
    shell = Shell(folder, program)
    assert json.loads(shell.run("version").stdout)["version"] != __version__
    with shell.serve("data"):
        shell.wait_for_hold()
        shell.run_script("setup")
    return set(IDENTIFIER.findall(str(shell.results)))


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_every_changed_result_is_a_listed_breaking_change(tmp_path, monkeypatch):
    folder, program, snapshot = tmp_path / "work", tmp_path / "program", tmp_path / "snapshot"
    unpack_program(LAST_PROGRAM, program)
    identifiers = create_data(folder, program, monkeypatch)
    folder.rename(snapshot)
    started, results = time.time(), []
    for shell in (Shell(folder, program), Shell(folder)):
        shutil.copytree(snapshot, folder, ignore=shutil.ignore_patterns("*.sock"))  # elsewhere, it would be a copy
        results.append(shell.run_all_scripts())
        shutil.rmtree(folder)

    comparison = Comparison(identifiers, time.time() - started)
    rows, unlisted = read_breaking_changes(), []
    for (line, old), (_, new) in zip(*results, strict=True):
        varying = {name for command, names in VARYING_MEMBERS.items() if line.startswith(command) for name in names}
        if not old["output"]:
            del old["output"]  # like a new member
        for member, before, after in comparison.find_changes(old, new, varying=varying):
            if not is_listed(line, member, rows):
                unlisted.append(f"{line}: {member} was {before!r}, and is {after!r}")
    assert not unlisted, "\n".join(unlisted)


@pytest.mark.parametrize(
    ("old", "new", "changed"),
    [
        ({"state": "Held"}, {"state": "Held", "reason": "unused"}, []),
        ({"state": "Held"}, {"state": "Disabled"}, ["state"]),
        ({"due": None}, {}, ["due"]),
        ({"count": 1}, {"count": True}, ["count"]),
        ({"keys": [1]}, {"keys": [1, 2]}, ["keys"]),
        ({"warnings": ["old"]}, {"warnings": ["new", "old"]}, []),
        ({"warnings": ["old"]}, {"warnings": ["new"]}, ["warnings"]),
        ({"id": "b" * 32}, {"id": "c" * 32}, []),
        ({"id": "a" * 32}, {"id": "c" * 32}, ["id"]),
        ({"due": "2027-01-03T10:00:00Z"}, {"due": "2027-01-03T10:00:30Z"}, []),
        ({"due": "2027-01-03T10:00:00Z"}, {"due": "2027-01-04T10:00:00Z"}, ["due"]),
    ],
)
def test_the_comparison_finds_what_would_break_a_script(old, new, changed):
    changes = Comparison({"a" * 32}, tolerance_seconds=60).find_changes(old, new)
    assert [member for member, _, _ in changes] == changed


def test_a_row_excuses_only_its_command_and_member():
    rows = ["| `key show` has another `state` |"]
    assert is_listed("key show held", "state", rows)
    assert not is_listed("key list", "state", rows)
    assert not is_listed("key show held", "names", rows)
    assert not is_listed("key show held", EXIT_STATUS, rows)
