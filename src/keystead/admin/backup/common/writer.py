"""The backup writer: reads a host's secrets, encrypts them with a copy of the database, and tests the result.

Under systemd it runs as root without a network. It does not trust the coordinator, in whose directory it works.
"""

import fcntl
import os
import shutil
import stat
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import IO, Final, NamedTuple, TypeAlias

import msgspec

from keystead.admin.backup.common.predecessors import read_predecessors
from keystead.admin.backup.common.proof import ProofResult, fail_if_incomplete, prove_backup
from keystead.admin.backup.common.ways import add_ways_to_entry, find_ways_of_manifest
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.backup.full import archive, create, encrypted_file, recovery_keys
from keystead.backup.full.parts import PART_FILE
from keystead.backup.full.recovery_keys import WriterKeys
from keystead.backup.full.scratch import Scratch, create_scratch
from keystead.backup.state import continuous_files, full_files, state_files
from keystead.backup.state.full_files import WriterReport, WriterRequest
from keystead.backup.state.host_files import hash_domain_files
from keystead.core.backup.catalog import BackupEntry
from keystead.core.backup.segments import derive_stream_id
from keystead.core.domain.backup_secrets import has_recovery_member, is_recovery_member_in_use
from keystead.errors import KeysteadError, NotFoundError, OperatorError
from keystead.host import open_directories, service_names
from keystead.host.advice import format_command
from keystead.host.data_directory import (
    DOMAIN_DIRECTORY,
    find_main_data_directory,
    read_region_installations,
)
from keystead.host.os_errors import convert_os_error
from keystead.host.safe_paths import EXCLUSIVE_CREATE_FLAGS, read_regular_file
from keystead.host.system import HostDisk
from keystead.output.result import Dialog
from keystead.primitives import presence
from keystead.primitives.process_hardening import disable_memory_dumps

_PIECE_BYTES: Final = 1024 * 1024
BackupTest: TypeAlias = Callable[[Path, str], ProofResult]
"""Tests an unpacked backup of a domain."""
_Write: TypeAlias = Callable[[Path, str, WriterRequest, IO[bytes], int], WriterReport]


class BackupSource(NamedTuple):
    """The differences between the writer of a host and that of pods."""

    keys: WriterKeys
    fill_copy: Callable[..., BackupTest]
    """Adds the files to a ``Scratch`` that has the database. It also gets ``root_slots``."""
    scratch_directory: Path | None


class WrittenBackup(NamedTuple):
    """An encrypted backup that has been tested, whatever the result."""

    entry: BackupEntry
    result: ProofResult
    file: Path
    """The ciphertext, in the scratch directory on disk."""


def includes_root_secrets(keys: WriterKeys, data: Path) -> bool:
    """Whether backups get root secrets; raises OperatorError.

    A recipient needs no quorum, so a recovery member is preferred, also while a recovery has left it active.
    """
    if keys.root_secrets is not None:
        return keys.root_secrets
    if has_recovery_member(create.verify_domain(data, create.require_installation(data).domain)):
        return False
    tokens = read_domain(DomainDocumentLocation(data=data)).iter_verified_tokens()
    return not is_recovery_member_in_use(token.state for _, token in tokens)


def encrypt_and_prove(
    copy: Scratch,
    manifest: archive.Manifest,
    data: Path,
    keys: WriterKeys,
    name: str,
    start: state_files.RestoreStartingPoint | None,
    test: BackupTest = prove_backup,
) -> WrittenBackup:
    """Encrypt a complete copy of a data directory, and test what the ciphertext contains."""
    description = encrypted_file.Description(
        name=name,
        taken=manifest.taken,
        domain=manifest.domain,
        domain_version=manifest.version,
        region=create.require_installation(data).region,
        manifest_digest=encrypted_file.hash_manifest(manifest),
        checkpoint=continuous_files.read_journal_checkpoint(copy.directory),
        start=start,
        predecessors=read_predecessors(copy.directory),
        regions=_list_regions(data),
    )
    opened = encrypted_file.build_header(description, keys.recipients)
    file = copy.database.with_suffix(full_files.CIPHERTEXT_SUFFIX)
    digest = encrypted_file.write_file(file, opened, archive.generate_archive(manifest, copy.directory))
    copy.database.unlink()  # makes room for the copy that is tested
    with create_scratch(file.parent) as tested, file.open("rb") as stored:
        encrypted_file.unpack_file(iter(partial(stored.read, _PIECE_BYTES), b""), opened, *tested)
        result = fail_if_incomplete(test(tested.directory, manifest.domain), tested.database)
    entry = BackupEntry(
        id=manifest.id,
        stream_id="" if start is None else derive_stream_id(start.stream_key),
        name=name,
        segment_number=0 if start is None else start.segment.number,
        taken=manifest.taken,
        size=file.stat().st_size,
        sha256=digest,
        domain_version=manifest.version,
        domain_keys=tuple(manifest.domain_keys),
        has_root_secrets=manifest.has_root_secrets or any(presence.glob(copy.directory, f"module-*/{PART_FILE}")),
        keys_digest=keys.digest,
        recipients=keys.fingerprints,
        proof=result.proof,
        problem=result.problem,
    )
    return WrittenBackup(entry, result, file)


def _list_regions(data: Path) -> dict[str, str]:
    installations = read_region_installations(find_main_data_directory(data)).values()
    return {installation.region: installation.domain for installation in installations}


