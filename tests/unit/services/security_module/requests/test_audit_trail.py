"""The audit trail: durable before any answer, and continued by each start."""

from collections.abc import Iterator

import pytest

from keystead.core.audit import blocks
from keystead.core.audit import writing as trail
from keystead.core.audit.blocks import DIGEST_BYTES, INITIAL_CHAIN_DIGEST, ModuleAuditFileHeader, encode_block
from keystead.core.audit.reading import AuditEntry, TrailReader
from keystead.core.ports import Buffer
from keystead.core.protocols.module_session.messages import AttachResponse, ErrorResponse
from keystead.core.protocols.module_session.work import encode_request_frame, pack_requests_into_frame
from keystead.core.protocols.proof import get_proof_id
from keystead.errors import NotWrittenDown, OperatorError
from keystead.primitives.digest import Mac
from tests.simulators.modules import FrontEnd, ModuleDomain, ModuleHost
from tests.simulators.simulated_host import MemoryLog

LIST = ("ListKeys", b"{}")


class Used:
    """A module that has served one request."""

    def __init__(self, seed: int = 0) -> None:
        self.domain = ModuleDomain(1, seed).with_key()
        self.host: ModuleHost = self.domain.hosts[0]
        self.front_end = FrontEnd(self.domain)
        self.ids: list[bytes] = []
        """Of the requests that it was asked, in order."""
        self.use()

    @property
    def log(self) -> MemoryLog:
        """The trail on disk."""
        return self.host.log

    def use(self) -> None:
        """Send a request."""
        item = self.front_end.item(*LIST)
        self.ids.append(get_proof_id(item.proof))
        self.front_end.submit(item)

    def refused(self) -> ErrorResponse | None:
        """Return the refusal of a frame; None if the connection was closed without one."""
        peer = self.front_end.peer
        told = len(peer.heard)
        work = pack_requests_into_frame([(self.front_end.item(*LIST), self.front_end.voucher.operator_key_token)])
        answer = peer.exchange(peer.connection.seal(encode_request_frame(work)))
        if len(peer.heard) == told:
            return None
        assert isinstance(answer, ErrorResponse)
        return answer

    def restart(self) -> None:
        """Restart the module, as after SIGKILL."""
        self.host.start()
        self.front_end = FrontEnd(self.domain)

    def entries(self, reader: TrailReader | None = None) -> Iterator[AuditEntry]:
        """Return the whole trail."""
        reader = reader or TrailReader()
        for number in sorted(self.log.files):
            yield from reader.read(self.log.read(number))

    @property
    def written(self) -> list[bytes]:
        """Return the ids of the recorded requests."""
        return [entry.use.id for entry in self.entries()]


@pytest.fixture
def used() -> Used:
    """A new domain with one module."""
    return Used()


def test_requests_are_recorded_before_they_are_answered(used: Used, monkeypatch: pytest.MonkeyPatch) -> None:
    """The trail has the request's id when the answer is sent."""
    peer, seen = used.front_end.peer, []
    hear = peer.send

    def send(message: Buffer) -> None:
        seen.append(used.written)
        hear(message)

    monkeypatch.setattr(peer, "send", send)
    used.use()
    assert seen == [used.ids]


def test_a_module_without_a_writable_trail_refuses_sessions(used: Used) -> None:
    """Also if its first part could not be created."""
    used.restart()
    used.log.is_broken = True
    assert used.refused() == ErrorResponse(NotWrittenDown.number, "broken")
    with pytest.raises(AssertionError, match="broken"):
        FrontEnd(used.domain)


def test_requests_that_cannot_be_recorded_are_not_answered(used: Used) -> None:
    """The whole frame is refused, so that the front end tries another module.

    When the disk accepts data again, the module continues. The failed block, which may be on disk, is cut off first.
    """
    used.log.is_broken = True
    assert used.refused() == ErrorResponse(NotWrittenDown.number, "broken")
    with pytest.raises(AssertionError, match="broken"):
        FrontEnd(used.domain)
    carrier = used.domain.session("carrier")  # what that has done is not written down
    assert isinstance(used.host.peer().attach(carrier, bytes(16)), AttachResponse)
    assert not used.host.halted
    used.log.is_broken = False
    used.front_end = FrontEnd(used.domain)
    used.use()
    assert used.written == used.ids


