"""The audit trail: durable before any answer, and continued by each start."""

from collections.abc import Iterator

import pytest

from keystead.core.audit import blocks
from keystead.core.audit import writing as trail
from keystead.core.audit.blocks import DIGEST_BYTES, INITIAL_CHAIN_DIGEST, ModuleAuditFileHeader, encode_block
from keystead.core.audit.reading import AuditEntry, TrailReader, read_header
from keystead.core.ports import Buffer
from keystead.core.protocols.module_session.messages import AttachResponse, ErrorResponse
from keystead.core.protocols.module_session.work import encode_request_frame, pack_requests_into_frame
from keystead.core.protocols.proof import get_proof_id
from keystead.errors import NotWrittenDown, OperatorError
from keystead.primitives.digest import Mac
from keystead.services.security_module.monitoring import build_report
from tests.simulators.modules import FrontEnd, ModuleDomain, ModuleHost
from tests.simulators.simulated_host import MemoryLog

LIST_KEYS_REQUEST = ("ListKeys", b"{}")


class UsedModule:
    """A module that has served one request."""

    def __init__(self, seed: int = 0) -> None:
        self.domain = ModuleDomain(1, seed).install_domain_key()
        self.host: ModuleHost = self.domain.hosts[0]
        self.front_end = FrontEnd(self.domain)
        self.ids: list[bytes] = []
        """Of the requests that it was asked, in order."""
        self.send_request()

    @property
    def log(self) -> MemoryLog:
        """The trail on disk."""
        return self.host.log

    def send_request(self) -> None:
        """Send a request."""
        item = self.front_end.make_work_item(*LIST_KEYS_REQUEST)
        self.ids.append(get_proof_id(item.proof))
        self.front_end.submit(item)

    def get_frame_refusal(self) -> ErrorResponse | None:
        """Return the refusal of a frame; None if the connection was closed without one."""
        peer = self.front_end.peer
        told = len(peer.heard)
        work = pack_requests_into_frame(
            [(self.front_end.make_work_item(*LIST_KEYS_REQUEST), self.front_end.voucher.operator_key_token)]
        )
        answer = peer.exchange(peer.connection.seal_request(encode_request_frame(work)))
        if len(peer.heard) == told:
            return None
        assert isinstance(answer, ErrorResponse)
        return answer

    def restart(self) -> None:
        """Restart the module, as after SIGKILL."""
        self.host.start()
        self.front_end = FrontEnd(self.domain)

    def read_entries(self, reader: TrailReader | None = None) -> Iterator[AuditEntry]:
        """Return the whole trail."""
        reader = reader or TrailReader()
        for number in sorted(self.log.files):
            yield from reader.read(self.log.read(number))

    @property
    def recorded_request_ids(self) -> list[bytes]:
        """Return the ids of the recorded requests."""
        return [entry.use.id for entry in self.read_entries()]


@pytest.fixture
def used_module() -> UsedModule:
    """A new domain with one module."""
    return UsedModule()


