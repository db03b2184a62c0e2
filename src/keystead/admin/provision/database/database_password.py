"""``keystead host password``: installs the database's new password for the services of this host."""

import asyncio
import os
from pathlib import Path
from tempfile import TemporaryDirectory

from keystead.admin.database_options import build_pgpass_content
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.errors import ForbiddenError, NotFoundError, OperatorError, RepositoryUnavailable
from keystead.host import open_directories, service_names
from keystead.host.config import production
from keystead.host.data_directory import DataDirectory
from keystead.host.safe_paths import read_regular_file
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus, print_json, print_message
from keystead.identifiers import DomainId
from keystead.persistence.engines.preflight import require_usable_database
from keystead.primitives import presence


def replace_password(root: Path, source: Path, *, as_json: bool) -> int:
    """Replace the old password in each service's directory, if the database accepts the new one.

    Services read the password for each new connection, so none has to restart. A service with its own database user
    keeps its password. Raises OperatorError.
    """
    state = prepend_root_directory(root, production.STATE_DIRECTORY)
    installation = DataDirectory(state).read_installation()
    if installation is None:
        raise NotFoundError(
            f"there is no production installation of Keystead under {root}", "create one with 'keystead init'"
        )
    if installation.repository is None or not presence.exists(
        state / service_names.COORDINATOR_SERVICE / production.PASSWORD_FILE
    ):
        raise ForbiddenError("this host does not use a database password", "see docs/how-to/postgresql.md")
    old_password = _read_password_file(state, service_names.COORDINATOR_SERVICE)
    changed = [path.parent.name for path in sorted(presence.glob(state, f"*/{production.PASSWORD_FILE}"))]
    changed = [service for service in changed if _read_password_file(state, service) == old_password]
    with TemporaryDirectory() as directory:
        disk = HostDisk(Path(directory))
        disk.write(production.PASSWORD_FILE, build_pgpass_content(source))
        url = production.add_credentials_to_url(
            production.strip_credentials_from_url(installation.repository), Path(directory)
        )
        try:
            asyncio.run(require_usable_database(url, DomainId(bytes.fromhex(installation.domain))))
        except RepositoryUnavailable as error:
            raise OperatorError(
                f"nothing was changed: {error}",
                "check that the database is reachable and accepts the new password, and repeat the command",
            ) from None
        # The coordinator's file is replaced last, because a repeated command reads the old password from it to find the
        # files that are not updated yet.
        for service in sorted(changed, key=lambda name: name == service_names.COORDINATOR_SERVICE):
            disk.write(service, build_pgpass_content(source))
            with open_directories.open_or_create_directory(state / service) as target:
                owner = os.fstat(target)
                os.chown(Path(directory) / service, owner.st_uid, owner.st_gid)
                open_directories.move_file_into_directory(target, Path(directory) / service, production.PASSWORD_FILE)
    if as_json:
        print_json({"roles": changed})
    if _read_password_file(state, service_names.COORDINATOR_SERVICE) == old_password:
        print_message(f"nothing was changed: {source} has the password that {', '.join(changed)} already use")
    else:
        print_message(f"{', '.join(changed)} use the new password from their next connection on; next: the other hosts")
    return ExitStatus.DONE


def _read_password_file(state: Path, service: str) -> bytes:
    """Return a service's password file. The service owns the directory, so symbolic links are not followed."""
    with open_directories.open_or_create_directory(state / service) as directory:
        return read_regular_file(Path(production.PASSWORD_FILE), directory)
