"""``keystead backup --to``: an extra copy of each region, encrypted and tested, which needs no running service."""

import errno
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from tempfile import gettempdir
from typing import Final, NamedTuple

from msgspec.structs import asdict, replace

from keystead.admin.backup.common import advice, regions, ways, writer
from keystead.admin.backup.common.omissions import describe_missing_settings
from keystead.admin.backup.common.proof import prove_backup
from keystead.admin.backup.common.result_builder import ResultBuilder
from keystead.admin.backup.files import retention
from keystead.admin.backup.files.destination import (
    Destination,
    is_temporary_place,
    parse_destination,
    refuse_recovery_key_inside,
    wait_for_turn,
)
from keystead.admin.backup.settings import key_evidence, setup
from keystead.admin.backup.status import automatic_status
from keystead.admin.backup.status.automatic_status import StoredBackupReport
from keystead.backup.full import create, old_copies, recovery_keys
from keystead.backup.full.archive import Manifest
from keystead.backup.full.recovery_keys import WriterKeys
from keystead.backup.full.scratch import Scratch, create_scratch, get_memory_directory
from keystead.core.backup.catalog import BackupEntry, Proof
from keystead.core.backup.ways_back import WayBack, WayKind, has_way
from keystead.core.domain.state import DomainState
from keystead.errors import ForbiddenError, NotFoundError, OperatorError, RepositoryError, UsageError
from keystead.host import volumes
from keystead.host.advice import format_command
from keystead.host.data_directory import OBJECT_STORE_DIRECTORY, find_shared_services_directory
from keystead.host.exit_status import ExitStatus
from keystead.host.open_directories import open_directory
from keystead.host.output_file import create_output_file, require_unused_path
from keystead.output.result import Dialog, Remark, Result
from keystead.primitives import presence
from keystead.primitives.process_hardening import disable_memory_dumps

_NAME_TAKEN_ADVICE: Final = "another command has just written it; run this one again"


class _TestedCopy(NamedTuple):
    entry: BackupEntry
    manifest: Manifest
    state: DomainState
    ways_back: list[WayBack]
    ciphertext: Path
    """A temporary file."""

    @property
    def can_replace_earlier(self) -> bool:
        """Whether it has passed its test, and something is known to open its keys."""
        return self.entry.proof is not Proof.FAILED and self.entry.has_way_back


def write_extra_copy(
    data: Path, to: str, keys_file: Path | None, keep: int | None, dialog: Dialog, *, root_slots: bool
) -> Result:
    """Write a file for each region, for the host's recovery keys or those in ``keys_file``; raises OperatorError."""
    create.require_installation(data)
    destination = parse_destination(to, data)
    if keep is not None and destination.file_name is not None:
        raise UsageError(f"--keep needs a directory, but {to} is not one", "name a directory with --to, or omit --keep")
    disable_memory_dumps()
    further = regions.list_further_regions(data)
    included = further if destination.file_name is None else []
    keys = {region: _choose_keys(region, keys_file, destination) for region in (data, *included)}

    def copy_region(region: Path, builder: ResultBuilder) -> StoredBackupReport:
        own_keys = replace(keys[region], root_secrets=True) if root_slots else keys[region]
        files = retention.read_backup_files(region.resolve(), destination.directory, keep)
        return _copy_region(files, destination.file_name, own_keys, builder)

    with wait_for_turn(destination.directory, dialog), ResultBuilder(dialog) as builder:
        first = copy_region(data, builder)
        builder.add(Result(report=first))
        others = regions.apply_to_regions(included, copy_region, builder)
        reports = [replace(report, further_region=name) for name, report in others.items()]
        builder.add(Result(report=asdict(first) | {"further_regions": reports}))
        if further and not included:
            builder.add(_describe_missing_regions(data, further, keys_file))
        builder.add(describe_missing_settings(data))
        builder.add_remarks(_find_limits(data, destination.directory))
    return builder.result


def _choose_keys(data: Path, keys_file: Path | None, destination: Destination) -> WriterKeys:
    keys = _read_host_keys(data) if keys_file is None else recovery_keys.read_writer_keys(keys_file)
    if not keys.recipients:
        raise NotFoundError(f"there are no recipients in {keys_file}", "create that file with keystead backup keygen")
    if replaced := sorted(key_evidence.list_replaced_keys(data).intersection(keys.fingerprints)):
        keygen = format_command("backup", "keygen", "--recovery-key", "FILE", "--output", "new.keys")
        raise ForbiddenError(
            f"nothing was written, because the recovery key {' and '.join(replaced)} has been replaced",
            f"with the current recovery key, run {keygen}, and then use --encrypt-with new.keys",
        )
    if not is_temporary_place(destination, data):
        refuse_recovery_key_inside(destination.directory, keys)
    return keys


def _read_host_keys(data: Path) -> WriterKeys:
    """Return a region's recovery keys. An additional region without any has those of the first."""
    for directory in (data, find_shared_services_directory(data)):
        keys = recovery_keys.read_record(directory)
        if keys.recipients:
            return keys
    keygen = format_command("backup", "keygen", "--recovery-key", "recovery.key", "--output", "copy.keys")
    raise ForbiddenError(
        "nothing was written, because backups are encrypted, and this host has no recovery key",
        f"set up automatic backups: {advice.format_setup_command(data)}; "
        f"or, for only this copy, run {keygen}, and then add --encrypt-with copy.keys",
    )


