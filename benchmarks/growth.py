"""How fast the disks, the archive and the backup target fill at 1, 20 and 200 requests per second."""

import asyncio
import gzip
import sqlite3
import time
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from benchmarks.aging import USE_INTERVAL_MS
from benchmarks.client import CONNECTION_COUNT, read_response, send_requests
from benchmarks.report import Figure, Options
from benchmarks.service import make_root_signer
from tests.acceptance.backup.shipped_changes import run
from tests.acceptance.probes import wait_until
from tests.acceptance.service import query_repository, running_keystead

_LOAD_SECONDS: Final = 130
"""Covers two audit files and two backup segments, which each take a little more than a minute."""
_INDEX_COMMIT_SECONDS: Final = 4
"""The event reader commits once the requests have paused."""
_DISK_BYTES: Final = 20_000_000_000
_DAY_SECONDS: Final = 86_400


def measure(options: Options) -> list[Figure]:
    """Return the growth at each rate."""
    del options
    return [figure for rate in (1, 20, 200) for figure in measure_rate(rate)]


def measure_rate(rate: int) -> list[Figure]:
    """Return the growth under evenly spaced requests, which use up to 5,000 different keys an hour."""
    count = rate * _LOAD_SECONDS
    with TemporaryDirectory(prefix="keystead-") as name:
        folder = Path(name)
        data, archive, target = (folder / part for part in ("data", "archive", "target"))
        archive.mkdir()
        target.mkdir()
        with running_keystead(data, "--events", "--audit-archive", str(archive)) as service:
            signer = make_root_signer(service)
            creations = signer.sign_requests("CreateKey", [{}] * min(count, _LOAD_SECONDS * 1000 // USE_INTERVAL_MS))
            keys = [created["KeyMetadata"]["KeyId"] for created in send_requests(signer.port, creations)]
            run("backup", "setup", "--to", target, "--recovery-key", folder / "recovery.key", "--data", data)
            bodies = [_build_body(keys[number * len(keys) // count], number) for number in range(count)]
            requests = signer.sign_requests("GenerateDataKey", bodies)
            before = _measure_sizes(folder)
            asyncio.run(_send_evenly(signer.port, requests, rate))
            run("backup", "now", "--data", data)
            time.sleep(_INDEX_COMMIT_SECONDS)
            growth = {part: size - before[part] for part, size in _measure_sizes(folder).items()}
            archived_bytes = growth["audit trails"] * wait_until(lambda: _measure_compression(archive))
    segments = growth.pop("segments")
    prefix = f"{rate} per second"
    figures = [
        Figure(name=f"{prefix}: {part}", value=size * _DAY_SECONDS / _LOAD_SECONDS / 1e6, unit="MB a day")
        for part, size in (growth | {"archive": archived_bytes}).items()
    ]
    disk_days = _DISK_BYTES / growth["audit trails"] * _LOAD_SECONDS / _DAY_SECONDS
    goal = "at most 150 bytes" if rate == 20 else ""
    return [
        *figures,
        Figure(name=f"{prefix}: 20 GB without an archive last", value=disk_days, unit="days"),
        Figure(name=f"{prefix}: archive for a request", value=archived_bytes / count, unit="bytes", goal=goal),
        Figure(name=f"{prefix}: backup segments in {_LOAD_SECONDS} s", value=segments, unit="files"),
    ]


def _build_body(key_id: str, number: int) -> dict[str, object]:
    return {"KeyId": key_id, "KeySpec": "AES_256", "EncryptionContext": {"table": "orders", "row": str(number)}}


async def _send_evenly(port: int, requests: list[bytes], rate: int) -> None:
    waiting = enumerate(requests)
    began = time.monotonic()

    async def send() -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        with closing(writer):
            for number, request in waiting:
                await asyncio.sleep(began + number / rate - time.monotonic())
                writer.write(request)
                await read_response(reader)

    await asyncio.gather(*(send() for _ in range(min(rate, CONNECTION_COUNT))))


def _measure_sizes(folder: Path) -> dict[str, int]:
    data = folder / "data"
    return {
        # The newest file is extended with zeros ahead of time.
        "audit trails": sum(len(file.read_bytes().rstrip(b"\0")) for file in data.glob("module-*/audit/*.log")),
        "event index": sum(map(_measure_database, data.glob("events/*.sqlite"))),
        "journal": query_repository(data, "SELECT max(total_bytes) FROM journal")[0][0],
        "backup segments": _sum_sizes(folder, "target/*/*.segment"),
        "segments": len(list(folder.glob("target/*/*.segment"))),
    }


def _measure_database(file: Path) -> int:
    with closing(sqlite3.connect(file)) as database:
        return database.execute("SELECT page_count * page_size FROM pragma_page_count, pragma_page_size").fetchone()[0]


def _measure_compression(archive: Path) -> float:
    """Return the size of the second audit files in the archive, relative to their content; 0 until there are any."""
    files = [file.read_bytes() for file in archive.glob("*/*.log.gz") if int(file.name.partition(".")[0]) == 2]
    return sum(map(len, files)) / max(1, sum(len(gzip.decompress(file)) for file in files))


def _sum_sizes(directory: Path, pattern: str) -> int:
    return sum(file.stat().st_size for file in directory.glob(pattern))
