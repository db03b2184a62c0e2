"""The cost of requests and rotations with many keys, compared with an installation with only the keys in use."""

import asyncio
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import psutil

from benchmarks.client import send_requests
from benchmarks.memory import create_many_keys
from benchmarks.report import Figure, Options
from benchmarks.service import make_root_signer
from benchmarks.signed import Signer
from keystead.core.operations.paging import encode_marker
from keystead.identifiers import KeyId
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.keys.key_reader import SqlKeyReader
from keystead.persistence.keys.rewrapping import SqlKeysToRewrapReader
from keystead.services.coordinator.domain_key_rotation.rewrapping import KEYS_PER_LISTING
from tests.acceptance.service import running_keystead
from tests.postgresql import running_server
from tools.seed_keys import seed

_USED_KEY_COUNT: Final = 10_000
_KEY_QUOTA: Final = 1_000_000_000
"""The account's key quota; higher than any measured size."""
_COPIED_KEY_COUNT: Final = 1_000
"""Keys that are copied and never used: a copy of a key that changed later would look like a record rolled back."""
_REQUESTS_PER_ROUND: Final = 1_000
"""Requests of one kind in a round."""
_REQUESTS_PER_TURN: Final = 200
"""Requests that one installation gets before the other one has its turn, so that both see the same noise."""
_IDLE_SECONDS: Final = 2.0
"""Time without requests, to measure background work such as polling for keys that are due."""
_PAGES_PER_ROUND: Final = 50
"""Pages of each kind that are read from the repository in a round."""
_KEYS_PER_PAGE: Final = 100
"""Keys on a page of ListKeys."""
_OWNER_QUERY: Final = "SELECT account, region, id FROM living_keys, domain_keys"
_PAGE_STARTS_AMONG_COPIES: Final = [
    f"{0x10000000 + 0xC0000000 * place // _PAGES_PER_ROUND:08x}" for place in range(_PAGES_PER_ROUND)
]
"""Key IDs spread over the copies. Modules would reject pages from there, because copies are not in order."""


@dataclass(frozen=True, slots=True)
class Installation:
    """A running service with its repository."""

    signer: Signer
    repository: str
    used: Sequence[str]
    """In the order in which they were created, and listed."""
    places: Sequence[str]
    """Ids after which pages are read from the repository."""
    service: psutil.Process
    server: psutil.Process | None
    """PostgreSQL."""


def measure(options: Options) -> list[Figure]:
    """Return what requests cost with ``options.keys`` keys, and the ratio to what they cost with 10,000."""
    with TemporaryDirectory(prefix="keystead-") as folder:
        figures = _measure_engine("SQLite", Path(folder), ("", ""), None, options)
    with TemporaryDirectory(prefix="keystead-") as folder, running_server("fsync=off") as server:
        process = psutil.Process(int((server.data / "postmaster.pid").read_text().split()[0]))
        urls = [server.format_url(server.create_database()) for _ in range(2)]
        return figures + _measure_engine("PostgreSQL", Path(folder), urls, process, options)


def _measure_engine(
    engine: str, folder: Path, urls: Sequence[str], server: psutil.Process | None, options: Options
) -> list[Figure]:
    with ExitStack() as stack:
        few, many = [
            stack.enter_context(_run_installation(folder / str(keys), url, server, keys))
            for keys, url in zip((_USED_KEY_COUNT, options.keys), urls, strict=True)
        ]
        return compare_installations(engine, few, many, options.rounds)


@contextmanager
def _run_installation(data: Path, url: str, server: psutil.Process | None, keys: int) -> Iterator[Installation]:
    """Run an installation with this many keys."""
    arguments = ("--most-keys", str(_KEY_QUOTA), *(("--database", url) if url else ()))
    repository = url or str(data / "repository.sqlite")
    if keys > _USED_KEY_COUNT:
        with running_keystead(data, *arguments) as service:
            create_many_keys(make_root_signer(service), _COPIED_KEY_COUNT)
        seed(repository, keys - _USED_KEY_COUNT)
    with running_keystead(data, *arguments) as service:
        request_signer = make_root_signer(service)
        process = psutil.Process(service.process.pid)
        used = sorted(create_many_keys(request_signer, _USED_KEY_COUNT)[0])
        yield Installation(request_signer, repository, used, choose_page_starts(used, keys), process, server)


