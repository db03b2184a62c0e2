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
from benchmarks.service import run_temporary_keystead
from keystead.host.data_directory import OBJECT_STORE_DIRECTORY
from tests.acceptance.storage.direct_access import create_object_store_client

MEBIBYTE: Final = 1024 * 1024
LARGE_OBJECT_MIB: Final = 64
SMALL_OBJECT_BYTES: Final = 4096
CONCURRENCY: Final = 8
BUCKET: Final = "benchmark"
Client: TypeAlias = Any
"""A boto3 client, which has no type annotations."""


def measure(options: Options) -> list[Figure]:
    """Return throughputs with the ratio to those of the object store, and the growth of memory with an object's size.

    The loads alternate. Client, service and object store share the processors.
    """
    with run_temporary_keystead("--storage", "--storage-port", "0") as service:
        own, bare = service.create_s3_client(max_pool_connections=CONCURRENCY), create_object_store_client(service)
        own.create_bucket(Bucket=BUCKET)
        bare.create_bucket(Bucket=f"{BUCKET}-bare")
        buckets = {id(own): BUCKET, id(bare): f"{BUCKET}-bare"}
        large, small, number = (
            os.urandom(LARGE_OBJECT_MIB * MEBIBYTE),
            os.urandom(SMALL_OBJECT_BYTES),
            max(20, round(50 * options.seconds)),
        )

        def put_large(client: Client) -> float:
            client.put_object(Bucket=buckets[id(client)], Key="large", Body=large)
            return LARGE_OBJECT_MIB

        def get_large(client: Client) -> float:
            return _download(client, buckets[id(client)], "large") / MEBIBYTE

        def put_small(client: Client) -> float:
            return _run_concurrently(
                number, lambda key: client.put_object(Bucket=buckets[id(client)], Key=key, Body=small)
            )

        def get_small(client: Client) -> float:
            return _run_concurrently(number, lambda key: _download(client, buckets[id(client)], key))

        loads: tuple[tuple[str, str, str, Callable[[Client], float]], ...] = (
            (f"PUT {LARGE_OBJECT_MIB} MiB", "MiB/s", "0.8 of the object store", put_large),
            (f"GET {LARGE_OBJECT_MIB} MiB", "MiB/s", "0.4", get_large),
            (f"PUT {SMALL_OBJECT_BYTES} bytes", "req/s", "0.5", put_small),
            (f"GET {SMALL_OBJECT_BYTES} bytes", "req/s", "0.5", get_small),
        )
        figures = []
        for name, unit, goal, load in loads:
            rounds = [(_measure_rate(load, own), _measure_rate(load, bare)) for _ in range(options.rounds)]
            ratio = median([mine / other for mine, other in rounds])
            figures.append(
                Figure(name=name, value=median([mine for mine, _ in rounds]), unit=unit, ratio=ratio, goal=goal)
            )
        folder = service.data / OBJECT_STORE_DIRECTORY / "objects"
        for name, unit, _, load in (loads[0], loads[2]):
            rounds = [(_measure_rate(load, own), _measure_unsynced(load, own, folder)) for _ in range(options.rounds)]
            ratio = median([synced / unsynced for synced, unsynced in rounds])
            value = median([synced for synced, _ in rounds])
            figures.append(Figure(name=f"{name}, against no syncing", value=value, unit=unit, ratio=ratio))
        before = service.find_process("storage").memory_info().rss
        own.put_object(Bucket=BUCKET, Key="larger", Body=large * 16)
        _download(own, BUCKET, "larger")
        grown = (service.find_process("storage").memory_info().rss - before) / MEBIBYTE
        return [
            *figures,
            Figure(name="memory for 1 GiB", value=max(0.0, grown), unit="MiB", goal="no more than before"),
        ]


def _measure_rate(load: Callable[[Client], float], client: Client) -> float:
    began = perf_counter()
    return load(client) / (perf_counter() - began)


def _measure_unsynced(load: Callable[[Client], float], client: Client, folder: Path) -> float:
    """Return the rate of a load while the object store's writes do not wait for the disk."""
    subprocess.run(["chattr", "-R", "-S", folder], check=True)
    try:
        return _measure_rate(load, client)
    finally:
        subprocess.run(["chattr", "-R", "+S", folder], check=True)
        subprocess.run(["sync", "--file-system", folder], check=True)  # or the next round would pay for this one


def _run_concurrently(number: int, call: Callable[[str], object]) -> float:
    with ThreadPoolExecutor(CONCURRENCY) as threads:
        list(threads.map(call, [f"small-{index}" for index in range(number)]))
    return number


def _download(client: Client, bucket: str, key: str) -> int:
    """Read an object, and return its size."""
    body = client.get_object(Bucket=bucket, Key=key)["Body"]
    return sum(len(piece) for piece in iter(lambda: body.read(MEBIBYTE), b""))
