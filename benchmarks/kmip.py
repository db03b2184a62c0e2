"""Locate by name followed by Get, as Ceph sends them for each object request: beside PyKMIP, and with many objects."""

import asyncio
import sys
import time
from collections import defaultdict
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import cycle
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

import psutil
import uvloop

from benchmarks.report import Figure, Options
from benchmarks.service import find_processes, run_temporary_keystead
from keystead.core.kmip import ttlv
from keystead.core.kmip.constants import ObjectType, Operation, Tag
from keystead.core.kmip.messages import MAX_BATCH_ITEMS, V1_0
from tests import kmip_messages as kmip
from tests.acceptance.kmip_client import KmipClient, create_tls_context
from tests.acceptance.kmip_setup import KMIP_OPTIONS, KmipClientFiles, add_client, run_pykmip_server

_SMALL_OBJECT_COUNT: Final = 100
_CONNECTION_COUNTS: Final = (1, 16)
_SETUP_CONNECTION_COUNT: Final = 16
_SETUP_QUOTA: Final = ("--request-quota", "KmipChanges=inf", "--most-keys", "100000000")
"""By default, creating 100,000 objects would take 17 minutes, and one client could not have that many."""
_LISTED_OBJECT_COUNTS: Final = (2_000, 20_000)
_PAGE_SIZE: Final = 16
"""As in Percona's MySQL, which lists all keys at each start."""
_SUCCESS: Final = ttlv.encode(ttlv.build_enumeration_item(Tag.RESULT_STATUS, 0))


class _Exchange(NamedTuple):
    """The two requests for one object. Both responses must contain its ID."""

    locate: bytes
    get: bytes
    identifier: bytes


def measure(options: Options) -> list[Figure]:
    """Return pairs of Locate and Get per second, with their ratio to PyKMIP's rate, and the times of listings."""
    return [*_measure_pairs(options), *_measure_listings(options)]


def _measure_listings(options: Options) -> list[Figure]:
    figures = []
    with (
        TemporaryDirectory(prefix="keystead-") as folder,
        run_temporary_keystead(*KMIP_OPTIONS, *_SETUP_QUOTA) as service,
    ):
        for count in sorted({min(count, options.keys) for count in _LISTED_OBJECT_COUNTS}):
            files = add_client(service, f"mysql-{count}", Path(folder) / str(count))
            _create_objects(files, count)
            processes = [service.find_process("kmip"), *find_processes(service).values()]
            seconds, cpu_seconds = [], []
            for _ in range(options.rounds):
                cpu_seconds_before = _sum_cpu_seconds(processes)
                seconds.append(_time_listing(files, count))
                cpu_seconds.append(_sum_cpu_seconds(processes) - cpu_seconds_before)
            name = f"Locate of {count:,} objects in pages of {_PAGE_SIZE}"
            figures.append(Figure(name=name, value=median(seconds), unit="s"))
            figures.append(Figure(name=f"{name}, all services", value=median(cpu_seconds), unit="CPU s"))
    return figures


def _sum_cpu_seconds(processes: Sequence[psutil.Process]) -> float:
    family = {member for process in processes for member in (process, *process.children(recursive=True))}
    return sum(times.user + times.system for times in map(psutil.Process.cpu_times, family))


def _time_listing(files: KmipClientFiles, count: int) -> float:
    limit = ttlv.build_integer_item(Tag.MAXIMUM_ITEMS, _PAGE_SIZE)
    keys = kmip.make_attribute("Object Type", ObjectType.SYMMETRIC_KEY)
    found: set[str] = set()
    start = time.monotonic()
    with KmipClient(files, V1_0) as client:
        while page := client.locate(limit, ttlv.build_integer_item(Tag.OFFSET_ITEMS, len(found)), keys):
            found.update(page)
    if len(found) != count:
        raise RuntimeError(f"Locate returned {len(found)} of {count} objects")
    return time.monotonic() - start


