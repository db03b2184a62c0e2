"""Audit trails of authentication services, and audited changes to an identity store."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from keystead.bootstrap.identity_trail import opened_trail, trail_folder
from keystead.core.audit.identity_events import act_of_host
from keystead.core.audit.reading import AuditEntry, TrailReader
from keystead.core.domain.state import Permission
from keystead.core.identities.history import HISTORY_LEVEL
from keystead.core.ports import AppendOnlyLog
from keystead.host.roles import AUTHENTICATION, OPERATOR_KEY
from keystead.host.system import HostDisk, HostLog
from keystead.identifiers import AccountId
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.changes import changing
from keystead.services.authentication.credentials import SealedCredentials
from keystead.services.authentication.trail import IdentityTrail, Witness
from tests.simulators.parties import person
from tests.simulators.simulated_host import MemoryDisk, MemoryLog, SeededRandomness, SettableClock

SERVICE = person("authentication", Permission.VOUCH)
KEY = SERVICE.key
ACT = act_of_host(bytes(16), "ada", "principal-put", SERVICE.operator.id)


def memory_trail(log: MemoryLog | None = None) -> IdentityTrail:
    """Return an audit trail in memory."""
    disk = MemoryDisk(SeededRandomness(1, "trail"))
    return IdentityTrail(lambda: disk, log or MemoryLog(), KEY, SettableClock(), lambda: HISTORY_LEVEL)


def first_start(data: Path, account: AccountId) -> tuple[str, str]:
    """Fill the directory of the authentication service as a first start does; return the root user's access key."""
    disk = HostDisk(data / AUTHENTICATION)
    disk.write(OPERATOR_KEY, KEY.dump())
    return SealedCredentials(disk, SystemRandomness()).create_root(account)


@contextmanager
def change(folder: Path, repository: str) -> Iterator[SealedCredentials]:
    """Open the identity store in this directory for a change, as a command on the host does."""
    with (
        opened_trail(folder, KEY, folder) as trail,
        changing(HostDisk(folder), SystemRandomness(), repository, Witness(trail, ACT)) as credentials,
    ):
        yield credentials


def written(log: AppendOnlyLog) -> tuple[TrailReader, list[AuditEntry]]:
    """Return the reader, positioned at the end, and all entries of an audit trail; the reader's errors propagate."""
    reader, entries = TrailReader(), []
    for part in range(1, log.newest() + 1):
        entries += reader.read(log.read(part))
    return reader, entries


def written_in(folder: Path) -> tuple[TrailReader, list[AuditEntry]]:
    """Read the audit trail in a host's directory, like ``read_audit_trail``."""
    return written(HostLog(folder / trail_folder(SERVICE.operator.id)))
