"""The permission of each service that is an operator of the domain, derived from the table of services."""

from collections.abc import Mapping
from typing import Final

from keystead.core.domain.state import Permission
from keystead.host.config.service_table import SERVICES

OPERATOR_PERMISSION_BY_SERVICE: Final[Mapping[str, Permission]] = {
    service.name: Permission[service.permission.upper()] for service in SERVICES.values() if service.permission
}
"""Not stored in the table of services, because importing ``Permission`` would slow the supervisor's start."""