def _copy_region(
    files: retention.BackupFiles, file_name: str | None, keys: WriterKeys, builder: ResultBuilder
) -> StoredBackupReport:
    name = retention.choose_new_name(files)
    with _create_scratch() as scratch, open_directory(files.directory) as directory_fd:
        copy = _encrypt_and_test(files.data, scratch, keys, name, builder.dialog)
        if copy.entry.proof is Proof.FAILED:  # its other keys are of use, but it must not count as a backup
            name = f"failed-{name}"
        target = files.directory / (file_name or name)
        require_unused_path(target, _NAME_TAKEN_ADVICE)
        if copy.can_replace_earlier:
            retention.make_room(files, copy.entry.size, builder)
        with (
            copy.ciphertext.open("rb") as source,
            create_output_file(target, overwrite=False, advice=_NAME_TAKEN_ADVICE, directory=directory_fd) as file,
        ):
            shutil.copyfileobj(source, file)
    report = automatic_status.summarize_entry(copy.entry, str(target))
    if copy.entry.proof is Proof.FAILED:
        problem = f"{target} is written, but failed its test: {copy.entry.problem}"
        builder.add(_describe_problem(problem, automatic_status.FAILED_TEST_ADVICE, ExitStatus.FAILED))
    else:
        builder.add(Result(lines=[setup.describe_stored_backup(report)]))
        if copy.can_replace_earlier:
            builder.add_remarks(advice.describe_further_needs(copy.ways_back))
        else:
            builder.add(_describe_missing_way_back(target, copy.ways_back))
    _record_and_expire(files, copy, target, builder)
    return report


def _encrypt_and_test(data: Path, scratch: Scratch, keys: WriterKeys, name: str, dialog: Dialog) -> _TestedCopy:
    domain = create.require_installation(data).domain
    root_slots = writer.includes_root_secrets(keys, data)
    taken = create.copy_snapshot(data, domain, *scratch, root_slots=root_slots)
    if old_copies.migrate_database(scratch.directory):
        old_copies.record_migration(scratch.directory)
        dialog.report_progress("warning: the copy is migrated, so the version that wrote the data cannot restore it")
    state = create.verify_domain(scratch.directory, domain)
    manifest = create.build_manifest(scratch.directory, state, taken, root_slots=root_slots)
    test = partial(prove_backup, dialog=dialog)
    entry, _, ciphertext = writer.encrypt_and_prove(scratch, manifest, data, keys, name, None, test)
    ways_back = ways.find_ways_of_manifest(state, manifest, entry.proof)
    return _TestedCopy(ways.add_ways_to_entry(entry, ways_back, state), manifest, state, ways_back, ciphertext)


def _record_and_expire(files: retention.BackupFiles, copy: _TestedCopy, target: Path, builder: ResultBuilder) -> None:
    secrets = replace(
        copy.entry.secrets, file=target.name, has_way_back=copy.can_replace_earlier, sha256=copy.entry.sha256
    )
    try:
        files = retention.record_file(files, secrets)
        if copy.entry.proof is not Proof.FAILED:
            create.record_backup(files.data, copy.manifest, copy.entry.proof, has_way_back=copy.entry.has_way_back)
    except RepositoryError as error:  # a database on a full disk needs its backup all the more
        problem = f"{target} is written, but not recorded, so no earlier file is deleted: {error}"
        builder.add(_describe_problem(problem, "check the database, and try again", ExitStatus.FAILED))
        return
    if copy.can_replace_earlier:
        retention.apply_retention(files, secrets, copy.state, builder)


@contextmanager
def _create_scratch() -> Iterator[Scratch]:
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


def _describe_missing_way_back(target: Path, ways_back: list[WayBack]) -> Result:
    problem = (
        f"{target} is written, but replaces no backup: no key opens without {ways.describe_needed_secrets(ways_back)}"
    )
    step = "add a recovery member (docs/how-to/disaster-recovery.md), and take another copy"
    if has_way(ways_back, WayKind.ROOT_SECRET_FILES):
        step = f"add --with-root-slots, or {step}"
    return _describe_problem(problem, step, ExitStatus.WAITING)


def _describe_missing_regions(data: Path, further: list[Path], keys_file: Path | None) -> Result:
    encryption = () if keys_file is None else ("--encrypt-with", keys_file)
    command = format_command("backup", "--to", "DIRECTORY", *encryption, data=data)
    problem = f"the copy lacks {', '.join(region.name for region in further)}, because a file holds only one region"
    return _describe_problem(problem, f"write a file for each region: {command}", ExitStatus.WAITING)


def _describe_problem(problem: str, step: str, status: ExitStatus) -> Result:
    return Result(headlines=[Remark(problem)], remarks=[Remark(f"next: {step}")], status=status)


def _find_limits(data: Path, directory: Path) -> Iterator[Remark]:
    if presence.is_dir(objects := data / OBJECT_STORE_DIRECTORY):
        yield Remark(
            f"the backup does not contain stored objects, which are in {objects}; see docs/how-to/store-objects.md"
        )
    if volumes.is_lost_with(directory, data):
        finding = automatic_status.describe_target_on_host(str(directory), data)
        yield Remark(f"{finding.what}: copy the file to another disk or host")