def test_requests_are_recorded_before_they_are_answered(
    used_module: UsedModule, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The trail has the request's id when the answer is sent."""
    peer, seen = used_module.front_end.peer, []
    hear = peer.send

    def send(message: Buffer) -> None:
        seen.append(used_module.recorded_request_ids)
        hear(message)

    monkeypatch.setattr(peer, "send", send)
    used_module.send_request()
    assert seen == [used_module.ids]


def test_a_module_without_a_writable_trail_refuses_sessions(used_module: UsedModule) -> None:
    """This includes a module that could not create its first audit file."""
    used_module.restart()
    used_module.log.is_broken = True
    assert used_module.get_frame_refusal() == ErrorResponse(NotWrittenDown.number, "broken")
    with pytest.raises(AssertionError, match="broken"):
        FrontEnd(used_module.domain)


def test_a_module_is_not_ready_until_it_can_write_its_trail_again(used_module: UsedModule) -> None:
    """It needs neither a request nor a restart to notice that."""
    used_module.log.is_broken = True
    used_module.get_frame_refusal()
    report = build_report(used_module.host.module)
    assert "refuses all requests" in report.problem
    assert report.list_problem_codes() == ["trail-unwritable"]
    used_module.log.is_broken = False
    assert build_report(used_module.host.module).problem == ""


def test_requests_that_cannot_be_recorded_are_not_answered(used_module: UsedModule) -> None:
    """The whole frame is refused, so that the front end tries another module.

    When the disk accepts data again, the module continues. The failed block, which may be on disk, is cut off first.
    """
    used_module.log.is_broken = True
    assert used_module.get_frame_refusal() == ErrorResponse(NotWrittenDown.number, "broken")
    with pytest.raises(AssertionError, match="broken"):
        FrontEnd(used_module.domain)
    carrier = used_module.domain.negotiate_session("carrier")  # what that has done is not written down
    assert isinstance(used_module.host.connect_operator().attach(carrier, bytes(16)), AttachResponse)
    assert not used_module.host.halted
    used_module.log.is_broken = False
    used_module.front_end = FrontEnd(used_module.domain)
    used_module.send_request()
    assert used_module.recorded_request_ids == used_module.ids


def test_sessions_survive_a_disk_failure(used_module: UsedModule) -> None:
    """Requests succeed again as soon as the disk does, and nothing is written after the failed block."""
    attached = FrontEnd(used_module.domain)
    used_module.log.is_broken = True
    assert used_module.get_frame_refusal() == ErrorResponse(NotWrittenDown.number, "broken")
    used_module.log.is_broken = False
    used_module.front_end = attached
    used_module.send_request()
    assert used_module.recorded_request_ids == used_module.ids


@pytest.mark.parametrize("torn", [0, 1, DIGEST_BYTES, DIGEST_BYTES + 5])
def test_a_restart_continues_the_trail(used_module: UsedModule, torn: int) -> None:
    """The module starts a new audit file. It skips an incomplete last block, whose requests were not answered."""
    used_module.send_request()
    if torn:
        del used_module.log.files[1][-torn:]
        used_module.ids.pop()
    used_module.log.files[1] += bytes(4096)
    for _ in range(2):
        used_module.restart()
        used_module.send_request()
    assert used_module.recorded_request_ids == used_module.ids
    assert [entry.number for entry in used_module.read_entries()] == list(range(1, len(used_module.ids) + 1))
    assert sorted(used_module.log.files) == [1, 2, 3]


def test_a_restart_without_requests_writes_nothing(used_module: UsedModule) -> None:
    """Repeated restarts therefore do not fill the disk."""
    used_module.host.module.close()
    for _ in range(3):
        used_module.restart()
        used_module.host.module.close()
    assert sorted(used_module.log.files) == [1]


def test_a_full_audit_file_ends_with_a_signature(used_module: UsedModule, monkeypatch: pytest.MonkeyPatch) -> None:
    """The next file continues the chain, so a module only has to read its last file."""
    monkeypatch.setattr(trail, "MAX_AUDIT_FILE_BYTES", 3000)
    while len(used_module.log.files) < 4:
        used_module.send_request()
    assert used_module.recorded_request_ids == used_module.ids
    reader = TrailReader()
    assert list(reader.read(used_module.log.read(3)))
    assert reader.signed == reader.uses < len(used_module.ids)


def test_new_blocks_are_signed_only_once(used_module: UsedModule) -> None:
    """The module also signs when it stops. Without new blocks, it writes no signature."""
    reader = TrailReader()
    assert len(list(used_module.read_entries(reader))) == 1
    assert reader.signed == 0
    used_module.host.module.sign_audit_trail()
    size = len(used_module.log.files[1])
    used_module.host.module.close()
    assert len(used_module.log.files[1]) == size
    reader = TrailReader()
    assert len(list(used_module.read_entries(reader))) == reader.signed == 1


def test_a_failed_signature_is_retried(used_module: UsedModule) -> None:
    """The module keeps running, because it may be the last one with the root secrets of others."""
    used_module.log.is_broken = True
    used_module.host.module.sign_audit_trail()
    assert used_module.host.event_log.find_events("audit trail not signed")[0]["reason"] == "broken"
    used_module.log.is_broken = False
    used_module.host.module.sign_audit_trail()
    reader = TrailReader()
    assert len(list(used_module.read_entries(reader))) == reader.signed


def test_a_restart_signs_unsigned_blocks(used_module: UsedModule) -> None:
    """The module recognizes its own blocks by their MACs."""
    used_module.restart()
    used_module.host.module.sign_audit_trail()
    reader = TrailReader()
    assert len(list(used_module.read_entries(reader))) == reader.signed == 1


def assert_new_chain_after(used_module: UsedModule, part: int) -> None:
    used_module.restart()
    assert read_header(used_module.log.read(part + 1)).previous == INITIAL_CHAIN_DIGEST
    assert used_module.host.module.trail.breaks.extent.breaks == ((part, part),)


def test_a_changed_file_is_not_continued(used_module: UsedModule) -> None:
    """Only an incomplete last block is accepted."""
    for _ in range(3):
        used_module.send_request()
    changed = used_module.log.files[1].index(used_module.ids[1])
    used_module.log.files[1][changed] ^= 1
    assert_new_chain_after(used_module, 1)


@pytest.mark.parametrize("part", [1, 2])
def test_blocks_of_others_are_not_signed(used_module: UsedModule, part: int) -> None:
    """Anyone who can write to the disk can chain blocks, but cannot make their MACs."""
    reader = TrailReader()
    assert list(used_module.read_entries(reader))
    forger, public = Mac(bytes(32)), used_module.host.module.identity.signing.public_key
    invented = encode_block(blocks.RecordBlock(used_module.domain.clock.now(), (), (), ()), reader.digest, forger)[0]
    if part == 1:
        used_module.log.files[1] += invented
    else:
        begun = ModuleAuditFileHeader(1, public.ed25519, public.mldsa65, 2, 1, reader.digest)
        used_module.log.files[2] = bytearray(encode_block(begun, INITIAL_CHAIN_DIGEST, forger)[0])
    assert_new_chain_after(used_module, part)


def test_a_trail_of_another_module_stops_the_module(used_module: UsedModule) -> None:
    used_module.log.files[1] = UsedModule(1).log.files[1]
    with pytest.raises(OperatorError, match="a different module"):
        used_module.restart()
