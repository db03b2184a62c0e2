"""The database user of each service in the hosts' own database, and its rights (``spec/own-database.md``)."""

from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Final

from keystead.core.protocols.introductions import CLIENT_USER

OWNER_ROLE: Final = "coordinator"
"""It upgrades the schema, so it acts as the owner of the database."""
_READ: Final = "SELECT"
_WRITE: Final = "SELECT, INSERT, UPDATE"
_WRITE_AND_DELETE: Final = f"{_WRITE}, DELETE"
GRANTS: Final[Mapping[str, Mapping[str, str]]] = {
    "cryptography": {
        **dict.fromkeys(("keys", "key_attachments", "living_keys", "writers"), _WRITE),
        **dict.fromkeys(("key_tokens", "aliases", "grant_retirers"), _WRITE_AND_DELETE),
        "domain_keys": "SELECT, UPDATE (added)",  # to lock a row takes the right to update one of its columns
        "journal_pending": "INSERT",
        **dict.fromkeys(("alembic_version", "lost_changes"), _READ),
        # For DescribeDomain.
        **dict.fromkeys(("domain_tokens", "domain_promises", "domain_installations"), _READ),
        **dict.fromkeys(("rotations", "rotation_keys", "keys_left_behind", "backups"), _READ),
    },
    "storage": dict.fromkeys(("keys", "key_tokens", "key_attachments", "aliases", "alembic_version"), _READ),
    "authentication": dict.fromkeys(("registers", "writers"), _WRITE),
    "keystores": dict.fromkeys(("registers", "leases", "writers"), _WRITE),
}
"""The privileges of each other role, by table."""
ROLES: Final = (OWNER_ROLE, *GRANTS)
_STANDBY_READERS: Final = ("cryptography", "storage")
"""These compare the positions of the servers, which only members of ``pg_read_all_stats`` see."""

CREDENTIALS_FOLDER: Final = "users"
"""Beside the file of servers. Has the certificate and key of each role, which only that role can read."""
ACTIVE_MARKER: Final = "users-active"
"""Beside the file of servers. The agent creates it when all servers admit these certificates."""


def format_user_name(role: str) -> str:
    """Return the database user of a role, which is also the common name of its certificate."""
    return f"{CLIENT_USER}_{role}"


def locate_credentials(public_folder: Path, role: str) -> Path:
    """Return the file with the certificate and key of a role."""
    return public_folder / CREDENTIALS_FOLDER / f"{role}.pem"


def locate_certificate(public_folder: Path, role: str) -> Path:
    """Return the file with only its certificate."""
    return public_folder / CREDENTIALS_FOLDER / f"{role}.crt"


def find_active_user(servers_file: Path, shared_certificate: Path) -> tuple[str, Path] | None:
    """Return the user and credentials that replace the host's shared ones, once they do.

    A role is known by the directory in which its URL has the shared certificate. So no configuration has to change.
    """
    role, public_folder = shared_certificate.parent.name, servers_file.parent
    if role not in ROLES or not (public_folder / ACTIVE_MARKER).exists():
        return None
    return format_user_name(role), locate_credentials(public_folder, role)


def build_grant_script(tables: Collection[str]) -> str:
    """Return one statement that creates the users, and gives them exactly their rights on those tables that exist."""
    statements = [
        f"IF to_regrole('{user}') IS NULL THEN CREATE USER {user}; END IF" for user in map(format_user_name, ROLES)
    ]
    owner = format_user_name(OWNER_ROLE)
    statements += [f"GRANT {CLIENT_USER} TO {owner}", f"ALTER USER {owner} SET role = {CLIENT_USER}"]
    statements += [f"GRANT pg_read_all_stats TO {format_user_name(role)}" for role in _STANDBY_READERS]
    # Rights on other tables stay: they may be those of a newer version.
    known_tables = sorted({table for rights in GRANTS.values() for table in rights if table in tables})
    for role, rights in GRANTS.items():
        user = format_user_name(role)
        statements += [f"REVOKE ALL ON public.{table} FROM {user}" for table in known_tables]
        statements += [f"GRANT {rights[table]} ON public.{table} TO {user}" for table in rights if table in tables]
    return f"DO $$ BEGIN {'; '.join(statements)}; END $$"
