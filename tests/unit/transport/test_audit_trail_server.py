"""What a module gives to the archiver of its audit trail, and when it removes a part."""

from collections.abc import Callable

import pytest

from keystead.core.audit import archiving
from keystead.core.audit.archiving import MAX_CHUNK_BYTES, ArchiveAcknowledgement, RetentionPolicy, sign_acknowledgement
from keystead.core.audit.reading import TrailReader
from keystead.errors import FormatError, NotArchived, NotWrittenDown, PartUnavailable, Refusal, SignatureError
from keystead.identifiers import ModuleId
from tests.simulators.archived_module import ARCHIVER, RETENTION_DAYS, ArchivedModule, DirectChannel
from tests.simulators.audit_trails import make_audit_block
from tests.simulators.parties import make_person

DAY_MS = 86_400_000


class ArchiverConnection:
    """The archiver's end of a connection."""

    def __init__(self, module: ArchivedModule) -> None:
        self.answers: list[archiving.Response] = []
        self._connection = module.accept()
        self._connection.on_channel_open(DirectChannel(self))

    def on_channel_message(self, message: bytes) -> None:
        self.answers.append(archiving.RESPONSE_CODEC.decode(message))

    def on_channel_close(self) -> None: ...

    def on_channel_open(self, channel: object) -> None: ...

    def __call__(self, request: archiving.Request) -> archiving.Response:
        """Return the answer; raises the module's refusal."""
        self._connection.on_channel_message(archiving.REQUEST_CODEC.encode(request))
        answer = self.answers[-1]
        if isinstance(answer, archiving.TrailErrorResponse):
            raise answer.to_exception()
        return answer


@pytest.fixture
def module() -> ArchivedModule:
    """Return a module with three finished parts, older than the rule wants to keep them, and one that it writes."""
    module = ArchivedModule()
    module.write_audit_files(3)
    module.host.log.changed = module.host.domain.clock.now()
    module.wait((RETENTION_DAYS + 1) * DAY_MS)
    module.use()
    return module


def read_status(module: ArchivedModule) -> tuple[int, int, bool]:
    """Return first and last finished part, and whether the first may be removed."""
    answer = ArchiverConnection(module)(archiving.TrailStatusRequest())
    assert isinstance(answer, archiving.TrailStatus)
    assert answer.module == module.host.module.identity.id
    return answer.first, answer.last, answer.due


def make_removal_request(
    module: ArchivedModule, number: int = 1, /, **changed: object
) -> archiving.RemoveAuditFileRequest:
    """Return a valid request to remove a part, or one with other content."""
    digest = archiving.verify_audit_file(module.host.log.read(number)).digest
    fields = {"format": 1, "module": module.host.module.identity.id, "part": number, "digest": digest}
    return sign_acknowledgement(ArchiveAcknowledgement(**fields | changed), ARCHIVER)


def verify_stored_trail(module: ArchivedModule) -> TrailReader:
    """Verify what is on the module's disk."""
    reader = TrailReader()
    for _, part in sorted(module.host.log.files.items()):
        for _ in reader.read(bytes(part)):
            pass
    return reader


def test_an_audit_file_is_finished_three_seconds_after_its_first_record() -> None:
    module = ArchivedModule()
    assert read_status(module) == (0, 0, False)
    module.use()
    module.wait(2_999)
    module.use()
    assert read_status(module) == (1, 0, False)
    module.wait(2)
    assert read_status(module) == (1, 1, False)
    assert verify_stored_trail(module).signed == 2
    module.wait()
    assert read_status(module) == (1, 1, False)
    module.use()
    assert (read_status(module), sorted(module.host.log.files)) == ((1, 1, False), [1, 2])


def test_audit_files_from_before_a_restart_are_finished(module: ArchivedModule) -> None:
    module.host.start()
    assert read_status(module) == (1, 4, True)


def test_an_audit_file_is_read_in_chunks() -> None:
    module = ArchivedModule()
    module.host.module.trail.record(make_audit_block(1, contexts=({"": "a" * MAX_CHUNK_BYTES},), time=0))
    module.wait()
    assert read_status(module)[1] == 1
    ask, pieces, start = ArchiverConnection(module), [], 0
    while not pieces or pieces[-1]:
        answer = ask(archiving.ReadAuditFileRequest(1, start))
        assert isinstance(answer, archiving.AuditFileChunk)
        pieces.append(answer.content)
        start += len(answer.content)
    assert len(pieces) == 3
    assert b"".join(pieces) == module.host.log.read(1)


@pytest.mark.parametrize("part", [0, 4, 5])
def test_only_finished_audit_files_can_be_read(module: ArchivedModule, part: int) -> None:
    with pytest.raises(PartUnavailable):
        ArchiverConnection(module)(archiving.ReadAuditFileRequest(part, 0))


