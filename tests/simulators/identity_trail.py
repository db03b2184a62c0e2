"""Audit trails of authentication services, and audited changes to an identity store."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from keystead.bootstrap.identity_trail import format_audit_trail_directory_name, open_authentication_audit_trail
from keystead.core.audit.identity_events import build_event_for_local_action
from keystead.core.audit.reading import AuditEntry, TrailReader
from keystead.core.domain.state import Permission
from keystead.core.ports import AppendOnlyLog
from keystead.host.service_names import AUTHENTICATION_SERVICE, OPERATOR_KEY_FILE
from keystead.host.system import HostDisk, HostLog
from keystead.identifiers import AccountId
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.audit_trail import ChangeRecorder, IdentityAuditTrail
from keystead.services.authentication.changes import lock_for_change
from keystead.services.authentication.credentials import CredentialStore
from tests.simulators.parties import make_person
from tests.simulators.simulated_host import MemoryDisk, MemoryLog, SeededRandomness, SettableClock

SERVICE = make_person("authentication", Permission.VOUCH)
KEY = SERVICE.key
AUDIT_EVENT = build_event_for_local_action(bytes(16), "ada", "principal-put", SERVICE.operator.id)


def make_memory_trail(log: MemoryLog | None = None) -> IdentityAuditTrail:
    """Return an audit trail in memory."""
    disk = MemoryDisk(SeededRandomness(1, "trail"))
    return IdentityAuditTrail(lambda: disk, log or MemoryLog(), KEY, SettableClock())


def initialize_authentication(data: Path, account: AccountId) -> tuple[str, str]:
    """Fill the directory of the authentication service as a first start does; return the root user's access key."""
    disk = HostDisk(data / AUTHENTICATION_SERVICE)
    disk.write(OPERATOR_KEY_FILE, KEY.dump())
    return CredentialStore(disk, SystemRandomness()).create_root_user(account)


@contextmanager
def change_identity_store(folder: Path, repository: str) -> Iterator[CredentialStore]:
    """Open the identity store in this directory for a change, as a command on the host does."""
    with (
        open_authentication_audit_trail(folder, KEY) as trail,
        lock_for_change(
            HostDisk(folder), SystemRandomness(), repository, ChangeRecorder(trail, AUDIT_EVENT)
        ) as credentials,
    ):
        yield credentials


def read_audit_trail(log: AppendOnlyLog) -> tuple[TrailReader, list[AuditEntry]]:
    """Return the reader, positioned at the end, and all entries of an audit trail; the reader's errors propagate."""
    reader, entries = TrailReader(), []
    for part in range(1, log.get_newest_file_number() + 1):
        entries += reader.read(log.read(part))
    return reader, entries


def read_host_audit_trail(folder: Path) -> tuple[TrailReader, list[AuditEntry]]:
    """Read the audit trail in a host's directory, like ``read_audit_trail``."""
    return read_audit_trail(HostLog(folder / format_audit_trail_directory_name(SERVICE.operator.id)))
