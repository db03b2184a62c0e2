"""A backup that cannot finish leaves no secret behind, and says which disk is full."""

import errno
import os
import signal
import subprocess
import sys

import pytest

from keystead.backup.full.scratch import MEMORY_DIRECTORY_VARIABLE
from keystead.host import output_file
from keystead.host.terminal import ExitStatus
from tests.acceptance.probes import wait_until
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site, host = backup_host.site, backup_host.host

INTERRUPTED_BACKUP = """
import os, sys
from keystead.backup.full import create
from keystead.cli.app import run_cli
create.build_manifest = lambda *_, **__: os.killpg(0, int(sys.argv[1]))
sys.exit(run_cli(["backup", "--data", sys.argv[2], "--to", sys.argv[3]]))
"""


@pytest.mark.parametrize("stop", [signal.SIGTERM, signal.SIGKILL])
def test_an_interrupted_backup_leaves_no_copy(host, tmp_path, stop):
    directory, temporary = tmp_path / "nightly", tmp_path / "temporary"
    directory.mkdir(mode=0o700)
    temporary.mkdir(mode=0o700)
    environment = os.environ | dict.fromkeys(("TMPDIR", MEMORY_DIRECTORY_VARIABLE), str(temporary))
    command = [sys.executable, "-c", INTERRUPTED_BACKUP, str(stop.value), host.data, directory]
    result = subprocess.run(command, env=environment, start_new_session=True, check=False)
    assert result.returncode in {-stop, 128 + stop}
    wait_until(lambda: not [*directory.iterdir(), *temporary.iterdir()])


@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EDQUOT])
def test_a_full_target_is_named_instead_of_the_temporary_directory(site, host, monkeypatch, code):
    def refuse(*_, **__):
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(output_file, "_open_temporary_file", refuse)
    host.run_job(status=ExitStatus.FAILED)
    assert f"free some space in {site.target}\n" in site.messages
