"""Keeps a failed or interrupted command from changing the recovery keys or the target unnoticed.

The record of the keys has the former settings from before the first change until the operator knows which key to keep.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from keystead.admin.backup.common.result_builder import ResultBuilder
from keystead.admin.common.finding import Finding, Severity
from keystead.backup.full import recovery_keys
from keystead.backup.full.recovery_keys import UnfinishedChange
from keystead.backup.state import continuous_files, state_files
from keystead.core.backup.notices import BackupChoices
from keystead.host.advice import format_command
from keystead.host.data_directory import find_shared_services_directory
from keystead.output.result import Remark, Result

_CONFIRMING_COMMAND: Final = ("backup", "recipient", "add", "--recovery-key", "FILE")


@contextmanager
def track_change(regions: Sequence[Path], command: Sequence[str], builder: ResultBuilder) -> Iterator[None]:
    """Run a change in the block, which calls ``finish_change`` if it succeeds. Otherwise say what has changed."""
    for region in regions:
        if find_unfinished_change(region) is None:  # an earlier command stays the one to finish
            _mark(region, UnfinishedChange(_read_choices(region), command))
    try:
        yield
    finally:
        for region in regions:
            if finding := find_unfinished_change(region):
                builder.add(Result(headlines=[Remark(finding.format_line())]))
            elif recovery_keys.read_record(region).unfinished is not None:
                _mark(region, None)
                builder.add_remarks([Remark(f"the recovery keys and the backup target of {region} are unchanged")])


def finish_change(regions: Sequence[Path], given_key: str) -> None:
    """End the change, unless an earlier command has added a recovery key whose file the operator may have deleted."""
    for region in regions:
        present = _read_choices(region)
        inherited = list_former_recipients(find_shared_services_directory(region))
        known = {given_key, *inherited, *list_former_recipients(region)}
        confirmed = tuple(recipient for recipient in present.recipients if recipient in known)
        remainder = UnfinishedChange(replace(present, recipients=confirmed), _CONFIRMING_COMMAND)
        _mark(region, None if confirmed == present.recipients else remainder)


def list_former_recipients(data: Path) -> Sequence[str]:
    """Return the recipients from before an unfinished change, or else the present ones."""
    record = recovery_keys.read_record(data)
    return record.fingerprints if record.unfinished is None else record.unfinished.former.recipients


def find_unfinished_change(data: Path) -> Finding | None:
    """Return the problem of settings that no command has confirmed; raises OSError, OperatorError."""
    unfinished = recovery_keys.read_record(data).unfinished
    if unfinished is None:
        return None
    former, present = unfinished.former, _read_choices(data)
    added = [key for key in present.recipients if key not in former.recipients]
    changes = [f"added the recovery key {key}" for key in added]
    changes += [f"removed the recovery key {key}" for key in former.recipients if key not in present.recipients]
    if present.target != former.target:
        changes.append(f"set the target to {present.target}")
    if present.root_secrets != former.root_secrets:
        changes.append(f"{'included' if present.root_secrets else 'left out'} the root secrets")
    if not changes:
        return None
    step = f"keep all recovery keys, and finish it: {format_command(*unfinished.command, data=data)}"
    if added and len(added) < len(present.recipients):  # the last recipient cannot be removed
        removal = format_command("backup", "recipient", "remove", *added, data=data)
        step += f"; if the added key is lost, run this instead: {removal}"
    what = f"an unfinished command has {', and '.join(changes)}"
    return Finding("backup-change-unfinished", Severity.PROBLEM, what, step)


def _read_choices(data: Path) -> BackupChoices:
    keys = recovery_keys.read_record(data)
    settings = continuous_files.read_state_file(data, state_files.SETTINGS_FILE, state_files.BackupSettings)
    return BackupChoices("" if settings is None else settings.target, keys.fingerprints, keys.root_secrets)


def _mark(data: Path, unfinished: UnfinishedChange | None) -> None:
    recovery_keys.write_writer_keys(data, replace(recovery_keys.read_record(data), unfinished=unfinished))
