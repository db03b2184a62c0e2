"""Protects a process's memory from core dumps, debuggers and swap, and limits what an intruder can do in it.

Only ``memfd_secret`` helps against root on the host. ``docs/threat-model.md`` lists the remaining risks (L1, L2).
"""

import ctypes
import os
import resource
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import asdict

from keystead.errors import OperatorError
from keystead.primitives.seccomp import install_filter
from keystead.primitives.secret import Secret, get_arena

_PR_GET_DUMPABLE: Final = 3
_PR_SET_DUMPABLE: Final = 4
_PR_SET_NO_NEW_PRIVS: Final = 38
_CAP_IPC_LOCK: Final = 14
_MCL_CURRENT: Final = 1
_MCL_FUTURE: Final = 2
_MCL_ONFAULT: Final = 4
_PROC_STATUS_PATH: Final = Path("/proc/self/status")
_REQUIREMENT_BY_PROTECTION: Final = {
    "locked": " (needs an unlimited RLIMIT_MEMLOCK)",
    "secret_memory": " (needs memfd_secret)",
    "confined": " (needs seccomp filters)",
}
_CURE_BY_PROTECTION: Final = {
    "locked": "lift the limit of locked memory, from outside if this is a container",
    "secret_memory": (
        "boot Linux 5.14 to 6.4 with secretmem.enable=1 (docs/how-to/production.md#on-debian-12) "
        "or use a newer kernel, and let a container call memfd_secret"
    ),
    "confined": "use a 64-bit Python with glibc, on x86-64 or Arm",
}
_DEFAULT_CURE: Final = "run the module as the units in deploy/systemd do"


class HardeningStatus(msgspec.Struct, frozen=True, kw_only=True):
    """Which protections are active. The field names appear in the log."""

    no_core: bool
    """The kernel writes no core dumps."""
    not_dumpable: bool
    """Other processes of the same user cannot trace it or read its memory."""
    no_debugger: bool
    """No process traces it now."""
    no_new_privileges: bool
    """Programs that it starts cannot gain privileges."""
    locked: bool
    """None of the process's memory can be swapped out."""
    secret_memory: bool
    """Secrets are in memory that is not mapped in the kernel."""
    confined: bool
    """The kernel refuses system calls that a security module does not need."""
    no_superuser: bool
    """It does not run as root, which could write to the memory of any process through a file."""

    def list_missing(self) -> tuple[str, ...]:
        """Return the names of the missing protections."""
        return tuple(name for name, achieved in asdict(self).items() if not achieved)


def disable_memory_dumps() -> None:
    """Disable core dumps, and stop other processes of this user from reading this process's memory.

    Processes that are forked later inherit both settings.
    """
    with suppress(OSError, ValueError):  # some container runtimes forbid it
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    ctypes.CDLL(None).prctl(_PR_SET_DUMPABLE, 0, 0, 0, 0)


def harden_process(*, strict: bool, confined: bool = False) -> HardeningStatus:
    """Enable all protections that the host allows, and report which are active.

    If ``confined`` is true, as it is in security modules, the seccomp filter is installed too. The process then cannot
    start a program or load a library. If ``strict`` is true, a missing protection raises OperatorError.
    """
    libc = ctypes.CDLL(None, use_errno=True)
    disable_memory_dumps()
    no_new_privileges = libc.prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0
    status = _read_proc_status()
    # Allocate once, to find out whether the kernel provides ``memfd_secret`` memory.
    Secret.zeros(1).wipe()
    achieved = HardeningStatus(
        no_core=resource.getrlimit(resource.RLIMIT_CORE) == (0, 0),
        not_dumpable=libc.prctl(_PR_GET_DUMPABLE, 0, 0, 0, 0) == 0,
        no_debugger=status["TracerPid"] == "0",
        no_new_privileges=no_new_privileges,
        # Pages are locked when they are first used, so unused mappings take no memory.
        locked=_can_lock_unlimited_memory(status) and libc.mlockall(_MCL_CURRENT | _MCL_FUTURE | _MCL_ONFAULT) == 0,
        secret_memory=get_arena().is_secret_memory,
        confined=confined and install_filter(),
        no_superuser=os.geteuid() != 0,
    )
    if strict and achieved.list_missing():
        raise build_strict_error(achieved.list_missing(), "set strict = false")
    return achieved


def build_strict_error(missing: Sequence[str], way_to_waive: str) -> OperatorError:
    """Return an error that names these fields of ``HardeningStatus``, and how to get each protection."""
    names = ", ".join(f"{name}{_REQUIREMENT_BY_PROTECTION.get(name, '')}" for name in missing)
    cures = "; ".join(f"for {name}, {_CURE_BY_PROTECTION.get(name, _DEFAULT_CURE)}" for name in missing)
    return OperatorError(
        f"strict = true requires protections that this host does not allow: {names}",
        f"{cures}; or, to accept weaker protection of the keys in memory, {way_to_waive}",
    )


def _can_lock_unlimited_memory(status: dict[str, str]) -> bool:
    """Whether memory can be locked without a limit that would make later allocations fail."""
    unlimited = resource.getrlimit(resource.RLIMIT_MEMLOCK)[0] == resource.RLIM_INFINITY
    return unlimited or bool(int(status["CapEff"], 16) >> _CAP_IPC_LOCK & 1)


def _read_proc_status() -> dict[str, str]:
    fields = (line.partition(":") for line in _PROC_STATUS_PATH.read_text().splitlines())
    return {name: value.strip() for name, _, value in fields}
