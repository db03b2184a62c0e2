"""Writes an audit trail (``spec/audit-trail.md``).

No response is sent before its audit record is durable. Blocks are chained and signed, so later changes are detected.
Truncation of the audit trail is detected only by comparing it with a copy.
"""

from typing import Final, Protocol

from keystead import errors
from keystead.core.audit import accounts, blocks
from keystead.core.audit.reading import Author, TrailReader, author_of, begins_with_ends, read_header
from keystead.core.failpoints import Step, durable
from keystead.core.format_level import PermittedLevel
from keystead.core.ports import AppendOnlyLog, LogUsage
from keystead.primitives.digest import Mac
from keystead.primitives.labels import Label
from keystead.primitives.openssh import OperatorKey, OperatorPublic
from keystead.primitives.signatures import IdentityPublic

PART: Final = 8 * 1024 * 1024
"""Size at which a new audit file starts. A module reads the last file at startup, in a quarter of a second."""
SHARED_PART: Final = 1024 * 1024
"""The lower limit for an audit trail that commands also write, because each command reads the last file."""
_HEADER: Final = 4096
"""Enough of an audit file to cover its header and the start of the next block."""


class TrailSigner(Protocol):
    """The keys of the process that writes a trail."""

    @property
    def public(self) -> IdentityPublic | OperatorPublic:
        """The public keys."""

    def mac(self, label: Label) -> Mac:
        """Return a MAC that only this process can verify."""

    def sign(self, label: Label, message: bytes) -> bytes:
        """Sign a message under a label."""


class ServiceSigner(TrailSigner):
    """Signs the audit trail of an authentication service with the service's operator key."""

    def __init__(self, key: OperatorKey) -> None:
        """Use the key of the service."""
        self._key = key

    @property
    def public(self) -> OperatorPublic:
        """The public key."""
        return self._key.public

    def mac(self, label: Label) -> Mac:
        """Return a MAC that only the holders of this key can verify."""
        return self._key.mac(label)

    def sign(self, label: Label, message: bytes) -> bytes:
        """Return the Ed25519 signature."""
        return self._key.sign_ed25519(label, message)


