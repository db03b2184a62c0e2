"""Tells a copy of an installation from the original, whose keys in HSMs it must not destroy (ADR 0118).

A service can read only its own directory, so each service that needs the answer has its own record of its place.
"""

import os
from collections.abc import Iterator
from contextlib import suppress
from enum import Enum, auto
from pathlib import Path
from typing import Final

import msgspec

from keystead.backup.state import clones
from keystead.backup.state.origin import PLACE_FILE as PLACE_FILE  # noqa: PLC0414 - part of this interface
from keystead.backup.state.origin import Origin, identify_origin
from keystead.errors import NotTakenOver, OperatorError
from keystead.host import service_names
from keystead.host.advice import format_command
from keystead.host.data_directory import DOMAIN_DIRECTORY
from keystead.host.service_user import act_as_owner
from keystead.host.system import HostDisk
from keystead.primitives import presence
from keystead.primitives.digest import sha256

RESTORED_PLACE: Final = b"null"
"""The content of ``PLACE_FILE`` after a restore: the directory is the original nowhere."""
PUBLIC_PLACE_FILE: Final = "original-place"
"""Beside an original's public documents, a digest of its place for users who may not read the record."""


class Standing(Enum):
    """Whether a region's data directory is the original."""

    ORIGINAL = auto()
    COPY = auto()
    HIDDEN = auto()
    """This user may not look, so it can be either."""


def record_first_place(directory: Path) -> None:
    """Make the present place of a service's directory the original, unless it has a record already."""
    if not os.path.lexists(directory / PLACE_FILE):
        with suppress(OSError):  # a full disk must not keep the service from starting
            _record_place(directory)


def publish_place(coordinator_directory: Path, domain_directory: Path) -> None:
    """Let every user of this host see whether the coordinator's directory is the original."""
    clones.publish_machines(domain_directory.parent)
    with suppress(OSError):  # without the file, commands ask
        disk = HostDisk(domain_directory, public=True)
        if _describe_copied_directory(coordinator_directory):
            disk.unlink(PUBLIC_PLACE_FILE)
        else:
            disk.write(PUBLIC_PLACE_FILE, _hash_place(coordinator_directory))


def require_original(directory: Path) -> None:
    """Raise NotTakenOver if a service's directory is a copy."""
    if reason := _describe_copied_directory(directory):
        raise NotTakenOver(
            f"{reason}, and the original may still need its keys in the HSM. "
            "If the original is permanently gone, run `keystead take-over`"
        )


def read_standing(data: Path) -> Standing:
    """Return whether a region's data directory is the original, as far as this user can see."""
    if any(map(_describe_copied_directory, _list_service_directories(data))):
        return Standing.COPY
    return Standing.HIDDEN if is_hidden(data) else Standing.ORIGINAL


def is_known_copy(data: Path) -> bool:
    """Return whether a region is a copy. False does not make it the original: see ``read_standing``."""
    return read_standing(data) is Standing.COPY


def has_changed_directory(data: Path) -> bool:
    """Return whether a region was copied or moved from another path. A restore has no earlier path."""
    directory = data / service_names.COORDINATOR_SERVICE
    with suppress(OSError, OperatorError, ValueError):
        original = _read_place(directory)
        return original is not None and original.directory != identify_origin(directory).directory
    return False


def describe_copy(data: Path) -> str:
    """Return why a known copy is one."""
    reasons = map(_describe_copied_directory, _list_service_directories(data))
    return next(filter(None, reasons), "")


def is_hidden(data: Path) -> bool:
    """Return whether this user can see neither the record of a region's place, nor that it is the original."""
    directory = data / service_names.COORDINATOR_SERVICE
    with suppress(OSError):
        if (data / DOMAIN_DIRECTORY / PUBLIC_PLACE_FILE).read_bytes() == _hash_place(directory):
            return False
    return os.path.isdir(directory) and not os.access(directory, os.X_OK)  # noqa: PTH112 - it never raises


def has_originals_root_secrets(data: Path) -> bool:
    """Return whether a region is a copy whose modules use root secrets that the original has in an HSM."""
    services = map(service_names.format_device_service_name, service_names.read_module_list(data))
    return any(_describe_copied_directory(data / service) for service in services)


def has_originals_key_stores(data: Path) -> bool:
    """Return whether a region is a copy that has the original's custom key stores."""
    return bool(_describe_copied_directory(data / service_names.KEY_STORE_SERVICE))


def list_waiting_work(data: Path) -> Iterator[str]:
    """Yield what a region does not do until it takes over."""
    if has_originals_root_secrets(data):
        yield "dropping domain keys, which replaces root secrets in the HSMs"
    if has_originals_key_stores(data):
        yield "destroying shredded and deleted keys in HSM key stores"


def format_take_over_command() -> str:
    """Return the command that makes the selected installation the original."""
    return format_command("take-over")


def advise_taking_over() -> str:
    """Return the next step for work that waits in a copy."""
    return f"if this is no rehearsal and the original is permanently gone, run: {format_take_over_command()}"


def mark_as_restored(data: Path) -> None:
    """Make a region's data directory a copy, wherever it is; raises OSError."""
    (data / DOMAIN_DIRECTORY / PUBLIC_PLACE_FILE).unlink(missing_ok=True)
    clones.forget_machines(data)
    for directory in _list_service_directories(data):
        HostDisk(directory).write(PLACE_FILE, RESTORED_PLACE)


def take_over(data: Path) -> None:
    """Make a region's data directory the original. Running services notice that; raises OSError."""
    for directory in _list_service_directories(data):
        with act_as_owner(directory):
            _record_place(directory)
            if directory.name == service_names.COORDINATOR_SERVICE:
                clones.forget_machines(data)
                publish_place(directory, data / DOMAIN_DIRECTORY)


def prepare_move(data: Path) -> None:
    """Let an original be the original where its services next start. A copy stays a copy; raises OSError."""
    clones.forget_machines(data)
    for directory in _list_service_directories(data):
        if not _describe_copied_directory(directory):
            HostDisk(directory).unlink(PLACE_FILE)


def _list_service_directories(data: Path) -> list[Path]:
    devices = sorted(presence.glob(data, f"{service_names.HSM_SERVICE_PREFIX}-*"))
    candidates = [data / service_names.COORDINATOR_SERVICE, data / service_names.KEY_STORE_SERVICE, *devices]
    return list(filter(os.path.isdir, candidates))


def _record_place(directory: Path) -> None:
    HostDisk(directory).write(PLACE_FILE, msgspec.json.encode(identify_origin(directory)))


def _read_place(directory: Path) -> Origin | None:
    """Return where a service's directory is the original; None after a restore."""
    original: Origin | None = msgspec.json.decode(HostDisk(directory).read(PLACE_FILE) or b"", type=Origin | None)
    return original


def _hash_place(directory: Path) -> bytes:
    # The documents are handed to outsiders, who need not learn the machine ID.
    return sha256(msgspec.json.encode(identify_origin(directory)))


def _describe_copied_directory(directory: Path) -> str:
    if not os.path.lexists(directory / PLACE_FILE):
        return ""
    try:
        original = _read_place(directory)
    except OSError, OperatorError, ValueError:
        return f"this data may be a copy, because {directory / PLACE_FILE} cannot be read"
    if original is None:
        return "this data was restored"
    if original.is_same_place(identify_origin(directory)):
        return ""
    machine = f" on machine {original.machine[:8]}" if original.machine else ""
    return f"this data was copied or moved from {Path(original.directory).parent}{machine}"
