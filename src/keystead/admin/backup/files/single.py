"""Encrypted full backups that a scheduled job takes, where no coordinator can: in containers and on Kubernetes."""

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from tempfile import gettempdir

import msgspec

from keystead.admin.backup.common import advice, ways, writer
from keystead.admin.backup.common.proof import prove_backup
from keystead.admin.backup.common.result_builder import ResultBuilder
from keystead.admin.backup.files import job_records, retention
from keystead.admin.backup.settings import recovery_key_guard, setup
from keystead.admin.backup.status import automatic_status, coverage
from keystead.backup.full import create, recovery_keys
from keystead.backup.full.scratch import Scratch, create_scratch, get_memory_directory
from keystead.backup.state.full_files import CIPHERTEXT_SUFFIX
from keystead.core.backup.catalog import Proof
from keystead.errors import ForbiddenError, NotFoundError, OperatorError, UnreachableError, UsageError
from keystead.host import volumes
from keystead.host.open_directories import open_directory
from keystead.host.output_file import require_unused_path
from keystead.output.result import Dialog, Remark, Result
from keystead.primitives.process_hardening import disable_memory_dumps


def write_keys_file(
    recovery_files: list[Path], output: Path, dialog: Dialog, *, is_new_key_wanted: bool = False
) -> Result:
    """Write the file with which a job encrypts backups for these recovery keys; raises OperatorError."""
    if os.path.lexists(output) or output.resolve() in {file.resolve() for file in recovery_files}:
        raise ForbiddenError(f"{output} is already in use", "choose another file with --output")
    if not is_new_key_wanted:
        for file in recovery_files:
            recovery_key_guard.refuse_missing_file_on_this_host(file, dialog)
    keys = recovery_keys.WriterKeys()
    for file in recovery_files:
        keys = recovery_keys.add_recipient(keys, recovery_keys.load_or_create_recovery_key(file))
        dialog.report_progress(
            f"move {file} off the hosts that run Keystead, and keep two copies apart from the backups",
            "no backup can be restored without it. It opens everything in the backups, without a quorum",
        )
    recovery_keys.write_secret_file(output, msgspec.json.encode(keys))
    verdict = Remark(f"written: {output}, for keystead backup --encrypt-with. It opens no backup, but can forge one")
    return Result(report={"written": str(output), "recipients": keys.fingerprints}, headlines=[verdict])


def take_encrypted_backup(
    data: Path, directory: Path, keys_file: Path, keep: int | None, dialog: Dialog, *, root_slots: bool
) -> Result:
    """Write an encrypted backup to a directory, and test it; raises OperatorError."""
    if not directory.is_dir():
        raise UsageError(f"--encrypt-with needs a backup directory, but {directory} is not one", "correct --to")
    setup.require_encrypted_backups(data)
    keys = recovery_keys.read_writer_keys(keys_file)
    if not keys.recipients:
        raise NotFoundError(f"there are no recipients in {keys_file}", "create that file with keystead backup keygen")
    disable_memory_dumps()
    data = data.resolve()
    installation = create.require_installation(data)
    root_slots = root_slots or writer.includes_root_secrets(keys, create.verify_domain(data, installation.domain))
    files = retention.read_backup_files(data, directory.absolute(), CIPHERTEXT_SUFFIX, keep, keys.recipients)
    record_error = None
    with ResultBuilder(dialog) as builder:
        _require_mounted(files, builder)
        with _create_job_scratch() as copy, open_directory(directory.absolute()) as directory_fd:
            taken = create.copy_snapshot(data, installation.domain, *copy, root_slots=root_slots)
            state = create.verify_domain(copy.directory, installation.domain)
            target = retention.choose_new_file(files)
            manifest = create.build_manifest(copy.directory, state, taken, root_slots=root_slots)
            test = partial(prove_backup, dialog=dialog)
            entry, _, file = writer.encrypt_and_prove(copy, manifest, data, keys, target.name, None, test)
            try:
                files = job_records.compare_with_records(files, builder, target.name)
            except UnreachableError as error:
                record_error = error  # a database on a full disk needs its backup all the more
            require_unused_path(target, "another job chose the same name; run this one again")
            has_failed = entry.proof is Proof.FAILED
            ways_back = ways.find_ways_of_manifest(state, manifest, entry.proof)
            if has_failed:  # its other keys are of use, but it must not count as a backup
                target = target.with_name(f"failed-{target.name}")
            elif record_error is None and files.can_replace_earlier(ways_back):
                retention.make_room(files, builder)
            create.store_backup(directory_fd, file, target)
        if has_failed:
            raise OperatorError(
                f"{target} is written, but failed its test: {entry.problem}", automatic_status.FAILED_TEST_ADVICE
            )
        if record_error is not None:
            raise OperatorError(
                f"{target} is written, but not recorded: {record_error.problem}", record_error.next_step
            )
        create.record_backup(data, manifest, entry.proof)
        report = automatic_status.summarize_entry(entry, str(target))
        builder.add(Result(report=report, lines=[setup.describe_stored_backup(report)]))
        builder.add_remarks(advice.describe_further_needs(ways_back))
        builder.add_remarks(coverage.find_limits_of_file(data, target))
        secrets = ways.add_ways_to_entry(entry, ways_back, state).secrets
        retention.apply_retention(files, ways_back, msgspec.structs.replace(secrets, file=target.name), builder)
    return builder.result


@contextmanager
def _create_job_scratch() -> Iterator[Scratch]:
    """Name the temporary directories if one is full, because an operator would look at the backup directory."""
    try:
        with create_scratch() as scratch:
            yield scratch
    except OSError as error:
        if error.errno not in {errno.ENOSPC, errno.EDQUOT}:
            raise
        raise OperatorError(
            f"cannot write the backup's temporary files: {error.strerror}",
            f"free some space in {gettempdir()}, or set TMPDIR. If that has room, check {get_memory_directory()}",
        ) from None


def _require_mounted(files: retention.BackupFiles, builder: ResultBuilder) -> None:
    if volumes.find_missing_volume(files.directory) is not None:
        job_records.compare_with_records(files, builder)  # fails the check, in case nobody reads the job's error
        volumes.require_mounted(files.directory)
