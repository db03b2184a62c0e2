"""Keeps a clone of a host away from everything that it shares with the original (``spec/clones.md``).

A *clone* is data that last ran under a permanent machine ID that this machine does not have. Unlike other copies
(``copy_mark``), it may still have the original's settings for the database, the other hosts, the object store and the
audit archive.
"""

from collections.abc import Set as AbstractSet
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from keystead.backup.state.origin import PLACE_FILE, Origin, identify_origin
from keystead.errors import OperatorError
from keystead.host import service_names
from keystead.host.config import production, schema
from keystead.host.data_directory import DOMAIN_DIRECTORY, RUN_DIRECTORY
from keystead.host.safe_paths import read_regular_file
from keystead.host.system import HostDisk
from keystead.persistence.engines.engine import is_postgresql_url
from keystead.primitives.digest import sha256

MACHINES_FILE: Final = "machines"
"""Beside the domain's documents, the digests of the machine IDs on which the data is no clone. Any user may read it."""
CLONE_REASON: Final = "this host's machine ID has changed, so it may be a clone"
DATABASE: Final = "the database"
OBJECT_STORE: Final = "the object store"
_SERVICES_WITH_OWN_RESOURCE: Final = (
    service_names.COORDINATOR_SERVICE,
    service_names.HOST_LINK_SERVICE,
    service_names.STORAGE_SERVICE,
    service_names.AUDIT_ARCHIVER_SERVICE,
)
_UNKNOWN_MACHINE: Final = ""
_PERMANENT_ID_LINE: Final = "permanent"
"""In ``MACHINES_FILE``, says that the data has run under a permanent ID, so that a machine without one is a clone."""


def is_clone(data: Path) -> bool:
    """Return whether a region's data must use nothing that it may share with an original."""
    return _is_foreign_machine(identify_origin(data).machine, _read_accepted_machines(data))


def has_changed_machine(data: Path) -> bool:
    """Return whether a region is a clone, or would be one if its machine ID had not changed before the upgrade."""
    return _read_recorded_machine(data) not in {None, _UNKNOWN_MACHINE, identify_origin(data).machine} or is_clone(data)


def publish_machines(data: Path) -> None:
    """Let the services that cannot read the coordinator's record of its place tell a clone."""
    accepted, present = _read_accepted_machines(data), identify_origin(data).machine
    if present != _UNKNOWN_MACHINE and not _is_foreign_machine(present, accepted):
        accepted = {*accepted, _hash_machine(present), _PERMANENT_ID_LINE}
    if accepted != _read_published_machines(data):
        with suppress(OSError):  # a full disk must not keep the coordinator from starting
            HostDisk(data / DOMAIN_DIRECTORY, public=True).write(MACHINES_FILE, "\n".join(sorted(accepted)).encode())


def forget_machines(data: Path) -> None:
    """Accept the machine on which the coordinator next starts; raises OSError."""
    (data / DOMAIN_DIRECTORY / MACHINES_FILE).unlink(missing_ok=True)


def name_shared_resource(configuration: object) -> str:
    """Return what a service with this configuration shares with the same service of a clone; empty if nothing."""
    match configuration:
        case schema.LinkConfiguration():
            return "the links to other hosts"
        case schema.DatabaseConfiguration():
            return DATABASE
        case schema.AuditConfiguration():  # even a directory may be on a file server
            return "the audit archive"
        case schema.StorageConfiguration(object_store_folder=None):
            return OBJECT_STORE
        case _:  # even a loopback address may lead to another machine, through a proxy
            return DATABASE if any(map(is_postgresql_url, _list_repositories(configuration))) else ""


def list_shared_resources(data: Path) -> list[str]:
    """Return what the services of a region would share with those of a clone; raises OperatorError."""
    directory = production.find_configuration_directory(data) or data / RUN_DIRECTORY
    configurations = production.load_configurations(directory, _SERVICES_WITH_OWN_RESOURCE)
    names = map(name_shared_resource, configurations.values())
    return list(dict.fromkeys(filter(None, names)))


def _is_foreign_machine(machine: str, accepted: AbstractSet[str]) -> bool:
    if machine == _UNKNOWN_MACHINE:
        return _PERMANENT_ID_LINE in accepted
    known = accepted - {_hash_machine(_UNKNOWN_MACHINE), _PERMANENT_ID_LINE}
    return bool(known) and _hash_machine(machine) not in known


def _choose_accepted_machines(recorded: str, present: str, published: AbstractSet[str]) -> AbstractSet[str]:
    """Return the digests to publish, given the machine ID in the coordinator's record and that of this machine."""
    if _hash_machine(recorded) in published:
        return published
    if published and recorded != _UNKNOWN_MACHINE:  # the record is newer, as after a take-over with version 0.10
        return {_hash_machine(recorded)}
    # The first start after an upgrade or a restore. It must stop no host that has served here so far.
    return {_hash_machine(recorded), _hash_machine(present)}


def _list_repositories(configuration: object) -> list[str]:
    match configuration:
        case schema.CoordinatorConfiguration():
            return [configuration.repository]
        case schema.AuthenticationConfiguration() | schema.KeyStoresConfiguration():
            return [configuration.register]
        case schema.CryptographyConfiguration() | schema.StorageConfiguration() | schema.KmipConfiguration():
            return [region.repository for region in configuration.regions]
        case _:
            return []


def _read_accepted_machines(data: Path) -> AbstractSet[str]:
    recorded, published = _read_recorded_machine(data), _read_published_machines(data)
    if recorded is None:
        return published
    return _choose_accepted_machines(recorded, identify_origin(data).machine, published)


def _read_recorded_machine(data: Path) -> str | None:
    """Return the machine ID in the coordinator's record; None if this user cannot read one."""
    with suppress(OSError, OperatorError, ValueError):
        content = read_regular_file(data / service_names.COORDINATOR_SERVICE / PLACE_FILE)
        original: Origin | None = msgspec.json.decode(content, type=Origin | None)
        return _UNKNOWN_MACHINE if original is None else original.machine
    return None


def _read_published_machines(data: Path) -> AbstractSet[str]:
    with suppress(OSError, OperatorError, ValueError):
        return set(read_regular_file(data / DOMAIN_DIRECTORY / MACHINES_FILE).decode().split())
    return set()


def _hash_machine(machine: str) -> str:
    # The documents are handed to outsiders, who need not learn the machine ID.
    return sha256(machine.encode()).hex()
