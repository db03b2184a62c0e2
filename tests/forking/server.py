"""Loads a Python program once, and forks for each command that ``client.py`` sends.

usage: server.py CLIENT LISTENING_DESCRIPTOR

The file name of the client selects the program. The server ends when its standard input is closed, which happens even
if the tests are killed, and the kernel then kills its forks.
"""

import atexit
import ctypes
import fcntl
import gc
import marshal
import mmap
import os
import pkgutil
import select
import signal
import socket
import sys
import time
import traceback
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from functools import cache
from importlib import import_module, reload
from pathlib import Path
from typing import NamedTuple, NoReturn

_MAX_REQUEST_BYTES = 1 << 18
_MAX_DESCRIPTORS = 64
_PR_SET_PDEATHSIG = 1
_SYS_PIDFD_OPEN = 434
_LIBC = ctypes.CDLL(None)
_PRELOADED_PACKAGES = ("keystead.cli", "keystead.bootstrap", "keystead.admin", "keystead.client")


class Fork(NamedTuple):
    """A running command."""

    pid: int
    pidfd: int
    client: socket.socket


def load_keystead(client: str) -> Callable[[], int]:
    """Import all commands and services, and let the supervisor start its children through the server too."""
    import_module("keystead.bootstrap.supervisor.children").KEYSTEAD_COMMAND = (client,)
    for package in _PRELOADED_PACKAGES:
        for module in pkgutil.walk_packages(import_module(package).__path__, f"{package}."):
            import_module(module.name)
    cli = import_module("keystead.cli.app")
    cli.build_cli = cache(cli.build_cli)
    for command in cli.build_cli().commands:
        cli.build_cli(command)
    return import_module("keystead.__main__").main


def load_aws_cli(_client: str) -> Callable[[], int]:
    """Import everything that the commands of the AWS CLI share."""
    driver = import_module("awscli.clidriver")
    driver.create_clidriver()

    def main() -> int:
        # Without credentials, the CLI would look for some outside of this host.
        os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
        # These modules read the environment when they are imported.
        for name in ("awscli", "awscli.customizations.assumerole"):
            reload(sys.modules[name])
        sys.modules["botocore.loaders"].Loader.CUSTOMER_DATA_PATH = str(Path.home() / ".aws" / "models")
        return driver.main()

    return main


def serve(listener: socket.socket, main: Callable[[], int]) -> None:
    """Fork for each client, pass on its signals, and send it the exit status."""
    forks: list[Fork] = []
    while True:
        watched = [sys.stdin, listener, *(fork.pidfd for fork in forks), *(fork.client for fork in forks)]
        readable, _, _ = select.select(watched, [], [])
        if sys.stdin in readable:
            return
        for fork in tuple(forks):
            if fork.pidfd in readable or (fork.client in readable and _relay_signal(fork) == signal.SIGKILL):
                _report_exit(fork)
                forks.remove(fork)
        if listener in readable:
            with suppress(EOFError):  # the client was killed before it sent its command
                forks.append(_start_fork(listener.accept()[0], main))


def _relay_signal(fork: Fork) -> int:
    """Send the fork the signal that its client received, and return it. A client that is gone was killed."""
    (number,) = fork.client.recv(1) or (signal.SIGKILL,)
    os.kill(fork.pid, number)
    return number


def _report_exit(fork: Fork) -> None:
    _, status = os.waitpid(fork.pid, 0)
    os.close(fork.pidfd)
    with fork.client, suppress(ConnectionError):
        fork.client.send(b"%d" % os.waitstatus_to_exitcode(status))
        # Closing a socket with unread signals would reset the connection before the client has read the status.
        fork.client.shutdown(socket.SHUT_RD)
        while fork.client.recv(1):
            pass


def _start_fork(client: socket.socket, main: Callable[[], int]) -> Fork:
    request, received, _, _ = socket.recv_fds(client, _MAX_REQUEST_BYTES, _MAX_DESCRIPTORS)
    arguments, directory, environment, umask, numbers = marshal.loads(request)  # noqa: S302 - from this user
    pid = os.fork()
    if pid == 0:
        _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
        os.setsid()
        _adopt_descriptors(dict(zip(numbers, received, strict=True)))
        os.chdir(directory)
        os.umask(umask)
        os.environb.clear()
        os.environb.update(environment)
        time.tzset()
        _adjust_time()
        import_module("backup_faults").install_faults()
        if "KEYSTEAD_TEST_MEMORY_IS_A_DISK" in os.environ:  # a test without root has no other second file system
            import_module("keystead.host.volumes").MEMORY_FILE_SYSTEMS = frozenset()
        sys.argv = arguments
        sys.orig_argv = [sys.executable, "-P", "-m", "keystead", *arguments[1:]]  # a service may restart itself
        _run(main)
    for descriptor in received:
        os.close(descriptor)
    return Fork(pid, _LIBC.syscall(_SYS_PIDFD_OPEN, pid, 0), client)


