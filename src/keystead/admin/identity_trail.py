"""Records ``keystead principal`` commands in the authentication service's audit trail."""

import os
import pwd
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from keystead.bootstrap.configured import operator_identity
from keystead.bootstrap.identity_trail import opened_trail, trail_folder
from keystead.core.audit.identity_events import Act, act_of_host
from keystead.core.request_ids import RequestIds
from keystead.host import roles
from keystead.host.data_directory import DOMAIN
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.trail import IdentityTrail
from keystead.transport.session_keeper import OperatorIdentity

_LOGIN: Final = Path("/proc/self/loginuid")
"""Contains the UID of the user who logged in; the kernel preserves it across ``sudo`` and ``su``."""
_NOBODY: Final = 2**32 - 1


def own_trail(data: Path) -> str:
    """Return the name of the directory in which the authentication service currently writes its audit trail."""
    return trail_folder(_identity(data).operator)


def _identity(data: Path) -> OperatorIdentity:
    """Load the authentication service's signing identity; raises OperatorError if its key is missing."""
    return operator_identity(str(data / roles.operator_key_file(roles.AUTHENTICATION)))


@contextmanager
def acting(data: Path, command: str) -> Iterator[tuple[IdentityTrail, Act]]:
    """Open the audit trail, and yield it with an audit event that says who is running this command.

    Raises OperatorError if the key that signs the trail is missing.
    """
    with opened_trail(data / roles.AUTHENTICATION, _identity(data).key, data / DOMAIN) as trail:
        yield trail, act_of_host(RequestIds(SystemRandomness()).make(), _user(), f"principal-{command}", trail.operator)


def _user() -> str:
    """Return the name of the operating system user who runs the command, or the UID if the user has no name."""
    try:
        found = int(_LOGIN.read_text())
    except (OSError, ValueError):
        found = _NOBODY
    number = os.getuid() if found == _NOBODY else found
    try:
        return pwd.getpwuid(number).pw_name
    except KeyError:
        return str(number)
