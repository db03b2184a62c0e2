"""Opens the audit trail of the authentication service, for the service itself and for commands of its host."""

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
    """Return the name of the folder with the trail that a service signs as this operator."""
    return f"{IDENTITY_TRAIL}{operator.hex()}"


@contextmanager
def opened_trail(directory: Path, key: OperatorKey, documents: Path) -> Iterator[IdentityTrail]:
    """Return the trail in the directory of the service, whose operator key this is. Another key begins another one.

    ``documents`` is the folder of the domain, which has the format level.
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
    """Return the same trail for the archiver; ``documents`` is the folder of the domain, which has the format level."""
    folder, public = directory / trail_folder(operator_id(key.public)), HostDisk(documents, public=True)
    return ArchivedIdentityTrail(lambda: HostDisk(folder), HostLog(folder), key, lambda: format_level(public) >= LEVEL)
