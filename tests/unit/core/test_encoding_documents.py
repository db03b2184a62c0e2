"""Tests for the encoding of documents, and its protection against expensive input."""

from itertools import product

import cbor2
import pytest

from keystead.core import encoding as cbor
from keystead.core import encoding as document
from keystead.core.domain import change_request
from keystead.errors import FormatError

DEPTH = 40
HEAD = cbor2.dumps(change_request.CHANGE_REQUEST_TYPE_NAME) + cbor2.dumps(1) + cbor2.dumps(bytes(32)) * 2
TAIL = cbor2.dumps(1) + cbor2.dumps(bytes(16))


def make_rule_with_shared_values(depth: int, place: int = 0) -> bytes:
    """Return a rule with two equal parts, and so on, each encoded once and shared (tags 28 and 29)."""
    if depth == 0:
        return b"\xd8\x1c" + cbor2.dumps([1, 1, []])
    return (
        b"\xd8\x1c\x83\x02\x01\x82"
        + make_rule_with_shared_values(depth - 1, place + 1)
        + b"\xd8\x1d"
        + cbor2.dumps(place + 1)
    )


def test_shared_values_are_refused_before_they_are_expanded() -> None:
    """Otherwise a short request could expand to 2^40 rules."""
    encoded = b"\x87" + HEAD + b"\x82\x06\x82" + make_rule_with_shared_values(DEPTH) + b"\x80" + TAIL
    assert len(encoded) < 600
    with pytest.raises(FormatError):
        change_request.CODEC.decode(encoded)


def test_the_size_limit_is_checked_before_decoding(monkeypatch: pytest.MonkeyPatch) -> None:
    """The content does not matter."""
    encoded = b"\x87" + HEAD + b"\x81\x01" + TAIL
    monkeypatch.setattr(document, "MAX_DOCUMENT_BYTES", len(encoded))
    assert change_request.CODEC.encode(change_request.CODEC.decode(encoded)) == encoded
    monkeypatch.setattr(document, "MAX_DOCUMENT_BYTES", len(encoded) - 1)
    with pytest.raises(FormatError, match="too long"):
        change_request.CODEC.decode(encoded)


@pytest.mark.parametrize("head", [["keystead promise", 1], ["keystead change request", 2]], ids=["purpose", "version"])
def test_a_document_is_bound_to_purpose_and_version(head: list[object]) -> None:
    """The same fields with another purpose or version are refused."""
    encoded = b"\x87" + HEAD + b"\x81\x01" + TAIL
    with pytest.raises(FormatError, match="of version 1"):
        change_request.CODEC.decode(cbor2.dumps([*head, *cbor2.loads(encoded)[2:]], canonical=True))


def test_the_number_of_parts_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    """Four million empty lists in 4 MB would keep a module busy for seconds."""
    monkeypatch.setattr(cbor, "MAX_READ_CALLS_PER_CBOR_DOCUMENT", 100)
    assert cbor.load_cbor(cbor2.dumps([[]] * 90), "a list") == [[]] * 90
    with pytest.raises(FormatError):
        cbor.load_cbor(cbor2.dumps([[]] * 110), "a list")


def test_all_tags_are_refused() -> None:
    """This includes tags that do not change the value."""
    with pytest.raises(FormatError):
        cbor.load_cbor(cbor2.dumps(cbor2.CBORTag(55799, None)), "nothing")


def test_map_keys_cannot_force_hash_collisions() -> None:
    """Lists of numbers that are equal modulo 2^61 - 1 have the same hash. 4 MB of them would take minutes."""
    alike = [7 + number * (2**61 - 1) for number in range(8)]
    encoded = cbor2.dumps(dict.fromkeys(product(alike, repeat=2)))
    assert len({hash(key) for key in cbor.load_cbor(encoded, "a map", any_keys=True)}) == 1
    with pytest.raises(FormatError):
        cbor.load_cbor(encoded, "a map")


@pytest.mark.parametrize(
    "nonce",
    [
        b"\xd9\xd9\xf7" + cbor2.dumps(bytes(16)),
        b"\xd9\x01\x00" + cbor2.dumps(bytes(16)),
        b"\x5f\x50" + bytes(16) + b"\xff",
    ],
    ids=["self-described", "string references", "indefinite"],
)
def test_only_the_canonical_encoding_is_accepted(nonce: bytes) -> None:
    """Extra tags and indefinite lengths are refused."""
    plain = b"\x87" + HEAD + b"\x81\x01" + cbor2.dumps(1)
    assert change_request.CODEC.decode(plain + cbor2.dumps(bytes(16))).nonce == bytes(16)
    with pytest.raises(FormatError):
        change_request.CODEC.decode(plain + nonce)
