"""``keystead repository move``: moves the key repository from SQLite to PostgreSQL."""

import asyncio
import os
from pathlib import Path

from msgspec.structs import replace

from keystead.admin.database_options import check_database_url
from keystead.errors import ForbiddenError, NotFoundError, OperatorError, RepositoryUnavailable
from keystead.host.advice import format_command
from keystead.host.data_directory import SQLITE_FILE, DataDirectory
from keystead.host.endpoint import is_production_directory
from keystead.host.terminal import ExitStatus, print_json, print_lines, print_message
from keystead.persistence.engines import copying, engine, sqlite


def move_repository(url: str, data: Path, *, as_json: bool) -> int:
    """Copy all keys to an empty PostgreSQL database, and switch to it; raises OperatorError.

    The switch is the last step, so Keystead keeps using the SQLite file if the move is interrupted.
    """
    check_database_url(url)
    directory = DataDirectory(data.resolve())
    installation = directory.read_installation() if directory.path.is_dir() else None
    if installation is None:
        raise NotFoundError(f"there is no Keystead installation in {data}", "specify the data directory with --data")
    if installation.repository is not None:
        raise ForbiddenError(
            f"the keys are already in {engine.format_display_name(installation.repository)}",
            f"see {format_command('status')}",
        )
    # Separately configured services would keep writing to the SQLite file, and those writes would never be moved.
    if is_production_directory(directory.path):
        raise ForbiddenError(
            f"{data} is a production host, where each service configures its own database",
            "move its keys with keystead host grow: see docs/how-to/systemd.md#postgresql",
        )
    lock = directory.lock()
    try:
        source = directory.path / SQLITE_FILE
        sqlite.upgrade(source)
        keys = asyncio.run(copying.move_to_postgresql(source, url))
        directory.replace_installation_record(replace(installation, repository=url))
    except RepositoryUnavailable as error:
        raise OperatorError(
            f"the keys were not moved: {error}", "check both databases, and repeat the command"
        ) from None
    finally:
        os.close(lock)
    if as_json:
        print_json({"keys": keys, "repository": url})
    else:
        print_lines(f"moved {keys} keys to {engine.format_display_name(url)}")
    print_message(f"keystead up now uses the new database: take a backup, then delete {source} and {source.name}-*")
    return ExitStatus.DONE
