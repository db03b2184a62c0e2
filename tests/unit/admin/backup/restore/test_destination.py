"""A restore that does not finish leaves no secret, and no place for an empty domain."""

import os
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from keystead.admin.backup.restore import destination
from keystead.cli.app import run_cli
from keystead.host import restore_marker, volumes
from keystead.host.data_directory import SQLITE_FILE
from keystead.host.terminal import ExitStatus
from tests.acceptance.probes import wait_until
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site, host = backup_host.site, backup_host.host

INTERRUPTED_RESTORE = """
import os, signal, sys
from keystead.admin.backup.restore import destination
from keystead.cli.app import run_cli
destination._start_journal_epoch = lambda _: os.killpg(0, int(sys.argv[1]))
signal.signal(signal.SIGHUP, signal.SIG_DFL)
sys.exit(run_cli("restore --from target --recovery-key recovery.key --data disk/new".split()))
"""


@pytest.mark.usefixtures("host")
@pytest.mark.parametrize("stop", [signal.SIGHUP, signal.SIGKILL])
def test_an_interrupted_restore_leaves_only_its_marker(site, stop):
    Path("memory").mkdir()
    environment = os.environ | {"KEYSTEAD_MEMORY_DIRECTORY": str(site.folder / "memory")}
    command = [sys.executable, "-c", INTERRUPTED_RESTORE, str(stop.value)]
    result = subprocess.run(command, env=environment, start_new_session=True, check=False)
    assert result.returncode in {-stop, 128 + stop}
    wait_until(lambda: [*Path("memory").iterdir(), *Path("disk").iterdir()] == [Path("disk/new.restore-unfinished")])
    site.restore("--data", "disk/new")
    assert list(Path("disk").iterdir()) == [Path("disk/new")]


@pytest.mark.parametrize("data", ["new", "new/regions/us-west-2"])
def test_up_creates_no_domain_where_a_restore_has_failed(site, data, capsys):
    site.restore("--data", data, status=ExitStatus.NOT_FOUND)
    assert (
        run_cli(["up", "--data", "new", "--port", "0", "--region", "us-east-1", "--region", "us-west-2"])
        == ExitStatus.REFUSED
    )
    subprocess.run(shlex.split(capsys.readouterr().err.rpartition("instead, run: ")[2]), check=True)
    restore_marker.require_no_unfinished_restore(Path(data))


@pytest.mark.usefixtures("host")
def test_a_directory_that_cannot_be_replaced_is_filled(site):
    """A link takes the same way as a mount point, which only root can make."""
    Path("volume/lost+found").mkdir(parents=True)
    Path("new").symlink_to("volume")
    inode = Path("volume").stat().st_ino
    restored = site.restore_host("new")
    restored.set_up()
    restored.create_key()
    assert (Path("new").stat().st_ino, Path("new").stat().st_mode & 0o777) == (inode, 0o700)
    assert [*Path("volume").glob(".*"), *Path().rglob("*unfinished")] == [Path("volume/.gitignore")]
    assert Path("volume/.gitignore").read_text() == "*\n"
    site.restore("--data", "new", status=ExitStatus.REFUSED)
    assert restore_marker.find_work_directory(Path("/proc")) == Path("/proc")


@pytest.mark.usefixtures("host")
def test_a_directory_with_only_lost_and_found_is_filled(site):
    Path("new/lost+found").mkdir(parents=True)
    site.restore("--data", "new")
    assert Path("new/lost+found").is_dir()


@pytest.mark.usefixtures("host")
def test_a_host_with_an_encrypted_volume_restores_nothing_onto_its_system_disk(site, monkeypatch, capsys):
    memory = Path("memory").absolute()
    monkeypatch.setattr(destination, "_MEMORY_DIRECTORY", memory)
    monkeypatch.setattr(volumes, "is_outside_encryption", lambda path, _: not path.is_relative_to(memory))
    restoring = ["restore", "--from", "target", "--recovery-key", "recovery.key", "--data", "scratch"]
    assert run_cli(restoring) == ExitStatus.REFUSED
    assert not Path("scratch").exists()
    assert f"--data {memory / 'scratch'}," in capsys.readouterr().err
    site.restore("--data", str(memory / "scratch"))
    assert run_cli([*restoring, "--dry-run"]) == ExitStatus.DONE


def test_a_repeated_restore_keeps_a_result_that_the_target_has_outgrown(site, host):
    site.restore("--data", "new")
    before = Path("new", SQLITE_FILE).read_bytes()
    assert site.restore("--data", "new")["changed"] is False
    host.create_key()
    host.ship()
    site.restore("--data", "new", status=ExitStatus.REFUSED)
    assert "an earlier restore with other keys" in site.messages
    assert Path("new", SQLITE_FILE).read_bytes() == before


def test_a_repeated_restore_does_not_accept_a_result_in_which_revoked_sessions_work(site, host):
    site.restore("--data", "new")
    users, now = host.open_users(), host.clock.now()
    users.revoke_sessions(users.identities[0].unique_id, now, now)
    host.ship()
    site.restore("--data", "new", status=ExitStatus.REFUSED)


@pytest.mark.usefixtures("host")
def test_a_repeated_restore_does_not_accept_a_result_without_its_root_secret(site):
    site.restore("--data", "new")
    min(Path("new").glob("*/root-slot-*")).unlink()
    site.restore("--data", "new", status=ExitStatus.REFUSED)
