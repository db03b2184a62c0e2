"""The entry point keeps a service from running under inherited settings of Python."""

import json
import subprocess
import sys

import pytest

from tests.unit.shipped_units import UNIT_DIRECTORY, parse

REPORT_SETTINGS = """
import json, os, sys, types
from keystead.__main__ import main

def report(*_):
    variables = {name: value for name, value in os.environ.items() if name.startswith("PYTHON")}
    print(json.dumps([variables, sys._jit.is_enabled(), sys.flags.hash_randomization, input()]))

for name in ("runtime.launch", "backup_proof"):
    sys.modules[f"keystead.bootstrap.{name}"] = types.SimpleNamespace(run_service=report, run=report)
main()
"""


@pytest.mark.parametrize("arguments", ["serve module --config module-1.toml", "open-backup-keys"])
def test_a_confined_process_keeps_only_harmless_settings_and_its_input(arguments):
    variables = {"PYTHON_JIT": "1", "PYTHON_LAZY_IMPORTS": "all", "PYTHONHASHSEED": "0", "PYTHONUTF8": "1"}
    command = [sys.executable, "-c", REPORT_SETTINGS, *arguments.split()]
    report = json.loads(subprocess.check_output(command, env=variables, input=b"input"))
    assert report == [{"PYTHON_JIT": "0", "PYTHONUTF8": "1"}, False, 1, "input"]


def test_a_unit_that_forbids_executable_memory_starts_without_the_jit():
    """That rule applies before the program can restart itself."""
    services = [parse(path)["Service"] for path in UNIT_DIRECTORY.glob("*.service")]
    confined = [service for service in services if "MemoryDenyWriteExecute" in service]
    assert confined
    assert all("PYTHON_JIT=0" in service["Environment"] for service in confined)
