"""Every process with secrets protects its memory before it reads the first one."""

import subprocess
import sys

import pytest

PROGRAM = """
import ctypes, resource, sys
from pathlib import Path
from keystead.bootstrap.{module} import {function}
try:
    {function}({argument})
except Exception:
    print(resource.getrlimit(resource.RLIMIT_CORE), ctypes.CDLL(None).prctl(3, 0, 0, 0, 0))
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("module", "function", "argument"),
    [
        ("authentication", "serve", "Path('none')"),
        ("coordinator", "serve", "Path('none')"),
        ("frontend", "serve", "Path('none')"),
        ("supervisor.main", "supervise", "'none', 1, is_restart=False"),
    ],
)
def test_a_service_leaves_no_core_file_and_cannot_be_traced(module: str, function: str, argument: str) -> None:
    """Even after a configuration error it writes no core file and is not dumpable (prctl(2), PR_GET_DUMPABLE)."""
    program = PROGRAM.format(module=module, function=function, argument=argument)
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert ended.stdout == "(0, 0) 0\n"
