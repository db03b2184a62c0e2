"""Records commands such as ``keystead principal`` in the authentication service's audit trail."""

import os
import pwd
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from keystead.bootstrap.identity_trail import format_audit_trail_directory_name, open_authentication_audit_trail
from keystead.bootstrap.runtime.service_config import load_operator_identity
from keystead.core.audit.identity_events import IdentityAuditEvent, build_event_for_local_action
from keystead.core.request_ids import RequestIdGenerator
from keystead.host import service_names
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.audit_trail import IdentityAuditTrail
from keystead.transport.modules.session_keeper import OperatorIdentity

_LOGIN_UID_FILE: Final = Path("/proc/self/loginuid")
"""Contains the UID of the user who logged in; the kernel preserves it across ``sudo`` and ``su``."""
_UNSET_LOGIN_UID: Final = 2**32 - 1


def get_current_trail_name(data: Path) -> str:
    """Return the name of the directory in which the authentication service currently writes its audit trail."""
    return format_audit_trail_directory_name(_load_service_identity(data).operator)


def _load_service_identity(data: Path) -> OperatorIdentity:
    """Load the authentication service's signing identity; raises OperatorError if its key is missing."""
    return load_operator_identity(str(data / service_names.locate_operator_key(service_names.AUTHENTICATION_SERVICE)))


@contextmanager
def open_audit_trail_for_command(
    data: Path, command: str, *, group: str = "principal"
) -> Iterator[tuple[IdentityAuditTrail, IdentityAuditEvent]]:
    """Open the audit trail, and yield it with an audit event that says who is running this command.

    The event's operation is ``GROUP-COMMAND``. Raises OperatorError if the key that signs the trail is missing.
    """
    with open_authentication_audit_trail(
        data / service_names.AUTHENTICATION_SERVICE, _load_service_identity(data).key
    ) as trail:
        yield (
            trail,
            build_event_for_local_action(
                RequestIdGenerator(SystemRandomness()).generate(),
                _get_login_name(),
                f"{group}-{command}",
                trail.operator,
            ),
        )


def _get_login_name() -> str:
    """Return the name of the operating system user who runs the command, or the UID if the user has no name."""
    try:
        login_uid = int(_LOGIN_UID_FILE.read_text())
    except OSError, ValueError:
        login_uid = _UNSET_LOGIN_UID
    uid = os.getuid() if login_uid == _UNSET_LOGIN_UID else login_uid
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)
