"""Writes an audit trail (``spec/audit-trail.md``).

No response is sent before its audit record is durable. Blocks are chained and signed, so later changes are detected.
If files are removed or damaged, the audit trail continues in a new file, and remembers the break.
"""

from collections.abc import Collection
from contextlib import suppress
from itertools import chain
from typing import Final, Protocol

from keystead import errors
from keystead.core.audit import accounts, blocks
from keystead.core.audit.archiving import compute_file_digest
from keystead.core.audit.breaks import BreakDetector, TrailEnd
from keystead.core.audit.file_schedule import FileSchedule, is_identity_change
from keystead.core.audit.reading import (
    HEADER_READ_BYTES,
    TrailReader,
    build_block_of_entry,
    can_verify_file_on_its_own,
    derive_writer_id,
    read_header,
)
from keystead.core.failpoints import DurableWriteKind, mark_durable_write
from keystead.core.format_level import MIN_WRITTEN_FORMAT_LEVEL, PermittedFormatLevel
from keystead.core.ports import AppendOnlyLog, LogDiskUsage
from keystead.primitives.digest import Mac
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.openssh import OperatorKey, OperatorPublicKey
from keystead.primitives.signatures import IdentityPublicKey

MAX_AUDIT_FILE_BYTES: Final = 8 * 1024 * 1024
"""Size at which a new audit file starts. A module reads the last file at startup, in a quarter of a second."""
MAX_MULTI_PROCESS_FILE_BYTES: Final = 1024 * 1024
"""Size at which a new file starts in an audit trail that CLI commands also write. It is smaller than
MAX_AUDIT_FILE_BYTES, because each command must first read the last file.
"""


class TrailSigner(Protocol):
    """The keys of the process that writes a trail."""

    @property
    def public_key(self) -> IdentityPublicKey | OperatorPublicKey:
        """The public key that verifies the audit trail's signatures."""

    def derive_mac(self, label: DomainSeparationLabel) -> Mac:
        """Return an HMAC object whose key is derived from the signer's private key and ``label``."""

    def sign(self, label: DomainSeparationLabel, message: bytes) -> bytes:
        """Sign a message, with ``label`` for domain separation."""


class OperatorKeySigner(TrailSigner):
    """Signs the audit trail of an authentication service with the service's operator key."""

    def __init__(self, key: OperatorKey) -> None:
        """Sign with ``key``, the service's operator key."""
        self._key = key

    @property
    def public_key(self) -> OperatorPublicKey:
        """The public key that verifies the service's audit trail."""
        return self._key.public_key

    def derive_mac(self, label: DomainSeparationLabel) -> Mac:
        """Return an HMAC object whose key is derived from the service's private key and ``label``."""
        return self._key.derive_mac(label)

    def sign(self, label: DomainSeparationLabel, message: bytes) -> bytes:
        """Return the Ed25519 signature."""
        return self._key.sign_ed25519(label, message)