def _adjust_time() -> None:
    """Shift Keystead's clock, for which libfaketime would need a real start, and shorten its waits."""
    if file := os.environ.get("KEYSTEAD_TEST_CLOCK_FILE"):
        _shift_clock(Path(file))
    if interval := os.environ.get("KEYSTEAD_TEST_SHIP_INTERVAL_SECONDS"):
        import_module("keystead.backup.shipping.service").SHIP_INTERVAL_SECONDS = float(interval)
        import_module("keystead.services.storage.records.record_renewal").KEY_ROTATION_POLL_SECONDS = float(interval)


def _shift_clock(file: Path) -> None:
    """Add the seconds in a file, which is mapped so that a confined service still sees it change."""
    with file.open("rb") as opened:
        offset_seconds = memoryview(mmap.mmap(opened.fileno(), 0, access=mmap.ACCESS_READ)).cast("q")
    read_real_time = time.time_ns
    time.time_ns = lambda: read_real_time() + offset_seconds[0] * 1_000_000_000
    for signatures in map(import_module, ("botocore.auth", "botocore.crt.auth")):
        signatures.get_current_datetime = lambda **_: datetime.fromtimestamp(time.time_ns() / 1e9, UTC)

    # The object store is no Python program, so it keeps the real time, and would reject these dates.
    object_store = import_module("keystead.host.object_store")

    class RealTimeSigner(object_store.Signer):
        def sign_headers(self, method, path, query, headers, _now, payload):
            return super().sign_headers(method, path, query, headers, read_real_time() // 1_000_000, payload)

    create_certificate = object_store.create_server_certificate
    object_store.Signer = RealTimeSigner
    object_store.create_server_certificate = lambda names, _: create_certificate(names, read_real_time() // 1_000_000)

    # So does PostgreSQL, whose clock would fail the check of ``keystead status``.
    async def skip_comparison(_self) -> None:
        return None

    comparison = import_module("keystead.services.frontend.clock_comparison").ClockMonitor
    comparison._query_database = skip_comparison  # noqa: SLF001 - there is no setting for this


def _adopt_descriptors(received: dict[int, int]) -> None:
    """Give the client's files the numbers that they have in the client, and close those of the server."""
    first_unused = max(received) + 1
    moved = {number: fcntl.fcntl(descriptor, fcntl.F_DUPFD, first_unused) for number, descriptor in received.items()}
    os.closerange(0, first_unused)
    for number, descriptor in moved.items():
        os.dup2(descriptor, number)
    os.closerange(first_unused, os.sysconf("SC_OPEN_MAX"))
    # The old objects remember whether the server's streams are terminals, and whether they can seek.
    sys.stdin = os.fdopen(0, errors=sys.stdin.errors, closefd=False)
    sys.stdout = os.fdopen(1, "w", errors=sys.stdout.errors, closefd=False)
    sys.stderr = os.fdopen(2, "w", buffering=1, errors=sys.stderr.errors, closefd=False)


def _run(main: Callable[[], int]) -> NoReturn:
    """Run the program, and exit without freeing the modules, which would copy all of the server's memory."""
    status = 1
    try:
        status = main()
    except SystemExit as error:
        status = int(error.code or 0)
    except BaseException:  # noqa: BLE001 - as the interpreter does
        traceback.print_exc()
    finally:
        atexit._run_exitfuncs()  # noqa: SLF001 - there is no public function
        with suppress(OSError, ValueError):
            sys.stderr.flush()
            sys.stdout.flush()
        os._exit(status)


if __name__ == "__main__":
    _, client_path, listening_descriptor = sys.argv
    load = {"keystead": load_keystead, "aws": load_aws_cli}[Path(client_path).name]
    gc.disable()
    program = load(client_path)
    # Imported late, because the AWS CLI substitutes its own copy of botocore.
    import_module("botocore_cache").install_caches()
    import_module("backup_faults")
    gc.freeze()
    gc.enable()
    serve(socket.socket(fileno=int(listening_descriptor)), program)
    os._exit(0)
