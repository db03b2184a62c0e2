"""Moves the files of a data directory to their production locations, and creates the other files services need.

``host.config.production`` defines these locations. Every function can be repeated after an interruption.
"""

import os
import stat
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from keystead.bootstrap.supervisor.first_start import key_of_service
from keystead.errors import ForbiddenError, FormatError
from keystead.host import data_directory, endpoint, folders, open_folders, production, roles
from keystead.host.configuring import SERVICES, SINGLE_SERVICES
from keystead.host.system import HostClock, HostDisk
from keystead.primitives.certificates import self_signed
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.randomness import SystemRandomness

PLACED: Final[Mapping[str, production.Folder]] = {
    **{name: production.folder_of(name) for name, service in SERVICES.items() if service.has_state},
    production.DOMAIN.name: production.DOMAIN_FOLDER,
    production.REPOSITORY.name: production.REPOSITORY_FOLDER,
}


def inside(root: Path, path: Path) -> Path:
    """Return the location of a host's absolute path when the host's root directory is ``root``."""
    return root / path.relative_to("/")


def take(incoming: Path) -> None:
    """Make this user the owner of a data directory; raises ForbiddenError if it contains links.

    Otherwise the user who ran ``keystead up`` on it could plant links that lead this command to other files.
    """
    if incoming.is_symlink():
        raise ForbiddenError(f"{incoming} is a link", "move the directory itself there")
    if not incoming.exists():
        return
    for _, _, _, folder in os.fwalk(incoming):
        os.fchown(folder, os.geteuid(), os.getegid())
        os.fchmod(folder, 0o700)
    for path, inner, names, folder in os.fwalk(incoming):
        for name in (*inner, *names):
            if _may_be_elsewhere(os.stat(name, dir_fd=folder, follow_symlinks=False)):
                raise ForbiddenError(
                    f"{path}/{name} is a link, or belongs to another user", "remove it, or replace it with a copy"
                )


def _may_be_elsewhere(found: os.stat_result) -> bool:
    """Return whether an entry is a symbolic link, a hard link, or a directory of another user."""
    if stat.S_ISDIR(found.st_mode):
        return found.st_uid != os.geteuid()
    return stat.S_ISLNK(found.st_mode) or (stat.S_ISREG(found.st_mode) and found.st_nlink > 1)


def place_all(incoming: Path, modules: Sequence[str], root: Path, accounts: production.Accounts) -> None:
    """Move each service's files, the SQLite database and the domain's documents to their directories."""
    _separate_database(incoming)
    for name in (*modules, *map(roles.device_of, modules), *PLACED):
        folder = PLACED.get(name) or production.folder_of(name)
        shared = folder in {production.DOMAIN_FOLDER, production.REPOSITORY_FOLDER}
        is_volume = name == roles.EVENTS and inside(root, folder.path).is_dir()  # empty, and still owned by root
        if shared or is_volume or (incoming / name).is_dir():
            with open_folders.made(inside(root, folder.path)) as target:
                _place(incoming / name, target, folder, accounts.owner(folder.user, folder.group))


def _separate_database(incoming: Path) -> None:
    """Give the SQLite database its own directory, in which two users may write."""
    folder = incoming / production.REPOSITORY.name
    folder.mkdir(exist_ok=True)
    for path in sorted(incoming.glob(f"{data_directory.REPOSITORY}*")):
        suffix = path.name.removeprefix(str(data_directory.REPOSITORY))
        path.rename(folder / f"{production.DATABASE.name}{suffix}")


def _place(source: Path, target: int, folder: production.Folder, owner: tuple[int, int]) -> None:
    """Move a directory's files into the open directory ``target``, and set their owner and mode.

    The service may already be running, and may be compromised, so no path is resolved through its directory.
    """
    for path in sorted(source.iterdir()) if source.is_dir() else ():
        if path.is_dir():
            with open_folders.made(path.name, target) as inner:
                _place(path, inner, folder, owner)
            continue
        os.chown(path, *owner)
        path.chmod(folder.file_mode)
        _move(path, target)
    os.fchown(target, *owner)
    os.fchmod(target, folder.mode)
    os.fsync(target)