def choose_page_starts(used: Sequence[str], keys: int) -> Sequence[str]:
    """Return the key IDs at which pages begin, each followed by more than a page of keys."""
    return (
        _PAGE_STARTS_AMONG_COPIES
        if keys > _USED_KEY_COUNT
        else used[: _USED_KEY_COUNT * 4 // 5 : _USED_KEY_COUNT * 4 // 5 // _PAGES_PER_ROUND]
    )


def compare_installations(engine: str, few: Installation, many: Installation, rounds: int) -> list[Figure]:
    """Return the CPU time of requests to ``many`` and of its pages, and the ratio to the same with ``few``.

    Both get them in turn, so that whatever else the host does affects both.
    """
    spent: dict[str, list[list[float]]] = defaultdict(list)
    for number in range(rounds):
        works = [_prepare_workloads(one, number) for one in (few, many)]
        for name in works[0]:
            spent[name] += [[turn() for turn in turns] for turns in zip(*[work[name] for work in works], strict=True)]
    sums = {name: [sum(costs) for costs in zip(*turns, strict=True)] for name, turns in spent.items()}
    return [
        Figure(
            name=f"{engine}, {name}",
            value=total / len(spent[name]) * 1000,
            unit="ms of CPU",
            ratio=total / base,
            goal="at most 1.2",
        )
        for name, (base, total) in sums.items()
    ]


def _prepare_workloads(installation: Installation, number: int) -> dict[str, list[Callable[[], float]]]:
    """Return the workloads of a round by their printed names.

    Each has one or more turns, which return the seconds of CPU time that a request or page took.
    """
    first = number * _REQUESTS_PER_ROUND % _USED_KEY_COUNT
    used = installation.used[first : first + _REQUESTS_PER_ROUND]
    middle = installation.used[_USED_KEY_COUNT // 2]
    own_work = _measure_idle_load(installation)
    requests = {
        "Encrypt": ("Encrypt", [{"KeyId": key, "Plaintext": "a2V5c3RlYWQ="} for key in used]),
        "DescribeKey": ("DescribeKey", [{"KeyId": key} for key in used]),
        "CreateKey": ("CreateKey", [{"Description": f"{number} {place}"} for place in range(_REQUESTS_PER_ROUND)]),
        "ListKeys, first page": ("ListKeys", [{}] * _REQUESTS_PER_ROUND),
        "ListKeys, later page": ("ListKeys", [{"Marker": encode_marker("ListKeys", middle)}] * _REQUESTS_PER_ROUND),
    }

    def time_requests(operation: str, bodies: Sequence[dict[str, str]]) -> float:
        signed = installation.signer.sign_requests(operation, bodies)
        begun = time.perf_counter(), _read_cpu_seconds(installation.service, installation.server)
        send_requests(installation.signer.port, signed)
        spent = _read_cpu_seconds(installation.service, installation.server) - begun[1]
        return (spent - own_work * (time.perf_counter() - begun[0])) / len(bodies)

    def read(pages: Callable[[Installation], Awaitable[None]]) -> float:
        begun = time.process_time() + _read_cpu_seconds(installation.server)
        asyncio.run(pages(installation))
        return (time.process_time() + _read_cpu_seconds(installation.server) - begun) / _PAGES_PER_ROUND

    return {
        name: [
            partial(time_requests, operation, bodies[turn : turn + _REQUESTS_PER_TURN])
            for turn in range(0, _REQUESTS_PER_ROUND, _REQUESTS_PER_TURN)
        ]
        for name, (operation, bodies) in requests.items()
    } | {
        "page of keys, anywhere": [partial(read, _read_keys)],
        "page of keys to rewrap": [partial(read, _read_keys_to_rewrap)],
    }


def _measure_idle_load(installation: Installation) -> float:
    """Return how much CPU time the service takes in a second without requests."""
    begun = time.perf_counter(), _read_cpu_seconds(installation.service, installation.server)
    time.sleep(_IDLE_SECONDS)
    spent = _read_cpu_seconds(installation.service, installation.server) - begun[1]
    return spent / (time.perf_counter() - begun[0])


def _read_cpu_seconds(*processes: psutil.Process | None) -> float:
    """Return the seconds that these processes and their children have used, including children that have ended."""
    family = [one for root in processes if root is not None for one in (root, *root.children(recursive=True))]
    return sum(sum(one.cpu_times()[:4]) for one in family)


async def _read_keys(installation: Installation) -> None:
    """Read pages as the front end does for ListKeys."""
    async with open_database_context(installation.repository) as database:
        ((account, region, _),) = await database.fetch(_OWNER_QUERY)
        for place in map(KeyId, installation.places):
            _require_full(
                await SqlKeyReader(database).list_keys(account, region, place, _KEYS_PER_PAGE + 1), _KEYS_PER_PAGE + 1
            )


async def _read_keys_to_rewrap(installation: Installation) -> None:
    """Read pages as the coordinator does for a rotation."""
    async with open_database_context(installation.repository) as database:
        ((_, _, domain_key),) = await database.fetch(_OWNER_QUERY)
        for place in map(KeyId, installation.places):
            page = await SqlKeysToRewrapReader(database).list_keys_under_domain_key(domain_key, place, KEYS_PER_LISTING)
            _require_full(page, KEYS_PER_LISTING)


def _require_full(page: Sequence[object], length: int) -> None:
    if len(page) != length:
        raise RuntimeError("the page is not full")