class TrailWriter:
    """Appends to an audit trail in the format of its last file. Use it on the event loop, or while holding its lock."""

    def __init__(self, log: AppendOnlyLog, signer: TrailSigner, changes: Collection[str] = ()) -> None:
        """Nothing is read yet. ``changes`` names the operations whose records need a confirmation."""
        self._log = log
        self._signer = signer
        self._accounts = accounts.AccountHashChainTracker(1, {})
        self._first_needed_part = 0
        """Number of the first audit file that is read at the next startup."""
        self._mac = signer.derive_mac(DomainSeparationLabel.AUDIT_TRAIL_TAG)
        self.author: Final = derive_writer_id(blocks.build_header(signer.public_key, 1, 0, blocks.INITIAL_CHAIN_DIGEST))
        self._size = 0
        """Size of the current audit file in bytes; 0 if the next block starts a new file."""
        self._finished_size = 0
        """Size in bytes of the audit file that this process finished last; 0 if it has finished none."""
        self._first_record_time = 0
        """Time of the first record in the current audit file; 0 if it has none yet."""
        self._has_change = False
        """Whether the current audit file confirms a change."""
        self._schedule = FileSchedule()
        self.last_record_time = 0
        self._changes = changes
        self.has_confirmations = False
        """Whether the audit trail states which changes were confirmed. A module begins to at its first record."""
        self.unconfirmed: dict[str, blocks.RecordBlock] = {}
        """The records of the changes whose results are awaited, oldest first. The caller adds and removes them."""
        self._has_failed = False
        """Whether the last write failed, in which case the next write must start a new file."""
        self._part, self._uses, self._digest, self._is_signed = 0, 0, blocks.INITIAL_CHAIN_DIGEST, True
        self.breaks: Final = BreakDetector(log, self.author)

    def resume(self, now: int = 0) -> None:
        """Read the end of the trail; raises OperatorError if it is another's. The next block starts a new file."""
        self.breaks.load()
        self.breaks.inspect_ends()
        end = self._read_end()
        if end is None:
            # The hash chains of the accounts are lost, so lookups are complete only from now on.
            self._accounts = accounts.AccountHashChainTracker(self.breaks.extent.end.version, {}, now + 1)
            self.last_record_time = now
            with suppress(errors.NotWrittenDown):  # the first record tries again
                self._start_new_chain()
            return
        self.has_confirmations = end.has_confirmations
        self.unconfirmed = {request.hex(): build_block_of_entry(entry) for request, entry in end.unconfirmed.items()}
        self._accounts = accounts.AccountHashChainTracker(end.version, end.accounts, end.since)
        self.last_record_time = end.time
        self._part, self._uses, self._digest = end.part, end.uses, end.digest
        self._is_signed = end.signed == end.uses
        self.breaks.set_end(TrailEnd(end.part, end.end, end.uses, end.digest, end.version))
        self.breaks.save()

    def _read_end(self) -> TrailReader | None:
        """Verify the last audit file, and return the reader at its end; None if the trail cannot be continued there.

        Earlier files are read too if they are needed to find where each account's hash chain ends. An incomplete last
        block is ignored: a power failure interrupted it before its requests got a response. Blocks that are not signed
        yet are verified by their MACs. Raises OperatorError if the whole trail is that of another process.
        """
        reader = TrailReader(own=self._mac, changes=self._changes)
        first = newest = max(self._log.get_newest_file_number(), self.breaks.extent.end.part)
        if not newest:
            return reader
        with suppress(errors.Refusal, FileNotFoundError, PermissionError):
            while not can_verify_file_on_its_own(beginning := self._log.read(first, 0, HEADER_READ_BYTES)):
                first -= 1
            if not self.breaks.extent.end.part and derive_writer_id(read_header(beginning)) != self.author:
                raise errors.OperatorError(
                    "the audit trail was written by a different module or service",
                    "move it elsewhere to begin a new one",
                )
            for part in range(first, newest + 1):
                for _ in reader.read(self._log.read(part)):
                    pass
            is_whole = reader.part == newest and (reader.is_torn or not reader.trailing_bytes)
            if is_whole and not self.breaks.is_broken(newest):
                self._first_needed_part = first
                return reader
        self.breaks.add_breaks((newest, newest))
        self._part, self._uses = newest, max(reader.uses, self.breaks.extent.end.uses)
        return None

    def _start_new_chain(self) -> None:
        """Start a file that is not linked to the previous one; raises ``NotWrittenDown``."""
        # A link would put this process's signature on an attacker's edits.
        self._digest, self._is_signed, self._size = blocks.INITIAL_CHAIN_DIGEST, True, 0
        self._log.close_without_truncating()
        self._start_audit_file()

    def inspect(self) -> None:
        """Look for breaks, and start a new file if a restart could not continue; raises ``NotWrittenDown``."""
        try:
            self._remember_end()
            self.breaks.load()
            self.breaks.inspect_ends()
            self.breaks.inspect_finished_files()
        except OSError as error:
            raise errors.NotWrittenDown(f"the audit trail cannot be read: {error.strerror}") from None
        self.breaks.save()
        if any(map(self.breaks.is_broken, range(self._first_needed_part, self._part + 1))):
            self._accounts.request_checkpoint()
            self._start_audit_file()

    def _remember_end(self) -> None:
        if self._size:
            self.breaks.set_end(TrailEnd(self._part, self._size, self._uses, self._digest, self._accounts.version))

    @property
    def record_count_and_last_digest(self) -> tuple[int, bytes]:
        """The total number of records so far, and the digest of the last block."""
        return self._uses, self._digest

    def record(self, block: blocks.RecordBlock) -> None:
        """Append a block of audit records, and sync it to disk.

        Raises ``NotWrittenDown`` if the disk is full or broken.
        """
        if self._size >= MAX_AUDIT_FILE_BYTES:
            self._finish_audit_file()
        self._ensure_open_audit_file()
        with mark_durable_write(DurableWriteKind.AUDIT):
            self._append(self._accounts.build_block(block))
        self._first_record_time, self.last_record_time = self._first_record_time or block.time, block.time
        self._uses += len(block.uses)
        self._is_signed = False

    def _build_confirmation_block(self) -> blocks.ConfirmationBlock:
        return blocks.ConfirmationBlock(tuple(self.unconfirmed.values()))

    def sign(self) -> None:
        """Sign the hash chain up to the last block, unless it is already signed.

        Raises ``NotWrittenDown`` if the signature cannot be written to disk.
        """
        if self._is_signed:
            return
        self._ensure_open_audit_file()
        self._append(blocks.SignatureBlock(self._signer.sign(DomainSeparationLabel.AUDIT_TRAIL, self._digest)))
        self._is_signed = True

    def require_writable_disk(self) -> None:
        """After a failed write, check that the disk is writable again by starting a new audit file.

        Raises ``NotWrittenDown`` if that write fails too.
        """
        if self._has_failed:
            self._start_audit_file()

    def prepare_for_record(self) -> None:
        """Open the file that the next record needs, if none is open; raises ``NotWrittenDown``."""
        if not self._size:
            self._start_audit_file()

    def rotate_file_if_old(self, now: int) -> None:
        """Finish the current audit file if it is due for the archive; raises ``NotWrittenDown``."""
        if self._size and self._schedule.admit(self._first_record_time, now, lambda: self._has_change):
            self._finish_audit_file()

    @property
    def format_level(self) -> int:
        """The format level that event readers are told. It is never below the floor."""
        return MIN_WRITTEN_FORMAT_LEVEL

    @property
    def last_finished_file_number(self) -> int:
        """Number of the last audit file that will no longer change; 0 if there is none."""
        return self._part - 1 if self._size else self._part

    def is_file_needed_for_restart(self, part: int) -> bool:
        """Return whether an audit file is needed to resume after a restart."""
        return part >= self._first_needed_part

    def get_disk_usage(self) -> LogDiskUsage:
        """Return the used and free disk space, and the number and modification time of the oldest audit file."""
        return self._log.get_disk_usage()

    def read(self, part: int, start: int, size: int) -> bytes:
        """Return a chunk of a finished audit file, for the archiver; raises PartUnavailable, OSError."""
        if part > self.last_finished_file_number:
            raise errors.PartUnavailable(f"audit file {part} is still being written")
        if not start:
            self.breaks.record_export(part)
        return self._read_if_present(part, start, size)

    def _read_if_present(self, part: int, start: int = 0, size: int = -1) -> bytes:
        """Treat a file that someone has removed as empty, so that readers go on with the next one."""
        try:
            return self._log.read(part, start, size)
        except FileNotFoundError:
            if part < self.breaks.extent.first:
                raise
            return b""

    @property
    def newest_file_number(self) -> int:
        """Number of the newest audit file; 0 if there is none."""
        return self._part

    def read_unfinished_file(self, part: int, start: int, size: int) -> bytes:
        """Return a chunk of an audit file that may still grow; raises OSError."""
        # Even a finished file ends in preallocated zeros until the next one begins. A reader that saw them and then
        # found them gone would conclude that the audit trail was replaced.
        if part == self._part and (written := self._size or self._finished_size):
            size = min(size, max(written - start, 0))
        return self._read_if_present(part, start, size)

    def remove_oldest_file(self, part: int, digest: bytes) -> None:
        """Delete the oldest audit file, after checking that it matches its archived copy.

        ``digest`` is the digest of the last block in the archived copy. Raises NotArchived if the file must not be
        deleted, and ``NotWrittenDown`` or OSError if the disk fails.
        """
        # Even the archiver cannot cut a hole into the audit trail, or delete a file that a restart needs.
        usage = self.get_disk_usage()
        if part != usage.oldest or self.is_file_needed_for_restart(part):
            raise errors.NotArchived(
                f"cannot delete audit file {part}: only the oldest file can be deleted, and only if it is no longer "
                "read at startup"
            )
        # If the archived copy is truncated or altered, deleting the original would destroy evidence.
        if not self._is_archived_as(part, digest):
            raise errors.NotArchived(f"audit file {part} differs from its archived copy")
        self.breaks.record_removal(part, usage.changed)
        self.breaks.save()  # first, or a crash would leave what looks like a break
        with mark_durable_write(DurableWriteKind.AUDIT_REMOVAL):
            self._log.remove(part)
        self.breaks.save()  # in case the disk was full

    def _is_archived_as(self, part: int, digest: bytes) -> bool:
        """Return whether a copy with this digest has all that is left of an audit file."""
        self.breaks.inspect_ends()
        self.breaks.inspect_file(part + 1)
        self.breaks.inspect_file(part)
        if self.breaks.read_previous_digest(part + 1) == digest:
            return True
        if not self.breaks.is_broken(part) and not self.breaks.is_broken(part + 1):
            return False
        content = self._log.read(part)
        return not content.strip(b"\0") or compute_file_digest(content) == digest

    def _finish_audit_file(self) -> None:
        self.sign()
        self._remember_end()
        self._finished_size, self._size = self._size or self._finished_size, 0

    def replace_damaged_open_file(self) -> None:
        """Stop writing to a file that was removed, emptied or replaced; raises ``NotWrittenDown``."""
        if self._size and not self._has_failed and not self._log.is_open_file_intact(self._digest):
            self._has_failed = True
            self.inspect()

    def _ensure_open_audit_file(self) -> None:
        self.replace_damaged_open_file()  # a write to it would succeed, and its records would be lost
        if self._has_failed or not self._size:
            self._start_audit_file()

    def _start_audit_file(self) -> None:
        version, ends = self._accounts.version, self._accounts.build_checkpoint_if_due()
        header = blocks.build_header(self._signer.public_key, self._part + 1, self._uses, self._digest, version)
        written, digest = blocks.encode_block(header, blocks.INITIAL_CHAIN_DIGEST, self._mac)
        if ends is not None:
            ends_block, digest = blocks.encode_block(ends, digest, self._mac)
            written += ends_block
        # Readers may start at any file, and so does a restarted module.
        if self.has_confirmations:
            confirmations, digest = blocks.encode_block(self._build_confirmation_block(), digest, self._mac)
            written += confirmations
        self._has_failed = True  # until the call returns
        self._log.start_file(header.part, written)
        self._has_failed = False
        self._part, self._digest, self._size, self._first_record_time = header.part, digest, len(written), 0
        self._has_change = False
        if ends is not None or version == 1:
            self._first_needed_part = header.part
            self._accounts.mark_checkpoint_written()
        self._remember_end()
        self.breaks.save()

    def _append(self, block: blocks.Block) -> None:
        written, digest = blocks.encode_block(block, self._digest, self._mac)
        self._has_failed = True
        self._log.append(written)
        self._has_failed = False
        self._digest = digest
        self._size += len(written)
        self._accounts.commit_block(len(written))