class AuditTrail:
    """Appends to a process's audit trail. Use it only on the event loop, or while holding its lock."""

    def __init__(self, log: AppendOnlyLog, signer: TrailSigner, permitted: PermittedLevel | None = None) -> None:
        """Continue the audit trail on disk; raises OperatorError if it is damaged or belongs to another process.

        ``permitted`` is the format level that a module may write; the default is the oldest level.
        """
        self._log = log
        self._signer = signer
        self._permitted = permitted or PermittedLevel()
        self._accounts = accounts.AccountChains(1, {})
        self._needed = 0
        """Number of the first audit file that is read at the next startup."""
        self._own = signer.mac(Label.AUDIT_TRAIL_TAG)
        self.author: Final = author_of(blocks.begun_by(signer.public, 1, 0, blocks.FIRST_DIGEST))
        self._size = 0
        """Size of the current audit file in bytes; 0 if the next block starts a new file."""
        self._first_use = 0
        """Time of the first record in the current audit file; 0 if it has none yet."""
        self._last_use = 0
        self._has_failed = False
        """Whether the last write failed, in which case the next write must start a new file."""
        self._go_on()

    def _go_on(self) -> None:
        """Read the end of the audit trail from disk. The next block starts a new file."""
        end, self._needed = _end(self._log, self.author, self._own)
        self._accounts = accounts.AccountChains(end.version, end.accounts, end.since)
        self._last_use = end.time
        self._part, self._uses, self._digest = end.part, end.uses, end.digest
        self._is_signed = end.signed == end.uses
        self._size = 0

    @property
    def end(self) -> tuple[int, bytes]:
        """The total number of records so far, and the digest of the last block."""
        return self._uses, self._digest

    def record(self, used: blocks.UseBlock) -> None:
        """Durably append the records of a frame. Raises NotWrittenDown if the disk is full or broken."""
        self._keep_apart()
        if self._size >= PART:
            self._finish()
        self._open()
        with durable(Step.AUDIT):
            self._append(self._accounts.block(used))
        self._first_use, self._last_use = self._first_use or used.time, used.time
        self._uses += len(used.uses)
        self._is_signed = False

    def _keep_apart(self) -> None:
        """Switch to one hash chain per account if the format level permits it; raises NotWrittenDown."""
        if self._accounts.version == 1 and self._permitted.allows(accounts.LEVEL):
            self._finish()
            if self._part == 1:
                self._accounts = accounts.AccountChains(2, accounts.ends_after(self._log.read(1)))
            else:
                self._accounts = accounts.AccountChains(2, {}, self._last_use + 1 if self._uses else 0)

    def end_of(self, account: str) -> blocks.AccountEnd:
        """Return the end of an account's hash chain in a module's audit trail.

        Raises NeedsHigherLevel or NotReady while records are not yet separated by account, and NotWrittenDown.
        """
        self._keep_apart()
        if self._accounts.version == 1:
            self._permitted.require(accounts.LEVEL)
        return self._accounts.end(account)

    @property
    def accounts_since(self) -> int:
        """Time since which records are separated by account; 0 if they always were."""
        return self._accounts.since

    def sign(self) -> None:
        """Sign the hash chain up to the last block, unless it is already signed; raises NotWrittenDown."""
        if self._is_signed:
            return
        self._open()
        self._append(blocks.SignatureBlock(self._signer.sign(Label.AUDIT_TRAIL, self._digest)))
        self._is_signed = True

    def require_disk(self) -> None:
        """Raise NotWrittenDown if the last write failed and the disk still does not accept data."""
        if self._has_failed:
            self._begin()

    def finish_older(self, moment: int) -> None:
        """Finish the current audit file if its first record is older than ``moment``; raises NotWrittenDown."""
        if self._size and self._first_use < moment:
            self._finish()

    @property
    def finished(self) -> int:
        """Number of the last audit file that will no longer change; 0 if there is none."""
        return self._part - 1 if self._size else self._part

    def is_needed(self, part: int) -> bool:
        """Return whether an audit file is needed to resume after a restart."""
        return part >= self._needed

    def usage(self) -> LogUsage:
        """Return the oldest audit file, and the used and free disk space."""
        return self._log.usage()

    def read(self, part: int, start: int, size: int) -> bytes:
        """Return a chunk of a finished audit file; raises PartUnavailable, OSError."""
        if part > self.finished:
            raise errors.PartUnavailable(f"part {part} of the audit trail is not finished")
        return self._log.read(part, start, size)

    @property
    def newest(self) -> int:
        """Number of the newest audit file; 0 if there is none."""
        return self._part

    def read_written(self, part: int, start: int, size: int) -> bytes:
        """Return a chunk of an audit file that may still grow; raises OSError."""
        if part == self._part and self._size:
            size = min(size, max(self._size - start, 0))
        return self._log.read(part, start, size)

    def remove(self, part: int, digest: bytes) -> None:
        """Delete the oldest audit file, which must end with this digest.

        Raises NotArchived, NotWrittenDown, OSError.
        """
        # Even the archiver cannot cut a hole into the audit trail, or delete a file that a restart needs.
        if part != self.usage().oldest or self.is_needed(part):
            raise errors.NotArchived(f"part {part} is not the oldest part of the audit trail, or is needed")
        # If the archived copy is truncated or altered, deleting the original would destroy evidence.
        if read_header(self._log.read(part + 1, 0, _HEADER)).previous != digest:
            raise errors.NotArchived(f"part {part} of the audit trail differs from the archived one")
        with durable(Step.AUDIT_REMOVAL):
            self._log.remove(part)

    def _finish(self) -> None:
        self.sign()
        self._size = 0

    def _open(self) -> None:
        if self._has_failed or not self._size:
            self._begin()

    def _begin(self) -> None:
        version, ends = self._accounts.version, self._accounts.due_list()
        begun = blocks.begun_by(self._signer.public, self._part + 1, self._uses, self._digest, version)
        written, digest = blocks.write_block(begun, blocks.FIRST_DIGEST, self._own)
        if ends is not None:
            listed, digest = blocks.write_block(ends, digest, self._own)
            written += listed
        self._has_failed = True  # until the call returns
        self._log.begin(begun.part, written)
        self._has_failed = False
        self._part, self._digest, self._size, self._first_use = begun.part, digest, len(written), 0
        if ends is not None or version == 1:
            self._needed = begun.part
            self._accounts.listed()

    def _append(self, block: blocks.Block) -> None:
        written, digest = blocks.write_block(block, self._digest, self._own)
        self._has_failed = True
        self._log.append(written)
        self._has_failed = False
        self._digest = digest
        self._size += len(written)
        self._accounts.wrote(len(written))


