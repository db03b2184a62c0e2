"""Installs and starts the systemd units of a host, with the users and directories that they need.

The units run the program that installed them. Each version is installed in its own directory, which makes a rollback
possible.
"""

import os
import shlex
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import keystead
from keystead.errors import ForbiddenError, NotFoundError, OperatorError, UsageError
from keystead.host import service_names, volumes
from keystead.host.layout import format_unit_name as format_unit_name  # noqa: PLC0414 - exported with the units
from keystead.host.system import HostDisk
from keystead.primitives import presence

UNIT_DIRECTORY: Final = Path("/etc/systemd/system")
TARGET_UNIT: Final = "keystead.target"
ARCHIVE_DROP_IN: Final = UNIT_DIRECTORY / "keystead-audit.service.d" / "archive.conf"
BACKUP_DROP_IN: Final = UNIT_DIRECTORY / "keystead-coordinator.service.d" / "continuous-backup.conf"
_UNIT_DIRECTORY_IN_WHEEL: Final = Path(keystead.__file__).with_name("units")
_UNIT_DIRECTORY_IN_SOURCE_TREE: Final = Path(keystead.__file__).parents[2] / "deploy" / "systemd"
_DEFAULT_INSTALL_PREFIX: Final = "/opt/keystead/"
"""The installation prefix in the shipped units, which is replaced by the real one."""
_SYSUSERS_AND_TMPFILES_PATHS: Final = {
    "keystead.sysusers.conf": Path("/etc/sysusers.d/keystead.conf"),
    "keystead.tmpfiles.conf": Path("/etc/tmpfiles.d/keystead.conf"),
}
_SANDBOX_HIDDEN_DIRECTORIES: Final = tuple(map(Path, ("/home", "/root", "/run/user", "/tmp", "/var/tmp")))  # noqa: S108 - no file is made there
"""Directories that units with ``ProtectHome`` and ``PrivateTmp`` cannot see."""
_WRITE_ACCESS_COMMENT: Final = "# Names no mount point, so that a stale or late share stops nothing. For"
_SYSTEMD_RUNTIME_DIRECTORY: Final = Path("/run/systemd/system")
"""Exists if the host was booted with systemd (sd_booted(3))."""


def render_units() -> dict[str, str]:
    """Map each systemd unit's file name to its text, with the paths adjusted to where Keystead is installed."""
    directory = (
        _UNIT_DIRECTORY_IN_WHEEL if presence.is_dir(_UNIT_DIRECTORY_IN_WHEEL) else _UNIT_DIRECTORY_IN_SOURCE_TREE
    )
    program = f"{Path(sys.prefix)}/"
    return {
        path.name: path.read_text().replace(_DEFAULT_INSTALL_PREFIX, program)
        for path in sorted((*presence.glob(directory, "*.service"), directory / TARGET_UNIT))
    }


def are_units_installed() -> bool:
    """Return whether this host has Keystead's units, including those of a package or an earlier version."""
    return any(
        presence.exists(directory / TARGET_UNIT) for directory in (UNIT_DIRECTORY, Path("/usr/lib/systemd/system"))
    )


def is_hidden_from_units(path: Path) -> bool:
    """Return whether the sandbox of the units hides a path."""
    return any(path.is_relative_to(directory) for directory in _SANDBOX_HIDDEN_DIRECTORIES)


def require_running_systemd() -> None:
    """Raise OperatorError unless systemd can start units."""
    if not presence.is_dir(_SYSTEMD_RUNTIME_DIRECTORY):
        raise OperatorError("systemd is not running", "boot the host with systemd, or choose another --layout")


def require_visible_program() -> None:
    """Raise ForbiddenError if the units could not run this installation of Keystead."""
    program = Path(sys.prefix)
    if is_hidden_from_units(program):
        raise ForbiddenError(
            f"Keystead is installed in {program}, which sandboxed systemd units cannot access",
            "install Keystead with deploy/systemd/install, and repeat the command with the installed copy",
        )


def install_units() -> None:
    """Write this version's units, and create the users and directories that they need; raises OperatorError."""
    require_visible_program()
    create_users()
    for name, text in render_units().items():
        write_public_file(UNIT_DIRECTORY / name, text)
    for drop_in in (ARCHIVE_DROP_IN, BACKUP_DROP_IN):
        renew_write_access(drop_in)


