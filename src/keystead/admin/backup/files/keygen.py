"""``keystead backup keygen``: writes the file with which ``backup --to`` encrypts for a recovery key."""

import os
from pathlib import Path

import msgspec

from keystead.admin.backup.settings import recovery_key_guard
from keystead.backup.full import recovery_keys
from keystead.backup.state.known_keys import add_key_file
from keystead.errors import ForbiddenError
from keystead.output.result import Dialog, Remark, Result
from keystead.primitives import presence


def write_keys_file(
    recovery_files: list[Path], output: Path, dialog: Dialog, *, is_new_key_wanted: bool = False
) -> Result:
    """Write the file with which extra copies are encrypted for these recovery keys; raises OperatorError."""
    if os.path.lexists(output) or output.resolve() in {file.resolve() for file in recovery_files}:
        raise ForbiddenError(f"{output} is already in use", "choose another file with --output")
    for file in recovery_files:
        if presence.is_file(file):  # a pipe can be read only once
            recovery_key_guard.refuse_key_replaced_on_this_host(file)
        elif not is_new_key_wanted:
            recovery_key_guard.refuse_missing_file_on_this_host(file)
    keys = recovery_keys.WriterKeys()
    for file in recovery_files:
        keys = add_key_file(recovery_keys.add_recipient(keys, recovery_keys.load_or_create_recovery_key(file)), file)
        dialog.report_progress(
            f"move {file} off the hosts that run Keystead, and keep two copies apart from the backups",
            "no backup can be restored without it. It opens everything in the backups, without a quorum",
        )
    recovery_keys.write_secret_file(output, msgspec.json.encode(keys))
    verdict = Remark(f"written: {output}, for keystead backup --encrypt-with. It opens no backup, but can forge one")
    return Result(report={"written": str(output), "recipients": keys.fingerprints}, headlines=[verdict])