class SharedTrail(AuditTrail):
    """An audit trail that several processes write. A writer must hold their shared lock and call ``catch_up`` first."""

    def _go_on(self) -> None:
        """Start empty without reading the disk, because other processes may be writing."""
        self._part, self._uses, self._digest, self._is_signed, self._size = 0, 0, blocks.FIRST_DIGEST, True, 0

    @property
    def finished(self) -> int:
        """Number of the second newest audit file, because another process may still write to the newest."""
        return max(self._log.newest() - 1, 0)

    def is_needed(self, part: int) -> bool:
        """Return whether an audit file is the newest one."""
        return part >= self._log.newest()

    def finish_older(self, moment: int) -> None:
        """Start a new audit file if the first record of the current one is older than ``moment``.

        Raises NotWrittenDown, and the errors of ``catch_up``.
        """
        self.follow()
        first = next(TrailReader().read(self._log.read(self._part)), None) if self._size else None
        if first is not None and first.time < moment:
            self._begin()

    def follow(self) -> None:
        """Read the blocks that other processes have appended, and continue in the same audit file.

        If the whole audit trail was moved away, a new one starts. Raises OperatorError if it was otherwise changed or
        belongs to another service, and OSError.
        """
        newest = self._log.newest()
        if not newest:
            self._go_on()
            return
        if newest < self._part:
            raise errors.OperatorError(f"part {self._part} of the audit trail is gone", "find out what removed it")
        if newest == self._part and self._size:
            is_torn = self._read_on()
        else:
            end, _ = _end(self._log, self.author, self._own)
            self._part, self._uses, self._digest, self._size = newest, end.uses, end.digest, end.end
            self._is_signed, is_torn = end.signed == end.uses, bool(end.rest)
        self._log.go_on(self._part, self._size)
        if is_torn or self._size >= SHARED_PART:
            self._size = 0  # the next block begins another part

    def _read_on(self) -> bool:
        """Read the blocks that other processes appended to the file; return whether an incomplete block follows."""
        if not self._log.read(self._part, self._size, blocks.LENGTH).strip(b"\0"):
            return False
        added, end = memoryview(self._log.read(self._part, self._size)), 0
        while (found := blocks.read_block(added, end, self._digest, self._own)) is not None:
            block, self._digest, end = found
            self._uses += len(block.uses) if isinstance(block, blocks.UseBlock) else 0
            self._is_signed = isinstance(block, blocks.SignatureBlock)
        self._size += end
        return bool(bytes(added[end:]).strip(b"\0"))


def _end(log: AppendOnlyLog, author: Author, own: Mac) -> tuple[TrailReader, int]:
    """Verify the last audit file; return the reader at its end and the number of the first file read.

    Earlier files are read too if the last one depends on them for the accounts' chain ends. An incomplete last block is
    ignored: a power failure interrupted it before its requests got a response. Blocks that are not signed yet are
    verified by their MACs. Raises OperatorError if a file was tampered with.
    """
    reader = TrailReader(own=own)
    part = first = log.newest()
    if not part:
        return reader, 0
    is_changed = False
    try:
        while not begins_with_ends(log.read(part, 0, _HEADER)):
            part -= 1
        first = part
        for part in range(first, log.newest() + 1):
            _read_own(reader, log.read(part), author)
    except (errors.SignatureError, errors.TrailBroken):
        is_changed = True
    except (errors.FormatError, FileNotFoundError) as error:
        raise errors.OperatorError(
            f"part {part} of the audit trail cannot be read: {error}", "move the trail elsewhere to begin a new one"
        ) from None
    # Continuing would put the module's signature on an attacker's edits.
    if is_changed or (reader.rest and not reader.is_torn):
        raise errors.OperatorError(
            f"part {part} of the audit trail was changed after use {reader.uses}",
            "keep the trail as evidence, find out who changed it, and move it elsewhere to begin a new one",
        )
    return reader, first


def _read_own(reader: TrailReader, part: bytes, author: Author) -> None:
    """Read the next file of this process's audit trail; raises OperatorError if another process wrote it."""
    if author_of(read_header(part)) != author:
        raise errors.OperatorError("the audit trail is another process's", "move it elsewhere to begin a new one")
    for _ in reader.read(part):
        pass
