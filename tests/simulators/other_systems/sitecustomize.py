"""Makes this Python imitate macOS or Windows, as ``IMITATED_PLATFORM`` says. Put this directory on ``PYTHONPATH``.

Python loses the modules, functions and constants that the system lacks, and gets some of the restrictions of Windows.
Only Keystead sees the other ``sys.platform``, because libraries would load that system's extension modules.
"""

import ctypes
import errno
import locale
import mmap
import os
import select
import selectors
import signal
import socket
import stat
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

PLATFORM = os.environ["IMITATED_PLATFORM"]
MISSING_MODULES = {
    "darwin": "asyncpg httptools uvloop",
    "win32": "asyncpg httptools uvloop fcntl grp pty pwd resource syslog termios tty",
}
LINUX_NAMES = {
    os: "getrandom O_TMPFILE O_PATH O_DIRECT O_NOATIME sched_getaffinity fdatasync posix_fallocate posix_fadvise "
    "memfd_create pidfd_open eventfd pipe2 getxattr setxattr listxattr splice copy_file_range",
    mmap: "MADV_DONTDUMP MADV_DONTFORK MAP_POPULATE",
    select: "epoll",
    socket: "SO_PEERCRED SOCK_CLOEXEC SOCK_NONBLOCK TCP_USER_TIMEOUT",
}
UNIX_NAMES = {
    os: "O_CLOEXEC O_DIRECTORY O_NOFOLLOW O_NONBLOCK O_DSYNC O_SYNC getuid geteuid getgid getegid chown fchown fchmod "
    "fork register_at_fork readv writev pread pwrite statvfs setsid killpg mkfifo uname set_blocking",
    mmap: "MAP_SHARED MAP_PRIVATE MAP_ANONYMOUS",
    signal: "SIGHUP SIGKILL SIGPIPE SIGALRM SIGUSR1 SIGCHLD alarm pthread_sigmask",
    socket: "AF_UNIX SO_REUSEPORT",
}
LEGACY_CODE_PAGE = "cp1252"


class SystemModule(type(sys)):
    def __getattribute__(self, name):  # the interpreter would skip a property in code that runs often
        if name != "platform":
            return super().__getattribute__(name)
        caller = sys._getframe(1).f_globals  # noqa: SLF001
        return PLATFORM if (caller.get("__package__") or "").startswith("keystead") else "linux"


def remove_names(names_by_module):
    for module, names in names_by_module.items():
        for name in names.split():
            vars(module).pop(name, None)


def list_open_files():
    for descriptor in Path("/proc/self/fd").iterdir():
        with suppress(OSError):
            yield descriptor.readlink()


def refuse_linux_calls(event, arguments):
    """Python calls this before each sensitive operation (PEP 578)."""
    if event == "ctypes.dlsym" and arguments[1] in {"explicit_bzero", "syscall", "prctl"}:
        raise AttributeError(arguments[1])
    if event == "os.link" and str(arguments[0]).startswith("/proc/"):
        raise FileNotFoundError(errno.ENOENT, "there is no /proc")


def refuse_what_windows_refuses(event, arguments):
    if event == "open" and isinstance(arguments[0], str | Path):
        path = Path(arguments[0])
        # There is no terminal in these tests. Python's own shutil opens directories only on Unix.
        is_directory = path.is_dir() and "shutil" not in sys._getframe(1).f_code.co_filename  # noqa: SLF001
        if is_directory or path.name == "CONOUT$" or str(path) in {"/dev/tty", "/dev/urandom"}:
            raise PermissionError(errno.EACCES, "Windows cannot open this", str(path))
    if event in {"os.rename", "os.remove"}:
        paths = {Path(path).absolute() for path in arguments if isinstance(path, str | Path)}
        if not paths.isdisjoint(list_open_files()):
            raise PermissionError(errno.EACCES, "Windows cannot replace or delete an open file")


def select_only_sockets(readers, writers, *others, real=select.select):
    for entry in (*readers, *writers):
        if isinstance(entry, int) and not stat.S_ISSOCK(os.fstat(entry).st_mode):
            raise OSError(errno.ENOTSOCK, "Windows can wait only for sockets")
    return real(readers, writers, *others)


class PopenWithoutDescriptors(subprocess.Popen):
    def __init__(self, *arguments, pass_fds=(), **options):
        assert not pass_fds, "pass_fds is not supported on Windows"
        super().__init__(*arguments, **options)


class LibraryWithoutAccessLists:
    def __init__(self, name):
        self.GetFileSecurityW = lambda *_: False


sys.__class__ = SystemModule
sys.modules.update(dict.fromkeys(MISSING_MODULES[PLATFORM].split()))
sys.addaudithook(refuse_linux_calls)
if PLATFORM == "darwin":
    import fcntl

    fcntl.F_FULLFSYNC = fcntl.F_GETFD  # a command that exists here
else:
    os.supports_dir_fd.clear()  # shutil then deletes directories as it does on Windows
    # On Linux, these parts of the standard library need what is removed below.
    import asyncio  # noqa: F401
    import concurrent.futures.thread  # noqa: F401
    import random  # noqa: F401
    import uuid  # noqa: F401

    remove_names(UNIX_NAMES)
    sys.addaudithook(refuse_what_windows_refuses)
    ctypes.WinDLL = LibraryWithoutAccessLists
    select.select = select_only_sockets
    subprocess.Popen = PopenWithoutDescriptors
    locale.getencoding = lambda: LEGACY_CODE_PAGE
    locale.getpreferredencoding = lambda **_: "utf-8"  # as in UTF-8 mode, the default of Python 3.15
    sys.stdout.reconfigure(encoding=LEGACY_CODE_PAGE, newline="\r\n")
remove_names(LINUX_NAMES)
selectors.DefaultSelector = selectors.SelectSelector
