"""The settings of an installation, and their format (``spec/installation-settings.md``)."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from keystead.backup.settings import shared
from keystead.backup.state.plan import BackupPlan
from keystead.errors import OperatorError
from keystead.host import service_names as names
from keystead.host.certificate_store import Certificates
from keystead.host.config import production
from keystead.host.system import HostDisk

SETTINGS_FILE: Final = "settings.json"
"""In a backup, and in the directory that is restored from it."""
TLS_FIELDS: Final = ("tls_cert", "tls_key")
FILE_FIELDS: Final[Mapping[str, tuple[str, ...]]] = {
    names.SECURITY_MODULE: ("attestation_roots",),
    names.FRONT_END_SERVICE: TLS_FIELDS,
    names.STORAGE_SERVICE: TLS_FIELDS,
    names.IDENTITY_SERVICE: TLS_FIELDS,
    names.KMIP_SERVICE: TLS_FIELDS,
    names.JWKS_FETCHER_SERVICE: ("authorities",),
    names.AUDIT_ARCHIVER_SERVICE: ("bucket_authorities", "collector_authorities", "collector_cert"),
}
"""The configuration fields that name an operator's files. Their content is carried, and never their paths."""
PRIVATE_KEY_FIELDS: Final = frozenset({"tls_key", "collector_cert"})
SECRET_FILES: Final[Mapping[str, Path]] = {
    names.STORAGE_SERVICE: production.STATE_DIRECTORY
    / names.STORAGE_SERVICE
    / production.OBJECT_STORE_CREDENTIALS_FILE,
    names.KMIP_SERVICE: production.STATE_DIRECTORY / names.KMIP_SERVICE / "rsa.pem",
    names.AUDIT_ARCHIVER_SERVICE: production.CONFIGURATION_DIRECTORY / "audit.env",
}
"""The secrets that have a fixed place."""


@dataclass(frozen=True)
class ServiceSettings:
    """The settings of one service."""

    fields: dict[str, Any] = field(repr=False)
    """Those of ``SHARED_FIELDS``, as the settings generate them."""
    listens_on: str = ""
    """Its address, if that is not the front end's."""
    has_tls: bool = False
    files: dict[str, bytes] = field(default_factory=dict, repr=False)
    """The content for its ``FILE_FIELDS``, without the certificates that Keystead has generated."""
    secret: bytes = field(default=b"", repr=False)
    """The content of its entry in ``SECRET_FILES``."""


class InstallationSettings(msgspec.Struct, frozen=True, kw_only=True):
    """All that makes a new host the same installation for clients and operators. It names nobody to encrypt to."""

    chosen: dict[str, Any] | None = None
    """The shared part of ``keystead.toml``. None up to version 0.12, which has only ``host`` and ``services``."""
    name: str = ""
    """The host name in clients' URLs."""
    host: str = "127.0.0.1"
    """The address on which the front end listens."""
    services: dict[str, ServiceSettings] = {}
    """Empty if a backup has no settings."""
    certificates: Certificates | None = None
    backups: BackupPlan | None = None
    recovery_key_fingerprints: tuple[str, ...] = ()
    """Only to tell an operator which keys a restored host lacks."""
    left_out: tuple[str, ...] = ()
    """The items that an operator must bring to a new host."""

    def __repr__(self) -> str:
        """Leave out the URLs of webhooks, and all other secrets."""
        return f"InstallationSettings(name={self.name!r})"

    @property
    def has_tls(self) -> bool:
        """Whether the front end has a certificate."""
        return names.FRONT_END_SERVICE in self.services and self.services[names.FRONT_END_SERVICE].has_tls

    def without_secrets(self) -> InstallationSettings:
        """Return the part that a public file, such as an invitation, may contain."""
        services = {}
        for name, service in self.services.items():
            # The URL of a webhook often contains its password.
            fields = {key: value for key, value in service.fields.items() if key != "notify"}
            services[name] = ServiceSettings(fields, service.listens_on, service.has_tls)
        chosen = self.chosen and shared.nest_values(shared.drop_webhooks(shared.flatten_values(self.chosen)))
        return InstallationSettings(chosen=chosen, name=self.name, host=self.host, services=services)

    def without_services(self, *left_out: str) -> InstallationSettings:
        """Return the settings of a host that does not run these services."""
        return replace(self, services={name: entry for name, entry in self.services.items() if name not in left_out})


def read_settings_file(directory: Path) -> InstallationSettings | None:
    """Return the settings that are stored in a directory, if any; raises OperatorError."""
    content = HostDisk(directory).read(SETTINGS_FILE)
    try:
        return None if content is None else msgspec.json.decode(content, type=InstallationSettings)
    except msgspec.DecodeError:
        raise OperatorError(
            f"{directory / SETTINGS_FILE} is damaged",
            "restore again, or remove the file and give the settings as options",
        ) from None


def write_settings_file(directory: Path, settings: InstallationSettings) -> None:
    """Store settings so that only this user can read them."""
    HostDisk(directory).write(SETTINGS_FILE, msgspec.json.encode(settings))
