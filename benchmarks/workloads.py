"""Compares Encrypt on each database engine with OpenBao: with one key, many keys, a slow disk and slow neighbors."""

import random
import subprocess
from base64 import b64encode
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple, Protocol

import psutil

from benchmarks import openbao
from benchmarks.load import LoadResult, apply_load, send_each_once
from benchmarks.memory import create_many_keys
from benchmarks.report import Figure, Options
from benchmarks.service import create_key, make_root_signer, run_temporary_keystead
from tests.acceptance.service import Service
from tests.postgresql import running_server

MAX_KEYS: Final = 16_000
SYNC_DELAY_MS: Final = 2
SIGNING_CONNECTIONS: Final = 8
CONNECTIONS_BESIDE_SIGNING: Final = 4
OPENBAO: Final = "OpenBao"
_PLAINTEXT: Final = b64encode(bytes(64)).decode()


class Server(Protocol):
    """A running server."""

    port: int
    processes: Sequence[psutil.Process]
    """Their descendants count too."""

    def create_keys(self, count: int) -> list[str]:
        """Create symmetric keys, and return their names."""

    def build_encrypt_requests(self, keys: Sequence[str]) -> list[bytes]:
        """Return a request for each key."""

    def build_sign_request(self) -> bytes:
        """Create an RSA-4096 key, and return a request that signs with it."""


class KeysteadServer(Server):
    """Keystead, with the processes of its database."""

    def __init__(self, service: Service, *database: psutil.Process) -> None:
        self.service = service
        self._signer = make_root_signer(service)
        self.port = self._signer.port
        self.processes = (psutil.Process(service.process.pid), *database)

    def create_keys(self, count: int) -> list[str]:
        """Create symmetric keys, and return their IDs."""
        return create_many_keys(self._signer, count)[0]

    def build_encrypt_requests(self, keys: Sequence[str]) -> list[bytes]:
        """Return a request for each key."""
        return self._signer.sign_requests("Encrypt", [{"KeyId": key, "Plaintext": _PLAINTEXT} for key in keys])

    def build_sign_request(self) -> bytes:
        """Create an RSA-4096 key, and return a request that signs with it."""
        key = create_key(self._signer, KeySpec="RSA_4096", KeyUsage="SIGN_VERIFY")
        body = {"KeyId": key, "Message": _PLAINTEXT, "SigningAlgorithm": "RSASSA_PSS_SHA_256"}
        return self._signer.sign_requests("Sign", [body])[0]


class OpenBaoServer(Server):
    """OpenBao's Transit engine."""

    def __init__(self, port: int, process: psutil.Process) -> None:
        self.port = port
        self.processes = (process,)

    def create_keys(self, count: int) -> list[str]:
        """Create symmetric keys unless they exist, and return their names."""
        keys = [f"key-{number}" for number in range(count)]
        for key in keys:
            openbao.post(self.port, f"transit/keys/{key}", {})
        return keys

    def build_encrypt_requests(self, keys: Sequence[str]) -> list[bytes]:
        """Return a request for each key."""
        return [openbao.build_request(self.port, f"transit/encrypt/{key}", {"plaintext": _PLAINTEXT}) for key in keys]

    def build_sign_request(self) -> bytes:
        """Create an RSA-4096 key, and return a request that signs with it."""
        openbao.post(self.port, "transit/keys/signing", {"type": "rsa-4096"})
        return openbao.build_request(self.port, "transit/sign/signing", {"input": _PLAINTEXT})


class Result(NamedTuple):
    """One figure of one load."""

    name: str
    value: float
    unit: str


Load = Callable[[], list[Result]]


def measure(options: Options) -> list[Figure]:
    """Return the results of all workloads. Each ratio compares a server with OpenBao in the same round."""
    with ExitStack() as stack:
        servers = start_servers(stack)
        slow_disk = {f"SQLite, syncs {SYNC_DELAY_MS} ms slower": _start_keystead_on_slow_disk(stack)}
        one_key = {name: _prepare_one_key(server, options) for name, server in (servers | slow_disk).items()}
        figures = [*compare("one key", one_key, options)]

        keys = {name: server.create_keys(min(options.keys, MAX_KEYS)) for name, server in servers.items()}
        requests = {name: server.build_encrypt_requests(keys[name]) for name, server in servers.items()}
        first_use = {name: _prepare_first_use(server, requests[name], options) for name, server in servers.items()}
        figures += compare("first use", first_use, options)
        many_keys = {name: _prepare_many_keys(server, requests[name], options) for name, server in servers.items()}
        figures += compare(f"{len(keys[OPENBAO]):,} keys", many_keys, options)

        signing = {name: server.build_sign_request() for name, server in servers.items()}
        alone = {name: partial(_sign_alone, server, signing[name], options) for name, server in servers.items()}
        figures += compare("RSA-4096 alone", alone, options)
        beside = {name: _prepare_neighbors(server, signing[name], options) for name, server in servers.items()}
        return [*figures, *compare("beside RSA-4096", beside, options)]