def create_users() -> None:
    """Create the Unix users and directories that the services need, if they are missing; raises OperatorError."""
    if os.geteuid():
        raise OperatorError("only root can create users and install units", "run the command as root")
    source = _UNIT_DIRECTORY_IN_WHEEL if presence.is_dir(_UNIT_DIRECTORY_IN_WHEEL) else _UNIT_DIRECTORY_IN_SOURCE_TREE
    for name, destination in _SYSUSERS_AND_TMPFILES_PATHS.items():
        write_public_file(destination, (source / name).read_text())
    run_command("systemd-sysusers", str(_SYSUSERS_AND_TMPFILES_PATHS["keystead.sysusers.conf"]))
    run_command("systemd-tmpfiles", "--create", str(_SYSUSERS_AND_TMPFILES_PATHS["keystead.tmpfiles.conf"]))


def write_public_file(path: Path, text: str) -> None:
    """Write a world-readable file, and create its directory if necessary."""
    path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
    HostDisk(path.parent, public=True).write(path.name, text.encode())


def quote_path(path: str) -> str:
    """Return a path as one word of a unit; raises UsageError if it could start another line there."""
    if not path.isprintable():
        raise UsageError(f"the path {path!r} has a character that cannot be printed", "choose another directory")
    escaped = path.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%")
    return f'"{escaped}"'


def format_write_access(directory: Path) -> str:
    """Return the lines that let a unit write to a directory, and start whatever the state of its volume.

    systemd fails a unit that names a stale mount, and waits for one that hangs. So they name the directory above
    the mount point, where the permissions of the unit's user still apply.
    """
    comment = f"{_WRITE_ACCESS_COMMENT} {quote_path(str(directory))}.\n"
    directory = Path(os.path.realpath(directory))
    point = volumes.find_mount_point(directory)
    writable = directory if point == Path("/") else point.parent
    if writable == Path("/"):  # which ReadWritePaths cannot make writable
        return f"{comment}ProtectSystem=full\n"
    return f"{comment}ReadWritePaths={quote_path(f'-{writable}')}\n"  # the dash lets it be missing


def renew_write_access(drop_in: Path) -> None:
    """Give a drop-in that Keystead 0.11 or older has written the access of ``format_write_access``."""
    if not presence.exists(drop_in) or _WRITE_ACCESS_COMMENT in (text := drop_in.read_text()):
        return
    lines = []
    for line in text.splitlines(keepends=True):
        name, _, value = line.partition("=")
        if name == "ReadWritePaths":
            paths = (word.removeprefix("-").replace("%%", "%") for word in shlex.split(value))
            lines += [format_write_access(Path(path)) for path in paths]
        elif name != "RequiresMountsFor":  # the unit stayed down after a mount had failed
            lines.append(line)
    write_public_file(drop_in, "".join(lines))


def reload_systemd() -> None:
    """Run ``systemctl daemon-reload``, unless systemd is not running."""
    if presence.is_dir(_SYSTEMD_RUNTIME_DIRECTORY):
        run_command("systemctl", "daemon-reload")


def list_host_units(modules: Iterable[str], *, devices: bool) -> list[str]:
    """Return the systemd units to start on a host.

    The first is ``keystead.target``, which includes the first two security modules. Each further module adds its own
    unit and, if ``devices`` is true, the unit of its HSM service.
    """
    further = [format_unit_name(name) for name in modules if name not in service_names.DEFAULT_MODULE_NAMES]
    return [TARGET_UNIT, *further, *([unit.replace("module", "device") for unit in further] if devices else [])]


def enable_and_start(modules: Iterable[str], *, devices: bool) -> None:
    """Start all services of this host, now and at every boot; raises OperatorError."""
    run_command("systemctl", "enable", "--now", *list_host_units(modules, devices=devices))


def count_restarts(service: str) -> int:
    """Return how often systemd has restarted a service after it ended; raises OperatorError."""
    return int(run_command("systemctl", "show", "--property=NRestarts", "--value", format_unit_name(service)))


def read_last_error(service: str) -> str:
    """Return the last error in a service's log."""
    unit = f"_SYSTEMD_UNIT={format_unit_name(service)}.service"
    return find_last_error(run_command("journalctl", "--output=cat", "--lines=5", unit).splitlines())


def find_last_error(lines: list[str]) -> str:
    """Return the last of Keystead's messages, which lines of systemd may follow; else the last two lines."""
    messages = [line for line in lines if line.startswith("keystead: ")]
    return " ".join(line.strip() for line in messages[-1:] or lines[-2:])


def run_command(*command: str) -> str:
    """Run a command and return its standard output; raises OperatorError if it fails."""
    try:
        result = subprocess.run(command, capture_output=True, text=True, check=False)  # noqa: S603 - no shell
    except FileNotFoundError:
        raise NotFoundError(
            f"there is no {command[0]} command on this host",
            "if this host does not use systemd, choose another --layout",
        ) from None
    if result.returncode:
        last = result.stderr.strip().rpartition("\n")[2]
        raise OperatorError(
            f"{' '.join(command)} failed: {last}", "fix the cause of this error, and run the keystead command again"
        )
    return result.stdout
