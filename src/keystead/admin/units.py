"""Installs and starts the systemd units of a host, with the users and directories that they need.

The units run the program that installed them. Each version is installed in its own directory, which makes a rollback
possible.
"""

import os
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import keystead
from keystead.errors import ForbiddenError, NotFoundError, OperatorError
from keystead.host import roles
from keystead.host.system import HostDisk

FOLDER: Final = Path("/etc/systemd/system")
TARGET: Final = "keystead.target"
_IN_WHEEL: Final = Path(keystead.__file__).with_name("units")
_IN_CHECKOUT: Final = Path(keystead.__file__).parents[2] / "deploy" / "systemd"
_PROGRAM: Final = "/opt/keystead/"
"""The installation prefix in the shipped units, which is replaced by the real one."""
_OTHERS: Final = {
    "keystead.sysusers.conf": Path("/etc/sysusers.d/keystead.conf"),
    "keystead.tmpfiles.conf": Path("/etc/tmpfiles.d/keystead.conf"),
}
_HIDDEN: Final = tuple(map(Path, ("/home", "/root", "/run/user", "/tmp", "/var/tmp")))  # noqa: S108 - no file is made there
"""Directories that units with ``ProtectHome`` and ``PrivateTmp`` cannot see."""
_RUNNING: Final = Path("/run/systemd/system")
"""Exists if the host was booted with systemd (sd_booted(3))."""


def shipped() -> dict[str, str]:
    """Return the text of each unit, adapted to this program's location, by file name."""
    folder = _IN_WHEEL if _IN_WHEEL.is_dir() else _IN_CHECKOUT
    program = f"{Path(sys.prefix)}/"
    return {
        path.name: path.read_text().replace(_PROGRAM, program)
        for path in sorted((*folder.glob("*.service"), folder / TARGET))
    }


def are_installed() -> bool:
    """Return whether this host has Keystead's units, including those of a package or an earlier version."""
    return any((folder / TARGET).exists() for folder in (FOLDER, Path("/usr/lib/systemd/system")))


def install() -> None:
    """Write this version's units, and create the users and directories that they need; raises OperatorError."""
    program = Path(sys.prefix)
    if any(program.is_relative_to(folder) for folder in _HIDDEN):
        raise ForbiddenError(
            f"systemd units cannot access a program in {program}",
            "install it with deploy/systemd/install, and run that one",
        )
    make_users()
    for name, text in shipped().items():
        write(FOLDER / name, text)


def make_users() -> None:
    """Create any missing users and directories of this version; raises OperatorError."""
    if os.geteuid():
        raise OperatorError("only root can create users and install units", "run the command as root")
    source = _IN_WHEEL if _IN_WHEEL.is_dir() else _IN_CHECKOUT
    for name, place in _OTHERS.items():
        write(place, (source / name).read_text())
    run("systemd-sysusers", str(_OTHERS["keystead.sysusers.conf"]))
    run("systemd-tmpfiles", "--create", str(_OTHERS["keystead.tmpfiles.conf"]))


def write(path: Path, text: str) -> None:
    """Write a world-readable file, and create its directory if necessary."""
    path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
    HostDisk(path.parent, public=True).write(path.name, text.encode())


def reload() -> None:
    """Make systemd reload its unit files, if it runs this host."""
    if _RUNNING.is_dir():
        run("systemctl", "daemon-reload")


def name_of(role: str) -> str:
    """Return the unit name of a service, such as ``keystead-module@1`` for ``module-1``."""
    return f"keystead-{role.replace('-', '@')}"


def of_host(modules: Iterable[str], *, devices: bool) -> list[str]:
    """Return the units that start a whole host: the target, plus any further modules and their device services."""
    further = [name_of(name) for name in modules if name not in roles.MODULES]
    return [TARGET, *further, *([one.replace("module", "device") for one in further] if devices else [])]


def start(modules: Iterable[str], *, devices: bool) -> None:
    """Start all services of this host, now and at every boot; raises OperatorError."""
    run("systemctl", "enable", "--now", *of_host(modules, devices=devices))


def run(*command: str) -> str:
    """Run a command and return its standard output; raises OperatorError if it fails."""
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False)  # noqa: S603 - no shell
    except FileNotFoundError:
        raise NotFoundError(f"there is no {command[0]}", "choose another --layout on a host without systemd") from None
    if done.returncode:
        last = done.stderr.strip().rpartition("\n")[2]
        raise OperatorError(f"{' '.join(command)} failed: {last}", "fix that, and run the command again")
    return done.stdout
