"""Tests notice each disabled security check, and each deliberate mistake in a copy of the source."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.mistakes import MISTAKES, SOURCE
from tests.mutations import records

pytestmark = [pytest.mark.soak, pytest.mark.slow]


@pytest.mark.parametrize("name", MISTAKES)
def test_a_mistake_is_noticed(name: str, tmp_path: Path) -> None:
    mistake, copy = MISTAKES[name], tmp_path / "src"
    shutil.copytree(SOURCE / "keystead", copy / "keystead")
    (copy / "keystead" / mistake.file).write_text(mistake.apply_to_source())
    options = ("-q", "-x", "-p", "no:cacheprovider", "-o", f"pythonpath={copy} .", f"--basetemp={tmp_path / 'tests'}")
    ended = subprocess.run(
        [sys.executable, "-m", "pytest", *options, f"tests/{mistake.tests}"],
        capture_output=True,
        text=True,
        check=False,
        cwd=SOURCE.parent,
    )
    shutil.rmtree(copy)
    assert re.search("^FAILED ", ended.stdout, re.MULTILINE), ended.stdout


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("package", sorted({check.file.partition("/")[0] for check in records.read_noticed()}))
def test_each_disabled_check_is_noticed_unless_it_has_a_reason(package: str) -> None:
    command = [sys.executable, "-m", "tests.mutations", "--verify", package]
    # The tests must notice with the repetitions of make test.
    environment = os.environ | {"KEYSTEAD_SOAK": "0"}
    untracked = list_untracked_files()
    ended = subprocess.run(command, capture_output=True, text=True, check=False, cwd=SOURCE.parent, env=environment)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    # A new file changes the source, which outdates every pass of the soak.
    assert list_untracked_files() == untracked


def list_untracked_files():
    command = ["git", "ls-files", "--others", "--exclude-standard"]
    return subprocess.check_output(command, cwd=SOURCE.parent, text=True).splitlines()
