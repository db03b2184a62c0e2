"""Keeps a failed or interrupted command from changing the recovery keys or the target unnoticed.

The former settings are recorded before the first change, and stay until the operator has been told which key to keep.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.admin.backup.common.result_builder import ResultBuilder
from keystead.admin.common.finding import Finding, Severity
from keystead.backup.full import recovery_keys
from keystead.backup.state import continuous_files, state_files
from keystead.core.backup.notices import BackupChoices
from keystead.host.advice import format_command
from keystead.host.data_directory import find_shared_services_directory
from keystead.host.safe_paths import read_regular_file
from keystead.host.service_user import act_as_owner
from keystead.host.system import HostDisk
from keystead.output.result import Remark, Result

_RECORD_FILE: Final = recovery_keys.WRITER_DIRECTORY / "unfinished-change"
_CONFIRMING_COMMAND: Final = ("backup", "recipient", "add", "--recovery-key", "FILE")


class _Record(msgspec.Struct, frozen=True):
    former: BackupChoices
    """The settings that the operator knows of."""
    command: Sequence[str]


@contextmanager
def track_change(regions: Sequence[Path], command: Sequence[str], builder: ResultBuilder) -> Iterator[None]:
    """Run a change in the block, which calls ``finish_change`` if it succeeds. Otherwise say what has changed."""
    for region in regions:
        if find_unfinished_change(region) is None:
            _write_record(region, _Record(_read_choices(region), command))
        else:  # the earlier command stays the one to finish
            _write_record(region, _read_record(region))
    try:
        yield
    finally:
        for region in regions:
            if finding := find_unfinished_change(region):
                builder.add(Result(headlines=[Remark(finding.format_line())]))
            elif _read_record(region) is not None:
                _write_record(region, None)
                builder.add_remarks([Remark(f"the recovery keys and the backup target of {region} are unchanged")])


def finish_change(regions: Sequence[Path], given_key: str | None) -> None:
    """End the change, unless an earlier command has added a recovery key whose file the operator may have deleted."""
    for region in regions:
        present = _read_choices(region)
        inherited = list_former_recipients(find_shared_services_directory(region))
        known = {given_key, *inherited, *list_former_recipients(region)}
        confirmed = tuple(recipient for recipient in present.recipients if recipient in known)
        record = _Record(replace(present, recipients=confirmed), _CONFIRMING_COMMAND)
        _write_record(region, None if confirmed == present.recipients else record)


def list_former_recipients(data: Path) -> Sequence[str]:
    """Return the recipients from before an unfinished change, or else the present ones."""
    record = _read_record(data)
    return (_read_choices(data) if record is None else record.former).recipients


def find_unfinished_change(data: Path) -> Finding | None:
    """Return the problem of settings that no command has confirmed; raises OSError, OperatorError."""
    present = _read_choices(data)
    record = _read_record(data)
    if record is None:
        return None
    former = record.former
    added = [key for key in present.recipients if key not in former.recipients]
    changes = [f"added the recovery key {key}" for key in added]
    changes += [f"removed the recovery key {key}" for key in former.recipients if key not in present.recipients]
    if present.target != former.target:
        changes.append(f"set the target to {present.target}")
    if present.root_secrets != former.root_secrets:
        changes.append(f"{'included' if present.root_secrets else 'left out'} the root secrets")
    if not changes:
        return None
    step = f"keep all recovery keys, and finish it: {format_command(*record.command, data=data)}"
    if added and len(added) < len(present.recipients):  # the last recipient cannot be removed
        removal = format_command("backup", "recipient", "remove", *added, data=data)
        step += f"; if the added key is lost, run this instead: {removal}"
    what = f"an unfinished command has {', and '.join(changes)}"
    return Finding("backup-change-unfinished", Severity.PROBLEM, what, step)


def _read_choices(data: Path) -> BackupChoices:
    keys = recovery_keys.read_writer_keys(data / recovery_keys.KEYS_FILE)
    settings = continuous_files.read_state_file(data, state_files.SETTINGS_FILE, state_files.BackupSettings)
    return BackupChoices("" if settings is None else settings.target, keys.fingerprints, keys.root_secrets)


def _read_record(data: Path) -> _Record | None:
    try:
        return msgspec.json.decode(read_regular_file(data / _RECORD_FILE), type=_Record)
    except FileNotFoundError, msgspec.DecodeError:
        present = _read_choices(data)
        policy = continuous_files.read_policy(data)
    if policy is None or present.recipients in {(), policy.recipients}:
        return None
    # Version 0.9 kept no record, but wrote the policy last.
    return _Record(replace(present, recipients=policy.recipients), _CONFIRMING_COMMAND)


def _write_record(data: Path, record: _Record | None) -> None:
    with act_as_owner(data):
        disk = HostDisk(data / _RECORD_FILE.parent)
        if record is None:
            disk.unlink(_RECORD_FILE.name)
        else:
            disk.write(_RECORD_FILE.name, msgspec.json.encode(record))
