"""The AWS SDK for Go, with which Terraform's provider for AWS is made, manages users, roles and policies."""

import os
import subprocess
from pathlib import Path

import pytest

from tests.acceptance.clients.programs import PROGRAMS
from tests.acceptance.service import running_keystead
from tests.effort import choose_repetitions

pytestmark = [
    pytest.mark.soak,
    pytest.mark.slow,
    pytest.mark.xdist_group("identity"),
    pytest.mark.timeout(choose_repetitions(1_200, 1_800)),
]
GO = ("go", "-C", str(PROGRAMS / "go_terraform"), "run", ".")


def test_the_go_sdk_parses_responses_and_errors_into_their_types(tmp_path: Path) -> None:
    """The provider decides by them what it does next."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
    with running_keystead(tmp_path / "data", "--identity", "--identity-port", "0") as service:
        ended = subprocess.run(GO, capture_output=True, text=True, check=False, env=inherited | service.environment)
    assert ended.returncode == 0, ended.stderr
    assert ended.stdout == "arn:aws:iam::000000000000:user/ci/go\n"
