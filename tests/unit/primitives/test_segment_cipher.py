"""Encryption of long streams: compatible with Tink, and no segment can be moved, repeated or left out."""

import pytest

from keystead.errors import FormatError, SealError
from keystead.primitives.randomness import SystemRandomness
from keystead.primitives.segment_cipher import HEADER_BYTES, SegmentCipher, generate_stream_header

KEY = bytes(range(32))
TINK_KEY = bytes.fromhex("a291a754b62d4c37cd677b1de00aa8695592e3d916d89b8e8ed4fbe5d4c0356c")
TINK_STREAM = bytes.fromhex(
    "283495d70d6381c45b13746c0c0c74750f752bef120d10bb49b1a68f1570bfda8eec552a409c35b629c7beea56dda694ac53"
    "8f399cd1088825fa89d63ac7950470c64b90a2bffeba4cb2eb292d735b7cca78c0d3194bed96852df6dc02d1616c0020be25"
    "444ee85371d4742378e80521ffa55afa8b45a944698bcc1e37b0980ace2897f356516d4aa32c017a26dbd9d16c42607ac1d4"
    "82708e0b0c5a7aa24fcedb2310aa3854a2f3dc17cc5552168b46772d3d4af0d791506b35eec5fe393760f9f1ed1c09ec672d"
    "ab38c9d33168517f0144c278894aedecc9f1b4efe5e0af958d2694079a4930a5ddc670dbeed3fa7f1967c67698fe43ef7d6f"
    "d0eb71f88a8687f725d9849a589607427ba91dfb6eac77"
)
"""201 bytes, encrypted by Tink 1.16.1: AES-GCM-HKDF, segments of 256 bytes, associated data ``purpose 201``."""
TINK_SEGMENT_BYTES = 256


def test_a_stream_of_tink_opens() -> None:
    """Key derivation, nonces and layout are those of Tink."""
    cipher = SegmentCipher(TINK_KEY, TINK_STREAM[:HEADER_BYTES], b"purpose 201")
    first = cipher.decrypt(0, TINK_STREAM[HEADER_BYTES:TINK_SEGMENT_BYTES], last=False)
    second = cipher.decrypt(1, TINK_STREAM[TINK_SEGMENT_BYTES:], last=True)
    assert first + second == bytes(range(201))


@pytest.mark.parametrize(("number", "last"), [(1, False), (0, True)])
def test_a_segment_opens_only_at_its_position(number, last):
    """Neither as another one, nor as the last one if more follow."""
    cipher = SegmentCipher(KEY, generate_stream_header(SystemRandomness()), b"")
    sealed = cipher.encrypt(0, b"plaintext", last=False)
    assert cipher.decrypt(0, sealed, last=False) == b"plaintext"
    with pytest.raises(SealError):
        cipher.decrypt(number, sealed, last=last)


def test_each_stream_and_purpose_has_a_key_of_its_own() -> None:
    """The same segment of another stream or purpose does not open."""
    header = generate_stream_header(SystemRandomness())
    sealed = SegmentCipher(KEY, header, b"one").encrypt(0, b"plaintext", last=True)
    for other in (
        SegmentCipher(KEY, header, b"two"),
        SegmentCipher(KEY, generate_stream_header(SystemRandomness()), b"one"),
    ):
        with pytest.raises(SealError):
            other.decrypt(0, sealed, last=True)


@pytest.mark.parametrize("header", [b"", bytes(HEADER_BYTES), bytes((HEADER_BYTES,)) * (HEADER_BYTES - 1)])
def test_a_malformed_header_is_refused(header: bytes) -> None:
    """It has one size, which it begins with."""
    with pytest.raises(FormatError):
        SegmentCipher(KEY, header, b"")
