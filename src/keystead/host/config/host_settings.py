"""All that an operator has chosen for a host. ``settings_template.toml`` describes each setting."""

from pathlib import Path
from typing import Annotated, Any, Final

import msgspec

from keystead.core.operations.quotas import MAX_KEYS_PER_ACCOUNT
from keystead.host.config.common_schema import DEFAULT_AUDIT_RETENTION_DAYS
from keystead.host.config.schema import KMIP_PORT
from keystead.host.cores import ALL_CORES

STORAGE_PORT: Final = 7680
IDENTITY_PORT: Final = 7690
Port = Annotated[int, msgspec.Meta(ge=0, le=65_535)]
Count = Annotated[int, msgspec.Meta(ge=0)]


class TlsServerSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The port and the certificate of a service that is a TLS server, such as the KMIP service."""

    port: Port = KMIP_PORT
    tls_cert: Path | None = None
    """None for a generated certificate."""
    tls_key: Path | None = None
    tls_names: tuple[str, ...] = ()
    """Host names for a new certificate; if empty, those of the front end."""
    listener: int | None = None
    """File descriptor of the listening socket, if the service inherits it. It is never in a file."""


class HostSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The content of ``keystead.toml``, in every layout.

    Command options, the plan of ``keystead up`` and ``ProductionSettings`` extend this class, so that each setting is
    declared once. Secrets appear only as paths.
    """

    region: str | None = None
    account_id: str | None = None

    host: str = "127.0.0.1"
    port: Port = 7600
    public_name: str = ""
    tls_names: tuple[str, ...] = ()
    tls_cert: Path | None = None
    tls_key: Path | None = None
    trusted_proxies: tuple[str, ...] = ()

    request_quotas: tuple[str, ...] = ()
    most_keys: Annotated[int, msgspec.Meta(ge=1)] = MAX_KEYS_PER_ACCOUNT
    rotation_age: Count = 0
    rotation_operations: Count = 0

    audit_archives: tuple[str, ...] = ()
    audit_keep: Count = DEFAULT_AUDIT_RETENTION_DAYS
    events: bool = False
    metrics_port: Port | None = None

    identity: bool = False
    identity_port: Port = IDENTITY_PORT
    identity_names: tuple[str, ...] = ()
    identity_tls_cert: Path | None = None
    identity_tls_key: Path | None = None
    issuer_hosts: tuple[str, ...] = ()

    object_store: str | None = None
    object_store_credentials: Path | None = None
    storage: bool = False
    weed: Path | None = None
    storage_port: Port = STORAGE_PORT

    cores: Count = ALL_CORES
    strict: bool = True
    attestation_roots: tuple[Path, ...] = ()
    key_stores: Path | None = None

    name: str = ""
    address: str = ""
    database: str | None = None
    database_password: Path | None = None

    disk_encryption: str = ""
    operator_keys: tuple[Path, ...] = ()

    kmip: TlsServerSettings | None = None
    overrides: dict[str, dict[str, Any]] = {}
    """Fields of the services' configurations, by a name such as ``module``, ``module-1`` or ``REGION/module-1``."""

    def to_settings_dict(self) -> dict[str, Any]:
        """Return the settings by name, without the fields of a subclass."""
        return {name: getattr(self, name) for name in HostSettings.__struct_fields__}


SHARED_SETTINGS: Final = frozenset(
    {
        *("host", "port", "public_name", "tls_names", "trusted_proxies", "request_quotas", "most_keys"),
        *("rotation_age", "rotation_operations", "audit_archives", "audit_keep", "events"),
        *("identity", "identity_port", "identity_names", "issuer_hosts", "object_store", "storage", "storage_port"),
        *("kmip", "kmip.port", "kmip.tls_names"),
    }
)
"""The settings that a backup or an invitation may set, besides the overrides in ``SHARED_FIELDS``. All others are
local to a host. That includes every path: the content of a file travels, and its receiver chooses the place."""