def _measure_pairs(options: Options) -> list[Figure]:
    with TemporaryDirectory(prefix="keystead-") as folder, ExitStack() as stack:
        few, many = (
            add_client(
                stack.enter_context(run_temporary_keystead(*KMIP_OPTIONS, *_SETUP_QUOTA)), "bench", Path(folder) / name
            )
            for name in ("few", "many")
        )
        pykmip, single = (
            stack.enter_context(run_pykmip_server(Path(folder) / name, few, Path(sys.executable)))
            for name in ("pykmip", "single")
        )
        baseline = f"PyKMIP, {_SMALL_OBJECT_COUNT} objects"
        loads = {
            baseline: (pykmip, _create_objects(pykmip, _SMALL_OBJECT_COUNT)),
            "PyKMIP, 1 object": (single, _create_objects(single, 1)),
            f"Keystead, {_SMALL_OBJECT_COUNT} objects": (few, _create_objects(few, _SMALL_OBJECT_COUNT)),
            f"Keystead, {_SMALL_OBJECT_COUNT} in use of {options.keys:,}": (many, _create_objects(many, options.keys)),
        }
        rates: dict[tuple[str, int], list[float]] = defaultdict(list)
        for _ in range(options.rounds):
            for connections in _CONNECTION_COUNTS:
                for name, (files, exchanges) in loads.items():
                    rates[name, connections].append(
                        uvloop.run(_measure_pair_rate(files, exchanges, connections, options.seconds))
                    )
    return [
        Figure(
            name=f"{name}, {connections} at a time",
            value=median(values),
            unit="pairs/s",
            ratio=median(values) / median(rates[baseline, connections]),
            goal="at least 10" if name.startswith("Keystead") else "",
        )
        for (name, connections), values in rates.items()
    ]


def _create_objects(files: KmipClientFiles, count: int) -> list[_Exchange]:
    """Create named keys, and return the requests for up to 100 that are spread over all of them."""

    def create_batch(first: int) -> list[str]:
        mask = kmip.make_attribute("Cryptographic Usage Mask", 12)
        numbers = range(first, min(first + MAX_BATCH_ITEMS, count))
        items = [
            kmip.make_create_item(mask, kmip.make_attribute("Name", f"key-{n}"), item_id=b"%d" % n) for n in numbers
        ]
        with KmipClient(files, V1_0) as client:
            results = client.send(*items)
        if results[-1].reason is not None:
            raise RuntimeError(results[-1].message)
        return [kmip.read_identifiers(result.payload)[0] for result in results]

    with ThreadPoolExecutor(_SETUP_CONNECTION_COUNT) as threads:
        identifiers = [key for batch in threads.map(create_batch, range(0, count, MAX_BATCH_ITEMS)) for key in batch]
    numbers = range(0, count, max(1, count // _SMALL_OBJECT_COUNT))[:_SMALL_OBJECT_COUNT]
    return [_build_exchange(f"key-{number}", identifiers[number]) for number in numbers]


def _build_exchange(name: str, identifier: str) -> _Exchange:
    filters = kmip.make_attribute("Object Type", ObjectType.SYMMETRIC_KEY), kmip.make_attribute("Name", name)
    return _Exchange(
        kmip.encode_request(kmip.make_batch_item(Operation.LOCATE, *filters), version=V1_0),
        kmip.encode_request(kmip.make_batch_item(Operation.GET, kmip.make_unique_identifier(identifier)), version=V1_0),
        ttlv.encode(kmip.make_unique_identifier(identifier)),
    )


async def _measure_pair_rate(
    files: KmipClientFiles, exchanges: Sequence[_Exchange], connections: int, seconds: float
) -> float:
    """Return the pairs per second on connections that are already open; raises RuntimeError if a request fails."""
    context, pending = create_tls_context(files), cycle(exchanges)
    streams = [await asyncio.open_connection(files.host, files.port, ssl=context) for _ in range(connections)]
    start = time.monotonic()

    async def send_pairs(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> int:
        count = 0
        while time.monotonic() < start + seconds:
            exchange = next(pending)
            for request in (exchange.locate, exchange.get):
                writer.write(request)
                response = await reader.readexactly(ttlv.read_header(await reader.readexactly(ttlv.HEADER_BYTES))[1])
                if _SUCCESS not in response or exchange.identifier not in response:
                    raise RuntimeError(f"a request to port {files.port} failed")
            count += 1
        writer.close()
        return count

    return sum(await asyncio.gather(*[send_pairs(*stream) for stream in streams])) / (time.monotonic() - start)
