"""The names of services, the paths of their files and sockets in a data directory, and the module list.

The module list names the security modules that this host runs. It differs from the domain's membership: a module runs
before the domain adds it, and until after the domain removes it.
"""

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final, Literal

import msgspec

from keystead.errors import NotFoundError, OperatorError
from keystead.host.config import schema
from keystead.host.config.module_schema import ROOT_SECRET_ID_FILE
from keystead.host.config.toml_io import dump, load
from keystead.host.data_directory import RUN_DIRECTORY, RegionDirectory
from keystead.host.run_record import locate_run_record
from keystead.host.system import HostDisk
from keystead.primitives import presence

DEFAULT_MODULE_NAMES: Final = ("module-1", "module-2")
"""The modules of a data directory that has no module list file."""
SECURITY_MODULE: Final = "module"
COORDINATOR_SERVICE: Final = "coordinator"
AUTHENTICATION_SERVICE: Final = "authentication"
FRONT_END_SERVICE: Final = "cryptography"
KEY_STORE_SERVICE: Final = "keystores"
HOST_LINK_SERVICE: Final = "link"
AUDIT_ARCHIVER_SERVICE: Final = "audit"
EVENT_READER_SERVICE: Final = "events"
METRICS_SERVICE: Final = "metrics"
STORAGE_SERVICE: Final = "storage"
IDENTITY_SERVICE: Final = "identity"
KMIP_SERVICE: Final = "kmip"
JWKS_FETCHER_SERVICE: Final = "fetcher"
DATABASE_AGENT_SERVICE: Final = "database"
HSM_SERVICE_PREFIX: Final = "device"
"""Prefix of the names of device services, which end with the number of their module."""
HSM_CONFIG_FILE: Final = "device.toml"
"""File in a module's directory that names its hardware security module."""
OPERATOR_KEY_FILE: Final = "operator_key"
FIRST_HUMAN_OPERATOR_NAME: Final = "operator"
"""The operator name of the person who ran the first start."""
ROOT_SECRET_FILE_PATTERN: Final = "root-slot-*"  # noqa: S105 - not a secret
"""Glob pattern of the files in a module's directory that hold its root secret, which encrypts its state file."""
MODULE_LIST_FILE: Final = "modules.toml"
_MODULE_NAME_PATTERN: Final = re.compile(r"module-([1-9][0-9]{0,4})")


def list_initial_modules(count: int) -> tuple[str, ...]:
    """Return the names ``module-1`` to ``module-N`` for the security modules of a new installation."""
    return tuple(f"module-{index}" for index in range(1, count + 1))


def is_security_module_name(name: str) -> bool:
    """Return whether a service name is that of a security module."""
    return _MODULE_NAME_PATTERN.fullmatch(name) is not None


def format_socket_address(name: str) -> str:
    """Return the address of a service's socket, relative to its region's directory."""
    return f"unix:{RUN_DIRECTORY / name}.sock"


def list_run_records(directory: Path) -> dict[str, Path]:
    """Return the run record of each service that ``keystead up`` has started in a region's directory."""
    pattern = locate_run_record(format_monitoring_address("*"))
    return {file.name.partition(".")[0]: file for file in sorted(presence.glob(directory, str(pattern)))}


def format_monitoring_address(name: str) -> str:
    """Return the address of a service's monitoring socket, relative to its region's directory."""
    return format_socket_address(f"{name}.monitoring")


def format_regional_address(location: RegionDirectory, name: str) -> str:
    """Return the address of a service's socket in a region, relative to the data directory."""
    return f"unix:{location.directory / RUN_DIRECTORY / name}.sock"


def locate_key_of_other_host(host: str) -> Path:
    """Return the path of the operator key that was generated for another host's link service."""
    return Path("hosts") / host / OPERATOR_KEY_FILE


def locate_domain_id_file_of_module(module: str) -> Path:
    """Return the file with the ID of the only domain that a module may join."""
    return Path(module) / "pin"


def format_device_service_name(module: str) -> str:
    """Return the name of the device service, which accesses an HSM on behalf of this security module."""
    return f"{HSM_SERVICE_PREFIX}-{module.rpartition('-')[2]}"


def read_hsm_configuration(file: Path) -> schema.HardwareSecurityModule:
    """Read a file that describes a hardware security module, and make its paths absolute; raises OperatorError."""
    device = load(file, schema.HardwareSecurityModule)
    directory = file.absolute().parent
    resolved = msgspec.structs.replace(
        device, library=str(directory / device.library), pin_file=str(directory / device.pin_file)
    )
    for path in (resolved.library, resolved.pin_file):
        if not presence.is_file(Path(path)):
            raise NotFoundError(f"there is no file {path}", f"correct this path in the HSM configuration file {file}")
    return resolved


def write_hsm_configuration(module: Path, device: schema.HardwareSecurityModule) -> None:
    """Configure a new module to store its keys in a hardware security module."""
    HostDisk(module).write(HSM_CONFIG_FILE, dump(device).encode())


def detect_root_slot(module: Path) -> Literal["file", "memory", "pkcs11"]:
    """Return where a module stores the root secret that encrypts its state file. This never changes for a module."""
    if presence.exists(module / HSM_CONFIG_FILE):
        return "pkcs11"
    return "memory" if presence.exists(module / ROOT_SECRET_ID_FILE) else "file"


def locate_operator_key(name: str) -> Path:
    """Return the path of the private key for signing requests.

    ``name`` is the name of a service, or ``FIRST_HUMAN_OPERATOR_NAME``.
    """
    return Path(name) / OPERATOR_KEY_FILE


class SecurityModuleNames(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Names of the modules, oldest first."""

    names: list[str]


def read_module_list(data: Path) -> tuple[str, ...]:
    """Return the names in the module list file; raises OperatorError.

    If that file does not exist, returns ``DEFAULT_MODULE_NAMES``.
    """
    path = data / MODULE_LIST_FILE
    if not presence.exists(path):
        return DEFAULT_MODULE_NAMES
    names = tuple(load(path, SecurityModuleNames).names)
    if len(set(names)) < len(names) or any(_MODULE_NAME_PATTERN.fullmatch(name) is None for name in names):
        raise OperatorError(
            f"{path} lists an invalid or duplicate module name", "use names such as module-3, and list each only once"
        )
    return names


def write_module_list(data: Path, names: Sequence[str]) -> None:
    """Write the names of the modules durably."""
    HostDisk(data).write(MODULE_LIST_FILE, dump(SecurityModuleNames(list(names))).encode())


def choose_new_module_name(data: Path) -> str:
    """Return a module name that is unused, and for which no directory remains from earlier use."""
    taken = {*read_module_list(data), *(path.name for path in data.iterdir())}
    numbers = [int(match[1]) for name in taken if (match := _MODULE_NAME_PATTERN.fullmatch(name)) is not None]
    return f"module-{max(numbers, default=0) + 1}"
