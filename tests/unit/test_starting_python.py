"""Python that Keystead starts imports nothing from the current directory."""

import re
import subprocess
from pathlib import Path

import keystead
from keystead.bootstrap.supervisor.children import KEYSTEAD_COMMAND


def test_services_run_no_code_from_the_data_directory(tmp_path):
    (tmp_path / "keystead.py").write_text("open('ran', 'w').close()")
    subprocess.run([*KEYSTEAD_COMMAND, "--version"], cwd=tmp_path, check=True, capture_output=True)
    assert not (tmp_path / "ran").exists()


def test_every_start_of_python_has_a_safe_path():
    unsafe = re.compile(r"""sys\.executable,\s*["'](?!-[PI]["'])|executable\)?\} -[mc] """)
    files = Path(keystead.__file__).parent.rglob("*.py")
    assert [file.name for file in files if unsafe.search(file.read_text())] == []