def serve_requests(data: Path, log: Dialog, write: _Write | None = None) -> None:
    """Write the backups that the coordinator has asked for, and leave a report for each."""
    disable_memory_dumps()
    create.require_installation(data)
    write = write or _write_host_backup
    with (
        open_directories.open_directory(data.resolve()) as data_fd,
        open_directories.open_or_create_directory(service_names.COORDINATOR_SERVICE, data_fd) as coordinator_fd,
        open_directories.open_or_create_directory(full_files.DIRECTORY, coordinator_fd) as directory_fd,
    ):
        for name in os.listdir(directory_fd):  # noqa: PTH208 - a descriptor
            if name.endswith(full_files.REQUEST_SUFFIX):
                _serve_request(data.resolve(), write, name.removesuffix(full_files.REQUEST_SUFFIX), directory_fd, log)


def _serve_request(data: Path, write: _Write, backup_id: str, directory_fd: int, log: Dialog) -> None:
    request_name = f"{backup_id}{full_files.REQUEST_SUFFIX}"
    try:
        content = read_regular_file(Path(request_name), directory_fd)
        database = _open_and_lock(f"{backup_id}{full_files.DATABASE_SUFFIX}", directory_fd)
    finally:  # a request that stays would restart the writer in a loop
        open_directories.remove_files(directory_fd, [request_name])
    with database:
        try:
            request = state_files.decode_state_file(request_name, content, WriterRequest)
            report = write(data, backup_id, request, database, directory_fd)
        except OSError as error:
            report = WriterReport(failure=convert_os_error(error).problem)
        except KeysteadError as error:
            report = WriterReport(failure=str(error))
        if report.failure:
            log.report_progress(f"no backup was written: {report.failure}")
        elif report.entry is not None:
            log.report_progress(f"written: {report.entry.name}, {report.entry.proof}")
        report_name = f"{backup_id}{full_files.REPORT_SUFFIX}"
        open_directories.write_owner_only_file(directory_fd, report_name, msgspec.json.encode(report))


def _open_and_lock(name: str, directory_fd: int) -> IO[bytes]:
    """Open the copy of the database. The lock tells the coordinator that this process is still running."""
    descriptor = os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC, dir_fd=directory_fd)
    if not stat.S_ISREG(os.fstat(descriptor).st_mode):
        os.close(descriptor)
        raise OperatorError(f"{name} is not a regular file", "find out what changed the coordinator's directory")
    fcntl.flock(descriptor, fcntl.LOCK_EX)
    return os.fdopen(descriptor, "rb")


def _write_host_backup(
    data: Path, backup_id: str, request: WriterRequest, database: IO[bytes], directory_fd: int
) -> WriterReport:
    digest = ""

    def fill_copy(copy: Scratch, *, root_slots: bool) -> BackupTest:
        nonlocal digest
        digest = create.complete_copy(data, *copy, root_slots=root_slots)
        return prove_backup

    keys = recovery_keys.read_record(data)
    source = BackupSource(keys, fill_copy, data / recovery_keys.WRITER_DIRECTORY)
    report = write_backup(data, backup_id, request, database, directory_fd, source)
    entry = report.entry and msgspec.structs.replace(report.entry, settings_digest=digest)
    return msgspec.structs.replace(report, entry=entry)


def write_backup(
    data: Path, backup_id: str, request: WriterRequest, database: IO[bytes], directory_fd: int, source: BackupSource
) -> WriterReport:
    """Leave a tested backup in the coordinator's directory; raises KeysteadError, OSError."""
    installation, keys = create.require_installation(data), source.keys
    if not keys.recipients:
        raise NotFoundError("backups have no recipient", f"run {format_command('backup', 'setup')}")
    root_secrets = includes_root_secrets(keys, data)
    with create_scratch(source.scratch_directory) as copy:
        with os.fdopen(os.open(copy.database, EXCLUSIVE_CREATE_FLAGS, 0o600), "wb") as file:
            shutil.copyfileobj(database, file)
        test = source.fill_copy(copy, root_slots=root_secrets)
        state = create.verify_domain(copy.directory, installation.domain)
        if hash_domain_files(HostDisk(copy.directory / DOMAIN_DIRECTORY), state) != request.domain_digest:
            return WriterReport()
        continuous_files.store_replay_starting_point(copy.directory, request.start)
        manifest = create.build_manifest(copy.directory, state, request.taken, root_slots=root_secrets)
        manifest = msgspec.structs.replace(manifest, id=backup_id)
        record = continuous_files.build_full_backup_record(copy.directory, request.start, request.taken, state)
        written = encrypt_and_prove(copy, manifest, data, keys, request.name, request.start, test)
        owner = os.fstat(directory_fd)
        if owner.st_uid != os.geteuid():
            os.chown(written.file, owner.st_uid, owner.st_gid)
        open_directories.move_file_into_directory(directory_fd, written.file, backup_id + full_files.CIPHERTEXT_SUFFIX)
    if written.result.closed is not None:
        closed = msgspec.json.encode(written.result.closed)
        open_directories.write_owner_only_file(directory_fd, backup_id + full_files.CLOSED_KEYS_SUFFIX, closed)
    ways_back = find_ways_of_manifest(state, manifest, written.entry.proof)
    return WriterReport(add_ways_to_entry(written.entry, ways_back, state), record)
