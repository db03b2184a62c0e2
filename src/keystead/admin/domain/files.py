"""Reads and writes the files for change requests, signatures and approved requests.

A request file contains exactly the bytes that are signed (``spec/change-request.md``), so ``ssh-keygen -Y sign`` works
too.
"""

import errno
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.core.domain import change_request
from keystead.core.domain.change_request import SSHSIG_NAMESPACE, ApprovedRequest, ChangeRequest, OperatorSignature
from keystead.core.domain.state import derive_operator_id
from keystead.core.encoding import MAX_DOCUMENT_BYTES, DocumentCodec
from keystead.core.key_text import normalize_key
from keystead.core.text import decode_text
from keystead.errors import ForbiddenError, FormatError, NotFoundError, OperatorError, Refusal
from keystead.host import safe_paths
from keystead.host.advice import format_command
from keystead.host.output_file import PRIVATE_FILE_MODE, PUBLIC_FILE_MODE, create_output_file
from keystead.host.small_files import read_small_file
from keystead.primitives import presence
from keystead.primitives.openssh import OperatorPublicKey, dearmor, read_signer_public_key, verify_sshsig

REQUEST_SUFFIX: Final = ".request"
SIGNATURE_SUFFIX: Final = ".sig"
APPROVED_REQUEST_SUFFIX: Final = ".approved"


def read_request(path: Path) -> tuple[bytes, ChangeRequest]:
    """Return a request file's raw bytes and its decoded request; raises OperatorError."""
    encoded = read_document(path)
    return encoded, _decode_document(path, encoded, change_request.CODEC, "a change request")


def read_approved_request(path: Path) -> ApprovedRequest:
    """Read a file that contains a domain change request together with its operators' signatures.

    Raises OperatorError if the file is unreadable or has another format.
    """
    return _decode_document(
        path, read_document(path), change_request.APPROVED_REQUEST_CODEC, "an approved change request"
    )


def read_signatures(paths: Sequence[Path]) -> tuple[OperatorSignature, ...]:
    """Return the signatures in these files with their claimed signers, unverified; raises OperatorError."""
    return tuple(_read_signature(path) for path in paths)


def has_signature(path: Path, request: bytes, signer: OperatorPublicKey) -> bool:
    """Return whether a file has this operator's signature of a request. A FIDO key never signs the same bytes twice."""
    with suppress(OperatorError, Refusal):
        if presence.is_file(path):
            verify_sshsig(signer, SSHSIG_NAMESPACE, request, _read_signature(path).signature)
            return True
    return False


def find_saved_request(file: Path, wanted: ChangeRequest, now: int) -> ChangeRequest | None:
    """Return the request that an earlier run wrote, if it is still valid and makes exactly the wanted change."""
    with suppress(OperatorError):
        if presence.is_file(file):
            _, saved = read_request(file)
            is_same = replace(saved, expires=wanted.expires, nonce=wanted.nonce) == wanted
            return saved if is_same and now < saved.expires <= wanted.expires else None
    return None


def write_secret(path: Path, content: bytes) -> None:
    """Write a private key that only this user can read or replace; raises OperatorError."""
    write_new_file(safe_paths.resolve_private_directory(path.parent) / path.name, content, PRIVATE_FILE_MODE)


def write_output(path: Path, content: bytes, advice: str = "choose another file with --output") -> bool:
    """Write a new file; return False if it has this content already. Raises OperatorError if it has another."""
    if presence.is_file(path) and path.stat().st_size == len(content) and read_document(path, len(content)) == content:
        return False
    write_new_file(path, content, advice=advice)
    return True


def write_new_file(
    path: Path, content: bytes, mode: int = PUBLIC_FILE_MODE, advice: str = "choose another file"
) -> None:
    """Create a file; raises OperatorError if it exists or cannot be written. ``advice`` is the error's hint."""
    with create_output_file(path, overwrite=False, advice=f"remove it, or {advice}", mode=mode) as file:
        file.write(content)


def update_own_file(path: Path, content: bytes, identify: Callable[[bytes], object], advice: str) -> bool:
    """Write a public file, or replace an outdated one of its kind. Return whether it was written.

    ``identify`` returns equal values for files that mean the same, and None for a file of another kind.
    """
    former = identify(path.read_bytes()) if presence.is_file(path) else None
    if former is not None and former == identify(content):
        return False
    hint = f"remove it, or {advice}"
    with create_output_file(path, overwrite=former is not None, advice=hint, mode=PUBLIC_FILE_MODE) as file:
        file.write(content)
    return True


def append_suffix(path: Path, suffix: str) -> Path:
    """Return the path with a suffix appended."""
    return path.with_name(path.name + suffix)


def _read_signature(path: Path) -> OperatorSignature:
    try:
        signature = dearmor(decode_text(normalize_key(read_document(path))))
        return OperatorSignature(derive_operator_id(read_signer_public_key(SSHSIG_NAMESPACE, signature)), signature)
    except FormatError as error:
        raise ForbiddenError(
            f"{path} is not a signature of a change request: {error}",
            f"sign with {format_command('operator', 'sign')}, or ssh-keygen -Y sign -n {SSHSIG_NAMESPACE}",
        ) from None


def read_document(path: Path, max_bytes: int = MAX_DOCUMENT_BYTES) -> bytes:
    """Return the whole content of a file; raises OperatorError, also if it is too large."""
    try:
        return read_small_file(path, max_bytes)
    except OSError as error:
        error_type = ForbiddenError if error.errno == errno.EFBIG else NotFoundError
        raise error_type(f"cannot read {path}: {error.strerror}", "check the path") from None


def read_file_owned_by_service(path: Path) -> bytes:
    """Read a file in a service's directory, without following a symlink that the service may have planted.

    Raises OperatorError.
    """
    try:
        return safe_paths.read_regular_file(path)
    except OSError as error:
        raise NotFoundError(
            f"cannot read {path}: {error.strerror}", "check that the service that owns this file is set up on this host"
        ) from None


def _decode_document[T: msgspec.Struct](path: Path, encoded: bytes, codec: DocumentCodec[T], description: str) -> T:
    try:
        return codec.decode(encoded)
    except FormatError as error:
        raise ForbiddenError(
            f"{path} is not {description}: {error}", "copy it again from the operator who wrote it"
        ) from None
