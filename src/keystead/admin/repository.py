"""``keystead repository move``: moves the key repository from SQLite to PostgreSQL."""

import asyncio
import os
from pathlib import Path

from msgspec.structs import replace

from keystead.admin.up import check_database
from keystead.errors import ForbiddenError, NotFoundError, OperatorError, RepositoryUnavailable
from keystead.host.data_directory import REPOSITORY, DataDirectory
from keystead.host.endpoint import has_own_roles
from keystead.host.terminal import Exit, print_message, show, show_json
from keystead.persistence import copying, engine, sqlite


def move_repository(url: str, data: Path, *, as_json: bool) -> int:
    """Copy all keys to an empty PostgreSQL database, and switch to it; raises OperatorError.

    The installation record is updated last, so an interrupted move changes nothing.
    """
    check_database(url)
    directory = DataDirectory(data.resolve())
    installation = directory.installation() if directory.path.is_dir() else None
    if installation is None:
        raise NotFoundError(f"no service was started on {data}", "specify the data directory with --data")
    if installation.repository is not None:
        raise ForbiddenError(
            f"the keys are already in {engine.display_name(installation.repository)}", "see keystead status"
        )
    # Separately configured services would keep writing to the SQLite file, and those writes would never be moved.
    if has_own_roles(directory.path):
        raise ForbiddenError(
            f"each service of {data} has the database in its own configuration file",
            "see docs/how-to/systemd.md, section PostgreSQL",
        )
    lock = directory.lock()
    try:
        source = directory.path / REPOSITORY
        sqlite.upgrade(source)
        keys = asyncio.run(copying.move_to_postgresql(source, url))
        directory.replace_installation(replace(installation, repository=url))
    except RepositoryUnavailable as error:
        raise OperatorError(
            f"the keys were not moved: {error}", "check both databases, and repeat the command"
        ) from None
    finally:
        os.close(lock)
    if as_json:
        show_json({"keys": keys, "repository": url})
    else:
        show(f"moved {keys} keys to {engine.display_name(url)}")
    print_message(f"keystead up now uses the new database: take a backup, then delete {source} and {source.name}-*")
    return Exit.DONE
