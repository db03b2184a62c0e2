"""Several processes of one role, and the parent that keeps them running."""

import os
import select
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from keystead.bootstrap.runtime.prefork import STARTUP_FAILURE_EXIT_STATUS
from keystead.host.run_record import read_run_record
from tests.process_descriptors import open_process

PROGRAM = """
import os, signal, sys
from tests.process_descriptors import open_process
from keystead.bootstrap.runtime.prefork import start_workers
number = start_workers(3, "test", {monitoring!r})
{act}
os.write(1, b"%d %d\\n" % (number, os.getpid()))
signal.pause()
"""


@contextmanager
def run_process_group(act: str = "", monitoring: str | None = None) -> Iterator[subprocess.Popen[str]]:
    """Run three processes, each of which writes its number and id; ``act`` is what they do before."""
    command = [sys.executable, "-c", PROGRAM.format(act=act, monitoring=monitoring)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as parent:
        try:
            yield parent
        finally:
            parent.kill()


def read_started_pids(parent: subprocess.Popen[str], count: int) -> dict[int, int]:
    """Return the ids of the next processes that start, by number."""
    assert parent.stdout is not None
    lines = [parent.stdout.readline().split() for _ in range(count)]
    return {int(number): int(process) for number, process in lines}


def test_a_process_that_ends_is_replaced_by_another_one_with_its_number() -> None:
    """The others go on."""
    with run_process_group() as parent:
        first = read_started_pids(parent, 3)
        assert sorted(first) == [1, 2, 3]
        os.kill(first[2], signal.SIGKILL)
        (again,) = read_started_pids(parent, 1).items()
        assert again[0] == 2
        assert again[1] not in first.values()
        parent.terminate()
        assert parent.wait(30) == 0
        assert parent.stderr is not None
        assert '"event":"process_ended","process":2,"status":-9' in parent.stderr.read()


def test_the_crash_of_a_worker_counts_for_its_service(tmp_path) -> None:
    with run_process_group(monitoring=f"unix:{tmp_path}/m") as parent:
        processes = read_started_pids(parent, 3)
        for number, end in ((1, signal.SIGTERM), (2, signal.SIGKILL)):
            os.kill(processes[number], end)
            read_started_pids(parent, 1)
    assert len(read_run_record(tmp_path / "m.runs").crash_times_ms) == 1


def test_workers_exit_with_their_parent() -> None:
    """Also if it is killed, so that whoever starts it again finds no old ones."""
    with run_process_group() as parent:
        processes = read_started_pids(parent, 3)
        descriptors = [open_process(process) for process in processes.values()]
        parent.kill()
        for descriptor in descriptors:
            assert select.select([descriptor], [], [], 30)[0]
            os.close(descriptor)


def test_all_processes_exit_if_one_cannot_start() -> None:
    """Then whoever started them is told, as if there were only one."""
    with run_process_group("if number == 2: sys.exit(1)") as parent:
        assert parent.wait(30) == STARTUP_FAILURE_EXIT_STATUS
