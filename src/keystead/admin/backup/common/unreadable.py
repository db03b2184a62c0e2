"""Finds the files of a target that a restore could not read, and that may be newer than its result."""

from collections.abc import Iterator, Mapping

from keystead.admin.backup.common.survey import Stream, Survey
from keystead.backup.state import full_files
from keystead.backup.target.targets import format_segment_name
from keystead.core.backup import job_names


def find_missing_end(survey: Survey, stream: Stream, uploaded: int = 0) -> Iterator[str]:
    """Yield the signs that a host wrote more than its stream returns. It is known to have ``uploaded`` that segment."""
    if stream.directory is None:
        return
    reached = 0 if stream.last_segment is None else stream.last_segment.link.number
    expected = max(stream.last_number, uploaded, 1)
    if reached < expected:
        yield f"the newest changes are gone: {stream.id}/{format_segment_name(expected)} is missing, damaged or forged"
    # A full backup can have changes that no segment before it has.
    last_read = max(stream.newest.name, full_files.format_backup_name(reached, 0))
    # A stream's directory may have been given by itself.
    parent = "" if stream.is_at_top else f"{stream.id}/"
    for path, reason in survey.rejected.items():
        if path.startswith(f"{parent}{full_files.NAME_PREFIX}") and path > f"{parent}{last_read}":
            yield f"{path} may have later changes: {reason}"


def find_closed_directories(
    survey: Survey, stream: Stream, included: Mapping[str, int], *, is_chosen: bool
) -> dict[str, str]:
    """Return a message for each directory that does not open, unless it is a predecessor or of another domain.

    An operator who has chosen the stream has ruled out those that show no connection to it. The result is known to
    have the content of the segments up to those in ``included``.
    """
    recorded = merge_predecessors(survey.streams)
    messages = {}
    for name, directory in survey.closed.items():
        known = max(recorded.get(name, -1), included.get(name, -1))
        is_accounted_for = directory.last_number is not None and directory.last_number <= known
        is_foreign = directory.belongs_to_other_domain(stream.newest.domain)
        is_successor = directory.predecessors.get(stream.id, -1) >= stream.last_number
        if is_accounted_for or is_foreign:
            continue
        if is_successor or name in stream.newest.predecessors:
            messages[name] = f"{name} {directory.reason}, and its host went on later"
        elif not is_chosen:
            messages[name] = (
                f"{name} {directory.reason}, and may belong to a later host. "
                f"If it is obsolete or belongs to another installation, add --backup {stream.path}"
            )
    return messages


def find_later_job_files(unusable: Mapping[str, str], stream: Stream, name: str) -> Iterator[str]:
    """Yield a message for each unusable backup of a job that was taken after the restored one, which has this name."""
    if stream.newest.start is not None:
        name = job_names.format_name(stream.end_time)
    for path, reason in unusable.items():
        if "/" in path or job_names.is_of_other_domain(path, stream.newest.domain):
            continue
        may_be_of_job = job_names.parse_name(path) is not None or stream.newest.start is None
        if may_be_of_job and path > name:
            yield f"{path} may have later changes: {reason}"


def merge_predecessors(streams: list[Stream]) -> dict[str, int]:
    """Return the last segment of each predecessor that one of these hosts has recorded."""
    return dict(sorted(item for stream in streams for item in stream.newest.predecessors.items()))


def find_signs_of_replaced_key(survey: Survey, domain: str) -> Iterator[str]:
    """Yield the signs that the recovery key opens earlier backups of a domain, but not the newest."""
    streams = [stream for stream in survey.streams if stream.newest.domain == domain]
    for stream in streams:
        closed = find_closed_directories(survey, stream, {}, is_chosen=True)
        yield from (message for name, message in closed.items() if name not in stream.newest.predecessors)
    if last := max(streams, key=lambda stream: stream.end_time, default=None):
        yield from find_later_job_files(survey.rejected, last, last.newest.name)
