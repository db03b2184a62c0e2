"""The fields that the configuration files of several services share."""

from typing import Annotated, Final

import msgspec

DEFAULT_AUDIT_RETENTION_DAYS: Final = 30
"""How long archived audit files stay on the module's disk by default."""


class BaseServiceConfiguration(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The fields that the configurations of all services share."""

    monitoring: str | None = None
    """Address at which the service reports health and metrics, such as ``unix:run/NAME.monitoring.sock``."""


class CachingServiceConfiguration(BaseServiceConfiguration, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """Fields of every service that caches keys, policies or callers."""

    cache_mib: Annotated[int, msgspec.Meta(ge=1)] | None = None
    """Memory for the caches of all of the service's processes, in MiB. The default fits the host or container."""


class AuditTrailConfiguration(CachingServiceConfiguration, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """Fields of every service that has an audit trail."""

    audit_listen: str | None = None
    """Address at which the archiver, and for a module also the event reader, reads the audit trail; the group of the
    socket's directory may connect, or only this user."""
    archiver: str = ""
    """OpenSSH public key file of the archiver; without it, no audit file is ever removed."""
    audit_keep: Annotated[int, msgspec.Meta(ge=0)] = DEFAULT_AUDIT_RETENTION_DAYS
    """Days for which archived audit files stay on this disk."""
    audit_share: Annotated[float, msgspec.Meta(gt=0, le=1)] = 0.5
    """Maximum size of the trail, as a fraction of its size plus free space; above it, archived files expire earlier."""

    @property
    def limits_audit_trail(self) -> bool:
        """Whether audit files are deleted before they fill the disk."""
        return bool(self.archiver) and self.audit_share < 1
