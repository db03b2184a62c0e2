"""Reads the audit trail of one module into the index, as the module writes it."""

import asyncio
from collections.abc import Callable, Sequence
from typing import Final, TypeAlias

from keystead.core.audit.accounts import AccountHashChainTracker
from keystead.core.audit.archiving import (
    FormatLevelRequest,
    FormatLevelResponse,
    HashChainHeadRequest,
    HashChainHeadResponse,
    LiveAuditFileChunk,
    ReadLiveAuditFileRequest,
)
from keystead.core.audit.blocks import (
    DIGEST_BYTES,
    INITIAL_CHAIN_DIGEST,
    GroupedRecordBlock,
    HashChainCheckpoint,
    ModuleAuditFileHeader,
    RecordBlock,
    read_block,
)
from keystead.core.ports import Clock, Network
from keystead.identifiers import ModuleId
from keystead.persistence.events.event_index import EventIndex, TrailPosition
from keystead.transport.clients.audit_trail_client import query_audit_trail

Reporter: TypeAlias = Callable[..., object]
"""Logs an event with its fields, and rate-limits repetitions."""
_INITIAL_POSITION: Final = TrailPosition(0, 0, b"")


class TrailFollower:
    """Indexes the audit trail that is served on one socket. Owned by the event loop."""

    def __init__(self, network: Network, address: str, index: EventIndex, clock: Clock, report: Reporter) -> None:
        """``report`` logs when an audit trail does not continue where it ended."""
        self._network = network
        self._address = address
        self._index = index
        self._clock = clock
        self._report = report
        self._read_lock = asyncio.Lock()
        self._position = _INITIAL_POSITION
        self._saved_position = _INITIAL_POSITION
        """The position that is stored in the index, unless the index has lost changes."""
        self._has_caught_up = False
        self._incomplete_block = b""
        """The bytes after the position that do not form a complete block yet."""
        self._is_indexed = True
        """Whether everything read so far is in the index; False after a failed write."""
        self._accounts = AccountHashChainTracker(2, {})
        """Splits the first audit file into per-account hash chains if it has format version 1, as the module will."""
        self.module: ModuleId | None = None
        """The module that owns the audit trail; None until it has responded."""
        self.complete_until_ms = 0
        """The Unix time at which the index last had everything that the module had written."""
        self.format_level = 0
        """The level that the module has reported, because not every host has the file with the level."""

    def is_index_complete(self) -> bool:
        """Return whether the index has all events up to ``complete_until_ms``; raises sqlite3.Error."""
        return self._has_caught_up and not self._has_index_lost_changes()

    def _has_index_lost_changes(self) -> bool:
        return self.module is not None and self._index.get_position(self.module) != self._saved_position

    async def fetch_signed_end_of_audit_trail(self, account: str) -> bytes:
        """Return the security module's signed statement of where an account's audit trail currently ends.

        Raises PeerUnavailable or Refusal.
        """
        return (
            await query_audit_trail(self._network, self._address, HashChainHeadRequest(account), HashChainHeadResponse)
        ).statement

    async def catch_up(self) -> None:
        """Index everything that the module has written so far; raises PeerUnavailable, Refusal, sqlite3.Error."""
        async with self._read_lock:
            now = self._clock.now()
            if self.module is not None and not self._is_indexed:
                self._resume_from_saved_position(self.module)
            while await self._read_chunk():
                pass
            if self.module is not None:
                self._index.mark_up_to_date(self.module, self._clock.now())
            self.complete_until_ms, self._has_caught_up = now, True
            if not self._index.has_newest_layout():
                response = await query_audit_trail(
                    self._network, self._address, FormatLevelRequest(), FormatLevelResponse
                )
                self.format_level = response.level

    async def _read_chunk(self) -> bool:
        """Read the next chunk of the audit trail; return False at its end."""
        position = self._position
        # Reread the last bytes, which end in a block's digest. If they differ, this is a different trail.
        overlap = (position.digest + self._incomplete_block)[-DIGEST_BYTES:] if position.end else b""
        start = position.end + len(self._incomplete_block) - len(overlap)
        response = await query_audit_trail(
            self._network, self._address, ReadLiveAuditFileRequest(position.part, start), LiveAuditFileChunk
        )
        if response.module != self.module or self._has_index_lost_changes():
            self._resume_from_saved_position(response.module)
            return True
        if not response.first:
            return False
        is_unchanged = response.content.startswith(overlap)
        if position.part > response.newest or (position.part == response.newest and not is_unchanged):
            self._restart_indexing(response, response.first)
        elif is_unchanged and (content := response.content[len(overlap) :]):
            self._index_blocks(response, self._incomplete_block + content)
        elif position.part < response.newest:
            # Skip what a crash or a break has left. The next header shows whether records are missing.
            self._position = TrailPosition(max(position.part + 1, response.first), 0, position.digest)
            self._incomplete_block = b""
        else:
            return False
        return True

    def _resume_from_saved_position(self, module: ModuleId) -> None:
        """Continue from the position that the index has stored for a module."""
        stored = self._index.get_position(module)
        if stored is None:
            self._index.restart_indexing_for_module(module, _INITIAL_POSITION)
        self.module, self._position, self._incomplete_block = module, stored or _INITIAL_POSITION, b""
        self._saved_position = self._position
        self._has_caught_up = False
        self._accounts = AccountHashChainTracker(
            2, self._index.get_last_record_of_each_account(module) if self._position.part == 1 else {}
        )
        self._is_indexed = True

    def _restart_indexing(self, response: LiveAuditFileChunk, part: int) -> None:
        """Drop the module's indexed events, and start over at this audit file."""
        if self._position.part:
            self._report("events_indexed_again", module=response.module.hex(), part=self._position.part)
        self._position, self._incomplete_block = TrailPosition(part, 0, b""), b""
        self._accounts = AccountHashChainTracker(2, {})
        self._clear_index(response.module)
        self._is_indexed = True

    def _clear_index(self, module: ModuleId) -> None:
        self._index.restart_indexing_for_module(module, self._position)
        self._saved_position = self._position

    def _index_blocks(self, response: LiveAuditFileChunk, written: bytes) -> None:
        """Index the blocks in this piece of an audit file. A partial block at the end is kept for the next call."""
        position, view = self._position, memoryview(written)
        end, digest = 0, position.digest if position.end else INITIAL_CHAIN_DIGEST
        records: list[bytes] = []
        has_earlier = self._is_indexed = False
        while (found := read_block(view, end, digest)) is not None:
            block, digest, end = found
            match block:
                case ModuleAuditFileHeader():
                    if position.digest not in (b"", block.previous):
                        self._restart_indexing(response, position.part)  # lookups cannot be verified across a gap
                        return
                    has_earlier = block.uses > 0
                case HashChainCheckpoint():
                    self._reindex_if_hash_chains_differ(response.module, block)
                    has_earlier = has_earlier or block.since > 0
                case GroupedRecordBlock():
                    records += block.accounts
                    self._accounts = AccountHashChainTracker(2, {})  # the module has linked these records itself
                case RecordBlock() if position.part == 1:
                    records += self._split_by_account(block)
                case _:
                    pass
        self._incomplete_block = written[end:]
        if end:
            self._position = TrailPosition(position.part, position.end + end, digest)
            self._index.add(response.module, records, self._position, has_earlier=has_earlier)
            self._saved_position = self._position
        self._is_indexed = True

    def _split_by_account(self, frame: RecordBlock) -> Sequence[bytes]:
        """Return a block's audit records, grouped by account."""
        block = self._accounts.build_block(frame)
        self._accounts.commit_block(0)
        return block.accounts if isinstance(block, GroupedRecordBlock) else ()

    def _reindex_if_hash_chains_differ(self, module: ModuleId, listed: HashChainCheckpoint) -> None:
        """Discard the module's indexed events if this reader's per-account hash chains differ from the module's.

        Audit files of format version 1 have no per-account chains, so the reader and the module each compute them. The
        results differ if they started from different sets of files.
        """
        # After a restart, this reader knows only the accounts whose events have not all expired.
        if any(listed.ends.get(account) != head for account, head in self._accounts.ends.items()):
            self._clear_index(module)
        self._accounts = AccountHashChainTracker(2, {})
