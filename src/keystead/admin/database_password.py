"""``keystead host password``: installs the database's new password for the services of this host."""

import asyncio
import os
from pathlib import Path
from tempfile import TemporaryDirectory

from keystead.admin import production_host
from keystead.admin.placing import inside
from keystead.errors import ForbiddenError, NotFoundError, OperatorError, RepositoryUnavailable
from keystead.host import open_folders, production, roles
from keystead.host.data_directory import DataDirectory
from keystead.host.folders import read_regular
from keystead.host.system import HostDisk
from keystead.host.terminal import Exit, print_message, show_json
from keystead.identifiers import DomainId
from keystead.persistence.new_user import require_usable


def replace_password(root: Path, source: Path, *, as_json: bool) -> int:
    """Replace the old password in each service's directory, if the database accepts the new one.

    Services read the password for each new connection, so none has to restart. A service with its own database user
    keeps its password. Raises OperatorError.
    """
    state = inside(root, production.STATE)
    installation = DataDirectory(state).installation()
    if installation is None:
        raise NotFoundError(f"there is no host in {root}", "make one with keystead init")
    if installation.repository is None or not (state / roles.COORDINATOR / production.PASSWORD).exists():
        raise ForbiddenError("this host does not use a database password", "see docs/how-to/postgresql.md")
    former = _password_of(state, roles.COORDINATOR)
    changed = [path.parent.name for path in sorted(state.glob(f"*/{production.PASSWORD}"))]
    changed = [role for role in changed if _password_of(state, role) == former]
    with TemporaryDirectory() as folder:
        disk = HostDisk(Path(folder))
        disk.write(production.PASSWORD, production_host.password_file(source))
        url = production.with_password(production.without_password(installation.repository), Path(folder))
        try:
            asyncio.run(require_usable(url, DomainId(bytes.fromhex(installation.domain))))
        except RepositoryUnavailable as error:
            raise OperatorError(f"nothing was changed: {error}", "check the database, and repeat the command") from None
        # The coordinator comes last: a repeated command compares with its password to find the files that are left.
        for role in sorted(changed, key=lambda name: name == roles.COORDINATOR):
            disk.write(role, production_host.password_file(source))
            with open_folders.made(state / role) as target:
                owner = os.fstat(target)
                os.chown(Path(folder) / role, owner.st_uid, owner.st_gid)
                open_folders.move_into(target, Path(folder) / role, production.PASSWORD)
    if as_json:
        show_json({"roles": changed})
    print_message(f"{', '.join(changed)} use the new password from their next connection on; next: the other hosts")
    return Exit.DONE


def _password_of(state: Path, role: str) -> bytes:
    """Return a service's password file. The service owns the directory, so symbolic links are not followed."""
    with open_folders.made(state / role) as folder:
        return read_regular(Path(production.PASSWORD), folder)
