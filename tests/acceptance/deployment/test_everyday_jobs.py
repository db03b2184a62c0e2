"""The everyday jobs under ``keystead up``."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.acceptance.service import change_settings, running_keystead
from tests.life.everyday_jobs import Operator, run_everyday_jobs, shorten_retirement
from tests.simulators.bucket import running_bucket, write_settings

pytestmark = [pytest.mark.essential, pytest.mark.slow, pytest.mark.real_processes, pytest.mark.timeout(600)]


def test_the_everyday_jobs_work_under_keystead_up(tmp_path: Path) -> None:
    data = tmp_path / "keystead-data"
    environment = {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "HOME": str(tmp_path),
        "AWS_EC2_METADATA_DISABLED": "true",
    }

    def attempt(command: str) -> subprocess.CompletedProcess[str]:
        streams = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True}
        return subprocess.run(["bash", "-c", command], cwd=tmp_path, env=environment, check=False, **streams)

    operator = Operator(attempt)
    with running_keystead(data):
        operator.run_shell("cp keystead-data/operator/operator_key .")
        shorten_retirement(operator)
    change_settings(data, overrides={"coordinator": {"rotation_settle": 1}})
    with running_bucket() as bucket, running_keystead(data, quotas=("--no-request-quota",)):
        write_settings(tmp_path / "s3.toml", bucket)
        operator.run("backup setup --to s3://bucket/backups --s3-settings s3.toml --recovery-key recovery.key")
        run_everyday_jobs(operator)
