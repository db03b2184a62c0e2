"""``keystead backup keygen``: writes the file with which ``backup --to`` encrypts for a recovery key."""

import os
from contextlib import suppress
from pathlib import Path

import msgspec

from keystead.admin.backup.settings import key_evidence
from keystead.admin.backup.settings.key_changes import KeyChange
from keystead.backup.full import recovery_keys
from keystead.backup.full.create import require_installation
from keystead.core.backup.recipients import Evidence
from keystead.errors import ForbiddenError, OperatorError
from keystead.host.config.production import STATE_DIRECTORY
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY
from keystead.output.result import Dialog, Remark, Result
from keystead.primitives import presence


def write_keys_file(
    recovery_files: list[Path], output: Path, dialog: Dialog, *, is_new_key_wanted: bool = False
) -> Result:
    """Write the file with which extra copies are encrypted for these recovery keys; raises OperatorError."""
    changes = [KeyChange.for_setup(file, is_new_key_wanted=is_new_key_wanted) for file in dict.fromkeys(recovery_files)]
    given = tuple(dict.fromkeys(change.request.given for change in changes))
    report = {"written": str(output), "recipients": given}
    if set(_read_fingerprints(output)) == set(given):
        return Result(report=report, changed=False, headlines=[Remark(f"{output} already has these recovery keys")])
    if os.path.lexists(output) or output.resolve() in {file.resolve() for file in recovery_files}:
        raise ForbiddenError(f"{output} is already in use", "choose another file with --output")
    keys, evidence = recovery_keys.WriterKeys(), _collect_evidence_on_this_host()
    for replaced in evidence.replaced.intersection(given):  # no copy would be written for it
        raise ForbiddenError(
            f"nothing was written, because this host has replaced the recovery key {replaced}",
            "give --recovery-key the current key, or a new file and --new-recovery-key",
        )
    for change in [change.approve(keys, evidence, dialog) for change in changes]:
        keys = change.remember_file(change.apply(keys, evidence))
        dialog.report_progress(
            f"move {change.file} off the hosts that run Keystead, and keep two copies apart from the backups",
            "no backup can be restored without it. It opens everything in the backups, without a quorum",
        )
    recovery_keys.write_secret_file(output, msgspec.json.encode(keys))
    verdict = Remark(f"written: {output}, for keystead backup --encrypt-with. It opens no backup, but can forge one")
    return Result(report=report, changed=True, headlines=[verdict])


def _read_fingerprints(file: Path) -> tuple[str, ...]:
    with suppress(OSError, OperatorError):  # it is some other file
        return recovery_keys.read_writer_keys(file).fingerprints if presence.is_file(file) else ()
    return ()


def _collect_evidence_on_this_host() -> Evidence:
    found, replaced = [], set()
    for data in (STATE_DIRECTORY, Path(os.environ.get("KEYSTEAD_DATA") or DEFAULT_DATA_DIRECTORY)):
        with suppress(OSError, OperatorError):  # the command needs no access to an installation
            require_installation(data)
            found.append(key_evidence.collect_evidence(data))
            replaced |= key_evidence.list_replaced_keys(data)
    known = frozenset().union(*(evidence.known for evidence in found))
    return Evidence(has_key=any(evidence.has_key for evidence in found), known=known, replaced=frozenset(replaced))
