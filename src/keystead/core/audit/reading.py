"""Reads audit trails and verifies that nothing was changed, omitted or inserted."""

from collections.abc import Collection, Iterable, Iterator
from typing import Final, Literal, TypeAlias

import msgspec
from msgspec.structs import replace

from keystead.core.audit import blocks
from keystead.core.audit.unstored_changes import is_correction
from keystead.core.domain.state import derive_module_id, derive_operator_id
from keystead.core.ports import Buffer
from keystead.core.protocols.proof import (
    ORIGINAL_CALLER_CONTEXT_KEY,
    CallerClaims,
    decode_caller_claims,
    encode_caller_claims,
)
from keystead.errors import FormatError, TrailBroken
from keystead.identifiers import ModuleId, OperatorId
from keystead.primitives.digest import Mac
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.openssh import ED25519_KEY_TYPE, OperatorPublicKey
from keystead.primitives.signatures import verify, verify_ed25519

Author: TypeAlias = ModuleId | OperatorId
"""The writer of an audit trail: a module or an authentication service."""
_MAX_TIMESTAMP_MS: Final = 253_402_300_800_000
"""The year 10000, which ``datetime`` does not support."""
HEADER_READ_BYTES: Final = 4096
"""Enough of an audit file to cover its header and the start of the next block."""
_SECTOR_BYTES: Final = 512
"""The unit that a disk writes atomically."""


class AuditEntry(msgspec.Struct, frozen=True, gc=False):
    """One audit record, with its claims and keys resolved from its block."""

    number: int
    """Sequence number in the module's audit trail, from 1; 0 if unknown."""
    time: int
    """When the record was written, before the response, in milliseconds since the Unix epoch."""
    module: Author
    standing: CallerClaims
    keys: tuple[str, ...]
    """ARNs of the requested or created keys."""
    use: blocks.AuditRecord
    account_number: int = 0
    """Sequence number among the account's records, from 1; 0 in audit files of version 1."""


def iter_entries(author: Author, block: blocks.RecordBlock | blocks.AuditRecordsForAccount) -> Iterator[AuditEntry]:
    """Yield the entries of a block of audit records, without trail-wide sequence numbers.

    Raises FormatError if the block's time is invalid, or if a record refers to a caller or key that the block lacks.
    """
    if not 0 <= block.time < _MAX_TIMESTAMP_MS:
        raise FormatError("a block of an audit trail was written at no time")
    standings = [decode_caller_claims(standing) for standing in block.standings]
    before = block.before.uses if isinstance(block, blocks.AuditRecordsForAccount) else None
    try:
        for position, use in enumerate(block.uses, 1):
            keys = tuple([block.keys[index] for index in use.keys])
            account_number = 0 if before is None else before + position
            yield AuditEntry(0, block.time, author, standings[use.claims_index], keys, use, account_number)
    except IndexError:
        raise FormatError("a record in an audit trail names what its block does not have") from None


def build_block_of_entry(entry: AuditEntry) -> blocks.RecordBlock:
    """Return a block that contains only this entry's record."""
    use = replace(entry.use, claims_index=0, keys=tuple(range(len(entry.keys))))
    return blocks.RecordBlock(entry.time, (encode_caller_claims(entry.standing),), entry.keys, (use,))


