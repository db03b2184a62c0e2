"""Encoding and decoding of key metadata, attachments and pagination markers."""

from typing import Any

import msgspec
from hypothesis import given
from hypothesis import strategies as st

from keystead.core.keys.attachments import KeyAlias, KeyTag, decode_aliases, decode_tags, encode_aliases, encode_tags
from keystead.core.keys.metadata import (
    KeyMetadata,
    KeyVersion,
    LastUseOfKeyVersion,
    MultiRegionState,
    ReplayProtectionEntry,
    decode_metadata,
    encode_metadata,
)
from keystead.core.operations.paging import PAGE_SIZES, decode_marker, encode_marker
from keystead.core.operations.references import parse_key_reference
from keystead.errors import FormatError, RecordError, ServiceError
from keystead.identifiers import AccountId, AliasName, KeyId, Region
from tests.simulators.fixed_rsa_keys import SUSPENSION

TIMESTAMPS = st.integers(0, 2**53)
DIGESTS = st.binary(min_size=32, max_size=32)
TEXTS = st.text(max_size=40)
KEY_IDS = st.uuids().map(str) | st.binary(min_size=16, max_size=16).map(lambda raw: f"mrk-{raw.hex()}")
REGIONS = st.lists(st.sampled_from(("ap-south-1", "eu-central-1", "us-west-2")), unique=True).map(tuple)
MULTI_REGION_STATES = st.none() | st.builds(
    MultiRegionState,
    primary=st.sampled_from(("eu-central-1", "us-west-2")),
    replicas=REGIONS,
    offered=REGIONS,
    former=REGIONS,
    edition=st.integers(1, 2**40),
    unacknowledged=REGIONS,
)


@st.composite
def heads(draw: st.DrawFn) -> KeyMetadata:
    """Return metadata in every state, with versions, marks, settings and recent proofs."""
    pending, rotating, left, used = (draw(st.booleans()) for _ in range(4))
    numbers = range(1, draw(st.integers(1, 4)) + 1)
    versions = tuple(
        KeyVersion(
            number=number,
            material_id=draw(DIGESTS),
            token=draw(DIGESTS),
            created=draw(TIMESTAMPS),
            kind=draw(st.sampled_from(("CREATED", "AUTOMATIC", "ON_DEMAND"))),
            domain_key=draw(st.binary(min_size=16, max_size=16)),
        )
        for number in numbers
    )
    return KeyMetadata(
        format=3 if used else 2 if left else 1,
        old_uses=(LastUseOfKeyVersion(1, draw(st.integers(1, 2**40)), "Decrypt", draw(DIGESTS)[:16]),) if used else (),
        left_under=draw(st.binary(min_size=16, max_size=16)) if left else None,
        account=AccountId(draw(st.from_regex(r"\A[0-9]{12}\Z"))),
        region=Region("eu-central-1"),
        key_id=KeyId(draw(KEY_IDS)),
        generation=draw(st.integers(1, 2**40)),
        created=draw(TIMESTAMPS),
        spec="SYMMETRIC_DEFAULT",
        usage="ENCRYPT_DECRYPT",
        origin="AWS_KMS",
        multi_region=draw(MULTI_REGION_STATES),
        state="PendingDeletion" if pending else draw(st.sampled_from(("Enabled", "Disabled", "Unavailable"))),
        deletion=draw(st.integers(1, 2**53)) if pending else 0,
        deletion_window=draw(st.integers(0, 365)),
        description=draw(TEXTS),
        shredded=draw(TIMESTAMPS),
        suspended=draw(st.sampled_from([None, SUSPENSION])),
        rotation_period=draw(st.integers(90, 2560)) if rotating else 0,
        rotation_due=draw(st.integers(1, 2**53)) if rotating else 0,
        versions=versions,
        policy=draw(DIGESTS),
        tags=draw(DIGESTS | st.just(b"")),
        aliases=draw(DIGESTS | st.just(b"")),
        grants=draw(DIGESTS | st.just(b"")),
        recent=tuple(
            draw(
                st.lists(st.builds(ReplayProtectionEntry, st.binary(min_size=16, max_size=16), TIMESTAMPS), max_size=3)
            )
        ),
    )


