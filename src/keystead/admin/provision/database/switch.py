"""Switches a production host from its SQLite file to PostgreSQL, with one durable write.

That write puts the database's URL into ``installation.toml``. Each service has a configuration file of its own, so the
new files are staged beforehand, and every service starts through a *gate*: a script that waits while the keys are
copied, and installs the staged files if the switch has happened. Whenever the command is killed or the power fails,
all services therefore come back on the same database.
"""

import asyncio
import shlex
import shutil
import sqlite3
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Final

from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.errors import ForbiddenError
from keystead.host import open_directories, safe_paths
from keystead.host.config import applied, confidential, production, toml_io
from keystead.host.data_directory import INSTALLATION_FILE, Installation
from keystead.host.system import HostDisk, fsync_directory
from keystead.persistence.domain.domain_tokens import DATABASE_HAS_DOMAIN_SQL
from keystead.persistence.engines import copying, sqlite
from keystead.persistence.stores import shared_store
from keystead.primitives import presence

_STAGED_DIRECTORY: Final = production.CONFIGURATION_DIRECTORY / "growing"
_GATE_FILE: Final = "gate"
_GATE_SCRIPT: Final = """\
grep -q '^repository = ' {record} || exit 0
# Another unit's start must not take a half replaced file for an edit.
exec 9<{applied}
flock 9
for file in {staged}/*.toml; do
    [ -e "$file" ] || continue
    cp -p "$file" {staged}/copy
    sync {staged}/copy
    mv {staged}/copy {applied}/"${{file##*/}}"
    mv "$file" {configuration}
done
if [ -e {staged}/{applied_record} ]; then mv {staged}/{applied_record} {applied}; fi
"""


class DatabaseSwitch:
    """The switch of the host under a root directory."""

    def __init__(self, root: Path) -> None:
        self._staged = prepend_root_directory(root, _STAGED_DIRECTORY)
        self._record = prepend_root_directory(root, production.STATE_DIRECTORY / INSTALLATION_FILE)
        self._source = prepend_root_directory(root, production.SQLITE_FILE)

    @property
    def gate_command(self) -> tuple[str, ...]:
        """The command that root must run before a service starts."""
        return ("flock", str(self._staged), "/bin/sh", "-e", str(self._staged / _GATE_FILE))

    def require_old_database(self) -> None:
        """Raise ForbiddenError or RepositoryUnavailable unless the SQLite file has a repository."""
        safe_paths.require_trusted_link(self._source)
        advice = "restore a backup: see docs/how-to/restore.md"
        if not presence.exists(self._source):
            raise ForbiddenError(f"{self._source} is missing", advice)
        with sqlite.open_read_only(self._source) as connection:
            ((has_domain,),) = connection.execute(DATABASE_HAS_DOMAIN_SQL)
        if not has_domain:
            raise ForbiddenError(f"{self._source} is empty", advice)

    def stage(self, files: Mapping[str, bytes]) -> None:
        """Store the gate, and the generated files and the record of applied settings for the time after the switch."""
        disk = HostDisk(self._staged, public=True)
        for name, content in files.items():
            confidential.write_service_file(self._staged, name, content)
        script = _GATE_SCRIPT.format(
            record=shlex.quote(str(self._record)),
            staged=shlex.quote(str(self._staged)),
            applied=shlex.quote(str(self._staged.parent / applied.APPLIED_DIRECTORY)),
            applied_record=applied.RECORD_FILE,
            configuration=shlex.quote(str(self._staged.parent)),
        )
        disk.write(_GATE_FILE, script.encode())

    @contextmanager
    def close_gate(self) -> Iterator[None]:
        """Keep services from starting until the block or this process ends."""
        disk = HostDisk(self._staged)
        disk.lock(wait=True)
        try:
            yield
        finally:
            disk.unlock()

    def copy_and_switch(self, url: str, switched: Installation) -> int:
        """Copy the keys to an empty database, store the record ``switched``, and return the number of keys.

        The services must be waiting at the gate. Raises OperatorError, RepositoryUnavailable.
        """
        try:
            with closing(sqlite.connect_to_write(self._source)) as old:
                # A host that was restored from a shared database has these rows, but has since changed only its files.
                stores = (shared_store.IDENTITY_STORE_NAME, shared_store.KEY_STORE_REGISTRY_NAME)
                old.execute("DELETE FROM registers WHERE name IN (?, ?)", stores)
                # Operators' commands pass no gate. This lock keeps them out, and afterwards they find no table.
                old.execute("BEGIN IMMEDIATE")
                for table in copying.TABLES_IN_COPY_ORDER:
                    old.execute(f"ALTER TABLE {table} RENAME TO moved_{table}")
                keys = asyncio.run(copying.move_to_postgresql(self._source, url))
                HostDisk(self._record.parent, public=True).write(self._record.name, toml_io.dump(switched).encode())
                old.execute("COMMIT")
        except sqlite3.Error as error:
            raise sqlite.to_unavailable_error(error) from None
        return keys

    def install_staged_files(self) -> None:
        """Durably do after the switch what the gate does."""
        directory = self._staged.parent / applied.APPLIED_DIRECTORY
        copies = HostDisk(directory, public=True)
        with self.close_gate(), ExitStack() as locks:
            copies.lock(wait=True)
            locks.callback(copies.unlock)
            for path in presence.glob(self._staged, "*.toml"):
                confidential.write_service_file(directory, path.name, path.read_bytes())
                path.rename(self._staged.parent / path.name)
            for path in presence.glob(self._staged, applied.RECORD_FILE):
                copies.write(path.name, path.read_bytes())
                path.unlink()
            fsync_directory(self._staged.parent)

    def remove_gate(self) -> None:
        """Remove the gate and any staged files. No unit may use the gate anymore."""
        if presence.exists(self._staged):
            shutil.rmtree(self._staged)

    def remove_old_database(self) -> None:
        """Remove the SQLite file, in which deleted keys would otherwise live on."""
        with open_directories.open_directory(self._source.parent) as directory:
            open_directories.remove_files(directory, [self._source.name + suffix for suffix in ("", "-wal", "-shm")])
