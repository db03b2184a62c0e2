"""Moves the files of a data directory to their production locations, and creates the other files services need.

``host.config.production`` defines these locations. Every function can be repeated after an interruption.
"""

import os
import stat
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from keystead.admin.provision.setup import certificate_choice
from keystead.errors import ForbiddenError, FormatError
from keystead.host import data_directory, endpoint, open_directories, safe_paths, service_names
from keystead.host.certificate_store import HTTPS_SERVICES
from keystead.host.config import production
from keystead.host.config.service_table import SERVICES, SINGLE_INSTANCE_SERVICES, TLS_CERTIFICATE_FILE, TLS_KEY_FILE
from keystead.host.system import HostDisk
from keystead.primitives import presence
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.randomness import SystemRandomness

STATE_DIRECTORIES: Final[Mapping[str, production.DirectoryOwnership]] = {
    **{name: production.describe_state_directory(name) for name, service in SERVICES.items() if service.has_state},
    production.DOMAIN_DIRECTORY.name: production.DOMAIN_DIRECTORY_OWNERSHIP,
    production.KEY_REPOSITORY_DIRECTORY.name: production.KEY_REPOSITORY_OWNERSHIP,
}


def prepend_root_directory(root: Path, path: Path) -> Path:
    """Return an absolute path with ``root`` prepended: ``/etc/keystead`` becomes ``ROOT/etc/keystead``."""
    return root / path.relative_to("/")


def take_ownership(incoming: Path) -> None:
    """Make the current user the owner of a data directory; raises ForbiddenError if it has symbolic or hard links.

    The previous owner could have planted such links to redirect this command to other files.
    """
    if presence.is_symlink(incoming):
        raise ForbiddenError(f"{incoming} is a symbolic link", "replace the link with the directory that it points to")
    if not presence.exists(incoming):
        return
    for _, _, _, descriptor in os.fwalk(incoming, onerror=presence.raise_error):
        os.fchown(descriptor, os.geteuid(), os.getegid())
        os.fchmod(descriptor, 0o700)
    for path, subdirectories, names, descriptor in os.fwalk(incoming, onerror=presence.raise_error):
        for name in (*subdirectories, *names):
            if _is_unsafe_entry(os.stat(name, dir_fd=descriptor, follow_symlinks=False)):
                raise ForbiddenError(
                    f"{path}/{name} is a link, or belongs to another user", "remove it, or replace it with a copy"
                )


def _is_unsafe_entry(status: os.stat_result) -> bool:
    """Return whether an entry is a symbolic link, a hard link, or a directory of another user."""
    if stat.S_ISDIR(status.st_mode):
        return status.st_uid != os.geteuid()
    return stat.S_ISLNK(status.st_mode) or (stat.S_ISREG(status.st_mode) and status.st_nlink > 1)


def install_state_files(
    incoming: Path, modules: Sequence[str], root: Path, accounts: production.UnixUsersAndGroups
) -> None:
    """Move each service's files, the SQLite database and the domain's documents to their directories."""
    _move_database_to_own_directory(incoming)
    for name in (*modules, *map(service_names.format_device_service_name, modules), *STATE_DIRECTORIES):
        directory = STATE_DIRECTORIES.get(name) or production.describe_state_directory(name)
        shared = directory in {production.DOMAIN_DIRECTORY_OWNERSHIP, production.KEY_REPOSITORY_OWNERSHIP}
        # A new volume is empty, and still owned by root.
        is_volume = name == service_names.EVENT_READER_SERVICE and presence.is_dir(
            prepend_root_directory(root, directory.path)
        )
        if shared or is_volume or presence.is_dir(incoming / name):
            with open_directories.open_or_create_directory(prepend_root_directory(root, directory.path)) as target:
                _move_tree(incoming / name, target, directory, accounts.look_up_ids(directory.user, directory.group))


def _move_database_to_own_directory(incoming: Path) -> None:
    """Move the SQLite database into its own directory, so that all services that use it can get write access."""
    directory = incoming / production.KEY_REPOSITORY_DIRECTORY.name
    directory.mkdir(exist_ok=True)
    for path in sorted(presence.glob(incoming, f"{data_directory.SQLITE_FILE}*")):
        suffix = path.name.removeprefix(str(data_directory.SQLITE_FILE))
        path.rename(directory / f"{production.SQLITE_FILE.name}{suffix}")


