"""``keystead repository move``: moves the key repository from SQLite to PostgreSQL."""

import asyncio
import os
from pathlib import Path

from msgspec.structs import replace

from keystead.admin.database_options import check_database_url, require_verified_server
from keystead.errors import ForbiddenError, OperatorError, RepositoryUnavailable
from keystead.host.advice import build_missing_installation_error, format_command
from keystead.host.data_directory import SQLITE_FILE, DataDirectory
from keystead.host.endpoint import is_production_directory
from keystead.identifiers import DomainId
from keystead.output.result import Remark, Result
from keystead.persistence.engines import copying, engine, preflight, sqlite
from keystead.primitives import presence


def move_repository(url: str, data: Path) -> Result:
    """Copy all keys to an empty PostgreSQL database, and switch to it; raises OperatorError.

    The switch is the last step, so Keystead keeps using the SQLite file if the move is interrupted.
    If the keys are in that database already, only the URL's user and parameters change.
    """
    check_database_url(url)
    require_verified_server(url)
    directory = DataDirectory(data.resolve())
    installation = directory.read_installation() if presence.is_dir(directory.path) else None
    if installation is None:
        raise build_missing_installation_error(data)
    database = engine.format_display_name(url)
    if url == installation.repository:
        return Result(
            report={"keys": 0, "repository": url}, changed=False, lines=[f"the keys are already in {database}"]
        )
    if installation.repository is not None and database != engine.format_display_name(installation.repository):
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
    source = directory.path / SQLITE_FILE
    try:
        if installation.repository is None:
            sqlite.upgrade(source)
            keys = asyncio.run(copying.move_to_postgresql(source, url))
            outcome = f"the new database: take a backup, then delete {source} and {source.name}-*"
        else:
            asyncio.run(preflight.require_usable_database(url, DomainId(bytes.fromhex(installation.domain))))
            keys = 0
            outcome = "the new URL of the same database"
        directory.replace_installation_record(replace(installation, repository=url))
    except RepositoryUnavailable as error:
        raise OperatorError(
            f"the keys were not moved: {error}", "check both databases, and repeat the command"
        ) from None
    finally:
        os.close(lock)
    return Result(
        report={"keys": keys, "repository": url},
        changed=True,
        lines=[f"moved {keys} keys to {database}"],
        remarks=[Remark(f"keystead up now uses {outcome}")],
    )
