"""Tests notice each deliberate mistake in a copy of the source."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.mistakes import MISTAKES, SOURCE

pytestmark = pytest.mark.slow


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