def _move_tree(source: Path, target: int, directory: production.DirectoryOwnership, owner: tuple[int, int]) -> None:
    """Move a directory's files into the open directory ``target``, and set their owner and mode.

    The service that owns ``target`` may be running and compromised, and could redirect a path. The directory is
    therefore accessed only through file descriptors.
    """
    for path in sorted(source.iterdir()) if presence.is_dir(source) else ():
        if presence.is_dir(path):
            with open_directories.open_or_create_directory(path.name, target) as inner:
                _move_tree(path, inner, directory, owner)
            continue
        os.chown(path, *owner)
        path.chmod(directory.file_mode)
        _move_file(path, target)
    os.fchown(target, *owner)
    os.fchmod(target, directory.mode)
    os.fsync(target)


def _move_file(source: Path, target: int) -> None:
    """Move a file into an open directory, even across file systems; never replace a file with different content."""
    existing = _read_installed_file(source.name, target)
    if existing is not None and existing != source.read_bytes():  # a database that is moved is never read
        raise ForbiddenError(
            f"this host already has a file {source.parent.name}/{source.name}",
            "it belongs to other keys, so do not rename or delete it. Use a new host, or follow "
            "docs/how-to/systemd.md#replace-the-data-of-a-host",
        )
    open_directories.move_file_into_directory(target, source, source.name)


def _read_installed_file(name: str, target: int) -> bytes | None:
    """Return the content of a file in an open directory, or None if it does not exist."""
    try:
        return safe_paths.read_regular_file(Path(name), target)
    except FileNotFoundError:
        return None


def ensure_https_certificates(names: Sequence[str], incoming: Path, root: Path) -> None:
    """Give each service for AWS clients its generated certificate, unless an interrupted command has done so."""
    certificate_choice.recover_pairs(root, incoming, names)
    for service in HTTPS_SERVICES:
        certificate = prepend_root_directory(root, production.locate_public_certificate(service))
        is_installed = presence.exists(
            prepend_root_directory(root, production.STATE_DIRECTORY / service / TLS_KEY_FILE)
        )
        if presence.is_dir(incoming / service) and not (is_installed and presence.exists(certificate)):
            pair = certificate_choice.provide_pair(root, service, names, announces=False)
            HostDisk(incoming / service).write(TLS_KEY_FILE, pair.key)
            HostDisk(certificate.parent, public=True).write(certificate.name, pair.chain)


def ensure_tls_server_certificate(service: str, names: Sequence[str], incoming: Path, root: Path) -> None:
    """Create a service's TLS certificate if it is missing, and copy it to where clients can read it.

    A certificate from a restored backup is kept, because clients already trust it.
    """
    if presence.exists(prepend_root_directory(root, production.STATE_DIRECTORY / service / TLS_CERTIFICATE_FILE)):
        return  # an interrupted command has published and moved it
    public = prepend_root_directory(root, production.locate_public_certificate(service))
    disk = HostDisk(incoming / service)
    certificate = disk.read(TLS_CERTIFICATE_FILE)
    if certificate is None:
        pair = certificate_choice.provide_pair(root, service, names, announces=False)
        certificate = pair.chain
        disk.write(TLS_KEY_FILE, pair.key)
        disk.write(TLS_CERTIFICATE_FILE, certificate)  # last: it marks the pair as complete
    HostDisk(public.parent, public=True).write(public.name, certificate)


def ensure_archiver_key(incoming: Path, root: Path) -> None:
    """Create the archiver's key if it is missing, and publish its public key for the security modules."""
    from keystead.bootstrap.supervisor.first_start import load_or_create_operator_key  # noqa: PLC0415 - slows status

    file = service_names.locate_operator_key(service_names.AUDIT_ARCHIVER_SERVICE)
    with open_directories.open_or_create_directory(
        prepend_root_directory(root, production.STATE_DIRECTORY / file.parent)
    ) as directory:
        existing = _read_installed_file(file.name, directory)
    try:
        key = (
            OperatorKey.load(existing)
            if existing
            else load_or_create_operator_key(incoming / file, service_names.AUDIT_ARCHIVER_SERVICE, SystemRandomness())
        )
    except FormatError as error:
        raise ForbiddenError(
            f"the archiver's key is damaged: {error}",
            f"remove {production.STATE_DIRECTORY / file}, and run the command again to generate a new key",
        ) from None
    public_path = prepend_root_directory(root, production.ARCHIVER_PUBLIC_KEY_FILE)
    HostDisk(public_path.parent, public=True).write(
        public_path.name, f"{key.public_key.to_line(service_names.AUDIT_ARCHIVER_SERVICE)}\n".encode()
    )