def _move(source: Path, target: int) -> None:
    """Move a file into an open directory, even across file systems; never replace a file with different content."""
    placed = _placed(source.name, target)
    if placed is not None and placed != source.read_bytes():  # a database that is moved is never read
        raise ForbiddenError(
            f"there is already a file {source.parent.name}/{source.name} of this host",
            "move it away, and run the command again",
        )
    open_folders.move_into(target, source, source.name)


def _placed(name: str, target: int) -> bytes | None:
    """Return the content of a file in an open directory, or None if it does not exist."""
    try:
        return folders.read_regular(Path(name), target)
    except FileNotFoundError:
        return None


def make_certificate(names: Sequence[str], incoming: Path, root: Path) -> None:
    """Create missing certificates for clients. Each service's copy of the private key is written first."""
    shared = (production.CERTIFICATE_KEY, production.STORAGE_CERTIFICATE_KEY)
    wanted = {production.CERTIFICATE: shared, production.IDENTITY_CERTIFICATE: (production.IDENTITY_CERTIFICATE_KEY,)}
    for path, places in wanted.items():
        certificate = inside(root, path)
        directories = [incoming / place.parent.name for place in places]
        if certificate.exists() or not any(directory.is_dir() for directory in directories):
            continue
        public, private = self_signed(names, HostClock().now())
        for directory in directories:
            if directory.is_dir():
                HostDisk(directory).write(production.CERTIFICATE_KEY.name, private)
        HostDisk(certificate.parent, public=True).write(certificate.name, public)


def make_archiver_key(incoming: Path, root: Path) -> None:
    """Create the archiver's key if it is missing, and publish its public key for the security modules."""
    file = roles.operator_key_file(roles.AUDIT)
    with open_folders.made(inside(root, production.STATE / file.parent)) as directory:
        placed = _placed(file.name, directory)
    try:
        key = OperatorKey.load(placed) if placed else key_of_service(incoming / file, roles.AUDIT, SystemRandomness())
    except FormatError as error:
        raise ForbiddenError(f"the archiver's key is damaged: {error}", f"remove {production.STATE / file}") from None
    shown = inside(root, production.ARCHIVER_KEY)
    HostDisk(shown.parent, public=True).write(shown.name, f"{key.public.line(roles.AUDIT)}\n".encode())


def make_operator_key(role: str, incoming: Path, root: Path) -> bool:
    """Create a service's operator key if it is missing. Return True if it is new, and so not yet in the domain."""
    file = roles.operator_key_file(role)
    if (incoming / file).exists() or inside(root, production.STATE / file).exists():
        return False
    key_of_service(incoming / file, role, SystemRandomness())
    return True


def make_runtime_directories(root: Path, modules: tuple[str, ...], accounts: production.Accounts) -> None:
    """Create the directories for sockets, as systemd does for its units."""
    runtime = inside(root, production.RUNTIME)
    runtime.mkdir(mode=0o755, parents=True, exist_ok=True)
    runtime.chmod(0o755)
    services = [service.name for service in SINGLE_SERVICES if service.has_container]
    folders = {role: production.folder_of(role) for role in (*modules, *services)}
    for name, folder in (folders | {roles.AUDIT: production.TRAILS_FOLDER}).items():
        (runtime / name).mkdir(exist_ok=True)
        os.chown(runtime / name, *accounts.owner(folder.user, folder.group))
        (runtime / name).chmod(folder.mode if folder is production.TRAILS_FOLDER else 0o710)


def make_data_directory(state: Path, modules: tuple[str, ...], reached: endpoint.Endpoint) -> None:
    """Add the links and files that let operator commands use the state directory as a data directory."""
    if modules != roles.MODULES:
        roles.write_roster(state, modules)
    state.chmod(0o755)
    run = state / data_directory.RUN
    run.mkdir(mode=0o755, exist_ok=True)
    run.chmod(0o755)
    for role in (*modules, roles.COORDINATOR):
        _link(state / roles.address(role).removeprefix("unix:"), production.RUNTIME / role / "socket")
    _link(state / data_directory.REPOSITORY, production.DATABASE.relative_to(production.STATE))
    endpoint.write_endpoint(state, reached)


def _link(path: Path, target: Path) -> None:
    if not path.is_symlink():
        path.symlink_to(target)
