"""Each service's user and privileges in the built-in PostgreSQL cluster (``spec/own-database.md``)."""

from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Final

from keystead.core.protocols.introductions import POSTGRESQL_USER_NAME
from keystead.primitives import presence

SERVICE_THAT_OWNS_DATABASE: Final = "coordinator"
"""The coordinator upgrades the schema, so it acts as the owner of the database."""
_READ_PRIVILEGES: Final = "SELECT"
_WRITE_PRIVILEGES: Final = "SELECT, INSERT, UPDATE"
_WRITE_AND_DELETE_PRIVILEGES: Final = f"{_WRITE_PRIVILEGES}, DELETE"
_KEY_WRITER_PRIVILEGES: Final = {
    **dict.fromkeys(("keys", "key_attachments", "living_keys", "writers"), _WRITE_PRIVILEGES),
    **dict.fromkeys(("key_tokens", "aliases", "grant_retirers"), _WRITE_AND_DELETE_PRIVILEGES),
    "domain_keys": "SELECT, UPDATE (added)",  # to lock a row takes the right to update one of its columns
    "journal_pending": "INSERT",
    **dict.fromkeys(("alembic_version", "lost_changes"), _READ_PRIVILEGES),
}
PRIVILEGES_BY_SERVICE: Final[Mapping[str, Mapping[str, str]]] = {
    "cryptography": {
        **_KEY_WRITER_PRIVILEGES,
        "rolled_back_keys": _READ_PRIVILEGES,  # for GetResources
        # For DescribeDomain.
        **dict.fromkeys(("domain_tokens", "domain_promises", "domain_installations"), _READ_PRIVILEGES),
        **dict.fromkeys(("rotations", "rotation_keys", "keys_left_behind", "backups"), _READ_PRIVILEGES),
    },
    "storage": dict.fromkeys(("keys", "key_tokens", "key_attachments", "aliases", "alembic_version"), _READ_PRIVILEGES),
    "kmip": _KEY_WRITER_PRIVILEGES,
    "authentication": dict.fromkeys(("registers", "writers"), _WRITE_PRIVILEGES),
    "keystores": dict.fromkeys(("registers", "leases", "writers"), _WRITE_PRIVILEGES),
}
"""The privileges of each other service, by table."""
SERVICES_WITH_DATABASE_ACCESS: Final = (SERVICE_THAT_OWNS_DATABASE, *PRIVILEGES_BY_SERVICE)
SERVICES_THAT_ALWAYS_NEED_DATABASE_USER: Final = frozenset(SERVICES_WITH_DATABASE_ACCESS) - {"kmip"}
"""Every host has database client certificates for these services. The KMIP service gets one when it is set up."""
_SERVICES_THAT_READ_FROM_STANDBYS: Final = ("cryptography", "storage", "kmip")
"""These services compare the servers' WAL positions, which only members of ``pg_read_all_stats`` can see."""

CREDENTIALS_DIRECTORY: Final = "users"
"""Next to the server list file. Holds each service's certificate and key, readable only by that service."""
SERVICE_USERS_ENABLED_FILE: Final = "users-active"
"""Next to the server list file. The database agent creates it once all servers accept these certificates."""


def format_user_name(service: str) -> str:
    """Return the database user of a service, which is also the common name of its certificate."""
    return f"{POSTGRESQL_USER_NAME}_{service}"


def locate_credentials(public_directory: Path, service: str) -> Path:
    """Return the path of the file with a service's database client certificate and private key."""
    return public_directory / CREDENTIALS_DIRECTORY / f"{service}.pem"


def locate_certificate(public_directory: Path, service: str) -> Path:
    """Return the path of a service's database client certificate. This file does not contain the private key."""
    return public_directory / CREDENTIALS_DIRECTORY / f"{service}.crt"


def find_service_database_user(servers_file: Path, shared_certificate: Path) -> tuple[str, Path] | None:
    """Return the service's own database user and credentials file; None if per-service users are not active yet.

    Until they are active, all services of a host use the same client certificate. Each service's database URL points to
    that certificate in a directory named after the service. This function takes the service's name from that directory,
    so that switching to per-service users needs no configuration change.
    """
    service, public_directory = shared_certificate.parent.name, servers_file.parent
    if service not in SERVICES_WITH_DATABASE_ACCESS or not presence.exists(
        public_directory / SERVICE_USERS_ENABLED_FILE
    ):
        return None
    return format_user_name(service), locate_credentials(public_directory, service)


def build_grant_script(tables: Collection[str]) -> str:
    """Return a SQL ``DO`` block that creates the services' database users and sets their privileges.

    On the given tables, each user gets exactly the privileges in ``PRIVILEGES_BY_SERVICE``.
    """
    statements = [
        f"IF to_regrole('{user}') IS NULL THEN CREATE USER {user}; END IF"
        for user in map(format_user_name, SERVICES_WITH_DATABASE_ACCESS)
    ]
    owner = format_user_name(SERVICE_THAT_OWNS_DATABASE)
    statements += [f"GRANT {POSTGRESQL_USER_NAME} TO {owner}", f"ALTER USER {owner} SET role = {POSTGRESQL_USER_NAME}"]
    statements += [
        f"GRANT pg_read_all_stats TO {format_user_name(service)}" for service in _SERVICES_THAT_READ_FROM_STANDBYS
    ]
    # Privileges on other tables are not revoked, because a newer version of Keystead may have granted them.
    known_tables = sorted({table for rights in PRIVILEGES_BY_SERVICE.values() for table in rights if table in tables})
    for service, rights in PRIVILEGES_BY_SERVICE.items():
        user = format_user_name(service)
        statements += [f"REVOKE ALL ON public.{table} FROM {user}" for table in known_tables]
        statements += [f"GRANT {rights[table]} ON public.{table} TO {user}" for table in rights if table in tables]
    return f"DO $$ BEGIN {'; '.join(statements)}; END $$"