def ensure_operator_key(service_name: str, incoming: Path, root: Path) -> bool:
    """Create a service's operator key if it is missing. Return True if it is new, and so not yet in the domain."""
    from keystead.bootstrap.supervisor.first_start import load_or_create_operator_key  # noqa: PLC0415 - as above

    file = service_names.locate_operator_key(service_name)
    if presence.exists(incoming / file) or presence.exists(
        prepend_root_directory(root, production.STATE_DIRECTORY / file)
    ):
        return False
    load_or_create_operator_key(incoming / file, service_name, SystemRandomness())
    return True


def create_runtime_directories(
    root: Path, settings: production.ProductionSettings, accounts: production.UnixUsersAndGroups
) -> None:
    """Create the directories for sockets, as systemd does for its units."""
    runtime = prepend_root_directory(root, production.RUNTIME_DIRECTORY)
    runtime.mkdir(mode=0o755, parents=True, exist_ok=True)
    runtime.chmod(0o755)
    services = [
        service.name for service in SINGLE_INSTANCE_SERVICES if service.has_container or service.is_enabled(settings)
    ]
    for name in {*settings.modules, *services} - {service_names.AUDIT_ARCHIVER_SERVICE}:
        directory = production.describe_state_directory(name)
        _create_socket_directory(runtime / name, accounts.look_up_ids(directory.user, directory.group), 0o710)
    create_audit_socket_directories(root, accounts)


def create_audit_socket_directories(root: Path, accounts: production.UnixUsersAndGroups) -> None:
    """Create the directories for the sockets of the audit trails and of their archiver, in containers."""
    runtime = prepend_root_directory(root, production.RUNTIME_DIRECTORY)
    trails, archiver = production.OWNERSHIP_OF_AUDIT_SOCKETS, SERVICES[service_names.AUDIT_ARCHIVER_SERVICE]
    authentication = SERVICES[service_names.AUTHENTICATION_SERVICE]
    for name, user, group, mode in (
        (trails.path.name, trails.user, trails.group, trails.mode),
        (production.SOCKET_DIRECTORY_FOR_IAM_AUDIT, authentication.user, archiver.group, trails.mode),
        (production.ARCHIVER_SOCKET_DIRECTORY, archiver.user, archiver.group, 0o710),
    ):
        _create_socket_directory(runtime / name, accounts.look_up_ids(user, group), mode)


def _create_socket_directory(path: Path, owner: tuple[int, int], mode: int) -> None:
    path.mkdir(exist_ok=True)
    os.chown(path, *owner)
    path.chmod(mode)


def link_data_directory(state: Path, modules: tuple[str, ...], endpoints: endpoint.Endpoint) -> None:
    """Make a production host's ``state`` directory look like a data directory of ``keystead up``.

    Adds the symbolic links and files that operator commands expect to find there.
    """
    if modules != service_names.DEFAULT_MODULE_NAMES:
        service_names.write_module_list(state, modules)
    state.chmod(0o755)
    run = state / data_directory.RUN_DIRECTORY
    run.mkdir(mode=0o755, exist_ok=True)
    run.chmod(0o755)
    for service_name in (*modules, service_names.COORDINATOR_SERVICE):
        _ensure_symlink(
            state / service_names.format_socket_address(service_name).removeprefix("unix:"),
            production.RUNTIME_DIRECTORY / service_name / "socket",
        )
    _ensure_symlink(state / data_directory.SQLITE_FILE, production.SQLITE_FILE.relative_to(production.STATE_DIRECTORY))
    endpoint.write_endpoint_file(state, endpoints)


def _ensure_symlink(path: Path, target: Path) -> None:
    if not presence.is_symlink(path):
        path.symlink_to(target)
