"""Limits on bytes do not limit what a parser makes of them."""

import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.slow
def test_every_parser_reads_or_rejects_its_worst_inputs_under_the_memory_cap():
    command = [sys.executable, "-m", "tests.fuzzing.costs"]
    result = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
