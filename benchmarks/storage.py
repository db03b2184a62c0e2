"""Compares the storage service with its bare object store in one run: large objects, small ones, and memory."""

import os
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median
from time import perf_counter
from typing import Any, Final, TypeAlias

from benchmarks.report import Figure, Options
from benchmarks.service import started
from keystead.host.data_directory import OBJECT_STORE
from tests.acceptance.test_storage_service import object_store

MEBIBYTE: Final = 1024 * 1024
LARGE: Final = 64
SMALL: Final = 4096
AT_ONCE: Final = 8
BUCKET: Final = "benchmark"
Client: TypeAlias = Any
"""A boto3 client, which has no type annotations."""


def measure(options: Options) -> list[Figure]:
    """Return throughputs with the ratio to those of the object store, and the growth of memory with an object's size.

    The loads alternate. Client, service and object store share the processors.
    """
    with started("--storage", "--storage-port", "0") as service:
        own, bare = service.s3(max_pool_connections=AT_ONCE), object_store(service)
        own.create_bucket(Bucket=BUCKET)
        bare.create_bucket(Bucket=f"{BUCKET}-bare")
        buckets = {id(own): BUCKET, id(bare): f"{BUCKET}-bare"}
        large, small, number = os.urandom(LARGE * MEBIBYTE), os.urandom(SMALL), max(20, round(50 * options.seconds))

        def put_large(client: Client) -> float:
            client.put_object(Bucket=buckets[id(client)], Key="large", Body=large)
            return LARGE

        def get_large(client: Client) -> float:
            return _received(client, buckets[id(client)], "large") / MEBIBYTE

        def put_small(client: Client) -> float:
            return _repeated(number, lambda key: client.put_object(Bucket=buckets[id(client)], Key=key, Body=small))

        def get_small(client: Client) -> float:
            return _repeated(number, lambda key: _received(client, buckets[id(client)], key))

        loads: tuple[tuple[str, str, str, Callable[[Client], float]], ...] = (
            (f"PUT {LARGE} MiB", "MiB/s", "0.8 of the object store", put_large),
            (f"GET {LARGE} MiB", "MiB/s", "0.4", get_large),
            (f"PUT {SMALL} bytes", "req/s", "0.5", put_small),
            (f"GET {SMALL} bytes", "req/s", "0.5", get_small),
        )
        figures = []
        for name, unit, goal, load in loads:
            rounds = [(_rate(load, own), _rate(load, bare)) for _ in range(options.rounds)]
            ratio = median([mine / other for mine, other in rounds])
            figures.append(
                Figure(name=name, value=median([mine for mine, _ in rounds]), unit=unit, ratio=ratio, goal=goal)
            )
        folder = service.data / OBJECT_STORE / "objects"
        for name, unit, _, load in (loads[0], loads[2]):
            rounds = [(_rate(load, own), _measure_unsynced(load, own, folder)) for _ in range(options.rounds)]
            ratio = median([synced / unsynced for synced, unsynced in rounds])
            value = median([synced for synced, _ in rounds])
            figures.append(Figure(name=f"{name}, against no syncing", value=value, unit=unit, ratio=ratio))
        before = service.role("storage").memory_info().rss
        own.put_object(Bucket=BUCKET, Key="larger", Body=large * 16)
        _received(own, BUCKET, "larger")
        grown = (service.role("storage").memory_info().rss - before) / MEBIBYTE
        return [
            *figures,
            Figure(name="memory for 1 GiB", value=max(0.0, grown), unit="MiB", goal="no more than before"),
        ]


def _rate(load: Callable[[Client], float], client: Client) -> float:
    began = perf_counter()
    return load(client) / (perf_counter() - began)


def _measure_unsynced(load: Callable[[Client], float], client: Client, folder: Path) -> float:
    """Return the rate of a load while the object store's writes do not wait for the disk."""
    subprocess.run(["chattr", "-R", "-S", folder], check=True)
    try:
        return _rate(load, client)
    finally:
        subprocess.run(["chattr", "-R", "+S", folder], check=True)
        subprocess.run(["sync", "--file-system", folder], check=True)  # or the next round would pay for this one


def _repeated(number: int, call: Callable[[str], object]) -> float:
    with ThreadPoolExecutor(AT_ONCE) as threads:
        list(threads.map(call, [f"small-{one}" for one in range(number)]))
    return number


def _received(client: Client, bucket: str, key: str) -> int:
    """Read an object, and return its size."""
    body = client.get_object(Bucket=bucket, Key=key)["Body"]
    return sum(len(piece) for piece in iter(lambda: body.read(MEBIBYTE), b""))
