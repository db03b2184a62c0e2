"""Finds and runs the programs in ``tests/clients``."""

import json
import os
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from tests.acceptance.service import REPOSITORY, Service

PROGRAMS = REPOSITORY / "tests" / "clients"
BIN = REPOSITORY / ".venv-clients" / "bin"
JAVASCRIPT = (BIN / "node", PROGRAMS / "javascript_client.js")


def run_client_program(service: Service, program: Sequence[Path], keys: dict[str, str]) -> dict[str, Any]:
    """Return the output of a client, run with nothing but the variables of ``keystead env``."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("AWS_", "PYTHON"))}
    ended = subprocess.run(
        [*map(str, program), json.dumps(keys)],
        capture_output=True,
        text=True,
        check=False,
        env={**inherited, **service.environment},
    )
    assert ended.returncode == 0, ended.stderr
    answer: dict[str, Any] = json.loads(ended.stdout)
    return answer
