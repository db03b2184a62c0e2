"""docs/how-to/development-and-ci.md: a packed data directory has the same keys in another place."""

import os
import shutil
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from tests.acceptance.service import only_sqlite
from tests.forking.programs import get_keystead_directory, start_aws_cli
from tests.hosts import pages

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300), only_sqlite("the page packs the SQLite file")]

PAGE = "development-and-ci.md"
(FUNCTIONS,) = pages.read_listings(PAGE, "Start and stop in a script", "sh")


def run_script(script: str, folder: Path) -> tuple[int, str]:
    """Return the exit status and the output of a script. What it started ends with it."""
    path = f"{start_aws_cli()}:{get_keystead_directory()}:{Path(sys.executable).parent}:{os.environ['PATH']}"
    with subprocess.Popen(
        ["sh", "-euc", script],
        cwd=folder,
        env={"PATH": path, "HOME": str(folder), "TMPDIR": str(folder)},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    ) as shell:
        try:
            output, _ = shell.communicate()
        finally:
            with suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGTERM)
    return shell.returncode, output


def test_a_job_has_the_arn_and_decrypts_the_ciphertext_that_were_committed(tmp_path: Path) -> None:
    laptop, job = tmp_path / "laptop", tmp_path / "job"
    laptop.mkdir()
    job.mkdir()
    (laptop / "kms.sh").write_text(FUNCTIONS)
    status, output = run_script(*pages.read_blocks(PAGE, "Prepare the keys once"), laptop)
    assert status == 0, output
    committed = {"kms.sh", "kms-fixture.tar.gz", "key.arn", "order.enc"}
    for name in committed:
        shutil.copy(laptop / name, job)
    shutil.rmtree(laptop)
    assert run_script(*pages.read_blocks(PAGE, "Use the keys in each run"), job) == (0, "test order")
    assert {path.name for path in job.iterdir()} == committed


def test_a_failed_start_ends_the_script_with_the_reason(tmp_path: Path) -> None:
    (tmp_path / "occupied").write_text("not a directory")
    status, output = run_script(f"{FUNCTIONS}\nstart_kms occupied", tmp_path)
    assert status == 1
    assert "occupied" in output
