"""Reads and writes the files for change requests, signatures and approved requests.

A request file contains exactly the bytes that are signed (``spec/change-request.md``), so ``ssh-keygen -Y sign`` works
too.
"""

from collections.abc import Sequence
from pathlib import Path
from typing import Final, TypeVar

import msgspec

from keystead.core.domain import change_request
from keystead.core.domain.change_request import NAMESPACE, ApprovedRequest, ChangeRequest, OperatorSignature
from keystead.core.domain.state import operator_id
from keystead.core.encoding import LIMIT, DocumentCodec
from keystead.core.text import decode_text
from keystead.errors import ForbiddenError, FormatError, NotFoundError, OperatorError
from keystead.host import folders
from keystead.primitives.openssh import armor, dearmor, signer_of

T = TypeVar("T", bound=msgspec.Struct)

REQUEST: Final = ".request"
SIGNATURE: Final = ".sig"
APPROVED: Final = ".approved"
_PUBLIC: Final = 0o644
_SECRET: Final = 0o600


def read_request(path: Path) -> tuple[bytes, ChangeRequest]:
    """Return a request file's raw bytes and its decoded request; raises OperatorError."""
    encoded = read(path)
    return encoded, _decoded(path, encoded, change_request.CODEC, "a change request")


def read_approved(path: Path) -> ApprovedRequest:
    """Return an approved request; raises OperatorError."""
    return _decoded(path, read(path), change_request.APPROVED_CODEC, "an approved change request")


def read_signatures(paths: Sequence[Path]) -> tuple[OperatorSignature, ...]:
    """Return the signatures in these files with their claimed signers, unverified; raises OperatorError."""
    return tuple(_signature(path) for path in paths)


def write_signature(path: Path, signature: bytes) -> None:
    """Write a signature in the format of ``ssh-keygen -Y sign``; raises OperatorError if the file exists."""
    write_output(path, armor(signature).encode())


def write_secret(path: Path, content: bytes) -> None:
    """Write a private key that only this user can read or replace; raises OperatorError."""
    write_new(folders.private(path.parent) / path.name, content, _SECRET)


def write_output(path: Path, content: bytes) -> None:
    """Write a new file for a command that has the option ``--output``; raises OperatorError if the file exists."""
    write_new(path, content, advice="choose another file with --output")


def write_new(path: Path, content: bytes, mode: int = _PUBLIC, advice: str = "choose another file") -> None:
    """Write a new file; raises OperatorError with the advice if it exists or cannot be written."""
    try:
        folders.write_new(path, content, mode)
    except FileExistsError:
        raise ForbiddenError(f"there is already a file {path}", f"remove it, or {advice}") from None
    except OSError as error:
        raise OperatorError(f"cannot write {path}: {error.strerror}", advice) from None


def beside(path: Path, suffix: str) -> Path:
    """Return the path with a suffix appended."""
    return path.with_name(path.name + suffix)


def _signature(path: Path) -> OperatorSignature:
    try:
        signature = dearmor(decode_text(read(path)))
        return OperatorSignature(operator_id(signer_of(NAMESPACE, signature)), signature)
    except FormatError as error:
        raise ForbiddenError(
            f"{path} is not a signature of a change request: {error}",
            f"sign with keystead operator sign, or ssh-keygen -Y sign -n {NAMESPACE}",
        ) from None


def read(path: Path) -> bytes:
    """Return the content of a file, reading at most one byte more than a document may have; raises OperatorError."""
    try:
        with path.open("rb") as file:
            return file.read(LIMIT + 1)
    except OSError as error:
        raise NotFoundError(f"cannot read {path}: {error.strerror}", "check the path") from None


def read_of_role(path: Path) -> bytes:
    """Read a file in a service's directory, without following a symlink that the service may have planted.

    Raises OperatorError.
    """
    try:
        return folders.read_regular(path)
    except OSError as error:
        raise NotFoundError(f"cannot read {path}: {error.strerror}", "check that this host runs the service") from None


def _decoded(path: Path, encoded: bytes, codec: DocumentCodec[T], what: str) -> T:
    try:
        return codec.decode(encoded)
    except FormatError as error:
        raise ForbiddenError(f"{path} is not {what}: {error}", "copy it again from the operator who wrote it") from None
