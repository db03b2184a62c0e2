"""The supervisor restarts roles and stops them in reverse order; the watchdog restarts the supervisor."""

import asyncio
import errno
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from itertools import pairwise
from pathlib import Path
from types import FrameType, SimpleNamespace
from typing import Any

import psutil
import pytest

from keystead.bootstrap.runtime import launch
from keystead.bootstrap.supervisor import children, watchdog
from keystead.bootstrap.supervisor.children import INITIAL_RESTART_DELAY_SECONDS, Supervisor
from keystead.bootstrap.supervisor.watchdog import Watchdog
from keystead.host.plan import ProcessSpec
from keystead.host.terminal import read_startup_error
from keystead.primitives.randomness import SystemRandomness
from tests.simulators.loop import simulate

pytestmark = pytest.mark.slow

RANDOMNESS = SystemRandomness()
SLEEPING_PROGRAM = "import os, sys, time; print(os.getpid(), flush=True); time.sleep(600)"


@pytest.fixture(autouse=True)
def any_program(monkeypatch: pytest.MonkeyPatch) -> None:
    """Run small programs in place of Keystead's roles."""
    monkeypatch.setattr(children, "KEYSTEAD_COMMAND", (sys.executable, "-c"))
    monkeypatch.setattr(watchdog, "KEYSTEAD_COMMAND", (sys.executable, "-c"))


def _read_log_words(log: Path) -> list[str]:
    return log.read_text().split() if log.exists() else []


async def wait_for_pids(log: Path, count: int) -> list[int]:
    """Wait until a role has written this many process ids, and return them."""
    while True:
        lines = _read_log_words(log)
        if len(lines) >= count:
            return [int(line) for line in lines]
        await asyncio.sleep(0.01)


def test_a_killed_service_is_restarted(tmp_path: Path) -> None:
    """A new process is started after kill -9, and the terminal shows a message."""

    async def scenario() -> None:
        told: list[str] = []
        kept = Supervisor(told.append, RANDOMNESS)
        log = tmp_path / "role.log"
        kept.add(ProcessSpec(name="sleeper", arguments=(SLEEPING_PROGRAM,), log=log))
        (first,) = await wait_for_pids(log, 1)
        psutil.Process(first).kill()
        _, second = await wait_for_pids(log, 2)
        assert second != first
        assert told == [f"sleeper ended (signal 9) and is started again; its log is {log}"]
        await kept.stop()
        assert not psutil.pid_exists(second)

    asyncio.run(scenario())


def test_the_start_waits_for_a_slow_service_and_names_one_that_never_listens(tmp_path: Path) -> None:
    """The first request after "keystead is ready" may need any service."""

    async def scenario() -> None:
        kept = Supervisor(lambda _: None, RANDOMNESS)
        log = tmp_path / "service.log"
        kept.add(ProcessSpec(name="slow", arguments=(SLEEPING_PROGRAM,), log=log, directory=tmp_path, socket=Path("s")))
        assert await kept.wait_until_listening(0) == ["slow"]
        waiting = asyncio.create_task(kept.wait_until_listening(600))
        await wait_for_pids(log, 1)
        assert not waiting.done()
        async with await asyncio.start_unix_server(lambda _, writer: writer.close(), tmp_path / "s"):
            assert await waiting == []
        await kept.stop()

    asyncio.run(scenario())


