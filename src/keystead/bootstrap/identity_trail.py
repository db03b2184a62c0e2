"""Opens the identity audit trail, for the authentication service and for commands that run on its host."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from keystead.core.domain.state import operator_id
from keystead.core.identities.sealing_keys import LEVEL
from keystead.host.role_configuration import IDENTITY_TRAIL
from keystead.host.system import HostClock, HostDisk, HostLog
from keystead.identifiers import OperatorId
from keystead.persistence.domain_directory import format_level
from keystead.primitives.openssh import OperatorKey
from keystead.services.authentication.trail import ArchivedIdentityTrail, IdentityTrail


def trail_folder(operator: OperatorId) -> str:
    """Return the name of the directory that holds the audit trail signed by this operator."""
    return f"{IDENTITY_TRAIL}{operator.hex()}"


@contextmanager
def opened_trail(directory: Path, key: OperatorKey, documents: Path) -> Iterator[IdentityTrail]:
    """Open the audit trail that belongs to this operator key, in the service's directory.

    Each operator key has its own trail. The format level is read from ``domain_directory``.
    """
    folder = directory / trail_folder(operator_id(key.public))
    log = HostLog(folder)
    try:
        yield IdentityTrail(
            lambda: HostDisk(folder), log, key, HostClock(), lambda: format_level(HostDisk(documents, public=True))
        )
    finally:
        log.leave()


def archived_trail(directory: Path, key: OperatorKey, documents: Path) -> ArchivedIdentityTrail:
    """Return the archiver's view of the audit trail. The format level is read from ``domain_directory``."""
    folder, public = directory / trail_folder(operator_id(key.public)), HostDisk(documents, public=True)
    return ArchivedIdentityTrail(lambda: HostDisk(folder), HostLog(folder), key, lambda: format_level(public) >= LEVEL)
