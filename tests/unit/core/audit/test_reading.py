"""Reading and verification of audit trails."""

import pytest

from keystead.core.audit.blocks import INITIAL_CHAIN_DIGEST, ModuleAuditFileHeader, RecordBlock, encode_block
from keystead.core.audit.reading import TrailReader
from keystead.errors import FormatError, TrailBroken
from keystead.primitives.labels import DomainSeparationLabel
from tests.simulators.audit_trails import make_audit_block, resume_trail
from tests.simulators.parties import make_module_identity
from tests.simulators.simulated_host import MemoryLog

SIGNING_KEY = make_module_identity("module-1").signing
AUDIT_TRAIL_MAC = SIGNING_KEY.derive_mac(DomainSeparationLabel.AUDIT_TRAIL_TAG)
SECTOR_BYTES = 512


@pytest.fixture
def log() -> MemoryLog:
    """Return a trail of one part with two signed uses."""
    log = MemoryLog()
    write(log, 1, 2)
    return log


def write(log: MemoryLog, *numbers: int) -> None:
    """Write a part with these uses."""
    trail = resume_trail(log, SIGNING_KEY)
    for number in numbers:
        trail.record(make_audit_block(number))
        trail.sign()


def read(log: MemoryLog, reader: TrailReader | None = None) -> TrailReader:
    """Read all parts and return the reader."""
    reader = reader or TrailReader()
    for number in sorted(log.files):
        for _ in reader.read(log.read(number)):
            pass
    return reader


def test_digests_are_found_in_any_audit_file(log: MemoryLog) -> None:
    """Unknown digests are not."""
    noted = read(log).digest
    write(log, 3)
    later = read(log).digest
    reader = read(log, TrailReader([noted, later, bytes(32)]))
    assert reader.found == {noted, later}


def test_reading_continues_when_an_audit_file_grows(log: MemoryLog) -> None:
    """An incomplete block is read once it is complete."""
    whole = log.read(1)
    reader = TrailReader()
    assert [entry.number for entry in reader.read(whole[:-5000])] == [1]
    assert reader.trailing_bytes
    assert reader.is_torn
    assert [entry.number for entry in reader.read_appended(whole)] == [2]
    assert (reader.trailing_bytes, reader.is_torn, reader.signed) == (0, False, 2)


@pytest.mark.parametrize("is_length_lost", [False, True])
def test_a_torn_block_is_ignored(log: MemoryLog, *, is_length_lost: bool) -> None:
    """Whichever of its sectors a crash left."""
    end = len(log.files[1])
    trail = resume_trail(MemoryLog(log.files), SIGNING_KEY)
    trail.record(make_audit_block(3))
    started = log.files.pop(2)
    log.files[1] += bytes(512) + started[512:1000] if is_length_lost else started[:1000]
    write(log, 3)
    reader = read(log)
    assert (reader.part, reader.uses, len(log.files[1]) > end) == (2, 3, True)


@pytest.mark.parametrize("is_first_lost", [False, True])
def test_a_length_prefix_can_be_torn(*, is_first_lost: bool) -> None:
    """If it spans two sectors, its value means nothing."""
    log, start = make_trail_with_long_block(SECTOR_BYTES - 3)
    lost = slice(start, start + 3) if is_first_lost else slice(start + 3, start + 3 + SECTOR_BYTES)
    log.files[1][lost] = bytes(lost.stop - lost.start)
    reader = read(log)
    assert (reader.uses, reader.is_torn) == (1, True)


def test_a_torn_block_can_lack_a_sector_in_the_middle() -> None:
    """Its length prefix distinguishes it from other data."""
    log, start = make_trail_with_long_block(SECTOR_BYTES - 4)
    lost = slice(start + 4, start + 4 + SECTOR_BYTES)
    log.files[1][lost] = bytes(SECTOR_BYTES)
    assert (read(log).uses, read(log).is_torn) == (1, True)
    log.files[1] += b"more"
    assert (read(log).uses, read(log).is_torn) == (1, False)


def make_trail_with_long_block(place: int) -> tuple[MemoryLog, int]:
    """Return a trail of two blocks, and the start of the second, which is at this offset in a sector."""
    log, start, filling = MemoryLog(), 0, SECTOR_BYTES
    while start % SECTOR_BYTES != place:
        log = MemoryLog()
        resume_trail(log, SIGNING_KEY).record(make_audit_block(1, contexts=({"": "a" * filling},)))
        start, filling = len(log.files[1]), filling + 1
    log.files[1] += encode_block(
        make_audit_block(2, contexts=({"": "a" * SECTOR_BYTES},)), read(log).digest, AUDIT_TRAIL_MAC
    )[0]
    return log, start


def test_complete_blocks_after_the_last_digest_are_refused(log: MemoryLog) -> None:
    """Even if the next part continues before them."""
    write(log, 3)
    log.files[1] += log.files[2]
    reader = TrailReader()
    assert [entry.number for entry in reader.read(log.read(1))] == [1, 2]
    assert reader.trailing_bytes
    assert not reader.is_torn
    with pytest.raises(TrailBroken, match="file 1 ends with more than an unfinished block"):
        list(reader.read(log.read(2)))


def make_file_header(
    part: int = 1, previous: bytes = INITIAL_CHAIN_DIGEST, by: str = "module-1"
) -> ModuleAuditFileHeader:
    """Return the header of a part without earlier uses."""
    public = make_module_identity(by).signing.public_key
    return ModuleAuditFileHeader(1, public.ed25519, public.mldsa65, part, 0, previous)


@pytest.mark.parametrize(
    ("block", "why"),
    [
        (make_audit_block(1, time=-1), "at no time"),
        (make_audit_block(1, time=2**62), "at no time"),
        (make_file_header(), "begins once"),
    ],
    ids=["before all time", "after all time", "a beginning"],
)
def test_invalid_blocks_are_refused(block: ModuleAuditFileHeader | RecordBlock, why: str) -> None:
    """Even if they are linked and signed correctly."""
    beginning, digest = encode_block(make_file_header(), INITIAL_CHAIN_DIGEST, AUDIT_TRAIL_MAC)
    with pytest.raises(FormatError, match=why):
        list(TrailReader().read(beginning + encode_block(block, digest, AUDIT_TRAIL_MAC)[0]))


def test_an_audit_file_must_begin_with_a_header() -> None:
    """It identifies the module."""
    for part in (b"", encode_block(make_audit_block(1), INITIAL_CHAIN_DIGEST, AUDIT_TRAIL_MAC)[0]):
        with pytest.raises(FormatError, match="not a file"):
            list(TrailReader().read(part))


def test_an_audit_trail_belongs_to_one_module() -> None:
    """Parts of another module are refused, even if they continue the trail."""
    first, digest = encode_block(make_file_header(), INITIAL_CHAIN_DIGEST, AUDIT_TRAIL_MAC)
    second, _ = encode_block(make_file_header(2, digest, "module-2"), INITIAL_CHAIN_DIGEST, AUDIT_TRAIL_MAC)
    reader = TrailReader()
    list(reader.read(first))
    with pytest.raises(TrailBroken, match="another module"):
        list(reader.read(second))
