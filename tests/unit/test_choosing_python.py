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

    def run(programs, *arguments):
        for name in ("bash", "dirname", "grep", "sort"):
            (tmp_path / name).symlink_to(shutil.which(name))
        for name, command in programs.items():
            (tmp_path / name).write_text(f"#!/bin/sh\n{command}\n")
            (tmp_path / name).chmod(0o755)
        command = [REPOSITORY / ".ci/python", *arguments]
        return subprocess.check_output(command, env={"PATH": str(tmp_path)}, text=True).strip()

    return run


def test_a_versioned_python_is_found_beside_an_old_default_and_behind_its_shim(choose):
    programs = {"python3": "exit 1", "python3.9": "exit 1", "python3.9-config": "exit 0"}
    assert choose(programs | {"python3.99": f'exec {sys.executable} "$@"'}) == os.path.realpath(sys.executable)


def test_the_projects_version_comes_before_a_newer_default(choose):
    assert choose({"python3": "echo newer", PREFERRED: "echo preferred"}) == "preferred"


def test_a_named_version_comes_before_the_projects(choose):
    assert choose({PREFERRED: "echo preferred", "python3.99": "echo named"}, "3.99") == "named"


def test_no_other_python_stands_in_for_a_named_version(choose):
    with pytest.raises(subprocess.CalledProcessError):
        choose({PREFERRED: "echo preferred"}, "3.99")


@pytest.mark.parametrize("is_too_old", [True, False])
def test_make_install_replaces_only_an_environment_whose_python_is_too_old(tmp_path, is_too_old):
    """A checkout of an earlier release has such an environment, and pip refuses to install into it."""
    for name in (".ci", "pyproject.toml", "requirements"):
        (tmp_path / name).symlink_to(REPOSITORY / name)
    (tmp_path / ".venv/bin").mkdir(parents=True)
    (tmp_path / ".venv/old-package").touch()
    programs = {
        ".venv/bin/python": '[ "$1" != -c ]' if is_too_old else "exit 0",
        "new-python": f'exec {sys.executable} "$@" --without-pip',
    }
    for name, command in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{command}\n")
        (tmp_path / name).chmod(0o755)
    command = ["make", "--file", REPOSITORY / "Makefile", "install", "PYTHON=./new-python", "PIP=true"]
    subprocess.run(command, cwd=tmp_path, check=True, capture_output=True)
    assert (tmp_path / ".venv/old-package").exists() != is_too_old
    assert (tmp_path / ".venv/pyvenv.cfg").exists() == is_too_old