def test_a_service_that_cannot_be_started_is_retried(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A lack of processes or memory is reported, and the start is retried."""

    async def scenario() -> None:
        create = asyncio.create_subprocess_exec
        lacking = [errno.EAGAIN, errno.ENOMEM]

        async def create_later(*arguments: Any, **options: Any) -> asyncio.subprocess.Process:
            if lacking:
                raise OSError(lacking[0], os.strerror(lacking.pop(0)))
            return await create(*arguments, **options)

        monkeypatch.setattr(asyncio, "create_subprocess_exec", create_later)
        told: list[str] = []
        kept = Supervisor(told.append, RANDOMNESS)
        log = tmp_path / "role.log"
        kept.add(ProcessSpec(name="sleeper", arguments=(SLEEPING_PROGRAM,), log=log))
        (process,) = await wait_for_pids(log, 1)
        assert ["is tried again" in line for line in told] == [True, True]
        assert "Cannot allocate memory" in told[1]
        await kept.stop()
        assert not psutil.pid_exists(process)

    asyncio.run(scenario())


def test_a_service_that_exits_immediately_is_restarted_with_backoff(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each wait is twice as long as the former one."""

    class Ended:
        returncode = 1

        async def wait(self) -> int:
            return self.returncode

    class Unjittered(SystemRandomness):
        def generate_bytes(self, size: int) -> bytes:
            return bytes(size)

    starts: list[float] = []

    async def scenario() -> None:
        loop, enough = asyncio.get_running_loop(), asyncio.Event()

        async def create(*_arguments: Any, **_options: Any) -> Ended:
            starts.append(loop.time())
            if len(starts) == 10:
                enough.set()
            return Ended()

        monkeypatch.setattr(asyncio, "create_subprocess_exec", create)
        kept = Supervisor(lambda _line: None, Unjittered())
        kept.add(ProcessSpec(name="broken", arguments=(), log=tmp_path / "log"))
        await enough.wait()
        await kept.stop()

    simulate(scenario)
    waits = [after - before for before, after in pairwise(starts)]
    assert waits == pytest.approx([INITIAL_RESTART_DELAY_SECONDS * 2**number for number in range(9)])


def test_a_program_that_is_not_keystead_gets_its_own_command_and_variables(tmp_path: Path) -> None:
    """Nothing is added to them."""
    told = "import os, sys; print(len(sys.argv), *os.environ, flush=True)"

    async def scenario() -> None:
        role = ProcessSpec(
            name="other",
            arguments=(sys.executable, "-c", told, "argument"),
            log=tmp_path / "log",
            environment={"LC_CTYPE": "C.UTF-8"},
        )
        ended = asyncio.Event()
        kept = Supervisor(lambda _line: ended.set(), RANDOMNESS)
        kept.add(role)
        await ended.wait()
        await kept.stop()
        assert _read_log_words(role.log)[:2] == ["2", "LC_CTYPE"]

    asyncio.run(scenario())


def make_refusing_program(problem: str, *, may_pass: bool = False) -> str:
    """Return a program that reports a refusal, as a role does."""
    return (
        "import sys\n"
        "from keystead.host.terminal import report_startup_error\n"
        "from keystead.errors import OperatorError\n"
        f"report_startup_error(int(sys.argv[-1]), OperatorError({problem!r}, 'mend it', is_transient={may_pass}))\n"
        "raise SystemExit(1)\n"
    )


def test_a_service_that_needs_an_operator_aborts_startup(tmp_path: Path) -> None:
    """The terminal shows the role's own message, and the role is not restarted."""

    async def scenario() -> None:
        told: list[str] = []
        kept = Supervisor(told.append, RANDOMNESS)
        kept.add(ProcessSpec(name="module", arguments=(make_refusing_program("no root slot"),), log=tmp_path / "log"))
        refusal = await kept.startup_error
        assert (refusal.problem, refusal.next_step) == ("module cannot start: no root slot", "mend it")
        assert told == []
        await kept.stop()

    asyncio.run(scenario())


def test_a_service_with_a_transient_error_is_retried(tmp_path: Path) -> None:
    """It is reported once, and the start of the service continues."""

    async def scenario() -> None:
        told: list[str] = []
        kept = Supervisor(told.append, RANDOMNESS)
        program = make_program_varying_by_start(
            tmp_path / "runs", *[make_refusing_program("in use", may_pass=True)] * 3, SLEEPING_PROGRAM
        )
        log = tmp_path / "log"
        kept.add(ProcessSpec(name="module", arguments=(program,), log=log))
        await wait_for_pids(log, 1)
        assert told == [f"module cannot start and is tried again: in use; mend it; its log is {log}"]
        assert not kept.startup_error.done()
        await kept.stop()

    asyncio.run(scenario())


def test_a_service_reports_an_unusable_file_to_its_supervisor(
    monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    """The same message is in its log, without a traceback."""

    def serve(_config: Path) -> int:
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), "module-1/module.sealed")

    monkeypatch.setattr(launch, "import_module", lambda _name: SimpleNamespace(serve=serve))
    read_end, write_end = os.pipe()
    assert launch.run_service("module", Path("module.toml"), write_end) == 1
    os.close(write_end)
    refusal = read_startup_error(read_end)
    os.close(read_end)
    assert refusal is not None
    assert refusal.problem == "cannot use module-1/module.sealed: Permission denied"
    assert capfd.readouterr().err == f"keystead: {refusal}\n"


