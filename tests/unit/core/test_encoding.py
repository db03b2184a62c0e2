"""Tests for the strict MessagePack codec."""

import subprocess
import sys

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from keystead.core.encoding import StrictCodec
from keystead.errors import FormatError


class Sample(msgspec.Struct, frozen=True, array_like=True):
    """A value that MessagePack could encode in several ways."""

    number: int
    content: bytes
    names: dict[int, str]
    more: tuple[str, ...] = ()


CODEC: StrictCodec[Sample] = StrictCodec(Sample, "a sample")
SAMPLE = Sample(7, b"secret", {2: "two", 1: "one"})


@given(st.builds(Sample, st.integers(0, 2**64 - 1), st.binary(), st.dictionaries(st.integers(0, 9), st.text())))
def test_a_value_survives_encoding_and_decoding(sample: Sample) -> None:
    """Bytes, buffers and views decode to the same value, and maps keep their order."""
    encoded = CODEC.encode(sample)
    for form in (encoded, bytearray(encoded), memoryview(encoded)):
        decoded = CODEC.decode(form)
        assert decoded == sample
        assert list(decoded.names) == list(sample.names)


@pytest.mark.parametrize(
    "encoded",
    [
        b"",
        CODEC.encode(SAMPLE)[:-1],
        CODEC.encode(SAMPLE) + b"\x00",
        msgspec.msgpack.encode([7, b"secret", {}]),
        msgspec.msgpack.encode([7, b"secret", {}, [], "more"]),
        msgspec.msgpack.encode([7, "secret", {}, []]),
        b"\x94\xcc\x07\xc4\x00\x80\x90",
        b"\x94\x07\xc5\x00\x00\x80\x90",
        b"\x94\x07\xc4\x00\x82\x01\xa1a\x01\xa1b\x90",
        b"\x94\x07\xc4\x00\x81\x01\xa1\xff\x90",
        b"\x91" * 100_000,
    ],
    ids=[
        "empty",
        "truncated",
        "trailing byte",
        "default left out",
        "extra element",
        "text for bytes",
        "long integer",
        "long length",
        "key twice",
        "no text",
        "deep nesting",
    ],
)
def test_a_non_canonical_encoding_is_refused(encoded: bytes) -> None:
    """The error contains none of the data."""
    with pytest.raises(FormatError) as refusal:
        CODEC.decode(encoded)
    assert "a sample" in str(refusal.value)
    assert "secret" not in str(refusal.value)
    assert refusal.value.__cause__ is None


DECODING_IN_TWO_THREADS = """
import threading
import msgspec
from keystead.core.encoding import DocumentCodec

def switch_threads():
    if threading.current_thread() is threading.main_thread():
        other.start()
        other.join(timeout=1)  # msgspec may make it wait for this thread
    return int

class Inner(msgspec.Struct, array_like=True):
    number: "switch_threads()"  # evaluated while msgspec prepares to decode Outer

class Outer(msgspec.Struct, array_like=True):
    inner: Inner

def decode():
    print(codec.decode(codec.encode(Outer(Inner(7)))).inner.number, end="")

codec = DocumentCodec(Outer, "example", 1)
other = threading.Thread(target=decode)
decode()
"""


def test_two_threads_can_decode_a_type_for_the_first_time():
    assert subprocess.check_output([sys.executable, "-c", DECODING_IN_TWO_THREADS]) == b"77"