def test_archived_audit_files_are_removed_one_after_another(module: ArchivedModule) -> None:
    """What is left is a valid trail, which the module continues after a restart."""
    for part in (1, 2):
        ArchiverConnection(module)(make_removal_request(module, part))
    assert (read_status(module), sorted(module.host.log.files)) == ((3, 3, True), [3, 4])
    assert verify_stored_trail(module).uses == 7
    module.host.start()
    module.use()
    assert verify_stored_trail(module).uses == 8


INVALID_ACKNOWLEDGEMENTS: dict[
    str, tuple[type[Refusal], Callable[[ArchivedModule], archiving.RemoveAuditFileRequest]]
] = {
    "signed by somebody else": (
        SignatureError,
        lambda one: sign_acknowledgement(
            archiving.ACKNOWLEDGEMENT_CODEC.decode(make_removal_request(one).acknowledgement), make_person("ada").key
        ),
    ),
    "for another module": (NotArchived, lambda one: make_removal_request(one, module=ModuleId(bytes(16)))),
    "for a part that is not the oldest": (NotArchived, lambda one: make_removal_request(one, 2)),
    "for a part that is gone": (NotArchived, lambda one: make_removal_request(one, part=0)),
    "for other content": (NotArchived, lambda one: make_removal_request(one, digest=bytes(32))),
    "of another format": (FormatError, lambda one: make_removal_request(one, format=2)),
}


@pytest.mark.parametrize("name", INVALID_ACKNOWLEDGEMENTS)
def test_a_wrong_acknowledgement_removes_nothing(module: ArchivedModule, name: str) -> None:
    error, make = INVALID_ACKNOWLEDGEMENTS[name]
    with pytest.raises(error):
        ArchiverConnection(module)(make(module))
    assert len(module.host.log.files) == 4


def test_an_audit_file_without_a_successor_is_compared_with_its_archived_copy(module: ArchivedModule) -> None:
    request, whole = make_removal_request(module), module.host.log.read(1)
    del module.host.log.files[2]
    module.host.log.files[1] += b"\0\0\0\1" + b"not archived" * 10
    with pytest.raises(NotArchived, match="differs"):
        ArchiverConnection(module)(request)
    module.host.log.files[1] = bytearray(whole)
    ArchiverConnection(module)(request)
    assert 1 not in module.host.log.files


def test_without_an_archiver_nothing_is_removed(module: ArchivedModule) -> None:
    """This is the default."""
    module.archiver = None
    assert read_status(module) == (1, 3, False)
    with pytest.raises(SignatureError, match="no archiver is configured"):
        ArchiverConnection(module)(make_removal_request(module))
    assert len(module.host.log.files) == 4


def test_the_newest_audit_file_is_never_removed(module: ArchivedModule) -> None:
    """The module needs it to continue."""
    for part in (1, 2, 3):
        ArchiverConnection(module)(make_removal_request(module, part))
    module.wait()
    assert read_status(module) == (4, 4, False)
    with pytest.raises(NotArchived, match="no longer read at startup"):
        ArchiverConnection(module)(make_removal_request(module, 4))


def test_audit_files_stay_for_the_configured_time(module: ArchivedModule) -> None:
    """Unless the trail takes too much of the space that it could have."""
    module.host.log.changed += 2 * DAY_MS
    assert read_status(module) == (1, 3, False)
    with pytest.raises(NotArchived, match="retention period"):
        ArchiverConnection(module)(make_removal_request(module))
    module.host.log.disk = 2 * module.host.log.get_disk_usage().size
    assert read_status(module) == (1, 3, False)
    module.host.log.disk -= 1
    assert read_status(module) == (1, 3, True)
    ArchiverConnection(module)(make_removal_request(module))


def test_a_full_disk_stops_neither_reading_nor_removing(module: ArchivedModule) -> None:
    """Otherwise archiving could not make room."""
    trail = module.host.module.trail
    module.wait()

    def full(*_: object) -> None:
        raise NotWrittenDown("full")

    module.host.log.append = full  # type: ignore[method-assign]
    assert read_status(module) == (1, 3, True)
    ArchiverConnection(module)(make_removal_request(module))
    assert trail.get_disk_usage().oldest == 2


def test_retention_counts_age_and_space() -> None:
    usage = ArchivedModule().host.log.get_disk_usage()._replace(oldest=1, changed=0, size=10, free=30)
    assert not RetentionPolicy(1, 0.25).has_expired(usage, DAY_MS)
    assert RetentionPolicy(1, 0.25).has_expired(usage, DAY_MS + 1)
    assert RetentionPolicy(1, 0.24).has_expired(usage, 0)
