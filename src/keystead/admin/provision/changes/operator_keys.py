"""Finds the keys of human operators that are still on a production host, and deletes one that has a good copy."""

import hashlib
import os
from pathlib import Path

from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.provision import existing_host
from keystead.core.domain.state import DomainState, Operator, derive_operator_id
from keystead.core.key_text import (
    normalize_key,
)
from keystead.core.text import MAX_FILE_BYTES
from keystead.errors import ForbiddenError, NotFoundError, OperatorError, Refusal
from keystead.host import safe_paths, service_names
from keystead.host.advice import format_command
from keystead.host.config.applied import read_declarations
from keystead.host.system import fsync_directory
from keystead.host.terminal import ExitStatus
from keystead.output.result import Remark, Result
from keystead.primitives import presence
from keystead.primitives.openssh import OperatorKey


def find_operator_of_key(path: Path, state: DomainState) -> Operator | None:
    """Return the operator whose private key is in a file; None for any other file."""
    try:
        if path.stat().st_size > MAX_FILE_BYTES:
            return None
        key = OperatorKey.load(normalize_key(safe_paths.read_shared_file(path)))
    except OSError, Refusal, OperatorError:
        return None
    return state.find_operator(derive_operator_id(key.public_key))


def list_keys_on_host(data: Path, state: DomainState, root: Path) -> list[Path]:
    """Return the key files that are where ``keystead init`` put them, or where the guides have operators put them."""
    candidates = [
        *read_declarations(data).operator_keys,
        data / service_names.locate_operator_key(service_names.FIRST_HUMAN_OPERATOR_NAME),
        root / "root" / "operator_key",
        *(root / "root" / operator.name for operator in state.operators),
    ]
    return [path for path in dict.fromkeys(candidates) if find_operator_of_key(path, state) is not None]


def remove_operator_key(root: Path, path: Path, digest_of_copy: str) -> Result:
    """Delete an operator's key file if a copy has the same SHA-256 digest; raises OperatorError."""
    data = existing_host.find_state_directory(root)
    if not presence.exists(path):
        if path.absolute() in read_declarations(data).operator_keys:  # so the path is not mistyped
            report = {"removed": str(path), "operator": None}
            return Result(report=report, changed=False, lines=[f"{path} is already gone"])
        raise NotFoundError(
            f"there is no file {path}, so it may be gone already",
            f"{format_command('status')} lists the operators' keys on this host",
        )
    if presence.is_symlink(path):
        raise ForbiddenError(f"{path} is a symbolic link, which may lead to the copy", "name the key file itself")
    operator = find_operator_of_key(path, read_domain(DomainDocumentLocation(data=data)).state)
    is_service_key = path.resolve().is_relative_to(data.resolve()) and (
        path.resolve().parent.name != service_names.FIRST_HUMAN_OPERATOR_NAME
    )
    if operator is None or is_service_key:
        raise ForbiddenError(
            f"{path} is not the private key of a human operator of this domain",
            f"{format_command('status')} lists the operators' keys on this host",
        )
    content = safe_paths.read_regular_file(path)
    # The message leaves out the right digest, so that it can only come from the copy.
    if hashlib.sha256(content).hexdigest() != digest_of_copy.strip().lower():
        raise ForbiddenError(
            f"the copy differs from {path}, so the key was not deleted",
            "copy the file again, and give the 64 digits that sha256sum prints for the copy",
        )
    has_other_links = path.stat().st_nlink > 1
    _overwrite_and_delete(path, len(content))
    warning = Remark(
        f"the key is still on this host, because {path} had another hard link", ["move that file to another computer"]
    )
    return Result(
        report={"removed": str(path), "operator": operator.name},
        changed=True,
        lines=[f"deleted {path}; your copy is now the key of {operator.name}"],
        remarks=[warning] if has_other_links else [],
        status=ExitStatus.WAITING if has_other_links else ExitStatus.DONE,
    )


def _overwrite_and_delete(path: Path, size_bytes: int) -> None:
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_NOFOLLOW | os.O_CLOEXEC), "wb") as file:
        path.unlink()
        fsync_directory(path.absolute().parent)
        if os.fstat(file.fileno()).st_nlink == 0:  # another hard link could be the copy
            file.write(bytes(size_bytes))
            file.flush()
            os.fsync(file.fileno())
