"""Says what a stored backup lacks besides keys: the host's settings, or the volume of a pod."""

from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.backup.common.proof import ProofResult
from keystead.backup.settings.reading import explain_unreadable_settings
from keystead.backup.state.continuous_files import read_catalog, read_state_file
from keystead.host.advice import format_command
from keystead.host.exit_status import ExitStatus
from keystead.output.result import Remark, Result

CONTENTS_FILE: Final = "full-backups.contents"


class Contents(msgspec.Struct, frozen=True):
    """The facts that make a backup of pods outdated, besides those that the coordinator knows."""

    objects_digest: bytes = b""
    lacking: dict[str, ProofResult] = {}
    """Why the backup has no part of a service."""


def read_last_contents(data: Path) -> dict[str, Contents]:
    """Return the contents of the last backup that reached the target, by its ID; raises OSError."""
    catalog = read_catalog(data)
    recorded = read_state_file(data, CONTENTS_FILE, dict[str, Contents]) or {}
    entries = () if catalog is None else catalog.entries[-1:]
    return {entry.id: recorded.get(entry.id, Contents()) for entry in entries}


def describe_lacking_parts(data: Path) -> str:
    """Return the pods that the last backup lacks, with the next step; empty if there are none. Raises OSError."""
    lacking = [item for contents in read_last_contents(data).values() for item in contents.lacking.items()]
    if not lacking:
        return ""
    reasons = ", ".join(f"{service} ({result.problem})" for service, result in lacking)
    return f"the last backup lacks {reasons}. If that pod is ready, run {format_command('backup', 'setup')}"


def describe_omissions(data: Path) -> Result:
    """Return a verdict with exit status 6 if the last automatic backup is incomplete; raises OSError."""
    if problem := describe_lacking_parts(data):
        return Result(headlines=[Remark(problem)], status=ExitStatus.WAITING)
    return describe_missing_settings(data)


def describe_missing_settings(data: Path) -> Result:
    """Return a verdict with exit status 6 if this host's backups lack its settings."""
    if reason := explain_unreadable_settings(data):
        problem = f"the backup is stored, but lacks the settings and certificates of the host: {reason}"
        return Result(headlines=[Remark(problem, ["correct that, and take another"])], status=ExitStatus.WAITING)
    return Result()
