"""The names of services, the paths of their files and sockets in a data directory, and the roster of modules.

The roster lists the security modules that run. It differs from the domain's membership: a module runs before the domain
adds it, and until after the domain removes it.
"""

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final, Literal

import msgspec

from keystead.errors import NotFoundError, OperatorError
from keystead.host import role_configuration
from keystead.host.configuration import dump, load
from keystead.host.data_directory import RUN, Place
from keystead.host.system import HostDisk

MODULES: Final = ("module-1", "module-2")
"""The modules of a data directory that has no roster."""
MODULE: Final = "module"
COORDINATOR: Final = "coordinator"
AUTHENTICATION: Final = "authentication"
CRYPTOGRAPHY: Final = "cryptography"
KEY_STORES: Final = "keystores"
LINK: Final = "link"
AUDIT: Final = "audit"
EVENTS: Final = "events"
METRICS: Final = "metrics"
STORAGE: Final = "storage"
IDENTITY: Final = "identity"
FETCHER: Final = "fetcher"
DATABASE: Final = "database"
DEVICE: Final = "device"
"""Prefix of the names of device services, which end with the number of their module."""
DEVICE_FILE: Final = "device.toml"
"""File in a module's directory that names its hardware security module."""
OPERATOR_KEY: Final = "operator_key"
PERSON: Final = "operator"
"""The operator name of the person who ran the first start."""
ROOT_SLOT_FILES: Final = "root-slot-*"
"""Glob pattern of the root slot files in a module's directory."""
ROSTER: Final = "modules.toml"
_NAME: Final = re.compile(r"module-([1-9][0-9]{0,4})")


def first_modules(number: int) -> tuple[str, ...]:
    """Return the names ``module-1`` to ``module-N`` for a first start."""
    return tuple(f"module-{one}" for one in range(1, number + 1))


def is_module(name: str) -> bool:
    """Return whether a service name is that of a security module."""
    return _NAME.fullmatch(name) is not None


def address(name: str) -> str:
    """Return the address of a service's socket, relative to its region's directory."""
    return f"unix:{RUN / name}.sock"


def monitoring_address(name: str) -> str:
    """Return the address of a service's monitoring socket, relative to its region's directory."""
    return address(f"{name}.monitoring")


def address_at(place: Place, name: str) -> str:
    """Return the address of a service's socket in a region, relative to the data directory."""
    return f"unix:{place.directory / RUN / name}.sock"


def link_key_file(host: str) -> Path:
    """Return the operator key file of another host's link."""
    return Path("hosts") / host / OPERATOR_KEY


def pin_file(module: str) -> Path:
    """Return the file that pins a module to its domain."""
    return Path(module) / "pin"


def device_of(module: str) -> str:
    """Return the name of a module's device service."""
    return f"{DEVICE}-{module.rpartition('-')[2]}"


def read_device(file: Path) -> role_configuration.HardwareSecurityModule:
    """Read a file that describes a hardware security module, and make its paths absolute; raises OperatorError."""
    device = load(file, role_configuration.HardwareSecurityModule)
    folder = file.absolute().parent
    found = msgspec.structs.replace(
        device, library=str(folder / device.library), pin_file=str(folder / device.pin_file)
    )
    for path in (found.library, found.pin_file):
        if not Path(path).is_file():
            raise NotFoundError(f"there is no file {path}", f"correct its name in {file}")
    return found


def use_device(module: Path, device: role_configuration.HardwareSecurityModule) -> None:
    """Configure a new module to store its keys in a hardware security module."""
    HostDisk(module).write(DEVICE_FILE, dump(device).encode())


def root_slot_of(module: Path) -> Literal["file", "memory", "pkcs11"]:
    """Return the kind of a module's root slot, which never changes."""
    if (module / DEVICE_FILE).exists():
        return "pkcs11"
    return "memory" if (module / role_configuration.SLOT_NAME).exists() else "file"


def operator_key_file(role: str) -> Path:
    """Return the operator key file of a service, or of ``HUMAN_OPERATOR``."""
    return Path(role) / OPERATOR_KEY


class Roster(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Names of the modules, oldest first."""

    names: list[str]


def read_roster(data: Path) -> tuple[str, ...]:
    """Return the names of the modules, or ``DEFAULT_MODULES`` without a roster; raises OperatorError."""
    path = data / ROSTER
    if not path.exists():
        return MODULES
    names = tuple(load(path, Roster).names)
    if len(set(names)) < len(names) or any(_NAME.fullmatch(name) is None for name in names):
        raise OperatorError(
            f"{path} lists an invalid module name, or one twice", "write names such as module-3, each once"
        )
    return names


def write_roster(data: Path, names: Sequence[str]) -> None:
    """Write the names of the modules durably."""
    HostDisk(data).write(ROSTER, dump(Roster(list(names))).encode())


def new_module_name(data: Path) -> str:
    """Return a module name that is unused, and for which no directory remains from earlier use."""
    taken = {*read_roster(data), *(path.name for path in data.iterdir())}
    numbers = [int(found[1]) for name in taken if (found := _NAME.fullmatch(name)) is not None]
    return f"module-{max(numbers, default=0) + 1}"