def test_one_service_of_a_group_is_enough(tmp_path: Path) -> None:
    """Only when the last role of the group cannot start does the start fail."""

    async def scenario() -> None:
        told: asyncio.Queue[str] = asyncio.Queue()
        kept = Supervisor(told.put_nowait, RANDOMNESS)
        log = tmp_path / "log"
        kept.add(ProcessSpec(name="one", arguments=(make_refusing_program("no slot"),), log=log, group="modules"))
        kept.add(ProcessSpec(name="other", arguments=(SLEEPING_PROGRAM,), log=log, group="modules"))
        assert await told.get() == f"one cannot start and is tried again: no slot; mend it; its log is {log}"
        assert not kept.startup_error.done()
        await kept.remove("other")
        assert "one cannot start" in str(await kept.startup_error)
        await kept.stop()

    asyncio.run(scenario())


def test_services_stop_in_reverse_order(tmp_path: Path) -> None:
    """The role that was added last uses the others, and ends first."""

    async def scenario() -> None:
        order = tmp_path / "order"
        program = (
            "import os, signal, sys, time\n"
            "def end(*_):\n"
            f"    open({str(order)!r}, 'a').write(sys.argv[1] + ' ')\n"
            "    os._exit(0)\n"
            "signal.signal(signal.SIGTERM, end)\n"
            "print(os.getpid(), flush=True)\n"
            "time.sleep(600)\n"
        )
        kept = Supervisor(lambda _line: None, RANDOMNESS)
        for name in ("first", "second", "third"):
            kept.add(ProcessSpec(name=name, arguments=(program, name), log=tmp_path / name))
            await wait_for_pids(tmp_path / name, 1)
        await kept.stop()
        assert order.read_text().split() == ["third", "second", "first"]

    asyncio.run(scenario())


def test_a_service_that_does_not_stop_is_killed(tmp_path: Path) -> None:
    """It is killed after the grace period, and what it leaves is removed."""
    remains = tmp_path / "remains"
    remains.touch()

    async def scenario() -> None:
        stubborn = "import signal; signal.signal(signal.SIGTERM, signal.SIG_IGN); " + SLEEPING_PROGRAM
        kept = Supervisor(lambda _line: None, RANDOMNESS)
        kept.add(
            ProcessSpec(
                name="stubborn",
                arguments=(stubborn,),
                log=tmp_path / "log",
                stop_timeout_seconds=0.05,
                leftover_files=(remains,),
            )
        )
        (process,) = await wait_for_pids(tmp_path / "log", 1)
        await kept.stop()
        assert not psutil.pid_exists(process)
        assert not remains.exists()

    asyncio.run(scenario())


def test_the_watchdog_starts_a_killed_supervisor_again(tmp_path: Path) -> None:
    """A killed child is restarted. When a child exits normally, the watchdog exits too."""
    runs = tmp_path / "runs"
    program = (
        "import os, signal, sys\n"
        f"runs = open({str(runs)!r}, 'a+')\n"
        "runs.write('x'); runs.flush(); runs.seek(0)\n"
        "if len(runs.read()) < 3: os.kill(os.getpid(), signal.SIGKILL)\n"
    )
    told: list[str] = []
    assert Watchdog((program,), (), told.append).run() == 0
    assert runs.read_text() == "xxx"
    assert told == ["the supervisor ended (status -9) and is started again"] * 2


def test_children_of_a_dead_supervisor_exit_before_the_next_one_starts(tmp_path: Path) -> None:
    """The watchdog waits until all processes of the former supervisor have ended."""
    last_words = tmp_path / "last words"
    orphan = (
        "import os, subprocess, sys\n"
        "while os.getppid() == int(sys.argv[1]): pass\n"
        "subprocess.run([sys.executable, '-c', 'import asyncio'])\n"
        f"open({str(last_words)!r}, 'x')\n"
    )
    leaves = f"subprocess.Popen([sys.executable, '-c', {orphan!r}, str(os.getpid())])"
    dies = f"import subprocess; {leaves}; os.kill(os.getpid(), 9)"
    follows = f"assert os.path.exists({str(last_words)!r})"
    told: list[str] = []
    assert Watchdog((make_program_varying_by_start(tmp_path / "runs", dies, follows),), (), told.append).run() == 0
    assert told == ["the supervisor ended (status -9) and is started again"]


