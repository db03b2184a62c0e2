"""Opens the identity store, which the commands for principals and for audit trails both read."""

from pathlib import Path

from keystead import errors
from keystead.core.identities.store import AuditTrailPosition
from keystead.host import service_names, system
from keystead.persistence.stores.sealed_file import format_sealed_file_name
from keystead.persistence.stores.shared_store import IDENTITY_STORE_NAME
from keystead.primitives import presence
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.credentials import CredentialStore


def open_identity_store(disk: system.HostDisk) -> CredentialStore:
    """Open the identity store in a directory; raises OperatorError."""
    try:
        return CredentialStore(disk, SystemRandomness())
    except (errors.FormatError, errors.SealError) as error:
        raise build_unreadable_store_error(error) from None


def build_unreadable_store_error(error: errors.Refusal) -> errors.OperatorError:
    """Return the error for a damaged identity store."""
    return errors.OperatorError(f"cannot read the identity store: {error}", "restore it from a backup")


def read_audit_trail_positions(data: Path) -> tuple[AuditTrailPosition, ...]:
    """Return each authentication service's audit trail position, as of the last change to the identity store.

    The result is empty if there is no identity store.
    """
    directory = data / service_names.AUTHENTICATION_SERVICE
    if not presence.exists(directory / format_sealed_file_name(IDENTITY_STORE_NAME)):
        return ()
    return open_identity_store(system.HostDisk(directory)).keys_and_settings.trail
