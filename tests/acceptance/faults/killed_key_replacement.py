"""Runs a ``keystead`` command, and kills it after the first write that no earlier run has made.

The first argument is a file that lists the writes of the earlier runs.
"""

import os
import signal
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from keystead.admin.domain import installation
from keystead.admin.provision.key_replacement import command, services
from keystead.cli.app import run_cli
from keystead.core.domain.change_request import CODEC
from keystead.host.system import HostDisk

LOG = Path(sys.argv.pop(1)).absolute()


def kill_unless_repeated(write: str) -> None:
    if write not in LOG.read_text().splitlines():
        with LOG.open("a") as log:
            log.write(f"{write}\n")
        os.kill(os.getpid(), signal.SIGKILL)


def watch(owner: object, name: str, describe: Callable[..., str]) -> None:
    write = getattr(owner, name)

    def write_and_die(*arguments: Any) -> Any:
        result = write(*arguments)
        if description := describe(*arguments):
            kill_unless_repeated(description)
        return result

    setattr(owner, name, write_and_die)


def describe_file(disk: HostDisk, name: str, content: bytes) -> str:
    if name.startswith("verified"):  # only a cache, which most runs refresh
        return ""
    modules = content.decode().split() if name == "modules.toml" else ()
    return " ".join(("file", f"{disk._directory.absolute().name}/{name}", *modules))  # noqa: SLF001


def describe_change(_data: Path, approved: Any, _key: object) -> str:
    request = CODEC.decode(approved.request)
    return f"{type(request.change).__name__} {request.predecessor.hex()}"


def describe_backup(*_: object) -> str:
    """Each run takes its own backup before it removes anything, so only the first of each stage counts."""
    writes = LOG.read_text()
    return f"backup {'/plan' in writes} {writes.count('RemoveMember') > 1 and 'destruction' in writes}"


watch(HostDisk, "write", describe_file)
watch(installation, "apply_approved_request", describe_change)
watch(command, "take_backup_now", describe_backup)
watch(command, "request_destruction", lambda _, address: f"destruction {address}")
watch(command, "_save_audit_trails", lambda *_: "trails")
watch(services, "_restart_supervised_process", lambda process, _: f"restart {process.service}")
sys.exit(run_cli(sys.argv[1:]))
