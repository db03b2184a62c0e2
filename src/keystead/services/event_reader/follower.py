"""Reads the audit trail of one module into the index, as the module writes it."""

import asyncio
from collections.abc import Callable, Sequence
from typing import Final, TypeAlias

from keystead.core.audit.accounts import AccountChains
from keystead.core.audit.archiving import AccountEndStated, ReadAccountEnd, ReadWritten, WrittenContent
from keystead.core.audit.blocks import DIGEST, FIRST_DIGEST, AccountBlock, AccountEnds, PartHeader, UseBlock, read_block
from keystead.core.ports import Clock, Network
from keystead.identifiers import ModuleId
from keystead.persistence.event_index import EventIndex, Position
from keystead.transport.trail_client import ask

Report: TypeAlias = Callable[..., object]
"""Logs an event with its fields, and rate-limits repetitions."""
_NOWHERE: Final = Position(0, 0, b"")


class Follower:
    """Indexes the audit trail that is served on one socket. Owned by the event loop."""

    def __init__(self, network: Network, address: str, index: EventIndex, clock: Clock, report: Report) -> None:
        """``report`` logs when an audit trail does not continue where it ended."""
        self._network = network
        self._address = address
        self._index = index
        self._clock = clock
        self._report = report
        self._reading = asyncio.Lock()
        self._position = _NOWHERE
        self._rest = b""
        """The bytes after the position that do not form a complete block yet."""
        self._is_indexed = True
        """Whether everything read so far is in the index; False after a failed write."""
        self._accounts = AccountChains(2, {})
        """Splits a first audit file of version 1 into per-account chains, as the module does later."""
        self.module: ModuleId | None = None
        """The module that owns the audit trail; None until it has responded."""
        self.until = 0
        """The Unix time at which the index last had everything that the module had written."""

    async def account_end(self, account: str) -> bytes:
        """Return the module's statement of where an account's audit records end; raises PeerUnavailable, Refusal."""
        return (await ask(self._network, self._address, ReadAccountEnd(account), AccountEndStated)).statement

    async def follow(self) -> None:
        """Index everything that the module has written so far; raises PeerUnavailable, Refusal, sqlite3.Error."""
        async with self._reading:
            now = self._clock.now()
            if self.module is not None and not self._is_indexed:
                self._resume(self.module)
            while await self._read_piece():
                pass
            self.until = now

    async def _read_piece(self) -> bool:
        """Read the next chunk of the audit trail; return False at its end."""
        at = self._position
        # Reread the last bytes, which end in a block's digest. If they differ, this is a different trail.
        known = (at.digest + self._rest)[-DIGEST:] if at.end else b""
        start = at.end + len(self._rest) - len(known)
        answer = await ask(self._network, self._address, ReadWritten(at.part, start), WrittenContent)
        if answer.module != self.module:
            self._resume(answer.module)
            return True
        if not answer.first:
            return False
        if not answer.first <= at.part <= answer.newest or not answer.content.startswith(known):
            self._begin_again(answer)
        elif content := answer.content[len(known) :]:
            self._take(answer, self._rest + content)
        elif at.part < answer.newest:
            self._position, self._rest = Position(at.part + 1, 0, at.digest), b""  # the rest was torn by a crash
        else:
            return False
        return True

    def _resume(self, module: ModuleId) -> None:
        """Continue from the position that the index has stored for a module."""
        known = self._index.position(module)
        if known is None:
            self._index.begin(module, _NOWHERE)
        self.module, self._position, self._rest = module, known or _NOWHERE, b""
        self._accounts = AccountChains(2, self._index.ends(module) if self._position.part == 1 else {})
        self._is_indexed = True

    def _begin_again(self, answer: WrittenContent) -> None:
        """Drop the module's indexed events, and start over at its oldest audit file."""
        if self._position.part:
            self._report("events_indexed_again", module=answer.module.hex(), part=self._position.part)
        self._position, self._rest = Position(answer.first, 0, b""), b""
        self._accounts = AccountChains(2, {})
        self._index.begin(answer.module, self._position)
        self._is_indexed = True

    def _take(self, answer: WrittenContent, written: bytes) -> None:
        """Index the complete blocks that follow the position."""
        at, view = self._position, memoryview(written)
        end, digest = 0, at.digest if at.end else FIRST_DIGEST
        used: list[bytes] = []
        has_earlier = self._is_indexed = False
        while (found := read_block(view, end, digest)) is not None:
            block, digest, end = found
            match block:
                case PartHeader():
                    if at.digest not in (b"", block.previous):
                        self._begin_again(answer)
                        return
                    has_earlier = block.uses > 0
                case AccountEnds():
                    self._compare(answer.module, block)
                case AccountBlock():
                    used += block.accounts
                case UseBlock() if at.part == 1:
                    used += self._apart(block)
                case _:
                    pass
        self._rest = written[end:]
        if end:
            self._position = Position(at.part, at.end + end, digest)
            self._index.add(answer.module, used, self._position, has_earlier=has_earlier)
        self._is_indexed = True

    def _apart(self, frame: UseBlock) -> Sequence[bytes]:
        """Return a block's audit records, grouped by account."""
        block = self._accounts.block(frame)
        self._accounts.wrote(0)
        return block.accounts if isinstance(block, AccountBlock) else ()

    def _compare(self, module: ModuleId, listed: AccountEnds) -> None:
        """Drop the events split here if the module's chains differ, which means that it had other version 1 files."""
        if self._accounts.ends and self._accounts.ends != listed.ends:
            self._index.begin(module, self._position)
        self._accounts = AccountChains(2, {})
