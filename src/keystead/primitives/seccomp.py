"""Restricts a security module to the system calls that it needs after startup (seccomp(2)).

The filter limits what an attacker can do after taking over the process (M26). It is a classic BPF program that checks
the architecture, then the number of the system call, and for some calls a numeric argument. It cannot check data behind
pointers, which could change after the check. A forbidden call fails with an error; it does not kill the process.
"""

import ctypes
import fcntl
import os
import platform
import socket
import sys
import termios
from collections.abc import Mapping
from errno import ENOSYS, EPERM
from mmap import PROT_EXEC
from struct import Struct
from types import MappingProxyType
from typing import Final, NamedTuple

ALLOWED_SYSCALLS: Final = MappingProxyType(
    {
        # files
        "read": (0, 63),
        "readv": (19, 65),
        "write": (1, 64),
        "writev": (20, 66),
        "pwrite64": (18, 68),
        "lseek": (8, 62),
        "openat": (257, 56),
        "close": (3, 57),
        "fstat": (5, 80),
        "stat": (4, 79),
        "lstat": (6, 79),
        "newfstatat": (262, 79),
        "statfs": (137, 43),
        "getdents64": (217, 61),
        "ftruncate": (77, 46),
        "fsync": (74, 82),
        "flock": (73, 32),
        "fcntl": (72, 25),
        "ioctl": (16, 29),
        "fchmod": (91, 52),
        "chmod": (90, 53),
        "mkdir": (83, 34),
        "unlink": (87, 35),
        "rename": (82, 38),
        # memory
        "brk": (12, 214),
        "mmap": (9, 222),
        "mremap": (25, 216),
        "munmap": (11, 215),
        "mprotect": (10, 226),
        "madvise": (28, 233),
        "mlock": (149, 228),
        "memfd_secret": (447, 447),
        # threads
        "clone": (56, 220),
        "futex": (202, 98),
        "rseq": (334, 293),
        "gettid": (186, 178),
        "getpid": (39, 172),
        "geteuid": (107, 175),
        "setpriority": (141, 140),
        "exit": (60, 93),
        "exit_group": (231, 94),
        # signals
        "rt_sigaction": (13, 134),
        "rt_sigprocmask": (14, 135),
        "rt_sigreturn": (15, 139),
        "restart_syscall": (219, 128),
        "tgkill": (234, 131),
        # sockets
        "socket": (41, 198),
        "socketpair": (53, 199),
        "bind": (49, 200),
        "listen": (50, 201),
        "accept4": (288, 242),
        "connect": (42, 203),
        "getsockname": (51, 204),
        "getsockopt": (55, 209),
        "recvfrom": (45, 207),
        "poll": (7, 73),
        # the event loop
        "epoll_create1": (291, 20),
        "epoll_ctl": (233, 21),
        "epoll_pwait": (281, 22),
        "eventfd2": (290, 19),
        "pipe2": (293, 59),
        # time and randomness
        "clock_gettime": (228, 113),
        "getrandom": (318, 278),
    }
)
"""The number of each system call on x86_64 and on aarch64.

Where aarch64 has only a newer variant, such as ``fchmodat``, the second number is that of the variant.
"""
_KERNEL_ARCHITECTURE_IDS: Final = MappingProxyType({"x86_64": 0xC000003E, "aarch64": 0xC00000B7})
"""The kernel's ``AUDIT_ARCH_*`` value for each architecture, in the order of the numbers above."""
_FIRST_POST_LINUX_5_0_SYSCALL: Final = 424
"""First number of the system calls added since Linux 5.0, which is the same on every architecture."""
_PR_SET_SECCOMP: Final = 22
_SECCOMP_MODE_FILTER: Final = 2
_CLONE_THREAD: Final = 0x00010000
_TCGETS2: Final = 0x802C542A
"""Reads terminal settings, like TCGETS. glibc uses it for isatty since version 2.42."""
_FIONBIO: Final = 0x5421

_SOCK_FPROG: Final = Struct("@HP")
"""``struct sock_fprog``: the number of instructions, and their address."""
_SOCK_FILTER: Final = Struct("=HBBI")
"""``struct sock_filter``: the opcode, the jump offsets if a comparison is true and false, and an operand."""
_BPF_LOAD, _BPF_AND, _BPF_JEQ, _BPF_JGE, _BPF_RET = 0x20, 0x54, 0x15, 0x35, 0x06
_NUMBER_OFFSET, _ARCH_OFFSET, _ARGUMENTS_OFFSET = 0, 4, 16
"""Offsets in ``struct seccomp_data``, which the filter inspects."""
_RET_ALLOW, _RET_ERRNO = 0x7FFF0000, 0x00050000
"""The filter's return values. The second is combined with an errno."""