def test_sessions_survive_a_disk_failure(used: Used) -> None:
    """Requests succeed again as soon as the disk does, and nothing is written after the failed block."""
    attached = FrontEnd(used.domain)
    used.log.is_broken = True
    assert used.refused() == ErrorResponse(NotWrittenDown.number, "broken")
    used.log.is_broken = False
    used.front_end = attached
    used.use()
    assert used.written == used.ids


@pytest.mark.parametrize("torn", [0, 1, DIGEST_BYTES, DIGEST_BYTES + 5])
def test_a_restart_continues_the_trail(used: Used, torn: int) -> None:
    """In a new part. An incomplete last block, whose requests were not answered, is skipped."""
    used.use()
    if torn:
        del used.log.files[1][-torn:]
        used.ids.pop()
    used.log.files[1] += bytes(4096)
    for _ in range(2):
        used.restart()
        used.use()
    assert used.written == used.ids
    assert [entry.number for entry in used.entries()] == list(range(1, len(used.ids) + 1))
    assert sorted(used.log.files) == [1, 2, 3]


def test_a_restart_without_requests_writes_nothing(used: Used) -> None:
    """So repeated restarts do not fill the disk."""
    used.host.module.close()
    for _ in range(3):
        used.restart()
        used.host.module.close()
    assert sorted(used.log.files) == [1]


def test_a_full_part_ends_with_a_signature(used: Used, monkeypatch: pytest.MonkeyPatch) -> None:
    """The next part continues the chain, so reading the last part is enough."""
    monkeypatch.setattr(trail, "MAX_AUDIT_FILE_BYTES", 3000)
    while len(used.log.files) < 4:
        used.use()
    assert used.written == used.ids
    reader = TrailReader()
    assert list(reader.read(used.log.read(3)))
    assert reader.signed == reader.uses < len(used.ids)


def test_the_trail_is_signed_once(used: Used) -> None:
    """Also when the module stops. Without new blocks there is nothing to sign."""
    reader = TrailReader()
    assert len(list(used.entries(reader))) == 1
    assert reader.signed == 0
    used.host.module.sign_audit_trail()
    size = len(used.log.files[1])
    used.host.module.close()
    assert len(used.log.files[1]) == size
    reader = TrailReader()
    assert len(list(used.entries(reader))) == reader.signed == 1


def test_a_failed_signature_is_retried(used: Used) -> None:
    """The module keeps running, because it may be the last one with the root secrets of others."""
    used.log.is_broken = True
    used.host.module.sign_audit_trail()
    assert used.host.event_log.events("audit trail not signed")[0]["reason"] == "broken"
    used.log.is_broken = False
    used.host.module.sign_audit_trail()
    reader = TrailReader()
    assert len(list(used.entries(reader))) == reader.signed


def test_a_restart_signs_unsigned_blocks(used: Used) -> None:
    """The module recognizes its own blocks by their MACs."""
    used.restart()
    used.host.module.sign_audit_trail()
    reader = TrailReader()
    assert len(list(used.entries(reader))) == reader.signed == 1


def test_a_changed_trail_stops_the_module(used: Used) -> None:
    """Only an incomplete last block is accepted."""
    for _ in range(3):
        used.use()
    changed = used.log.files[1].index(used.ids[1])
    used.log.files[1][changed] ^= 1
    with pytest.raises(OperatorError, match=r"audit file 1 was modified after record 1"):
        used.restart()


@pytest.mark.parametrize("part", [1, 2])
def test_blocks_of_others_are_not_signed(used: Used, part: int) -> None:
    """Anyone who can write to the disk can chain blocks, but cannot make their MACs."""
    reader = TrailReader()
    assert list(used.entries(reader))
    forger, public = Mac(bytes(32)), used.host.module.identity.signing.public_key
    invented = encode_block(blocks.RecordBlock(used.domain.clock.now(), (), (), ()), reader.digest, forger)[0]
    if part == 1:
        used.log.files[1] += invented
    else:
        begun = ModuleAuditFileHeader(1, public.ed25519, public.mldsa65, 2, 1, reader.digest)
        used.log.files[2] = bytearray(encode_block(begun, INITIAL_CHAIN_DIGEST, forger)[0])
    with pytest.raises(OperatorError, match=rf"audit file {part} was modified"):
        used.restart()


def test_a_trail_of_another_module_stops_the_module(used: Used) -> None:
    """So does a file that is not a trail. The message says what to do."""
    stranger = Used(1).log.files[1]
    for content, reason in ((stranger, "a different module"), (b"something", "audit file 1 cannot be read")):
        used.log.files[1] = bytearray(content)
        with pytest.raises(OperatorError, match=reason):
            used.restart()