def start_servers(stack: ExitStack, *arguments: str) -> dict[str, Server]:
    """Start OpenBao, and Keystead on each database engine with these arguments of ``keystead up``."""
    database = stack.enter_context(running_server("fsync=on"))
    postmaster = psutil.Process(int((database.data / "postmaster.pid").read_text().split()[0]))
    url = database.format_url(database.create_database())
    return {
        "SQLite": KeysteadServer(stack.enter_context(run_temporary_keystead(*arguments))),
        "PostgreSQL": KeysteadServer(
            stack.enter_context(run_temporary_keystead("--database", url, *arguments)), postmaster
        ),
        OPENBAO: OpenBaoServer(*stack.enter_context(openbao.run_server())),
    }


def _start_keystead_on_slow_disk(stack: ExitStack) -> Server:
    return KeysteadServer(stack.enter_context(run_temporary_keystead(environment=build_slow_disk(stack))))


def build_slow_disk(stack: ExitStack) -> dict[str, str]:
    """Compile ``slow_disk.c``, and return the environment in which a process loads it."""
    library = Path(stack.enter_context(TemporaryDirectory())) / "slow_disk.so"
    source = Path(__file__).with_name("slow_disk.c")
    delay = f"-DDELAY_MS={SYNC_DELAY_MS}"
    subprocess.run(["cc", "-shared", "-fPIC", delay, "-o", str(library), str(source)], check=True)
    return {"LD_PRELOAD": str(library)}


def _prepare_one_key(server: Server, options: Options) -> Load:
    requests = server.build_encrypt_requests(server.create_keys(1))
    return partial(run_load, server, partial(apply_load, server.port, requests, options.seconds))


def _prepare_first_use(server: Server, requests: Sequence[bytes], options: Options) -> Load:
    """Each round gets its own share of the keys. Only a key's first use in an hour is written to the database."""
    shuffled = random.Random(1).sample(requests, len(requests))  # noqa: S311 - not a secret
    shares = iter([shuffled[number :: options.rounds] for number in range(options.rounds)])
    return lambda: run_load(server, partial(send_each_once, server.port, next(shares)))


def _prepare_many_keys(server: Server, requests: Sequence[bytes], options: Options) -> Load:
    chosen = random.Random(1).choices(requests, k=3 * len(requests))  # noqa: S311 - not a secret
    send_each_once(server.port, chosen)  # a first use changes the key's record, so it leaves the caches cold
    return partial(run_load, server, partial(apply_load, server.port, chosen, options.seconds))


def _sign_alone(server: Server, request: bytes, options: Options) -> list[Result]:
    return run_load(server, partial(apply_load, server.port, [request], options.seconds, SIGNING_CONNECTIONS))


def _prepare_neighbors(server: Server, sign_request: bytes, options: Options) -> Load:
    requests = server.build_encrypt_requests(server.create_keys(1))

    def run() -> list[Result]:
        with ThreadPoolExecutor() as threads:
            signing = threads.submit(apply_load, server.port, [sign_request], options.seconds, SIGNING_CONNECTIONS)
            load = apply_load(server.port, requests, options.seconds, CONNECTIONS_BESIDE_SIGNING)
        return [
            Result("Encrypt, p50", load.p50, "ms"),
            Result("Encrypt, p99", load.p99, "ms"),
            Result("Sign", signing.result().rate, "req/s"),
        ]

    return run


def run_load(server: Server, load: Callable[[], LoadResult]) -> list[Result]:
    """Run a load, and return its rate and the server's CPU time."""
    before = _read_cpu_seconds(server)
    result = load()
    microseconds = (_read_cpu_seconds(server) - before) * 1e6
    return [Result("rate", result.rate, "req/s"), Result("CPU time", microseconds / result.requests, "us/request")]


def _read_cpu_seconds(server: Server) -> float:
    """Return the CPU time of all processes. That of a database connection that has ended is in its parent's."""
    seconds = 0.0
    for parent in server.processes:
        for process in (parent, *parent.children(recursive=True)):
            with suppress(psutil.NoSuchProcess):
                times = process.cpu_times()
                seconds += times.user + times.system + times.children_user + times.children_system
    return seconds


def compare(workload: str, loads: Mapping[str, Load], options: Options) -> Iterator[Figure]:
    """Run the loads in turn, and yield the medians of all rounds."""
    rounds = [{server: load() for server, load in loads.items()} for _ in range(options.rounds)]
    for index, (name, _, unit) in enumerate(rounds[0][OPENBAO]):
        for server in loads:
            value = median(results[server][index].value for results in rounds)
            ratio = median(results[server][index].value / results[OPENBAO][index].value for results in rounds)
            yield Figure(name=f"{workload}, {name}, {server}", value=value, unit=unit, ratio=ratio)
