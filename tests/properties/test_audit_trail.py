"""Any change to the bytes of an audit trail is detected, and raises only typed errors."""

import tempfile
from pathlib import Path

from hypothesis import given
from hypothesis import strategies as st
from msgspec import msgpack

from keystead.admin.audit.trails import StoredTrail
from keystead.core.audit.blocks import (
    INITIAL_CHAIN_DIGEST,
    MAC_TAG_BYTES,
    AuditRecord,
    ModuleAuditFileHeader,
    RecordBlock,
    encode_block,
)
from keystead.core.audit.events import build_cloudtrail_event
from keystead.core.audit.reading import TrailReader
from keystead.core.protocols.proof import CallerClaims, IdentityPolicyClaims, encode_caller_claims
from keystead.errors import Refusal
from keystead.primitives.digest import sha256
from keystead.primitives.labels import DomainSeparationLabel
from tests.simulators.audit_trails import make_audit_block, resume_trail
from tests.simulators.parties import make_module_identity
from tests.simulators.simulated_host import MemoryLog

SIGNING_KEY = make_module_identity("module-1").signing


def make_audit_files() -> list[bytes]:
    """Return a completely signed trail of two parts."""
    log = MemoryLog()
    for first in (1, 3):
        trail = resume_trail(log, SIGNING_KEY)
        trail.record(make_audit_block(first))
        trail.sign()
        trail.record(make_audit_block(first + 1))
        trail.sign()
    return [log.read(1), log.read(2)]


INTACT_AUDIT_FILES = make_audit_files()
short = st.text(max_size=9)
anything = st.recursive(
    st.none() | st.integers(-(2**63), 2**64 - 1) | st.binary(max_size=40) | short,
    lambda inner: st.lists(inner, max_size=5) | st.dictionaries(st.text(max_size=4), inner, max_size=3),
    max_leaves=20,
)
contexts = st.dictionaries(short | st.sampled_from(["aws:userid", "aws:tokenissuetime"]), short, max_size=3)
attached = st.none() | st.builds(IdentityPolicyClaims, short, short, st.just(()), short, st.just(()))
standings = st.builds(CallerClaims, short, short, short, short, st.just(bytes(16)), contexts, attached).map(
    encode_caller_claims
)
few = st.integers(0, 2) | st.integers(0, 3)
uses = st.builds(
    AuditRecord,
    st.binary(min_size=16, max_size=16),
    few,
    st.lists(few, max_size=3).map(tuple),
    st.lists(contexts, max_size=3).map(tuple),
    short,
)
frames = st.builds(
    RecordBlock,
    st.integers(0, 2**48),
    st.lists(standings, min_size=3, max_size=3).map(tuple),
    st.lists(short, min_size=3, max_size=3).map(tuple),
    st.lists(uses, max_size=3).map(tuple),
)
"""Blocks in the right form, with any names, and places that are there or not."""


def find_trail_problem(*changed: bytes) -> str:
    """Return the problem found in a trail with these parts."""
    with tempfile.TemporaryDirectory() as folder:
        for number, part in enumerate(changed, 1):
            (Path(folder) / f"{number}.log").write_bytes(part)
        trail = StoredTrail("", Path(folder))
        for _ in trail.read_entries():
            pass
    return trail.problem


def test_an_unchanged_trail_is_valid() -> None:
    """Otherwise the next tests would show nothing."""
    assert find_trail_problem(*INTACT_AUDIT_FILES) == ""


@given(st.integers(0, 1), st.data(), st.integers(1, 255))
def test_a_changed_byte_is_detected(number: int, data: st.DataObject, change: int) -> None:
    """The byte can be in the content, length, digest or signature of any audit file."""
    changed = [bytearray(part) for part in INTACT_AUDIT_FILES]
    changed[number][data.draw(st.integers(0, len(INTACT_AUDIT_FILES[number]) - 1))] ^= change
    assert find_trail_problem(*map(bytes, changed))


@given(strange=st.binary(max_size=300), place=st.integers(0, len(INTACT_AUDIT_FILES[0])), replaces=st.booleans())
def test_inserted_or_overwritten_bytes_are_detected(strange: bytes, place: int, *, replaces: bool) -> None:
    """Bytes that are appended after the last block are the exception."""
    end = place + len(strange) if replaces else place
    changed = INTACT_AUDIT_FILES[0][:place] + strange + INTACT_AUDIT_FILES[0][end:]
    assert changed.startswith(INTACT_AUDIT_FILES[0]) or find_trail_problem(changed, INTACT_AUDIT_FILES[1])


@given(st.lists(anything | frames, max_size=3))
def test_correctly_linked_blocks_with_any_content_are_read_or_refused(contents: list[object]) -> None:
    """The reader raises only our own error types."""
    public = SIGNING_KEY.public_key
    part, digest = encode_block(
        ModuleAuditFileHeader(1, public.ed25519, public.mldsa65, 1, 0, INITIAL_CHAIN_DIGEST),
        INITIAL_CHAIN_DIGEST,
        SIGNING_KEY.derive_mac(DomainSeparationLabel.AUDIT_TRAIL_TAG),
    )
    for one in contents:
        content = msgpack.encode(one)
        digest = sha256(digest + content + bytes(MAC_TAG_BYTES))
        part += len(content).to_bytes(4, "big") + content + bytes(MAC_TAG_BYTES) + digest
    try:
        for entry in TrailReader().read(part):
            build_cloudtrail_event(entry)
    except Refusal:
        pass
