"""Gives a pod's volumes their first content."""

import json
import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

from keystead.errors import NotFoundError
from keystead.host import service_names
from keystead.host.config import pods
from keystead.host.safe_paths import require_trusted_link
from keystead.host.system import HostDisk
from keystead.host.terminal import print_message
from keystead.primitives import presence
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.randomness import SystemRandomness

_FILLED_MARKER: Final = "filled"
_SHARED_DIRECTORY_MODE: Final = 0o2770
"""New files and sockets get the directory's group, which every container of the pod has."""


def read_files(directory: Path, prefix: str = "") -> dict[str, bytes]:
    """Return the files of a mounted Secret or ConfigMap whose names have this prefix, without the prefix."""
    return {
        path.name.removeprefix(prefix): path.read_bytes()
        for path in presence.glob(directory, f"{prefix}*")
        if presence.is_file(path)
    }


def write_files(directory: Path, files: Mapping[str, bytes], *, public: bool = False) -> None:
    """Write files durably, in order."""
    disk = HostDisk(directory, public=public)
    for name, content in files.items():
        disk.write(name, content)


def generate_key_files(name: str) -> dict[str, bytes]:
    """Return the files of a new operator key for a service, the public key first."""
    key = OperatorKey.generate(SystemRandomness(), f"keystead {name}")
    public = f"{key.public_key.to_line(f'keystead {name}')}\n".encode()
    return {f"{service_names.OPERATOR_KEY_FILE}.pub": public, service_names.OPERATOR_KEY_FILE: key.dump()}


def fill_state_volume(
    volume: Path, secrets: Path, service: str, domain: str, has_run_before: Callable[[str], bool], *, has_peer: bool
) -> None:
    """Give an empty volume its first files if the pod has never run, and a new identity otherwise.

    ``has_peer`` says whether another pod could refill the volume. Raises NotFoundError if that is needed and none can.
    """
    if presence.exists(volume / _FILLED_MARKER):
        return
    host = pods.format_host_name(service)
    files = read_files(secrets, f"{host}.")
    # Used again, first files would bring back destroyed sealing keys and revoked access keys, and a module would
    # forget which domain token it has promised to install.
    if not files or has_run_before(host):
        if not has_peer:
            raise NotFoundError(
                f"the volume of {host} is empty, and no other pod has a copy of its data",
                "restore the volume, or a backup: see docs/how-to/disaster-recovery.md#restore-on-kubernetes",
            )
        files = _create_identity_files(volume, service, domain)
        print_message(
            f"{host} starts with a new identity, and is ready once a quorum has admitted it", pods.ADMISSION_ADVICE
        )
    piece_index = json.loads(files.pop(pods.PIECE_INDEX_FILE, b"[]"))
    files |= _join_pieces(secrets, host, piece_index)
    write_files(volume, {**files, _FILLED_MARKER: b""})


def _join_pieces(secrets: Path, host: str, piece_index: list[str]) -> dict[str, bytes]:
    """Return the first files that are too large for one Secret; raises NotFoundError if a piece is not mounted."""
    files = dict.fromkeys(piece_index, b"")
    for number, name in enumerate(piece_index, start=2):
        piece = secrets / pods.PIECE_FILE.format(number=number, host=host)
        if not presence.exists(piece):
            raise NotFoundError(
                f"the Secret {host}-first-files-{number} is not mounted",
                f"apply all Secrets, and set firstFilesSecrets to at least {len(piece_index) + 1}",
            )
        files[name] += piece.read_bytes()
    return files


def _create_identity_files(volume: Path, service: str, domain: str) -> dict[str, bytes]:
    if service_names.is_security_module_name(service):  # it creates its own keys
        return {service_names.locate_domain_id_file_of_module(service).name: domain.encode()}
    if presence.exists(volume / service_names.OPERATOR_KEY_FILE):  # put back by hand, or written before an interruption
        return {}
    return generate_key_files(service)


def fill_domain_volume(volume: Path, source: Path, recorded_size: bytes | None) -> None:
    """Copy the domain's initial documents to an empty volume; raises NotFoundError if some are not mounted."""
    if presence.exists(volume / _FILLED_MARKER):
        return
    paths = [path for path in source.iterdir() if presence.is_file(path)]
    # Version 0.3 and older recorded no size.
    if recorded_size is not None and len(paths) < (size := json.loads(recorded_size))["documents"]:
        raise NotFoundError(
            f"only {len(paths)} of the domain's {size['documents']} documents are mounted",
            f"apply all keystead-domain ConfigMaps, and set domainConfigMaps to at least {size['config_maps']}",
        )
    disk = HostDisk(volume, public=True)
    for path in paths:
        disk.write(path.name, path.read_bytes())
    disk.write(_FILLED_MARKER, b"")


def create_directory(directory: Path, mode: int = _SHARED_DIRECTORY_MODE) -> None:
    """Create a directory, by default for all containers that mount it."""
    require_trusted_link(directory)
    directory.mkdir(exist_ok=True)
    directory.chmod(mode)


def share_with_sidecar(directory: Path) -> None:
    """Let another user have a directory and its files. In version 0.2, the archiver ran as the module's user."""
    create_directory(directory)
    for path in directory.iterdir():
        # A compromised sidecar could leave a link to a secret of the service.
        if not presence.is_symlink(path) and path.stat().st_uid == os.geteuid():
            path.chmod(0o660)
