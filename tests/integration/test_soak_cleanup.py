"""An interrupted ``make soak`` leaves nothing behind, because its units run in ``.ci/contain``, and can be resumed."""

import fcntl
import os
import re
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest

from tests.acceptance.probes import wait_until
from tests.acceptance.service import REPOSITORY
from tests.soak.example_repository import commit_all, write_files

pytestmark = [pytest.mark.soak, pytest.mark.slow, pytest.mark.timeout(600)]

CONTAIN_SCRIPT_PATH = REPOSITORY / ".ci" / "contain"
MAKEFILE = f"""\
SHELL := /bin/bash
soak:
\t@exec {CONTAIN_SCRIPT_PATH} state bash -eu workload
"""
WORKLOAD = """\
group=$(findmnt --noheadings --types cgroup2 --first-only --output TARGET)/$KEYSTEAD_TEST_CGROUP_PREFIX-machine
mkdir -p "$group/unit" /tmp/mounted
truncate --size=4M /tmp/disk && mkfs.ext4 -q /tmp/disk && mount -o loop /tmp/disk /tmp/mounted
setsid sleep 600 >/dev/null &
echo $! > "$group/unit/cgroup.procs" && kill -STOP $!
echo "$group"
read -r status
exit "$status"
"""
"""Leaves what the tests do: files, a loop device, and a frozen daemon in a cgroup. Then it reads its exit status."""


@contextmanager
def run_workload(folder: Path) -> Iterator[subprocess.Popen[str]]:
    """Yield ``make``, which must end within the block. Then require that only files are left."""
    (folder / "Makefile").write_text(MAKEFILE)
    (folder / "workload").write_text(WORKLOAD)
    streams = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    # A soak that runs under nohup, or in the background of a script, would pass on its ignored SIGHUP and SIGINT.
    command = ["env", "--default-signal", "make", "--no-print-directory"]
    with subprocess.Popen(command, cwd=folder, start_new_session=True, **streams) as make:
        group = Path(make.stdout.readline().strip())
        assert (group / "unit" / "cgroup.procs").read_text()
        assert list_loop_devices(folder)
        processes = psutil.Process(make.pid).children(recursive=True)
        yield make
        make.wait()
        with (folder / "state" / "lock").open() as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)  # the cleanup process holds it until it has finished
    assert not group.exists()
    wait_until(lambda: not any(map(is_running, processes)))


def is_running(process: psutil.Process) -> bool:
    try:
        return process.is_running() and process.status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


def list_loop_devices(folder: Path) -> str:
    return subprocess.check_output(["losetup", "--associated", folder / "state" / "tmp" / "disk"], text=True)


@pytest.mark.parametrize(
    ("send", "number"),
    [
        (os.killpg, signal.SIGINT),
        (os.killpg, signal.SIGHUP),
        (os.killpg, signal.SIGKILL),
        (os.kill, signal.SIGTERM),
        (os.kill, signal.SIGKILL),
    ],
    ids=["Ctrl-C", "closed terminal", "killed job", "terminated make", "killed make"],
)
def test_a_killed_run_leaves_nothing(tmp_path: Path, send, number: int) -> None:
    with run_workload(tmp_path) as make:
        send(make.pid, number)
    assert os.listdir(tmp_path / "state") == ["lock"]  # noqa: PTH208


def test_a_failed_run_keeps_only_its_files_until_the_next_run(tmp_path: Path) -> None:
    with run_workload(tmp_path) as make:
        print(1, file=make.stdin, flush=True)
    assert make.returncode != 0
    assert (tmp_path / "state" / "tmp" / "disk").exists()
    wait_until(lambda: not list_loop_devices(tmp_path))
    with run_workload(tmp_path) as make:
        print(0, file=make.stdin, flush=True)
    assert make.returncode == 0
    assert not (tmp_path / "state" / "tmp").exists()


def test_a_second_run_is_refused_and_disturbs_nothing(tmp_path: Path) -> None:
    with run_workload(tmp_path) as make:
        second = subprocess.run(
            [CONTAIN_SCRIPT_PATH, tmp_path / "state", "true"], capture_output=True, text=True, check=False
        )
        assert second.returncode == 1
        assert "another run still uses" in second.stderr
        assert list_loop_devices(tmp_path)
        make.kill()


BLOCKING_TEST = """
import pathlib, signal

def test_blocks_once():
    marker = pathlib.Path("build/blocked")
    if not marker.exists():
        marker.touch()
        signal.pause()
"""


@pytest.mark.parametrize(
    ("send", "number"), [(os.killpg, signal.SIGINT), (os.kill, signal.SIGKILL)], ids=["Ctrl-C", "killed make"]
)
def test_an_interrupted_soak_resumes(tmp_path: Path, send, number: int) -> None:
    files = {"model/test_a.py": "def test_passes(): ...", "model/test_b.py": BLOCKING_TEST}
    write_files(tmp_path / "tests", files)
    for name in (".ci", ".venv", "Makefile"):
        (tmp_path / name).symlink_to(REPOSITORY / name)
    shutil.copy(REPOSITORY / ".gitignore", tmp_path)
    commit_all(tmp_path)
    make = ["env", "--default-signal", "--ignore-environment", f"PATH={os.environ['PATH']}", f"PYTHONPATH={REPOSITORY}"]
    make += [
        "make",
        "--old-file=soak-options",
        "--old-file=soak-setup",
        "--old-file=development",
        "UNITS=model/",
        "JOBS=1",
    ]

    def run_make(*arguments):
        return subprocess.check_output([*make, *arguments], cwd=tmp_path, text=True)

    with subprocess.Popen([*make, "soak"], cwd=tmp_path, start_new_session=True) as soak:
        try:
            wait_until((tmp_path / "build" / "blocked").exists)
            processes = psutil.Process(soak.pid).children(recursive=True)
        finally:
            send(soak.pid, number)
    wait_until(lambda: not any(map(is_running, processes)))
    assert "1 of 2 units have passed on this source, 1 unfinished" in run_make("soak-status")
    resumed = run_make("soak")
    assert "test_a.py" not in resumed
    assert "2 of 2 units have passed" in resumed
    assert re.search("^passed .* 7 .*test_a.py", run_make("soak", "UNITS=model/test_a.py", "SEED=7"), re.MULTILINE)
