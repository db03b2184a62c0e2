"""Stores the checksums of each uploaded part, to verify those that a client sends to complete the upload."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Final, TypeVar

import msgspec

from keystead.core.ports import Randomness
from keystead.errors import FormatError, ServiceError
from keystead.primitives.labels import Label
from keystead.primitives.sealing import NONCE, seal, unseal
from keystead.primitives.secret import Secret
from keystead.services.storage.checksums import is_of_whole, shown
from keystead.services.storage.object_store import ObjectStore

T = TypeVar("T")
_AT_ONCE: Final = 32
"""Limit on concurrent object store requests for one client."""
_records: Final = msgspec.msgpack.Decoder(dict[str, bytes])


async def gathered(calls: Sequence[Callable[[], Awaitable[T]]]) -> list[T]:
    """Run these calls concurrently in bounded batches, and return their results in order."""
    found: list[T] = []
    for start in range(0, len(calls), _AT_ONCE):
        found += await asyncio.gather(*[call() for call in calls[start : start + _AT_ONCE]])
    return found


class PartRecords:
    """Stores part checksums, sealed because they reveal information about the content. Owned by one event loop."""

    def __init__(self, store: ObjectStore, randomness: Randomness) -> None:
        self._store = store
        self._randomness = randomness

    async def keep(self, name: str, key: Secret, checksums: Mapping[str, bytes]) -> None:
        """Store the checksums of a part by algorithm. ``name`` must be unique to this upload attempt of the part."""
        nonce = self._randomness.token(NONCE)
        content = msgspec.msgpack.encode(checksums)
        await self._store.put(name, nonce + seal(key.view, Label.OBJECT_CHECKSUMS, nonce, content, name.encode()))

    async def _read(self, name: str, key: Secret) -> Mapping[str, bytes]:
        """Return the checksums of a part; raises SealError, FormatError."""
        content, _ = await self._store.get(name)
        plain = unseal(key.view, Label.OBJECT_CHECKSUMS, content[:NONCE], content[NONCE:], name.encode())
        try:
            return _records.decode(plain)
        except msgspec.MsgspecError:
            raise FormatError("the record of a part's checksums is malformed") from None

    async def verify(
        self,
        key: Secret,
        parts: Sequence[tuple[str, int]],
        of_parts: Sequence[Mapping[str, str]],
        of_whole: Mapping[str, str],
    ) -> None:
        """Verify a client's checksums of the parts, each given by name and size, and of the whole object.

        Raises ServiceError InvalidPart or BadDigest on a mismatch, and SealError or FormatError for a damaged record.
        """
        if not of_whole and not any(of_parts):
            return
        kept = await gathered([lambda name=name: self._read(name, key) for name, _ in parts])  # type: ignore[misc]
        for checksums, said in zip(kept, of_parts, strict=True):
            if any(shown(checksums.get(algorithm, b"")) != value for algorithm, value in said.items()):
                raise ServiceError("InvalidPart", "One or more of the specified parts could not be found.")
        for algorithm, value in of_whole.items():
            known = [(checksums.get(algorithm, b""), size) for checksums, (_, size) in zip(kept, parts, strict=True)]
            if not all(checksum for checksum, _ in known) or not is_of_whole(value, algorithm, known):
                raise ServiceError("BadDigest", f"The {algorithm} you specified did not match the calculated checksum.")
