"""Writes keys as fast as possible and prints each acknowledged write. Arguments: ``PATH FIRST_NUMBER``."""

import asyncio
import os
import sys
from hashlib import sha256
from pathlib import Path
from uuid import UUID

from keystead.core.keys.record import KeyChange, KeyTokenChange, KeyTransaction
from keystead.identifiers import AccountId, DomainKeyId, KeyId, Region
from keystead.persistence.engines.engine import open_database
from keystead.persistence.keys.key_writer import SqlKeyWriter, SqlWriteFenceForDomainKeys

DOMAIN_KEY = DomainKeyId(bytes(16))
WRITER_COUNT = 16


async def write(path: Path, first: int) -> None:
    """Add keys and change each once, until killed."""
    database = open_database(str(path))
    await SqlWriteFenceForDomainKeys(database).allow_writes(DOMAIN_KEY, 1)
    await asyncio.gather(*(_write(SqlKeyWriter(database), first + number) for number in range(WRITER_COUNT)))


async def _write(writer: SqlKeyWriter, number: int) -> None:
    while True:
        key_id = KeyId(str(UUID(int=number)))
        await writer.apply(KeyTransaction((_make_key_change(key_id, b"", b"first", 1),)))
        _acknowledge(f"{key_id} first\n")
        await writer.apply(KeyTransaction((_make_key_change(key_id, sha256(b"first").digest(), b"second", 2),)))
        _acknowledge(f"{key_id} second\n")
        number += WRITER_COUNT


def _make_key_change(key_id: KeyId, replaces: bytes, head: bytes, version: int) -> KeyChange:
    tokens = (KeyTokenChange(version, DOMAIN_KEY, head),)
    return KeyChange(key_id, AccountId("111122223333"), Region("eu-central-1"), replaces, head, DOMAIN_KEY, tokens)


def _acknowledge(line: str) -> None:
    os.write(sys.stdout.fileno(), line.encode())


if __name__ == "__main__":
    asyncio.run(write(Path(sys.argv[1]), int(sys.argv[2])))
