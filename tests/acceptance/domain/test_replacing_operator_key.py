"""The steps with which ``add-operator`` refuses a taken name really end the old key's power."""

import re
import shlex

import pytest

from keystead.host.exit_status import ExitStatus
from tests.acceptance.service import run_keystead_command, running_keystead

pytestmark = pytest.mark.slow


def test_the_advised_steps_replace_the_key(tmp_path):
    data = tmp_path / "data"
    request = f"domain request --data {data} --yes --sign-with"

    def run(line: str):
        return run_keystead_command(*shlex.split(line), cwd=tmp_path)

    with running_keystead(data):
        run("operator keygen new")
        (tmp_path / "old").write_bytes((data / "operator" / "operator_key").read_bytes())
        (tmp_path / "old").chmod(0o600)
        refused = run(f"{request} old add-operator operator new.pub --permission govern")
        assert refused.returncode == ExitStatus.REFUSED
        for step in re.findall(r"keystead (domain request .*)", refused.stderr):
            done = run(step)
            assert done.returncode == ExitStatus.DONE, done.stderr
        assert run(f"{request} old add-domain-key").returncode == ExitStatus.REFUSED
        assert run(f"{request} new add-domain-key").returncode == ExitStatus.DONE
