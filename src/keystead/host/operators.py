"""The services of a host that are operators of its domain, and what each of them may do there."""

from collections.abc import Mapping
from typing import Final

from keystead.core.domain.state import Permission
from keystead.host.configuring import SERVICES

PERMISSIONS: Final[Mapping[str, Permission]] = {
    service.name: Permission[service.permission.upper()] for service in SERVICES.values() if service.permission
}
"""Not in the table of services itself: ``Permission`` loads the cryptography library, which slows a supervisor."""
