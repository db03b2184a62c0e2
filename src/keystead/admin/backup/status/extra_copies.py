"""Names the extra copies that the database has recorded. Only their own ``--keep`` or an operator deletes them."""

import os
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from keystead.admin.backup.common.time_limit import call_in_time
from keystead.core.backup import job_names
from keystead.core.backup.last_backups import BackupSecrets
from keystead.errors import PeerUnavailable, RepositoryError
from keystead.host.data_directory import locate_repository
from keystead.output.formatting import format_time
from keystead.persistence.engines.engine import run_on_database
from keystead.persistence.stores.drill_log import read_backups_by_directory

_MAX_NAMED_COPIES: Final = 20


def describe_extra_copies(data: Path) -> list[str]:
    """Return the lines that name the copies in each directory."""
    try:
        recorded = run_on_database(locate_repository(data), read_backups_by_directory)
    except RepositoryError as error:
        return [f"the extra copies are not known, because the database cannot be read: {error}"]
    return [
        line
        for directory, copies in sorted(recorded.items())
        for line in _describe_directory(Path(directory), copies, _list_names(directory))
    ]


def _list_names(directory: str) -> list[str]:
    with suppress(OSError, ValueError, PeerUnavailable):  # it is offline, or an earlier version has not recorded it
        return call_in_time(os.listdir, directory)
    return []


def _describe_directory(directory: Path, copies: Sequence[BackupSecrets], present: Collection[str]) -> Iterator[str]:
    """Name each file that the operator has named. A long series of the others is given by its first and last."""
    times = {copy.file: copy.taken for copy in copies}
    series = sorted(filter(job_names.parse_name, times))
    here = [name for name in series if name in present]
    for name in [*sorted(times.keys() - series), *here[:_MAX_NAMED_COPIES]]:
        doubt = "" if name in present else "; not found now, so it is offline, moved or deleted"
        yield f"{directory / name} (an extra copy of {format_time(times[name])}{doubt})"
    if newer := here[_MAX_NAMED_COPIES:]:
        yield f"and newer extra copies up to {directory / newer[-1]} (files: {len(newer)})"
    if absent := [name for name in series if name not in present]:
        names = f"{directory / absent[0]}" + f" to {absent[-1]}" * (len(absent) > 1)
        yield f"{names} (extra copies: {len(absent)}; not found now, so they are offline, moved or deleted)"
