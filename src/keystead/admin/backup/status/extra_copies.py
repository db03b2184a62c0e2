"""Names the extra copies that the database has recorded. Only their own ``--keep`` or an operator deletes them."""

from pathlib import Path
from typing import Final

from keystead.errors import RepositoryError
from keystead.host.data_directory import locate_repository
from keystead.persistence.engines.engine import run_on_database
from keystead.persistence.stores.drill_log import read_backups_of_all_jobs

_MAX_NAMED_COPIES: Final = 10


def describe_extra_copies(data: Path) -> list[str]:
    """Return a line for each of the oldest copies, whose names say when they were taken."""
    try:
        copies = run_on_database(locate_repository(data), read_backups_of_all_jobs)
    except RepositoryError as error:
        return [f"the extra copies are not known, because the database cannot be read: {error}"]
    names = sorted({copy.file for copy in copies})
    lines = [f"{name} (an extra copy, unless it was deleted)" for name in names[:_MAX_NAMED_COPIES]]
    if len(names) > _MAX_NAMED_COPIES:
        lines.append(f"and {len(names) - _MAX_NAMED_COPIES} newer extra copies, up to {names[-1]}")
    return lines
