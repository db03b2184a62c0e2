"""The paths and the URL of the built-in PostgreSQL cluster (``--own-database``)."""

from pathlib import Path
from typing import Final

STATE_DIRECTORY: Final = Path("/var/lib/keystead/database")
PUBLIC_DIRECTORY: Final = Path("/var/lib/keystead/database-servers")
"""Holds the addresses and certificates of the database servers, for the services to read."""
SOCKET_DIRECTORY: Final = Path("/run/keystead/database-server")
CLIENT_CERTIFICATE_FILE: Final = "database.pem"
"""File with a certificate and its key, in the directory of each service that uses the database."""
DATABASE_URL: Final = f"postgresql://keystead@hosts/keystead?servers={PUBLIC_DIRECTORY}/addresses&sslmode=verify-full&sslrootcert={PUBLIC_DIRECTORY}/servers.pem"
"""The cluster's URL, which is the same on every host."""


def is_builtin_url(url: str | None) -> bool:
    """Return whether a URL points to the built-in PostgreSQL cluster. Client certificate parameters are ignored."""
    return url is not None and url.startswith(DATABASE_URL)


def build_client_url(directory: Path) -> str:
    """Return a URL for the built-in PostgreSQL cluster that uses the client certificate stored in ``directory``."""
    return f"{DATABASE_URL}&sslcert={directory / CLIENT_CERTIFICATE_FILE}&sslkey={directory / CLIENT_CERTIFICATE_FILE}"
