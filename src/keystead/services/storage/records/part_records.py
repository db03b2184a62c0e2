"""Stores the checksums of each uploaded part, to verify those that a client sends to complete the upload."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Final

import msgspec

from keystead.core.ports import Randomness
from keystead.errors import FormatError, ServiceError
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.sealing import NONCE_BYTES, seal, unseal
from keystead.primitives.secret import Secret
from keystead.services.storage.checksums import encode_checksum, matches_object_checksum
from keystead.services.storage.store.object_store import ObjectStore

_MAX_CONCURRENT_REQUESTS: Final = 32
"""Limit on concurrent object store requests for one client."""
_checksums_decoder: Final = msgspec.msgpack.Decoder(dict[str, bytes])


async def gather_in_batches[T](calls: Sequence[Callable[[], Awaitable[T]]]) -> list[T]:
    """Run these calls concurrently in bounded batches, and return their results in order."""
    results: list[T] = []
    for start in range(0, len(calls), _MAX_CONCURRENT_REQUESTS):
        results += await asyncio.gather(*[call() for call in calls[start : start + _MAX_CONCURRENT_REQUESTS]])
    return results


class PartChecksumStore:
    """Stores part checksums, sealed because they reveal information about the content. Owned by one event loop."""

    def __init__(self, store: ObjectStore, randomness: Randomness) -> None:
        self._store = store
        self._randomness = randomness

    async def save(self, name: str, key: Secret, checksums: Mapping[str, bytes]) -> None:
        """Store a part's checksums, which are keyed by algorithm. Use a new ``name`` each time the part is uploaded."""
        nonce = self._randomness.generate_bytes(NONCE_BYTES)
        content = msgspec.msgpack.encode(checksums)
        await self._store.put(
            name, nonce + seal(key.view, DomainSeparationLabel.OBJECT_CHECKSUMS, nonce, content, name.encode())
        )

    async def _read(self, name: str, key: Secret) -> Mapping[str, bytes]:
        """Return the checksums of a part; raises SealError, FormatError."""
        content, _ = await self._store.get(name)
        plain = unseal(
            key.view,
            DomainSeparationLabel.OBJECT_CHECKSUMS,
            content[:NONCE_BYTES],
            content[NONCE_BYTES:],
            name.encode(),
        )
        try:
            return _checksums_decoder.decode(plain)
        except msgspec.MsgspecError:
            raise FormatError("the record of a part's checksums is malformed") from None

    async def verify(
        self,
        key: Secret,
        parts: Sequence[tuple[str, int]],
        part_checksums: Sequence[Mapping[str, str]],
        object_checksums: Mapping[str, str],
    ) -> None:
        """Verify the checksums that a client sent for each part and for the whole object.

        ``parts`` contains a (checksum record name, part size) pair for each part. Raises ServiceError InvalidPart or
        BadDigest on a mismatch, and SealError or FormatError for a damaged record.
        """
        if not object_checksums and not any(part_checksums):
            return
        stored = await gather_in_batches([lambda name=name: self._read(name, key) for name, _ in parts])
        for checksums, claimed in zip(stored, part_checksums, strict=True):
            if any(encode_checksum(checksums.get(algorithm, b"")) != value for algorithm, value in claimed.items()):
                raise ServiceError("InvalidPart", "One or more of the specified parts could not be found.")
        for algorithm, value in object_checksums.items():
            known = [(checksums.get(algorithm, b""), size) for checksums, (_, size) in zip(stored, parts, strict=True)]
            if not all(checksum for checksum, _ in known) or not matches_object_checksum(value, algorithm, known):
                raise ServiceError("BadDigest", f"The {algorithm} you specified did not match the calculated checksum.")