class AuditTrail(TrailWriter):
    """A module's audit trail, which has a hash chain for each account, and confirms changes."""

    def __init__(
        self,
        log: AppendOnlyLog,
        signer: TrailSigner,
        permitted: PermittedFormatLevel,
        changes: Collection[str] = (),
        now: int = 0,
    ) -> None:
        """Continue the audit trail on disk; raises OperatorError if it belongs to another process."""
        super().__init__(log, signer, changes)
        self._permitted = permitted
        self.resume(now)

    @property
    def format_level(self) -> int:
        """The module's format level."""
        return self._permitted.level

    def record(self, block: blocks.RecordBlock) -> None:
        """Append a block of audit records, and sync it to disk; raises ``NotWrittenDown``."""
        self.enable_per_account_hash_chains()
        if not self.has_confirmations:
            self.record_confirmations()
        super().record(block)

    def record_confirmations(self) -> None:
        """State durably that only the changes in ``unconfirmed`` lack a result; raises ``NotWrittenDown``."""
        self._ensure_open_audit_file()
        self._append(self._build_confirmation_block())
        self.has_confirmations = True
        self._is_signed = False
        # The record may be in the previous file, and an archive without its confirmation shows the change as doubtful.
        self._has_change, self._first_record_time = True, self._first_record_time or self.last_record_time

    def enable_per_account_hash_chains(self) -> None:
        """Switch the audit trail from audit format 1 to one hash chain per account, unless that is done.

        Raises ``NotWrittenDown`` if the audit trail cannot be written.
        """
        if self._accounts.version > 1:
            return
        self._finish_audit_file()
        if self._part == 1 and not self.breaks.is_broken(1):
            heads = accounts.compute_initial_hash_chain_heads(self._read_if_present(1))
            self._accounts = accounts.AccountHashChainTracker(2, heads)
        else:
            since = self.last_record_time + 1 if self._uses or self.breaks.extent.breaks else 0
            self._accounts = accounts.AccountHashChainTracker(2, {}, since)
        # A restarted module continues in the format of its last file.
        # Another file in the old format would hide all events so far from lookups, so store the switch right away.
        if self._part:
            self._start_audit_file()

    def get_account_chain_head(self, account: str) -> blocks.HashChainHead:
        """Return the head (newest link) of an account's hash chain in a module's audit trail.

        Raises ``NotWrittenDown`` if a disk write fails.
        """
        self.enable_per_account_hash_chains()
        return self._accounts.get_chain_head(account)

    @property
    def per_account_chains_start_time(self) -> int:
        """The time at which the per-account hash chains start; 0 if they cover all records."""
        return self._accounts.since