class TrailReader:
    """Reads and verifies the files of one audit trail in order. May start at any file, since old ones get archived."""

    def __init__(self, sought: Collection[bytes] = (), own: Mac | None = None, changes: Collection[str] = ()) -> None:
        """Create a reader that reports in ``found`` which of the digests in ``sought`` it encounters.

        A module that reads its own audit trail passes its MAC key as ``own``, to reject blocks that it did not write.
        ``changes`` names the operations whose records need a confirmation.
        """
        self.module: Author | None = None
        self.part = 0
        """Number of the last audit file that was read; 0 before the first."""
        self.uses = 0
        """Number of records in the whole audit trail so far."""
        self.signed = 0
        """Number of records that a signature covers."""
        self.signed_time = 0
        """Time of the last of them."""
        self.digest = blocks.INITIAL_CHAIN_DIGEST
        """Digest of the last complete block."""
        self.end = 0
        """Offset of the end of that block in its file."""
        self.trailing_bytes = 0
        """Number of bytes after that block, which do not form a complete block."""
        self.is_torn = False
        """Whether a crash while writing one block explains those bytes."""
        self.accounts: dict[str, blocks.HashChainHead] = {}
        """The end of each account's hash chain, for the accounts seen so far."""
        self.since = 0
        """Time at which the per-account hash chains start; 0 if they start with the first record."""
        self.time = 0
        """Time of the last record."""
        self.has_all_accounts = False
        """Whether ``accounts`` covers every account in the audit trail."""
        self.version: Literal[1, 2] = 1
        """Format version of the last audit file."""
        self.found: set[bytes] = set()
        """The sought digests that occurred in the audit trail."""
        self.has_confirmations = False
        """Whether the audit trail states which changes were confirmed. Those of old modules do not."""
        self.unconfirmed: dict[bytes, AuditEntry] = {}
        """The changes that are neither confirmed nor corrected so far, by request ID."""
        self._changes = changes
        self._sought = frozenset(sought)
        self._mac = own
        self._has_previous_file = False

    def skip_break(self) -> None:
        """Accept any file of the same writer as the next one."""
        self._has_previous_file = self.has_all_accounts = False
        self.accounts = {}
        self.trailing_bytes = 0

    def read(self, part: Buffer) -> Iterator[AuditEntry]:
        """Verify the next audit file and yield its entries.

        A file ends with its last complete block. Incomplete data after it is either a write that a crash interrupted,
        or tampering; the next file shows whether blocks are missing.

        Raises:
            TrailBroken: this file does not follow the previous one.
            SignatureError: a signature or MAC is not the module's.
            FormatError: the file is malformed or has an unknown version.
        """
        header, digest, end = _read_first_block(part, self._mac)
        self._begin_audit_file(header)
        self._advance(digest, end)
        yield from self.read_appended(part)

    def read_appended(self, part: Buffer) -> Iterator[AuditEntry]:
        """Yield the entries appended to the current file since it was read; raises as ``read`` does."""
        view = memoryview(part)
        header = read_header(part)
        author = derive_writer_id(header)
        while (found := blocks.read_block(view, self.end, self.digest, self._mac)) is not None:
            block, digest, end = found
            yield from self._read_block_entries(block, header, author)
            self._advance(digest, end)
        rest = bytes(view[self.end :]).rstrip(b"\0")
        # Any sector of an incomplete block may be missing, including the one with the length prefix.
        is_length_whole = self.end % _SECTOR_BYTES <= _SECTOR_BYTES - blocks.LENGTH_PREFIX_BYTES
        content = int.from_bytes(rest[: blocks.LENGTH_PREFIX_BYTES], "big") if is_length_whole else 0
        self.trailing_bytes, self.is_torn = (
            len(rest),
            bool(rest)
            and (
                not content
                or len(rest) <= blocks.LENGTH_PREFIX_BYTES + content + blocks.MAC_TAG_BYTES + blocks.DIGEST_BYTES
            ),
        )

    def _advance(self, digest: bytes, end: int) -> None:
        """Move the read position past a block, and store the block's digest."""
        self.digest, self.end = digest, end
        self._mark_wanted_digest_as_found(digest)

    def _mark_wanted_digest_as_found(self, digest: bytes) -> None:
        if digest in self._sought:
            self.found.add(digest)

    def _begin_audit_file(self, header: blocks.Header) -> None:
        """Start the next audit file; raises TrailBroken if it does not follow the previous one."""
        module = derive_writer_id(header)
        # Detects a file that was replaced by one signed with another key.
        if self.module not in (None, module):
            raise TrailBroken("the file is of another module's audit trail")
        self.require_continuation(header)
        self._has_previous_file = True
        self.module, self.version, self.part, self.uses = module, header.version, header.part, header.uses
        self.signed = min(self.signed, self.uses)  # numbers can repeat after a break
        if header.uses:
            self._mark_wanted_digest_as_found(header.previous)

    def require_continuation(self, header: blocks.Header) -> None:
        """Raise TrailBroken unless a file with this header goes on where the previous one ends."""
        if not self._has_previous_file:
            return
        # Detects deleted or reordered files.
        if header.part != self.part + 1:
            raise TrailBroken(f"file {header.part} follows file {self.part}: others are missing")
        # Detects a previous file that was truncated or rewritten.
        if (header.previous, header.uses) != (self.digest, self.uses):
            raise TrailBroken(
                f"file {header.part} does not continue where file {self.part} ends: something was changed"
            )
        # A crash tears one block at most. Anything longer is an edit that hides the blocks after it.
        if self.trailing_bytes and not self.is_torn:
            raise TrailBroken(f"file {self.part} ends with more than an unfinished block: something was changed")

    def _read_block_entries(self, block: blocks.Block, header: blocks.Header, author: Author) -> Iterator[AuditEntry]:
        """Yield the entries of a block, if any; raises FormatError if the block is not valid at this position."""
        is_by_account = header.version > 1
        match block:
            case blocks.ModuleAuditFileHeader() | blocks.ServiceAuditFileHeader():
                raise FormatError("a file of an audit trail begins once")
            case blocks.SignatureBlock():
                # Anyone can recompute the hash chain after an edit, but only the author can sign its digest.
                _verify_signature(header, self.digest, block.signature)
                self.signed, self.signed_time = self.uses, self.time
            case blocks.RecordBlock() if not is_by_account:
                yield from self._assign_sequence_numbers(iter_entries(author, block))
            case blocks.HashChainCheckpoint() if is_by_account:
                self._load_checkpoint(block)
            case blocks.GroupedRecordBlock() if is_by_account:
                for encoded in block.accounts:
                    yield from self._read_account_records(author, encoded)
            case blocks.ConfirmationBlock() if is_by_account:
                self.has_confirmations = True
                self.unconfirmed = {
                    entry.use.id: entry for change in block.unconfirmed for entry in iter_entries(author, change)
                }
            case _:
                raise FormatError("a file of an audit trail has a block of another version")

    def _read_account_records(self, author: Author, encoded: bytes) -> Iterator[AuditEntry]:
        """Yield the audit entries for requests by this account's own principals.

        A cross-account request is stored under both accounts. It is yielded only for the caller's account, so that it
        appears once.
        """
        records = blocks.ACCOUNT_RECORDS_CODEC.decode(encoded)
        before = self.accounts.get(
            records.account, blocks.HEAD_OF_EMPTY_HASH_CHAIN if self.has_all_accounts else records.before
        )
        # A gap in an account's chain would hide events from that account's lookups.
        if records.before != before:
            raise FormatError("an audit trail does not continue the records of an account")
        yield from self._assign_sequence_numbers(
            entry for entry in iter_entries(author, records) if entry.standing.account == records.account
        )
        self.accounts[records.account] = blocks.HashChainHead(
            records.last_sequence_number, blocks.compute_account_digest(encoded)
        )

    def _assign_sequence_numbers(self, entries: Iterable[AuditEntry]) -> Iterator[AuditEntry]:
        for entry in entries:
            self.uses += 1
            self.time = entry.time
            if self.has_confirmations and entry.standing.action in self._changes:
                self._track_change(entry)
            yield replace(entry, number=self.uses)

    def _track_change(self, entry: AuditEntry) -> None:
        if not entry.use.code:
            self.unconfirmed[entry.use.id] = entry
        elif is_correction(entry.use.code):
            self.unconfirmed.pop(entry.use.id, None)

    def _load_checkpoint(self, block: blocks.HashChainCheckpoint) -> None:
        """Store where each account's hash chain ends; raises FormatError if that contradicts the blocks read so far."""
        if self.has_all_accounts and (self.accounts, self.since) != (block.ends, block.since):
            raise FormatError("an audit trail does not say where the records of its accounts end")
        self.accounts, self.has_all_accounts, self.since = dict(block.ends), True, block.since


