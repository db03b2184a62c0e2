"""Writes the files of a service that is added to a production host. Each function may be repeated."""

import os
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec

from keystead.admin.domain import files
from keystead.admin.placing import inside
from keystead.admin.runners import CONFIGURATION_HEADING
from keystead.core.text import decode_text
from keystead.errors import ForbiddenError, FormatError
from keystead.host import configuration, open_folders, production, roles
from keystead.host.configuration_edits import edit_text
from keystead.host.system import HostClock, HostDisk
from keystead.host.terminal import print_message
from keystead.primitives.certificates import self_signed
from keystead.primitives.openssh import OperatorKey, OperatorPublic
from keystead.primitives.randomness import SystemRandomness


def write_private_file(root: Path, role: str, name: str, content: bytes) -> None:
    """Write a file into a service's directory. The service may be running, and could plant symbolic links there."""
    folder, state = production.folder_of(role), inside(root, production.STATE)
    owner = production.accounts(root).owner(folder.user, folder.group)
    with TemporaryDirectory(dir=state, prefix=".") as staging, open_folders.made(state / role) as target:
        HostDisk(Path(staging)).write(name, content)
        os.chown(Path(staging) / name, *owner)
        open_folders.move_into(target, Path(staging) / name, name)
        os.fchown(target, *owner)
        os.fsync(target)


def write_public_file(root: Path, path: Path, content: bytes) -> None:
    """Write a host file that every service may read."""
    HostDisk(inside(root, path.parent), public=True).write(path.name, content)


def ensure_operator_key(root: Path, role: str) -> OperatorPublic:
    """Return a service's public key, creating its key pair if necessary; raises OperatorError."""
    path = inside(root, production.STATE / roles.operator_key_file(role))
    if path.exists():
        try:
            key = OperatorKey.load(files.read_of_role(path))
        except FormatError as error:
            raise ForbiddenError(f"{path} is not an operator key: {error}", "remove it to get a new one") from None
    else:
        key = OperatorKey.generate(SystemRandomness(), role)
        write_private_file(root, role, path.name, key.dump())
    write_private_file(root, role, f"{path.name}.pub", f"{key.public.line(role)}\n".encode())
    return key.public


def ensure_identity_certificate(root: Path, names: tuple[str, ...]) -> None:
    """Create a self-signed certificate for the identity service, unless it has one."""
    if inside(root, production.IDENTITY_CERTIFICATE).exists():
        return
    certificate, key = self_signed(names, HostClock().now())
    write_private_file(root, roles.IDENTITY, production.IDENTITY_CERTIFICATE_KEY.name, key)
    write_public_file(root, production.IDENTITY_CERTIFICATE, certificate)  # last: it marks the pair as complete
    print_message(f"clients of the identity service must trust {production.IDENTITY_CERTIFICATE}")


def write_configuration(root: Path, role: str, current: msgspec.Struct | None, wanted: msgspec.Struct) -> None:
    """Write a service's configuration. In an existing file, only the lines of changed fields are replaced."""
    path = production.CONFIGURATION / f"{role}.toml"
    text = None
    if current is not None:
        former = inside(root, path).read_bytes()
        text = edit_text(decode_text(former), current, wanted)
        if text is None:
            write_public_file(root, files.beside(path, ".former"), former)
            print_message(f"{path} is rewritten with the same settings; {path.name}.former keeps your comments")
    write_public_file(root, path, (text or f"{CONFIGURATION_HEADING}{configuration.dump(wanted)}").encode())