@given(heads())
def test_metadata_survives_encoding_and_decoding(metadata: KeyMetadata) -> None:
    assert decode_metadata(encode_metadata(metadata)) == metadata


@given(heads(), st.data())
def test_metadata_with_a_changed_byte_is_refused_or_encodes_to_the_same_bytes(
    metadata: KeyMetadata, data: st.DataObject
) -> None:
    written = bytearray(encode_metadata(metadata))
    written[data.draw(st.integers(0, len(written) - 1))] ^= data.draw(st.integers(1, 255))
    _assert_rejected_or_canonical(bytes(written))


@given(st.binary(max_size=300) | st.recursive(st.none() | TEXTS | TIMESTAMPS, st.lists).map(msgspec.msgpack.encode))
def test_any_bytes_are_metadata_or_a_format_error(written: bytes) -> None:
    _assert_rejected_or_canonical(written)


def _assert_rejected_or_canonical(written: bytes) -> None:
    try:
        metadata = decode_metadata(written)
    except FormatError:
        return
    assert encode_metadata(metadata) == written


@given(st.lists(st.builds(KeyTag, TEXTS, TEXTS), max_size=5, unique_by=lambda tag: tag.key))
def test_tags_keep_their_order(tags: list[KeyTag]) -> None:
    assert decode_tags(encode_tags(tuple(tags))) == tuple(tags)


@given(
    st.lists(
        st.builds(KeyAlias, TEXTS.map(AliasName), TIMESTAMPS, TIMESTAMPS), max_size=5, unique_by=lambda one: one.name
    )
)
def test_aliases_are_sorted(aliases: list[KeyAlias]) -> None:
    assert decode_aliases(encode_aliases(tuple(aliases))) == tuple(sorted(aliases, key=lambda alias: alias.name))


@given(st.binary(max_size=60) | st.recursive(TIMESTAMPS | TEXTS, st.lists).map(msgspec.msgpack.encode))
def test_any_bytes_are_an_attachment_or_a_record_error(written: bytes) -> None:
    """An accepted attachment encodes to the same bytes."""
    codecs: tuple[tuple[Any, Any], ...] = ((decode_tags, encode_tags), (decode_aliases, encode_aliases))
    for read, write in codecs:
        try:
            values = read(written)
        except RecordError:
            continue
        assert write(values) == written


@given(st.sampled_from(sorted(PAGE_SIZES)), TEXTS)
def test_a_marker_survives_encoding_and_decoding(operation: str, place: str) -> None:
    assert decode_marker(operation, encode_marker(operation, place)) == place


@given(st.sampled_from(sorted(PAGE_SIZES)), TEXTS | st.from_regex(r"\A[A-Za-z0-9_=-]{1,40}\Z"))
def test_any_text_is_a_marker_or_an_invalid_marker_error(operation: str, marker: str) -> None:
    """Each position has exactly one marker."""
    try:
        place = decode_marker(operation, marker)
    except ServiceError as error:
        refusal = error.code
    else:
        assert encode_marker(operation, place) == marker
        return
    assert refusal == "InvalidMarkerException"


@given(TEXTS | st.from_regex(r"\A(arn:aws:kms:[a-z-]{1,12}[0-9]:[0-9]{12}:)?(key/|alias/)?[0-9a-f-]{0,40}\Z"))
def test_any_text_names_a_key_or_is_not_found(text: str) -> None:
    refusal = None
    try:
        parse_key_reference(text, AccountId("111122223333"), Region("eu-central-1"))
    except ServiceError as error:
        refusal = error.code
    assert refusal in (None, "NotFoundException")
