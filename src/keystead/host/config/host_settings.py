"""All that an operator has chosen for a host. ``settings_template.toml`` describes each setting."""

from pathlib import Path
from typing import Annotated, Any, Final

import msgspec

from keystead.core.operations.quotas import MAX_KEYS_PER_ACCOUNT
from keystead.host import service_names as names
from keystead.host.config.common_schema import DEFAULT_AUDIT_RETENTION_DAYS
from keystead.host.config.schema import KMIP_PORT
from keystead.host.config.setting_options import Option
from keystead.host.cores import ALL_CORES

STORAGE_PORT: Final = 7680
IDENTITY_PORT: Final = 7690
Port = Annotated[int, msgspec.Meta(ge=0, le=65_535)]
Count = Annotated[int, msgspec.Meta(ge=0)]


class TlsServerSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The port and the certificate of a service that is a TLS server, such as the KMIP service."""

    port: Annotated[Port, Option("--kmip-port", names.KMIP_SERVICE, "port")] = KMIP_PORT
    tls_cert: Annotated[Path | None, Option("--kmip-tls-cert", names.KMIP_SERVICE, "tls_cert")] = None
    """None for a generated certificate."""
    tls_key: Annotated[Path | None, Option("--kmip-tls-key", names.KMIP_SERVICE, "tls_key")] = None
    tls_names: Annotated[tuple[str, ...], Option("--kmip-tls-name", names.KMIP_SERVICE)] = ()
    """Host names for a new certificate; if empty, those of the front end."""
    listener: int | None = None
    """File descriptor of the listening socket, if the service inherits it. It is never in a file."""


class HostSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The content of ``keystead.toml``, in every layout.

    Command options, the plan of ``keystead up`` and ``ProductionSettings`` extend this class, so that each setting is
    declared once, together with its option. Secrets appear only as paths.
    """

    region: str | None = None
    account_id: str | None = None

    host: Annotated[str, Option("--host", names.FRONT_END_SERVICE, "host")] = "127.0.0.1"
    port: Annotated[Port, Option("--port", names.FRONT_END_SERVICE, "port")] = 7600
    public_name: Annotated[str, Option("--public-name", names.FRONT_END_SERVICE)] = ""
    tls_names: Annotated[tuple[str, ...], Option("--tls-name", names.FRONT_END_SERVICE)] = ()
    tls_cert: Annotated[Path | None, Option("--tls-cert", names.FRONT_END_SERVICE, "tls_cert")] = None
    tls_key: Annotated[Path | None, Option("--tls-key", names.FRONT_END_SERVICE, "tls_key")] = None
    trusted_proxies: tuple[str, ...] = ()

    request_quotas: Annotated[tuple[str, ...], Option("--request-quota", names.FRONT_END_SERVICE)] = ()
    most_keys: Annotated[int, msgspec.Meta(ge=1), Option("--most-keys", names.FRONT_END_SERVICE, "most_keys")] = (
        MAX_KEYS_PER_ACCOUNT
    )
    rotation_age: Count = 0
    rotation_operations: Count = 0

    audit_archives: Annotated[
        tuple[str, ...], Option("--audit-archive", names.AUDIT_ARCHIVER_SERVICE, "destinations")
    ] = ()
    audit_keep: Annotated[Count, Option("--audit-keep", names.AUDIT_ARCHIVER_SERVICE)] = DEFAULT_AUDIT_RETENTION_DAYS
    events: Annotated[bool, Option("--events", names.EVENT_READER_SERVICE)] = False
    metrics_port: Port | None = None

    identity: Annotated[bool, Option("--identity", names.IDENTITY_SERVICE)] = False
    identity_port: Port = IDENTITY_PORT
    identity_names: Annotated[tuple[str, ...], Option("--identity-name", names.IDENTITY_SERVICE, "names")] = ()
    identity_tls_cert: Annotated[Path | None, Option("--identity-tls-cert", names.IDENTITY_SERVICE, "tls_cert")] = None
    identity_tls_key: Annotated[Path | None, Option("--identity-tls-key", names.IDENTITY_SERVICE, "tls_key")] = None
    issuer_hosts: Annotated[tuple[str, ...], Option("--issuer-host", names.JWKS_FETCHER_SERVICE, "hosts")] = ()

    object_store: Annotated[str | None, Option("--object-store", names.STORAGE_SERVICE, "object_store")] = None
    object_store_credentials: Annotated[Path | None, Option("--object-store-credentials", names.STORAGE_SERVICE)] = None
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

    kmip: Annotated[TlsServerSettings | None, Option("--kmip", names.KMIP_SERVICE)] = None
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
