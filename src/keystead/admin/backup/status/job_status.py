"""The findings of the jobs' comparisons of their records with their directories."""

from collections.abc import Iterable, Iterator
from pathlib import Path

from keystead.admin.common.finding import Finding, Severity
from keystead.core.backup.job_directories import JobDirectory
from keystead.host.advice import format_command


def find_job_problems(directories: Iterable[JobDirectory], data: Path) -> Iterator[Finding]:
    """Yield what a job has found, and no operator has settled."""
    for directory in directories:
        settle = format_command("backup", "settle", directory.path, data=data)
        if later := directory.later_files:
            what = (
                f"{directory.path} has backups that the database has no record of, as after a revert to a snapshot. "
                f"They are kept, because they may have the only copy of a key (files: {len(later)}, up to {later[-1]})"
            )
            step = (
                "restore the last of them with --against, which lists the keys that only this host has "
                f"(docs/how-to/backup-files.md#if-the-check-fails), or give up their changes: {settle}"
            )
            yield Finding("job-files-unrecorded", Severity.PROBLEM, what, step)
        if directory.was_replaced:
            what = f"a job found none of its earlier backups in {directory.path}, so a share may not have been mounted"
            step = (
                f"check the mount, run the job again, and then run: {settle}; "
                "if you rotate disks or move the files away, add --rotated"
            )
            yield Finding("job-files-missing", Severity.PROBLEM, what, step)
