"""Finds what an upgraded production host trusts too much, where a client or a database server must change first."""

import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from keystead.admin.common.finding import Finding, Severity
from keystead.host.advice import format_command
from keystead.host.config import production
from keystead.host.config.settings_file import SETTINGS_FILE
from keystead.host.service_names import FRONT_END_SERVICE, IDENTITY_SERVICE, KMIP_SERVICE, STORAGE_SERVICE
from keystead.host.small_files import read_certificate_file, read_small_file
from keystead.persistence.engines.postgresql_options import accepts_any_server
from keystead.primitives import presence
from keystead.primitives.server_certificates import is_own_authority

_DATABASE_URL_PATTERN: Final = re.compile(r'^[^#\n]*"(postgres(?:ql)?://[^"\n]*)"', re.MULTILINE)


def find_weak_trust(configuration: Path) -> Iterator[Finding]:
    """Yield the findings for a production host's configuration directory."""
    if certificates := ", ".join(list_signing_certificates(configuration)):
        renewing = format_command("host", "trust", "renew", root=configuration.parents[1])
        what = f"the key of {certificates} can sign for any name, so its thief can pose as any server to your clients"
        step = f"{renewing}, and follow docs/how-to/tls.md#replace-generated-certificates"
        yield Finding("production-certificate-authority", Severity.MISSING, what, step)
    if any(list_files_with_unverified_database(configuration)):
        what = "the database's server is not verified, so whoever intercepts the connection gets the login"
        applying = format_command("host", "apply", root=configuration.parents[1])
        step = f"set sslmode=verify-full in {SETTINGS_FILE}, as docs/how-to/postgresql.md says, and run: {applying}"
        yield Finding("production-database-verification", Severity.MISSING, what, step)


def list_signing_certificates(configuration: Path) -> Iterator[str]:
    """Yield the generated server certificates that are their own authority, as up to version 0.5."""
    for service in (FRONT_END_SERVICE, IDENTITY_SERVICE, STORAGE_SERVICE, KMIP_SERVICE):
        file = configuration / production.locate_public_certificate(service).name
        with suppress(OSError):
            if is_own_authority(read_certificate_file(file)):
                yield str(file)


def list_files_with_unverified_database(configuration: Path) -> Iterator[str]:
    """Yield the configuration files with the URL of a database that any server can pose as."""
    for file in sorted(presence.glob(configuration, "*.toml")):
        with suppress(OSError):
            if any(
                map(accepts_any_server, _DATABASE_URL_PATTERN.findall(read_small_file(file).decode(errors="replace")))
            ):
                yield str(file)
