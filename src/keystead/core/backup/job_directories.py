"""Compares the directory of a job with the job's records (``spec/encrypted-backups.md``, section 11)."""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.core.backup.job_names import parse_name

SET_ASIDE_DIRECTORY: Final = "set-aside"
"""Inside the job's directory. Neither ``--keep`` nor a restore from the job's directory looks into it."""
_MAX_REMEMBERED_NAMES: Final = 100
_MAX_COPY_DURATION_MS: Final = 3_600_000
"""A job names its file after it has copied the data, but records the time at which it began."""


class JobDirectory(msgspec.Struct, frozen=True, omit_defaults=True):
    """What jobs have found in one directory. Only an operator ends a finding."""

    path: str
    announced_files: tuple[str, ...] = ()
    """Each name is added before the file is stored, so that the file of a killed job is known."""
    expected_files: tuple[str, ...] = ()
    """The files that the last job found or announced; empty after a settlement."""
    later_files: tuple[str, ...] = ()
    """A finding: the files that the database has forgotten. They may have the only copy of a key."""
    settled_files: tuple[str, ...] = ()
    """The later files whose changes an operator has given up."""
    was_replaced: bool = False
    """A finding: a job has found none of the recorded files, as below a share that is not mounted."""
    is_rotated: bool = False
    """Whether an operator has said that this is usual."""


class JobRecords(msgspec.Struct, frozen=True, kw_only=True):
    """What the database knows of the files of one data directory, wherever they were written."""

    recorded: AbstractSet[str] = frozenset()
    announced: AbstractSet[str] = frozenset()
    other_times: Sequence[int] = ()
    """When each encrypted backup was taken whose name is not recorded, such as one of version 0.9."""
    has_used_directory: bool = False
    """Whether any of the recorded files was written to the directory that is compared."""


def compare_with_directory(
    earlier: JobDirectory, present: Sequence[str], records: JobRecords, new_names: Sequence[str] = ()
) -> JobDirectory:
    """Return the record with any new finding, and with the files that the job stores next.

    ``present`` has the job's files, except for those that are already known to be later ones.
    """
    later = _select_later_files(present, records)
    # The last job's view comes first, because an empty mount point keeps the files of an earlier outage.
    expected = set(earlier.expected_files)
    if expected.isdisjoint(records.recorded):
        expected = {*records.recorded, *records.announced} if records.has_used_directory else set()
    # Later files show that this is the right directory, and that --keep has deleted the recorded ones.
    is_replaced = bool(expected) and expected.isdisjoint(present) and not later
    usual = sorted(set(present) - set(later))
    return replace(
        earlier,
        announced_files=(*earlier.announced_files, *new_names)[-_MAX_REMEMBERED_NAMES:],
        expected_files=(*usual, *new_names)[-_MAX_REMEMBERED_NAMES:],
        later_files=tuple(sorted({*earlier.later_files, *later})),
        was_replaced=(earlier.was_replaced or is_replaced) and not earlier.is_rotated,
    )


def settle_findings(earlier: JobDirectory, *, is_rotated: bool | None) -> JobDirectory:
    """Return the record without its findings. To say whether a directory is rotated gives up no later file."""
    settled = replace(earlier, expected_files=(), was_replaced=False)
    if is_rotated is not None:
        return replace(settled, is_rotated=is_rotated)
    return replace(settled, later_files=(), settled_files=(*earlier.settled_files, *earlier.later_files))


def _select_later_files(present: Sequence[str], records: JobRecords) -> list[str]:
    """Return the files after the last one in this directory that the database knows.

    The job's last record is not the limit, because it may be of another disk that was in use since the revert.
    """
    known = {name for name in present if name in records.recorded or name in records.announced}
    last_record = max(records.recorded, default=None)
    # A version that records names records all of them, so a time explains no file after the last record.
    unrecorded = [name for name in present if name not in known and (last_record is None or name < last_record)]
    known.update(_select_files_taken_at(unrecorded, records.other_times))
    last_known = max(known, default="")
    records_begin = min(_parse_times(records.recorded).values(), default=max(records.other_times, default=0))
    return [name for name, time in _parse_times(present).items() if name > last_known and time > records_begin]


def _select_files_taken_at(names: Sequence[str], times: Sequence[int]) -> Iterator[str]:
    """Yield the files whose names fit these times. Each time accounts for one file."""
    unused = deque(sorted(times))
    for name, named_at in _parse_times(names).items():
        while unused and unused[0] < named_at - _MAX_COPY_DURATION_MS:
            unused.popleft()
        if unused and unused[0] < named_at + 1000:
            unused.popleft()
            yield name


def _parse_times(names: Iterable[str]) -> dict[str, int]:
    return {name: parsed.time for name in sorted(names) if (parsed := parse_name(name))}
