"""Issues the client certificates with which this host's services log in to the built-in PostgreSQL cluster.

Each service has its own database user. The services in ``SERVICES_THAT_ALWAYS_NEED_DATABASE_USER`` get a certificate
even if the host does not run them.
"""

import os
import shutil
from collections.abc import Collection
from pathlib import Path
from tempfile import TemporaryDirectory

from keystead.core.protocols.introductions import DATABASE_HOST_ANNOUNCEMENT_CODEC
from keystead.host import builtin_database, open_directories
from keystead.host.config import production
from keystead.host.system import HostDisk
from keystead.persistence.engines import service_users
from keystead.primitives import pinned_certificates, presence
from keystead.services.database import files


def issue_missing_certificates(services: Collection[str] = ()) -> None:
    """Issue any missing database client certificates, if this host runs a built-in PostgreSQL server.

    This covers ``services``, and the services that always need the database.
    """
    introduction = HostDisk(builtin_database.STATE_DIRECTORY).read(files.OWN_ADDRESS_AND_CERTIFICATES_FILE)
    if introduction is None:
        return
    organization = DATABASE_HOST_ANNOUNCEMENT_CODEC.decode(introduction).signer.hex()
    # The agent owns the parent directory, and could replace this one with a symbolic link.
    with open_directories.open_or_create_directory(
        builtin_database.PUBLIC_DIRECTORY / service_users.CREDENTIALS_DIRECTORY
    ) as directory:
        os.fchmod(directory, 0o755)  # each key has a mode of its own
        for service in sorted({*service_users.SERVICES_THAT_ALWAYS_NEED_DATABASE_USER, *services}):
            if not presence.exists(service_users.locate_certificate(builtin_database.PUBLIC_DIRECTORY, service)):
                _issue_certificate(service, organization, directory)


def discard_certificates() -> None:
    """Delete the client certificates for this host's previous database server, which a new server would reject."""
    (builtin_database.PUBLIC_DIRECTORY / service_users.SERVICE_USERS_ENABLED_FILE).unlink(missing_ok=True)
    shutil.rmtree(builtin_database.PUBLIC_DIRECTORY / service_users.CREDENTIALS_DIRECTORY, ignore_errors=True)


def _issue_certificate(service: str, organization: str, directory: int) -> None:
    """Create a service's certificate. The key file is written first, so that no certificate lacks its key."""
    certificate, key = pinned_certificates.generate(organization, service_users.format_user_name(service))
    private_name = service_users.locate_credentials(builtin_database.PUBLIC_DIRECTORY, service).name
    public_name = service_users.locate_certificate(builtin_database.PUBLIC_DIRECTORY, service).name
    with TemporaryDirectory() as name:
        staging = Path(name)
        HostDisk(staging).write(private_name, certificate + key)
        HostDisk(staging, public=True).write(public_name, certificate)
        shutil.chown(staging / private_name, production.describe_state_directory(service).user)
        for file_name in (private_name, public_name):
            open_directories.move_file_into_directory(directory, staging / file_name, file_name)
            os.fsync(directory)
