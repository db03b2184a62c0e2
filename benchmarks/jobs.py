"""The CPU time of jobs whose cost must follow their result, each at two sizes that are ten times apart."""

import resource
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from statistics import median
from time import perf_counter
from typing import Final

from benchmarks.client import send_requests
from benchmarks.processor import ProcessorTime
from benchmarks.report import Figure, Options
from benchmarks.service import make_root_signer, run_temporary_keystead
from benchmarks.storage import CONCURRENCY, Client
from keystead.core.objects.key_encoding import encode_object_key
from tests.acceptance.service import Service, run_keystead_command
from tests.acceptance.storage.direct_access import create_object_store_client

FOLDERS: Final = 10
OBJECTS_PER_FOLDER: Final = (30, 300)
LISTINGS: Final = 10
VERSIONS: Final = (99, 990)
MAX_KEYS: Final = 20_000
_KEYS_PER_BATCH: Final = 2_000
"""Few enough that no signature expires before its request is sent."""
_CPU_UNIT: Final = "ms of CPU"


def measure(options: Options) -> list[Figure]:
    """Return the costs. The ratio is to the smaller size or, for a table, to the same report as JSON."""
    with run_temporary_keystead("--storage", "--storage-port", "0") as service:
        listings = [_measure_listing(service, size) for size in OBJECTS_PER_FOLDER]
        deletions = [_measure_deletion(service, size) for size in VERSIONS]
        figures = [
            *_compare_sizes(f"list {FOLDERS} folders of {{}} objects", OBJECTS_PER_FOLDER, listings, "the same"),
            *_compare_sizes("DeleteObjects on {} versions", VERSIONS, deletions, "10 times the smaller size"),
        ]
    with run_temporary_keystead() as service:
        keys = min(options.keys, MAX_KEYS)
        service.create_client().create_key()  # only a few requests may wait for modules that have just started
        for numbers in (range(keys // 10), range(keys // 10, keys)):
            _create_used_keys(service, numbers)
            figures += [
                _measure_table(service, command, numbers.stop, options.rounds) for command in ("key list", "usage")
            ]
            figures.append(_measure_inventory(service, numbers.stop))
    return figures


def _compare_sizes(name: str, sizes: tuple[int, int], costs: list[float], goal: str) -> Iterator[Figure]:
    small, large = costs
    yield Figure(name=name.format(sizes[0]), value=small * 1000, unit=_CPU_UNIT)
    yield Figure(name=name.format(sizes[1]), value=large * 1000, unit=_CPU_UNIT, ratio=large / small, goal=goal)


def _measure_services(service: Service, job: Callable[[], object]) -> float:
    """Return the CPU seconds that the storage service and its object store spend during a job."""
    processor = ProcessorTime({"storage": service.find_process("storage"), "store": service.find_object_store()})
    job()
    return sum(processor.read_microseconds().values()) / 1e6


def _store_empty_objects(service: Service, bucket: str, keys: list[str]) -> None:
    """Write to the store directly, which is faster. Neither listings nor deletions read the content."""
    store = create_object_store_client(service)
    with ThreadPoolExecutor(CONCURRENCY) as threads:
        list(threads.map(lambda key: store.put_object(Bucket=bucket, Key=encode_object_key(key)), keys))


def _measure_listing(service: Service, objects: int) -> float:
    client, bucket = service.create_s3_client(), f"folders-{objects}"
    client.create_bucket(Bucket=bucket)
    keys = [f"customer-{folder}/{number}.pdf" for folder in range(FOLDERS) for number in range(objects)]
    _store_empty_objects(service, bucket, keys)

    def list_folders() -> None:
        for _ in range(LISTINGS):
            if len(client.list_objects_v2(Bucket=bucket, Delimiter="/")["CommonPrefixes"]) != FOLDERS:
                raise RuntimeError("the listing lacks a folder")

    return _measure_services(service, list_folders) / LISTINGS


def _measure_deletion(service: Service, versions: int) -> float:
    client, bucket = service.create_s3_client(), f"versions-{versions}"
    client.create_bucket(Bucket=bucket)
    client.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    _store_empty_objects(service, bucket, ["state.json"] * versions)
    listed = client.list_object_versions(Bucket=bucket)["Versions"]
    names = [{"Key": version["Key"], "VersionId": version["VersionId"]} for version in listed]
    return _measure_services(service, partial(_delete_versions, client, bucket, names))


def _delete_versions(client: Client, bucket: str, names: list[dict[str, str]]) -> None:
    if errors := client.delete_objects(Bucket=bucket, Delete={"Objects": names}).get("Errors"):
        raise RuntimeError(f"a version was not deleted: {errors[0]}")


def _create_used_keys(service: Service, numbers: range) -> None:
    """Create a named key for each number. The two requests give it two rows in ``usage``."""
    signer = make_root_signer(service)
    for start in range(0, len(numbers), _KEYS_PER_BATCH):
        batch = numbers[start : start + _KEYS_PER_BATCH]
        created = send_requests(signer.port, signer.sign_requests("CreateKey", [{}] * len(batch)))
        aliases = [
            {"AliasName": f"alias/tenant/{number}", "TargetKeyId": key["KeyMetadata"]["KeyId"]}
            for number, key in zip(batch, created, strict=True)
        ]
        send_requests(signer.port, signer.sign_requests("CreateAlias", aliases), decode=bytes)


def _measure_table(service: Service, command: str, keys: int, rounds: int) -> Figure:
    words = (*command.split(), "--data", str(service.data))
    costs = [(_measure_command(*words), _measure_command(*words, "--json")) for _ in range(rounds)]
    return Figure(
        name=f"{command} with {keys} keys",
        value=median(table for table, _ in costs) * 1000,
        unit=_CPU_UNIT,
        ratio=median(table / json for table, json in costs),
        goal="at most 1.5 times the JSON",
    )


def _measure_inventory(service: Service, keys: int) -> Figure:
    start = perf_counter()
    run_keystead_command("key", "list", "--csv", "--data", str(service.data)).check_returncode()
    return Figure(name=f"key list --csv with {keys} keys", value=perf_counter() - start, unit="s")


def _measure_command(*words: str) -> float:
    before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    run_keystead_command(*words).check_returncode()
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before
