"""Compares the trails of each writer after they were read, and names the gaps that people accept."""

import re
from collections import defaultdict
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Final

from keystead.admin.audit.stored_trail import StoredTrail
from keystead.core.audit.breaks import Gap
from keystead.core.audit.coverage import compute_coverage
from keystead.errors import UsageError

_GAP_PATTERN: Final = re.compile(r"(.+):(?:all|([1-9][0-9]{0,15})(?:-([1-9][0-9]{0,15}))?)")


def parse_gap(text: str) -> Gap:
    """Parse a value of ``--accept-break``; raises UsageError."""
    if match := _GAP_PATTERN.fullmatch(text):
        gap = Gap(match[1], int(match[2] or 0), int(match[3] or match[2] or 0))
        if gap.first <= gap.last:
            return gap
    raise UsageError(f"{text!r} does not name a break", "copy the name from the report, such as TRAIL:7 or TRAIL:7-9")


def format_gap(gap: Gap) -> str:
    """Return the text that ``parse_gap`` reads."""
    return f"{gap.place}:{gap.first}-{gap.last}" if gap.first < gap.last else f"{gap.place}:{gap.first or 'all'}"


def normalize_archive_name(archive: str) -> str:
    """Return the name under which the acknowledged gaps of an archive are stored."""
    return archive.rstrip("/") if "://" in archive else str(Path(archive).resolve())


def list_acknowledged_gaps(trails: Sequence[StoredTrail], archive: str) -> set[Gap]:
    """Return the gaps of this archive that were acknowledged on this host."""
    name = normalize_archive_name(archive)
    return {gap for trail in trails for gap in trail.acknowledged.archives.get(name, ())}


def judge_trails(trails: Sequence[StoredTrail], archive: str, accepted: Collection[Gap]) -> None:
    """Give each trail the verdicts on its gaps; raises OperatorError."""
    accepted = {*accepted, *list_acknowledged_gaps(trails, archive)}
    by_writer: dict[bytes, list[StoredTrail]] = defaultdict(list)
    for trail in sorted(trails, key=StoredTrail.rank_by_age):
        by_writer[trail.writer or trail.name.encode()].append(trail)
    for own in by_writer.values():
        facts = [trail.collect_facts(own[:index], has_archive=bool(archive)) for index, trail in enumerate(own)]
        verdicts = sorted(set(compute_coverage(facts, accepted)))
        for trail in own:
            trail.verdicts = [verdict for verdict in verdicts if verdict.trail == trail.name]
