"""The seccomp filter allows the system calls that a module needs, and denies all others."""

import json
import subprocess
import sys
from errno import ENOSYS, EPERM
from pathlib import Path

import pytest

from keystead.primitives.seccomp import ALLOWED_SYSCALLS

ESCAPE_ATTEMPTS_SOURCE = """
import ctypes, fcntl, json, mmap, os, socket
from keystead.primitives.process_hardening import harden_process
assert harden_process(strict=False, confined=True).confined
libc = ctypes.CDLL(None, use_errno=True)
room = ctypes.create_string_buffer(16)
part = (ctypes.c_size_t * 2)(ctypes.addressof(room), 1)

def call(name, *arguments):
    if getattr(libc, name)(*arguments) < 0:
        raise OSError(ctypes.get_errno(), name)

ways = {
    "start another program": lambda: os.execv("/bin/sh", ["sh", "-c", "echo out"]),
    "start another process": os.fork,
    "start another process by the newest call": lambda: call("syscall", 435, room, 0),
    "reach the network": lambda: socket.socket(socket.AF_INET),
    "reach the network by IPv6": lambda: socket.socket(socket.AF_INET6, socket.SOCK_DGRAM),
    "talk to the kernel's subsystems": lambda: socket.socket(socket.AF_NETLINK, socket.SOCK_RAW),
    "trace a process": lambda: call("ptrace", 0, 0, None, None),
    "read another process's memory": lambda: call("process_vm_readv", os.getpid(), part, 1, part, 1, 0),
    "write another process's memory": lambda: call("process_vm_writev", os.getpid(), part, 1, part, 1, 0),
    "end another process": lambda: os.kill(os.getppid(), 0),
    "signal a thread of another process": lambda: call("tgkill", os.getppid(), os.getppid(), 0),
    "have the kernel signal another process": lambda: fcntl.fcntl(0, 8, os.getppid()),
    "type into its terminal": lambda: fcntl.ioctl(0, 0x5412, b"x"),
    "make new code": lambda: mmap.mmap(-1, 4096, prot=mmap.PROT_READ | mmap.PROT_WRITE | mmap.PROT_EXEC),
    "make code of data": lambda: call("mprotect", ctypes.c_void_p(ctypes.addressof(room) & ~4095), 4096, 7),
    "have other calls made by the kernel": lambda: call("syscall", 425, 1, room),
    "mount": lambda: call("mount", None, b"", None, 0, None),
    "enter another namespace": lambda: call("unshare", 0),
    "be dumped again": lambda: call("prctl", 4, 1, 0, 0, 0),
    "become someone else": lambda: os.setuid(os.getuid()),
}
"""
"""The ways out, by what each would do. Without the filter the first would end the program; none does harm."""
RUN_ESCAPE_ATTEMPTS_SOURCE = """
told = {}
for name, way in ways.items():
    try:
        way()
        told[name] = 0
    except OSError as error:
        told[name] = error.errno
print(json.dumps(told))
"""
MODULE_WORKLOAD_PROGRAM = """
import asyncio, signal, sys, tempfile, threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
import uvloop
from keystead.host.system import HostDisk, HostLog
from keystead.primitives.private_keys import generate_rsa
from keystead.primitives.process_hardening import harden_process
folder = Path(sys.argv[1])
assert harden_process(strict=False, confined=True).confined

async def work():
    told = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, told.set)
    server = await asyncio.start_unix_server(lambda _, writer: writer.close(), folder / "socket")
    reader, writer = await asyncio.open_unix_connection(folder / "socket")
    assert await reader.read() == b""
    writer.close()
    server.close()
    assert await asyncio.get_running_loop().run_in_executor(ThreadPoolExecutor(1), generate_rsa, "RSA_2048")
    signal.raise_signal(signal.SIGTERM)
    await told.wait()

with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
    runner.run(work())
log = HostLog(folder / "log")
log.start_file(1, b"all ")
log.append(b"done")
log.close()
assert log.get_disk_usage().free
print(log.read(1).decode())
HostDisk(folder / "log").remove("1.log")
"""


def _run(program: str, *arguments: str) -> str:
    ended = subprocess.run(
        [sys.executable, "-c", program, *arguments],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=True,
    )
    return ended.stdout


def test_system_calls_outside_the_allowlist_fail() -> None:
    """They fail with EPERM, or with ENOSYS if the C library then falls back to an older call."""
    told = json.loads(_run(ESCAPE_ATTEMPTS_SOURCE + RUN_ESCAPE_ATTEMPTS_SOURCE))
    assert len(told) > 1
    young = {"start another process by the newest call", "have other calls made by the kernel"}
    assert told == {name: ENOSYS if name in young else EPERM for name in told}


def test_a_module_s_system_calls_succeed(tmp_path: Path) -> None:
    """A module needs threads, Unix sockets, signals to itself, files and the cryptography library."""
    assert _run(MODULE_WORKLOAD_PROGRAM, str(tmp_path)) == "all done\n"


TERMINAL_QUERY_PROGRAM = """
import fcntl, os
from keystead.primitives.process_hardening import harden_process
terminal = os.openpty()[1]
assert harden_process(strict=False, confined=True).confined
print(len(fcntl.ioctl(terminal, 0x802C542A, bytes(44))))
"""


def test_the_terminal_query_of_glibc_2_42_succeeds() -> None:
    assert _run(TERMINAL_QUERY_PROGRAM) == "44\n"


OLDER_PYTHON_BUILD = """
import ctypes, os, platform, sys
from pathlib import Path
from keystead.host.system import HostLog
from keystead.primitives.process_hardening import harden_process
vars(os).pop("RWF_DSYNC", None)
libc, is_x86 = ctypes.CDLL(None), platform.machine() == "x86_64"
assert harden_process(strict=False, confined=True).confined
assert not is_x86 or libc.syscall(6, b"/", ctypes.create_string_buffer(256)) == 0  # lstat, which aarch64 lacks
log = HostLog(Path(sys.argv[1]))
log.start_file(1, b"")
log.append(b"done")
log.close()
print(log.read(1).decode())
"""


def test_a_module_works_with_a_python_built_for_an_old_c_library(tmp_path: Path) -> None:
    """Portable builds, such as that of conda-forge, use the system call lstat and have no ``os.RWF_DSYNC``."""
    assert _run(OLDER_PYTHON_BUILD, str(tmp_path)) == "done\n"


def test_the_list_of_system_calls_is_short() -> None:
    """A reviewer must be able to read the whole list."""
    assert len(ALLOWED_SYSCALLS) <= 63


UNSUPPORTED_PLATFORM_PROGRAM = """
import platform, socket, sys
from keystead.primitives.process_hardening import harden_process
exec(sys.argv[1])
achieved = harden_process(strict=False, confined=True)
socket.socket(socket.AF_INET)
print(achieved.confined)
"""


@pytest.mark.parametrize(
    "place",
    ["platform.machine = lambda: 'riscv64'", "platform.libc_ver = lambda: ('', '')", "sys.maxsize = 2**31 - 1"],
    ids=["another machine", "another C library", "32 bits"],
)
@pytest.mark.slow
def test_unsupported_platforms_have_no_filter(place: str) -> None:
    """The process reports that it has no filter."""
    assert _run(UNSUPPORTED_PLATFORM_PROGRAM, place) == "False\n"
