"""``.ci/python``, which chooses the Python for ``make`` and for the installer."""

import shutil
import subprocess

from tests.acceptance.service import REPOSITORY


def test_a_versioned_python_is_found_beside_an_old_default(tmp_path):
    for name in ("bash", "grep", "sort"):
        (tmp_path / name).symlink_to(shutil.which(name))
    for name, status in {"python3": 1, "python3.9": 1, "python3.9-config": 0, "python3.12": 0}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\nexit {status}\n")
        (tmp_path / name).chmod(0o755)
    script = (REPOSITORY / ".ci/python").read_text().replace("/usr/bin/", f"{tmp_path}/")
    chosen = subprocess.check_output(["bash", "-c", script], env={"PATH": str(tmp_path)}, text=True)
    assert chosen == f"{tmp_path}/python3.12\n"
