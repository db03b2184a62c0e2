"""Opens the identity audit trail, for the authentication service and for commands that run on its host."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from keystead.core.domain.state import derive_operator_id
from keystead.host.config.schema import IAM_AUDIT_TRAIL_DIRECTORY_PREFIX
from keystead.host.system import HostClock, HostDisk, HostLog
from keystead.identifiers import OperatorId
from keystead.primitives.openssh import OperatorKey
from keystead.services.authentication.audit_trail import ArchivableAuditTrail, IdentityAuditTrail


def format_audit_trail_directory_name(operator: OperatorId) -> str:
    """Return the directory name for an authentication service's audit trail.

    ``operator`` is the ID of the key with which the service signs the trail.
    """
    return f"{IAM_AUDIT_TRAIL_DIRECTORY_PREFIX}{operator.hex()}"


@contextmanager
def open_authentication_audit_trail(directory: Path, key: OperatorKey) -> Iterator[IdentityAuditTrail]:
    """Open the authentication service's audit trail, to be signed with ``key``.

    Each signing key has its own audit trail below ``directory``.
    """
    trail_directory = directory / format_audit_trail_directory_name(derive_operator_id(key.public_key))
    log = HostLog(trail_directory)
    try:
        yield IdentityAuditTrail(lambda: HostDisk(trail_directory), log, key, HostClock())
    finally:
        log.close_without_truncating()


def open_trail_for_archiver(directory: Path, key: OperatorKey) -> ArchivableAuditTrail:
    """Open the authentication service's audit trail so that the archiver can read and remove its files."""
    trail_directory = directory / format_audit_trail_directory_name(derive_operator_id(key.public_key))
    return ArchivableAuditTrail(lambda: HostDisk(trail_directory), HostLog(trail_directory), key)
