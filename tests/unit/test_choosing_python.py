"""``.ci/python``, which chooses the Python for ``make`` and for the installer."""

import os
import shutil
import subprocess
import sys

import pytest

from tests.acceptance.service import REPOSITORY

PREFERRED = f"python{(REPOSITORY / '.python-version').read_text().strip()}"


@pytest.fixture
def choose(tmp_path):
    """Return a function that runs the script with only these programs, each a shell command, as Pythons."""

    def run(programs):
        for name in ("bash", "dirname", "grep", "sort"):
            (tmp_path / name).symlink_to(shutil.which(name))
        for name, command in programs.items():
            (tmp_path / name).write_text(f"#!/bin/sh\n{command}\n")
            (tmp_path / name).chmod(0o755)
        return subprocess.check_output([REPOSITORY / ".ci/python"], env={"PATH": str(tmp_path)}, text=True).strip()

    return run


def test_a_versioned_python_is_found_beside_an_old_default_and_behind_its_shim(choose):
    programs = {"python3": "exit 1", "python3.9": "exit 1", "python3.9-config": "exit 0"}
    assert choose(programs | {"python3.99": f'exec {sys.executable} "$@"'}) == os.path.realpath(sys.executable)


def test_the_projects_version_comes_before_a_newer_default(choose):
    assert choose({"python3": "echo newer", PREFERRED: "echo preferred"}) == "preferred"
