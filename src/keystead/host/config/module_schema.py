"""The schema of a security module's configuration. It is apart, so that a module loads no other service's.

The docstrings here are rendered into ``docs/reference/configuration.md``.
"""

from typing import Final, Literal

import msgspec

from keystead.host.config.common_schema import (
    AuditTrailConfiguration,
)

AUDIT_DIRECTORY: Final = "audit"
"""Name of the audit trail's directory, inside a module's directory."""
ROOT_SECRET_ID_FILE: Final = "slot-name"  # noqa: S105 - not a secret
"""File with the name under which other modules hold a module's in-memory root secret. The name is not secret."""
ROOT_SECRET_ID_BYTES: Final = 16


class ModuleConfiguration(AuditTrailConfiguration, frozen=True, forbid_unknown_fields=True):
    """Configuration of a security module."""

    name: str
    """Name of the module in its log."""
    directory: str
    """Directory of the module's identity keys and its installed domain token; only this module may read it."""
    listen: str
    """Address for operators, such as ``unix:run/module-1.sock``."""
    pin: str
    """File with the hexadecimal ID of the only domain that the module may join; read until it is a member."""
    strict: bool = False
    """Refuse to start as root, or without ``memfd_secret``, an unlimited RLIMIT_MEMLOCK or syscall filters."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to its socket; otherwise only its user may."""
    root_slot: Literal["file", "memory", "pkcs11"] = "file"
    """Where the root secret that encrypts the module's file is stored: in another file, only in the memory of
    ``keepers``, or in the hardware security module behind ``device``."""
    device: str = ""
    """Address of the device service for the module's HSM; required if ``root_slot`` is ``pkcs11``."""
    keeper: str | None = None
    """Address at which the module holds the root secrets of the host's other modules; only this user may connect."""
    keepers: str = ""
    """Pattern of the ``keeper`` sockets, such as ``/run/keystead/module-*/keeper``; for root secrets in memory."""
    attestation_roots: list[str] = []
    """PEM files with the root certificates of attestation documents; without any, recipients are rejected."""
    key_stores: list[str] = []
    """OpenSSH public key files of the trusted key store services; without any, there are no custom key stores."""
    partners: str = ""
    """TOML file with the domains of other regions that share keys; reloaded at runtime."""


class PartnerDomain(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The domain of another region."""

    region: str
    """Name of the region."""
    domain_directory: str
    """Directory in which the domain's documents are published."""
    domain: str
    """Hexadecimal ID of the domain."""


class TrustedRegionsConfiguration(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Domains of other regions that a security module exchanges key material with."""

    partners: list[PartnerDomain]
    """One for each other region."""