class _ArgumentRule(NamedTuple):
    """The allowed values of one argument, after applying the mask."""

    argument: int
    values: tuple[int, ...]
    mask: int = 0xFFFFFFFF


def is_filter_supported() -> bool:
    """Whether this is a 64-bit program with glibc on x86-64 or AArch64. Other platforms need different system calls."""
    return platform.machine() in _KERNEL_ARCHITECTURE_IDS and sys.maxsize > 2**32 and platform.libc_ver()[0] == "glibc"


def install_filter() -> bool:
    """Install the seccomp filter for this thread and all threads that it starts; return whether it is active.

    The process must have set ``no_new_privs``.
    """
    if not is_filter_supported():
        return False
    code = _build_filter(platform.machine())
    buffer = ctypes.create_string_buffer(code, len(code))
    program = _SOCK_FPROG.pack(len(code) // _SOCK_FILTER.size, ctypes.addressof(buffer))
    status: int = ctypes.CDLL(None).prctl(_PR_SET_SECCOMP, _SECCOMP_MODE_FILTER, program, 0, 0)
    return not status


def _build_filter(machine: str) -> bytes:
    """Return the BPF program for this process."""
    column, limits = list(_KERNEL_ARCHITECTURE_IDS).index(machine), _get_argument_rules()
    instructions = [_encode_instruction(_BPF_LOAD, _NUMBER_OFFSET)]
    for call, numbers in ALLOWED_SYSCALLS.items():
        instructions += _build_conditional_bpf_block(numbers[column], _compile_argument_rule(limits.get(call)))
    # ENOSYS makes the C library fall back to an older call, such as clone for clone3, whose flags no filter can see.
    instructions += [
        _encode_instruction(_BPF_JGE, _FIRST_POST_LINUX_5_0_SYSCALL, otherwise=1),
        _encode_instruction(_BPF_RET, _RET_ERRNO | ENOSYS),
    ]
    # Check the architecture first: under another ABI, the same numbers would mean other system calls.
    return b"".join(
        [
            _encode_instruction(_BPF_LOAD, _ARCH_OFFSET),
            *_build_conditional_bpf_block(_KERNEL_ARCHITECTURE_IDS[machine], instructions),
            _encode_instruction(_BPF_RET, _RET_ERRNO | EPERM),
        ]
    )


def _get_argument_rules() -> Mapping[str, _ArgumentRule]:
    """Return the restrictions on the arguments of some system calls.

    The process may start threads, open Unix sockets and send signals to itself. It cannot start processes, open other
    sockets, signal other processes or map new executable memory.
    """
    return {
        "clone": _ArgumentRule(0, (_CLONE_THREAD,), _CLONE_THREAD),
        "fcntl": _ArgumentRule(1, (fcntl.F_GETFD, fcntl.F_SETFD, fcntl.F_GETFL, fcntl.F_SETFL, fcntl.F_DUPFD_CLOEXEC)),
        "ioctl": _ArgumentRule(1, (_FIONBIO, termios.FIOCLEX, termios.TCGETS, _TCGETS2)),
        "mmap": _ArgumentRule(2, (0,), PROT_EXEC),
        "mprotect": _ArgumentRule(2, (0,), PROT_EXEC),
        "socket": _ArgumentRule(0, (socket.AF_UNIX,)),
        "socketpair": _ArgumentRule(0, (socket.AF_UNIX,)),
        "tgkill": _ArgumentRule(0, (os.getpid(),)),
    }


def _compile_argument_rule(limit: _ArgumentRule | None) -> list[bytes]:
    if limit is None:
        return [_encode_instruction(_BPF_RET, _RET_ALLOW)]
    instructions = [
        _encode_instruction(_BPF_LOAD, _ARGUMENTS_OFFSET + 8 * limit.argument),
        _encode_instruction(_BPF_AND, limit.mask),
    ]
    for value in limit.values:
        instructions += _build_conditional_bpf_block(value, [_encode_instruction(_BPF_RET, _RET_ALLOW)])
    return [*instructions, _encode_instruction(_BPF_RET, _RET_ERRNO | EPERM)]


def _build_conditional_bpf_block(value: int, then: list[bytes]) -> list[bytes]:
    """Return instructions that are skipped unless the loaded value equals ``value``."""
    return [_encode_instruction(_BPF_JEQ, value, otherwise=len(then)), *then]


def _encode_instruction(opcode: int, value: int, *, otherwise: int = 0) -> bytes:
    """Encode one instruction. ``otherwise`` is the number of instructions to skip if a comparison is false."""
    return _SOCK_FILTER.pack(opcode, 0, otherwise, value)
