"""The paths and the URL of the built-in PostgreSQL cluster (``--own-database``)."""

from pathlib import Path
from typing import Final

STATE: Final = Path("/var/lib/keystead/database")
PUBLIC: Final = Path("/var/lib/keystead/database-servers")
"""Holds the addresses and certificates of the database servers, for the services to read."""
SOCKETS: Final = Path("/run/keystead/database-server")
CLIENT_CERTIFICATE: Final = "database.pem"
"""File with a certificate and its key, in the directory of each service that uses the database."""
URL: Final = f"postgresql://keystead@hosts/keystead?servers={PUBLIC}/addresses&sslmode=verify-full&sslrootcert={PUBLIC}/servers.pem"
"""The cluster's URL, which is the same on every host."""


def is_own(url: str | None) -> bool:
    """Return whether a URL is that of the built-in cluster, with or without a service's certificate."""
    return url is not None and url.startswith(URL)


def with_certificate(directory: Path) -> str:
    """Return the cluster's URL with the client certificate in a service's directory."""
    return f"{URL}&sslcert={directory / CLIENT_CERTIFICATE}&sslkey={directory / CLIENT_CERTIFICATE}"
