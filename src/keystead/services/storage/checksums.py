"""Computes content checksums, and derives the checksum of a multipart object from those of its parts."""

import hashlib
from base64 import b64decode, b64encode
from collections.abc import AsyncIterable, AsyncIterator, Callable, Mapping, Sequence
from functools import reduce
from typing import Final, Protocol

from awscrt import checksums

from keystead.errors import ServiceError

CHECKSUM_HEADER_PREFIX: Final = "x-amz-checksum-"
_CHECKSUM_OPTION_HEADER_SUFFIXES: Final = ("type", "algorithm", "mode")
"""Headers with the checksum prefix and one of these suffixes contain no checksum."""


class Digest(Protocol):
    """Computes a checksum."""

    def update(self, data: bytes, /) -> object:
        """Add data."""

    def digest(self) -> bytes:
        """Return the checksum of all data."""


class _CrcDigest:
    """A cyclic redundancy check."""

    def __init__(self, function: Callable[[bytes, int], int], size: int) -> None:
        self._function, self._size, self._value = function, size, 0

    def update(self, data: bytes) -> None:
        """Add data."""
        self._value = self._function(data, self._value)

    def digest(self) -> bytes:
        """Return the checksum."""
        return self._value.to_bytes(self._size, "big")


_DIGEST_FACTORIES: Final[Mapping[str, Callable[[], Digest]]] = {
    "crc32": lambda: _CrcDigest(checksums.crc32, 4),
    "crc32c": lambda: _CrcDigest(checksums.crc32c, 4),
    "crc64nvme": lambda: _CrcDigest(checksums.crc64nvme, 8),
    "sha1": hashlib.sha1,
    "sha256": hashlib.sha256,
}
_CRC_COMBINERS: Final[Mapping[str, Callable[[int, int, int], int]]] = {
    "crc32": checksums.combine_crc32,
    "crc32c": checksums.combine_crc32c,
    "crc64nvme": checksums.combine_crc64nvme,
}
"""Each returns the CRC of two concatenated blocks, given both CRCs and the size of the second block."""


def create_digest(algorithm: str) -> Digest:
    """Return a new digest for a checksum algorithm; raises ServiceError if the algorithm is unknown."""
    factory = _DIGEST_FACTORIES.get(algorithm)
    if factory is None:
        raise ServiceError("InvalidRequest", f"Checksum algorithm provided is unsupported: {algorithm}")
    return factory()


def extract_checksums(headers: Mapping[str, str]) -> dict[str, str]:
    """Return the checksums in the headers of a request, by algorithm."""
    found = {
        name.removeprefix(CHECKSUM_HEADER_PREFIX): value
        for name, value in headers.items()
        if name.startswith(CHECKSUM_HEADER_PREFIX)
    }
    return {name: value for name, value in found.items() if name not in _CHECKSUM_OPTION_HEADER_SUFFIXES}


def validate_checksum_format(expected: Mapping[str, tuple[Digest, str]]) -> None:
    """Raise ServiceError for a checksum that is not Base64 of the right length.

    The code is InvalidDigest for Content-MD5, and InvalidRequest otherwise.
    """
    for name, (digest, value) in expected.items():
        try:
            is_valid = len(b64decode(value, validate=True)) == len(digest.digest())
        except ValueError:
            is_valid = False
        if not is_valid:
            code = "InvalidDigest" if name == "content-md5" else "InvalidRequest"
            raise ServiceError(code, f"Value for {name} header is invalid.")


class PartChecksums:
    """Computes the CRCs of a part, from which the CRCs of the whole object can be derived."""

    def __init__(self) -> None:
        self._digests = {algorithm: create_digest(algorithm) for algorithm in _CRC_COMBINERS}

    async def update_from_stream(self, content: AsyncIterable[bytes]) -> AsyncIterator[bytes]:
        """Yield the content unchanged, and add it to the checksums."""
        async for piece in content:
            for digest in self._digests.values():
                digest.update(piece)
            yield piece

    def get_checksums(self) -> dict[str, bytes]:
        """Return the checksums by algorithm."""
        return {algorithm: digest.digest() for algorithm, digest in self._digests.items()}


def encode_checksum(checksum: bytes) -> str:
    """Return a checksum in Base64, as clients send it."""
    return b64encode(checksum).decode()


def matches_object_checksum(value: str, algorithm: str, parts: Sequence[tuple[bytes, int]]) -> bool:
    """Whether a checksum matches an object whose parts have these checksums and sizes.

    Both types are accepted: the full-object checksum, and the composite checksum followed by the part count.
    """
    composite = create_digest(algorithm)
    composite.update(b"".join([checksum for checksum, _ in parts]))
    candidates = [f"{encode_checksum(composite.digest())}-{len(parts)}"]
    if algorithm in _CRC_COMBINERS:
        combine, size = _CRC_COMBINERS[algorithm], len(parts[0][0])
        numbers = [(int.from_bytes(checksum, "big"), length) for checksum, length in parts]
        combined_crc, _ = reduce(lambda combined, part: (combine(combined[0], *part), 0), numbers)
        candidates.append(encode_checksum(combined_crc.to_bytes(size, "big")))
    return value in candidates