def read_header(part: Buffer) -> blocks.Header:
    """Return the first block of an audit file; raises FormatError."""
    return _read_first_block(part)[0]


def can_verify_file_on_its_own(beginning: Buffer) -> bool:
    """Return whether an audit file can be verified without reading earlier files.

    This is true if the file has no per-account hash chains, or starts with a checkpoint of them. ``beginning`` is the
    first 4 KiB of the file. Raises FormatError.
    """
    header, _, end = _read_first_block(beginning)
    return header.version == 1 or bytes(beginning[end + blocks.LENGTH_PREFIX_BYTES :]).startswith(
        blocks.ENCODED_CHECKPOINT_PREFIX
    )


def derive_writer_id(header: blocks.Header) -> Author:
    """Return the ID of the security module or authentication service that wrote an audit file."""
    if isinstance(header, blocks.ServiceAuditFileHeader):
        return derive_operator_id(OperatorPublicKey(kind=ED25519_KEY_TYPE, ed25519=header.ed25519))
    return derive_module_id(header.identity)


def _verify_signature(header: blocks.Header, digest: bytes, signature: bytes) -> None:
    """Raise SignatureError unless the writer of an audit file has signed this digest."""
    if isinstance(header, blocks.ServiceAuditFileHeader):
        verify_ed25519(header.ed25519, DomainSeparationLabel.AUDIT_TRAIL, digest, signature)
    else:
        verify(header.identity, DomainSeparationLabel.AUDIT_TRAIL, digest, signature)


