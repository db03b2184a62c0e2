"""Warns if a restore or a drill may not fit into memory. An estimate never stops one."""

from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from keystead.errors import RepositoryUnavailable
from keystead.host.advice import format_remote_command
from keystead.host.memory import read_free_bytes
from keystead.output.result import Dialog
from keystead.persistence.engines import sqlite

_MIB: Final = 1024 * 1024
_BASE_BYTES: Final = 80 * _MIB


class Job(NamedTuple):
    """Work that keeps a summary of every key. ``docs/explanation/scale.md`` has the measurements."""

    name: str
    bytes_per_key: int
    advice: str
    max_keys: int | None = None
    """A limit that no amount of memory raises."""


_LARGER_COMPUTER: Final = "repeat it on a computer, or in a container, that has that much"
_DRILL_WITHOUT_HOST: Final = format_remote_command("backup", "drill", "--from", "TARGET", "--recovery-key", "FILE")
RESTORE: Final = Job("the restore", 2900, _LARGER_COMPUTER)
RESTORE_AGAINST: Final = Job("the restore", 4500, f"{_LARGER_COMPUTER}; without --against, it needs a third less")
DRILL_FROM_TARGET: Final = Job("the drill", RESTORE.bytes_per_key, _LARGER_COMPUTER)
DRILL: Final = Job(
    "the drill",
    RESTORE_AGAINST.bytes_per_key,
    f"drill on another computer, which needs a third less: {_DRILL_WITHOUT_HOST}",
)
DRILL_WITH_CLUSTER: Final = Job("the drill", DRILL.bytes_per_key, _LARGER_COMPUTER)
DRILL_IN_POD: Final = Job(
    "the drill's part in the coordinator's pod",
    1600,
    f"drill without --namespace, and so without comparing with the cluster: {_DRILL_WITHOUT_HOST}",
    max_keys=1_200_000,  # their summary is one message to the operator's computer
)


class MemoryCheck:
    """The estimate for one command, which keeps the keys of all regions at once. It warns at most once."""

    def __init__(self, job: Job, dialog: Dialog) -> None:
        self._job = job
        self._dialog = dialog
        self._free_bytes = read_free_bytes()  # now, because the job's own memory does not count against it
        self._keys_by_domain: dict[str, int] = {}
        self._has_warned = False

    def add_database(self, domain: str, database: Path) -> None:
        """Count the keys of a database that is about to be read, and warn if they may be too many."""
        with suppress(RepositoryUnavailable), sqlite.open_read_only(database) as connection:  # its reader says why
            (count,) = connection.execute("SELECT count(*) FROM keys").fetchone()
            self._keys_by_domain[domain] = max(count, self._keys_by_domain.get(domain, 0))
        problem = describe_shortage(self._job, sum(self._keys_by_domain.values()), self._free_bytes)
        if problem and not self._has_warned:
            self._has_warned = True
            self._dialog.report_progress(f"warning: {problem}", f"it goes on; if it fails, {self._job.advice}")


def describe_shortage(job: Job, key_count: int, free_bytes: int) -> str:
    """Say why a job may not fit; empty if it probably does."""
    needed_bytes = _BASE_BYTES + key_count * job.bytes_per_key
    if job.max_keys is not None and key_count > job.max_keys:
        return f"{job.name} may fail with more than {job.max_keys:,} keys, and there are {key_count:,}"
    if needed_bytes <= free_bytes:
        return ""
    return (
        f"{job.name} may need {needed_bytes // _MIB:,} MiB of memory for {key_count:,} keys, "
        f"but only {free_bytes // _MIB:,} MiB are available"
    )