class MultiProcessAuditTrail(TrailWriter):
    """An authentication service's audit trail, which several processes write, and which stays in audit format 1.

    A writer must hold their shared lock and call ``sync_with_other_processes`` first.
    """

    @property
    def last_finished_file_number(self) -> int:
        """Number of the last audit file that will no longer change.

        That is the second newest file, because another process may still write to the newest.
        """
        return max(self._log.get_newest_file_number() - 1, 0)

    def is_file_needed_for_restart(self, part: int) -> bool:
        """Return whether an audit file is the newest one, which a service reads when it restarts."""
        return part >= self._log.get_newest_file_number()

    def rotate_file_if_old(self, now: int) -> None:
        """Start a new audit file if the current one is due for the archive.

        Raises ``NotWrittenDown`` if the disk write fails. Errors from ``sync_with_other_processes`` propagate.
        """
        self.sync_with_other_processes()
        entries = TrailReader().read(self._log.read(self._part)) if self._size else iter(())
        first = next(entries, None)
        if first is None:
            return
        changes = (is_identity_change(entry.standing, entry.use.code) for entry in chain([first], entries))
        if self._schedule.admit(first.time, now, lambda: any(changes)):
            self._start_audit_file()

    def sync_with_other_processes(self) -> None:
        """Read the blocks that other processes have appended, and continue in the same audit file.

        Raises OperatorError if the files belong to another service, OSError if they cannot be read, and
        ``NotWrittenDown`` if no file can be started after a break.
        """
        self._remember_end()
        self.breaks.load()
        self.breaks.inspect_ends()
        newest = max(self._log.get_newest_file_number(), self.breaks.extent.end.part)
        if not newest:
            return
        if newest == self._part and self._size and not self.breaks.is_broken(newest):
            is_torn = self._read_appended_blocks()
        elif end := self._read_end():
            self._part, self._uses, self._digest, self._size = newest, end.uses, end.digest, end.end
            self._is_signed, is_torn = end.signed == end.uses, bool(end.trailing_bytes)
        else:
            self._start_new_chain()
            return
        self._remember_end()
        self._log.resume_at_offset(self._part, self._size)
        if is_torn or self._size >= MAX_MULTI_PROCESS_FILE_BYTES:
            self._size = 0  # the next block begins a new audit file

    def _read_appended_blocks(self) -> bool:
        """Read the blocks that other processes appended to the file; return whether an incomplete block follows."""
        if not self._log.read(self._part, self._size, blocks.LENGTH_PREFIX_BYTES).strip(b"\0"):
            return False
        added, end = memoryview(self._log.read(self._part, self._size)), 0
        try:
            while (found := blocks.read_block(added, end, self._digest, self._mac)) is not None:
                block, self._digest, end = found
                self._uses += len(block.uses) if isinstance(block, blocks.RecordBlock) else 0
                self._is_signed = isinstance(block, blocks.SignatureBlock)
        except errors.Refusal:
            self.breaks.add_breaks((self._part, self._part))
        self._size += end
        return bool(bytes(added[end:]).strip(b"\0"))