def test_the_watchdog_does_not_wait_for_preexisting_children(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Children from before the watchdog started are ignored."""
    with subprocess.Popen([sys.executable, "-c", SLEEPING_PROGRAM]) as stranger:
        monkeypatch.setattr(watchdog, "ORPHAN_EXIT_TIMEOUT_SECONDS", 600.0)
        told: list[str] = []
        assert (
            Watchdog(
                (make_program_varying_by_start(tmp_path / "runs", "os.kill(os.getpid(), 9)", "pass"),), (), told.append
            ).run()
            == 0
        )
        assert told == ["the supervisor ended (status -9) and is started again"]
        stranger.kill()


def make_program_varying_by_start(runs: Path, *programs: str) -> str:
    """Return a program that behaves differently at each start."""
    return (
        "import os, sys\n"
        "say = lambda word: os.write(int(sys.argv[1]), word)\n"
        f"runs = open({str(runs)!r}, 'a+')\n"
        "runs.write('x'); runs.flush(); runs.seek(0)\n"
        f"exec({programs!r}[len(runs.read()) - 1])\n"
    )


def test_a_supervisor_that_reports_a_startup_failure_is_not_restarted(tmp_path: Path) -> None:
    """The supervisor has reported the reason, and the watchdog returns its status."""
    told: list[str] = []
    program = make_program_varying_by_start(tmp_path / "runs", "raise SystemExit(3)")
    assert Watchdog((program,), (), told.append).run() == 3
    assert told == []


@pytest.mark.parametrize(("crash", "cause"), [("raise KeyError", "KeyError"), ("os.kill(os.getpid(), 14)", "Alarm")])
def test_a_crash_before_the_first_readiness_fails_once_with_its_cause(tmp_path, capfd, crash, cause):
    told = []
    assert Watchdog((make_program_varying_by_start(tmp_path / "runs", crash, "pass"),), (), told.append).run() == 1
    assert cause in capfd.readouterr().err + "".join(told)


def test_a_service_that_keeps_crashing_ends_the_start_with_its_cause(tmp_path):
    async def start():
        supervisor = Supervisor(lambda _: None, RANDOMNESS)
        supervisor.add(ProcessSpec(name="broken", arguments=("raise KeyError('port')",), log=tmp_path / "log"))
        error = await supervisor.startup_error
        await supervisor.stop()
        return error.problem

    assert asyncio.run(start()) == "broken cannot start: KeyError: 'port'"


def test_a_supervisor_that_was_ready_is_restarted_even_after_a_startup_failure(tmp_path: Path) -> None:
    """After the service was ready, the supervisor is restarted even after a refusal, and knows that clients wait."""
    told: list[str] = []
    refused = "raise SystemExit(3)"
    ready = f"assert sys.argv[2:] == []; say({watchdog.READY_STATUS_BYTE!r}); raise SystemExit(4)"
    back = f"assert sys.argv[2:] == [{watchdog.SUPERVISOR_RESTARTED_ARGUMENT!r}]"
    program = make_program_varying_by_start(tmp_path / "runs", ready, refused, refused, back)
    assert Watchdog((program,), (), told.append).run() == 0
    assert told == [f"the supervisor ended (status {status}) and is started again" for status in (4, 3, 3)]


def test_a_supervisor_that_cannot_be_started_is_tried_again(monkeypatch: pytest.MonkeyPatch) -> None:
    """The watchdog reports a lack of processes, and tries again."""
    start = subprocess.Popen
    lacking = [BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))]

    def start_later(*arguments: Any, **options: Any) -> subprocess.Popen[bytes]:
        if lacking:
            raise lacking.pop()
        return start(*arguments, **options)

    monkeypatch.setattr(subprocess, "Popen", start_later)
    told: list[str] = []
    assert Watchdog(("",), (), told.append).run() == 0
    (line,) = told
    assert "cannot be started ([Errno 11] Resource temporarily unavailable)" in line


def test_a_watchdog_signalled_while_starting_its_child_stops_the_child(monkeypatch: pytest.MonkeyPatch) -> None:
    """The signal is passed on to the new child."""
    started: list[subprocess.Popen[bytes]] = []

    def start(self: Watchdog) -> subprocess.Popen[bytes]:
        child = subprocess.Popen([sys.executable, "-c", "import time; time.sleep(3)"])
        started.append(child)
        signal.raise_signal(signal.SIGTERM)
        return child

    monkeypatch.setattr(Watchdog, "_spawn_child", start)
    assert Watchdog((), (), lambda _line: None).run() == 0
    assert [child.returncode for child in started] == [-signal.SIGTERM]


@pytest.mark.parametrize("elsewhere", [False, True])
def test_a_watchdog_signalled_during_the_restart_delay_exits_immediately(
    monkeypatch: pytest.MonkeyPatch, *, elsewhere: bool
) -> None:
    """The wait ends, and no further child is started."""
    monkeypatch.setattr(children, "INITIAL_RESTART_DELAY_SECONDS", 600.0)
    told: list[str] = []
    killers: list[subprocess.Popen[bytes]] = []

    def report(line: str) -> None:
        told.append(line)
        if elsewhere:
            killers.append(subprocess.Popen([sys.executable, "-c", f"import os; os.kill({os.getpid()}, 15)"]))
        else:
            signal.raise_signal(signal.SIGTERM)

    def still_waiting(_number: int, _frame: FrameType | None) -> None:
        raise TimeoutError

    before = signal.signal(signal.SIGALRM, still_waiting)
    signal.alarm(30)
    try:
        assert Watchdog(("import os; os.kill(os.getpid(), 9)",), (), report).run() == 0
    finally:
        signal.alarm(0)
        signal.signal(signal.SIGALRM, before)
        for killer in killers:
            killer.wait()
    assert told == ["the supervisor ended (status -9) and is started again"]


def test_a_watchdog_outlives_a_hang_up_under_nohup(tmp_path: Path) -> None:
    """An ignored SIGHUP stops neither the child nor the wait for a restart."""
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    runs = tmp_path / "runs"

    def report(_line: str) -> None:
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGHUP])  # pending when the wait begins
        signal.raise_signal(signal.SIGHUP)

    hang_up = "import signal; os.kill(os.getppid(), signal.SIGHUP); os.kill(os.getpid(), 9)"
    try:
        assert Watchdog((make_program_varying_by_start(runs, hang_up, "pass"),), (), report).run() == 0
    finally:
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGHUP])
    assert runs.read_text() == "xx"


@pytest.mark.parametrize(("too_late", "status"), [(False, 0), (True, 1)])
def test_a_parent_that_dies_early_leaves_no_orphans(too_late: bool, status: int) -> None:  # noqa: FBT001
    """The child exits if its parent died before the kernel was asked to signal that."""
    parent = 1 if too_late else os.getpid()
    bound = partial(children.set_parent_death_signal, signal.SIGKILL, parent)
    assert subprocess.Popen([sys.executable, "-c", ""], preexec_fn=bound).wait() == status  # noqa: PLW1509


@pytest.fixture(autouse=True)
def handlers() -> Iterator[None]:
    """Restore the signal handlers that a watchdog replaced."""
    kept = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)}
    yield
    for number, handler in kept.items():
        signal.signal(number, handler)


def test_a_removed_service_stops_and_is_not_restarted(tmp_path: Path) -> None:
    """The other roles continue."""

    async def scenario() -> None:
        told: list[str] = []
        kept = Supervisor(told.append, RANDOMNESS)
        logs = {name: tmp_path / f"{name}.log" for name in ("stays", "goes")}
        for name, log in logs.items():
            kept.add(ProcessSpec(name=name, arguments=(SLEEPING_PROGRAM,), log=log))
        (staying,), (going,) = [await wait_for_pids(log, 1) for log in logs.values()]
        await kept.remove("goes")
        assert not psutil.pid_exists(going)
        assert psutil.pid_exists(staying)
        assert told == []
        await kept.stop()
        assert not psutil.pid_exists(staying)

    asyncio.run(scenario())