def _read_first_block(part: Buffer, own: Mac | None = None) -> tuple[blocks.Header, bytes, int]:
    """Return an audit file's header, with the header's digest and end offset; raises FormatError, SignatureError."""
    found = blocks.read_block(memoryview(part), 0, blocks.INITIAL_CHAIN_DIGEST, own)
    if found is None or not isinstance(found[0], blocks.Header):
        raise FormatError("not a file of an audit trail")
    return found[0], found[1], found[2]


class AuditFilter(msgspec.Struct, frozen=True, kw_only=True):
    """Criteria for selecting audit entries. Empty values and None match everything."""

    key: str = ""
    """Id or ARN of one of the keys."""
    principal: str = ""
    """ARN of the caller or of its session's role, or any end of it that follows the account or a slash."""
    access_keys: frozenset[str] = frozenset()
    """IDs of access keys, one of which signed the request or started its role chain."""
    operation: str = ""
    """An operation includes Keystead's own form of it, and its batches."""
    request: bytes = b""
    """The request id."""
    since: int = 0
    """Milliseconds since the Unix epoch, like ``until``."""
    until: int | None = None
    failed: bool = False
    """Match only failed requests."""

    def matches(self, entry: AuditEntry) -> bool:
        """Whether the entry matches all criteria."""
        return (
            self.since <= entry.time
            and (self.until is None or entry.time <= self.until)
            and self.request in (b"", entry.use.id)
            and (not self.operation or self._matches_operation(entry.standing.action.rpartition(":")[2]))
            and (not self.failed or entry.use.code != "")
            and (not self.key or any(self.key in (arn, arn.rpartition("/")[2]) for arn in entry.keys))
            and (not self.access_keys or not self.access_keys.isdisjoint(entry.standing.access_keys))
            and (not self.principal or self._matches_principal(entry.standing))
        )

    def _matches_operation(self, name: str) -> bool:
        single = name.removesuffix("Batch")
        return self.operation in (name, single, single.removeprefix("Keystead."))

    def _matches_principal(self, standing: CallerClaims) -> bool:
        role = "" if standing.attached is None else standing.attached.role
        if self.principal == standing.context.get(ORIGINAL_CALLER_CONTEXT_KEY):
            return True
        return any(
            self.principal in (arn, arn.split(":", 5)[-1]) or arn.endswith(f"/{self.principal}")
            for arn in (standing.principal, role)
        )
