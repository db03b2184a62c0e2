"""Writes the files of a service that is added to a production host. Each function may be repeated."""

import os
from pathlib import Path
from tempfile import TemporaryDirectory

from keystead.admin.domain import files
from keystead.admin.provision.existing_host import read_accounts
from keystead.admin.provision.setup.certificate_choice import provide_pair
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.errors import ForbiddenError, FormatError
from keystead.host import open_directories, service_names
from keystead.host.config import production
from keystead.host.config.service_table import TLS_CERTIFICATE_FILE, TLS_KEY_FILE
from keystead.host.system import HostDisk
from keystead.primitives import presence
from keystead.primitives.openssh import OperatorKey, OperatorPublicKey
from keystead.primitives.randomness import SystemRandomness
from keystead.primitives.server_certificates import KeyPair


def write_private_file(root: Path, service: str, name: str, content: bytes) -> None:
    """Write a file into a service's directory, without following symbolic links there.

    The service may be running, and could plant a link to redirect the write.
    """
    directory, state = (
        production.describe_state_directory(service),
        prepend_root_directory(root, production.STATE_DIRECTORY),
    )
    owner = read_accounts(root).look_up_ids(directory.user, directory.group)
    with (
        TemporaryDirectory(dir=state, prefix=".") as staging,
        open_directories.open_or_create_directory(state / service) as target,
    ):
        HostDisk(Path(staging)).write(name, content)
        os.chown(Path(staging) / name, *owner)
        open_directories.move_file_into_directory(target, Path(staging) / name, name)
        os.fchown(target, *owner)
        os.fsync(target)


def write_public_file(root: Path, path: Path, content: bytes) -> None:
    """Write a host file that every service may read."""
    HostDisk(prepend_root_directory(root, path.parent), public=True).write(path.name, content)


def ensure_operator_key(root: Path, service: str) -> OperatorPublicKey:
    """Return a service's public key, creating its key pair if necessary; raises OperatorError."""
    path = prepend_root_directory(root, production.STATE_DIRECTORY / service_names.locate_operator_key(service))
    if presence.exists(path):
        try:
            key = OperatorKey.load(files.read_file_owned_by_service(path))
        except FormatError as error:
            raise ForbiddenError(
                f"{path} is not an operator key: {error}",
                "remove the file, and run the command again to generate a new key",
            ) from None
    else:
        key = OperatorKey.generate(SystemRandomness(), service)
        write_private_file(root, service, path.name, key.dump())
    write_private_file(root, service, f"{path.name}.pub", f"{key.public_key.to_line(service)}\n".encode())
    return key.public_key


def install_pair(root: Path, service: str, pair: KeyPair) -> None:
    """Write a service's TLS key and certificate. A running service follows once the two match."""
    write_private_file(root, service, TLS_KEY_FILE, pair.key)
    if service == service_names.KMIP_SERVICE:
        write_private_file(root, service, TLS_CERTIFICATE_FILE, pair.chain)
    write_public_file(root, production.locate_public_certificate(service), pair.chain)


def ensure_tls_server_certificate(root: Path, service: str, names: tuple[str, ...]) -> None:
    """Give a service a TLS certificate if it has none, and copy it to a world-readable location."""
    path = prepend_root_directory(root, production.STATE_DIRECTORY / service / TLS_CERTIFICATE_FILE)
    public = production.locate_public_certificate(service)
    if presence.exists(path):
        write_public_file(root, public, files.read_file_owned_by_service(path))
        return
    was_removed = presence.exists(prepend_root_directory(root, public))  # that is how an operator asks for a new one
    install_pair(root, service, provide_pair(root, service, names, must_be_new=was_removed))
