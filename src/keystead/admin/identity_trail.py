"""Writes down what the host's commands do with identities, in the trail of the authentication service."""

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
"""Who logged in, which the kernel keeps through ``sudo`` and ``su``."""
_NOBODY: Final = 2**32 - 1


def own_trail(data: Path) -> str:
    """Return the name of the folder in which the authentication service of a data directory writes now."""
    return trail_folder(_identity(data).operator)


def _identity(data: Path) -> OperatorIdentity:
    """Return whom the service signs as; raises OperatorError without its key."""
    return operator_identity(str(data / roles.operator_key_file(roles.AUTHENTICATION)))


@contextmanager
def acting(data: Path, command: str) -> Iterator[tuple[IdentityTrail, Act]]:
    """Return the trail of a data directory, and who runs this command of ``keystead principal``.

    Raises OperatorError without the key that signs the trail.
    """
    with opened_trail(data / roles.AUTHENTICATION, _identity(data).key, data / DOMAIN) as trail:
        yield trail, act_of_host(RequestIds(SystemRandomness()).make(), _user(), f"principal-{command}", trail.operator)


def _user() -> str:
    """Return the name of the host's user who runs the command; the number of one without a name."""
    try:
        found = int(_LOGIN.read_text())
    except (OSError, ValueError):
        found = _NOBODY
    number = os.getuid() if found == _NOBODY else found
    try:
        return pwd.getpwuid(number).pw_name
    except KeyError:
        return str(number)
