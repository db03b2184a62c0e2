"""Installs the password of the database for the services of this host."""

import asyncio
from pathlib import Path
from tempfile import TemporaryDirectory

from keystead.admin.database_options import build_pgpass_content, check_database_url
from keystead.admin.provision.changes.service_files import write_private_file
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.errors import OperatorError, RepositoryUnavailable
from keystead.host import open_directories, service_names
from keystead.host.config import production
from keystead.host.config.host_settings import HostSettings
from keystead.host.config.service_table import list_database_clients
from keystead.host.safe_paths import read_regular_file
from keystead.host.system import HostDisk
from keystead.identifiers import DomainId
from keystead.persistence.engines.preflight import require_usable_database
from keystead.primitives import presence


def require_access(root: Path, settings: production.ProductionSettings, password: Path | None) -> None:
    """Raise OperatorError unless the database has this domain, and accepts a password; by default the present one."""
    url = production.strip_credentials_from_url(settings.database or "")
    check_database_url(url)
    with TemporaryDirectory() as temporary:
        directory = prepend_root_directory(root, production.STATE_DIRECTORY) / service_names.COORDINATOR_SERVICE
        if password is not None:
            directory = Path(temporary)
            HostDisk(directory).write(production.PASSWORD_FILE, build_pgpass_content(password))
        if presence.exists(directory / production.PASSWORD_FILE):
            url = production.add_credentials_to_url(url, directory)
        try:
            asyncio.run(require_usable_database(url, DomainId(bytes.fromhex(settings.domain))))
        except RepositoryUnavailable as error:
            raise OperatorError(
                f"nothing was changed: {error}",
                "check that the database is reachable and accepts the password, and repeat the command",
            ) from None


def list_password_users(root: Path, settings: HostSettings) -> list[str]:
    """Return the services that share the coordinator's password. One with its own database user has another."""
    state = prepend_root_directory(root, production.STATE_DIRECTORY)
    services = [path.parent.name for path in sorted(presence.glob(state, f"*/{production.PASSWORD_FILE}"))]
    if service_names.COORDINATOR_SERVICE not in services:
        return list_database_clients(settings)
    shared = _read_password_file(state, service_names.COORDINATOR_SERVICE)
    return [service for service in services if _read_password_file(state, service) == shared]


def install_password(root: Path, settings: HostSettings, source: Path) -> bool:
    """Give the services a password, and return whether it is new. They read it for each new connection."""
    state, content = prepend_root_directory(root, production.STATE_DIRECTORY), build_pgpass_content(source)
    coordinator = service_names.COORDINATOR_SERVICE
    if (
        presence.exists(state / coordinator / production.PASSWORD_FILE)
        and _read_password_file(state, coordinator) == content
    ):
        return False
    # The coordinator's file is replaced last, because a repetition finds the others by its old password.
    for service in sorted(list_password_users(root, settings), key=lambda name: name == coordinator):
        write_private_file(root, service, production.PASSWORD_FILE, content)
    return True


def _read_password_file(state: Path, service: str) -> bytes:
    """Return a service's password file. The service owns the directory, so symbolic links are not followed."""
    with open_directories.open_or_create_directory(state / service) as directory:
        return read_regular_file(Path(production.PASSWORD_FILE), directory)
