"""Installs the systemd units of a host, with the users and folders that they need, and starts them.

The units run the program that installed them. Each version has a directory of its own, and so has its way back.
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
"""Where the units have the program as they are shipped."""
_OTHERS: Final = {
    "keystead.sysusers.conf": Path("/etc/sysusers.d/keystead.conf"),
    "keystead.tmpfiles.conf": Path("/etc/tmpfiles.d/keystead.conf"),
}
_HIDDEN: Final = tuple(map(Path, ("/home", "/root", "/run/user", "/tmp", "/var/tmp")))  # noqa: S108 - no file is made there
"""What units with ``ProtectHome`` and ``PrivateTmp`` do not see."""
_RUNNING: Final = Path("/run/systemd/system")
"""There if systemd runs this host (sd_booted(3))."""


def shipped() -> dict[str, str]:
    """Return the units as they are to be installed for this program, by file name."""
    folder = _IN_WHEEL if _IN_WHEEL.is_dir() else _IN_CHECKOUT
    program = f"{Path(sys.prefix)}/"
    return {
        path.name: path.read_text().replace(_PROGRAM, program)
        for path in sorted((*folder.glob("*.service"), folder / TARGET))
    }


def are_installed() -> bool:
    """Return whether this host has units, also those of a package or of an earlier version."""
    return any((folder / TARGET).exists() for folder in (FOLDER, Path("/usr/lib/systemd/system")))


def install() -> None:
    """Write the units of this program, and make the users and folders that they need; raises OperatorError."""
    program = Path(sys.prefix)
    if any(program.is_relative_to(folder) for folder in _HIDDEN):
        raise ForbiddenError(
            f"units see no program in {program}", "install it with deploy/systemd/install, and run that one"
        )
    make_users()
    for name, text in shipped().items():
        write(FOLDER / name, text)


def make_users() -> None:
    """Make the users and folders of this version that are missing; raises OperatorError."""
    if os.geteuid():
        raise OperatorError("only root can make users and install units", "run the command as root")
    source = _IN_WHEEL if _IN_WHEEL.is_dir() else _IN_CHECKOUT
    for name, place in _OTHERS.items():
        write(place, (source / name).read_text())
    run("systemd-sysusers", str(_OTHERS["keystead.sysusers.conf"]))
    run("systemd-tmpfiles", "--create", str(_OTHERS["keystead.tmpfiles.conf"]))


def write(path: Path, text: str) -> None:
    """Write a file that everybody may read, in a folder that is made if necessary."""
    path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
    HostDisk(path.parent, public=True).write(path.name, text.encode())


def reload() -> None:
    """Have systemd read what was written, if it runs this host."""
    if _RUNNING.is_dir():
        run("systemctl", "daemon-reload")


def name_of(role: str) -> str:
    """Return the unit of a role, such as ``keystead-module@1`` for ``module-1``."""
    return f"keystead-{role.replace('-', '@')}"


def of_host(modules: Iterable[str], *, devices: bool) -> list[str]:
    """Return what starts all roles of a host: the target, and the modules that it does not know, with their devices."""
    further = [name_of(name) for name in modules if name not in roles.MODULES]
    return [TARGET, *further, *([one.replace("module", "device") for one in further] if devices else [])]


def start(modules: Iterable[str], *, devices: bool) -> None:
    """Start all roles of this host, now and whenever it boots; raises OperatorError."""
    run("systemctl", "enable", "--now", *of_host(modules, devices=devices))


def run(*command: str) -> str:
    """Run a command to its end, and return what it printed; raises OperatorError if it fails."""
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False)  # noqa: S603 - no shell
    except FileNotFoundError:
        raise NotFoundError(f"there is no {command[0]}", "choose another --layout on a host without systemd") from None
    if done.returncode:
        last = done.stderr.strip().rpartition("\n")[2]
        raise OperatorError(f"{' '.join(command)} failed: {last}", "repair that, and run the command again")
    return done.stdout
