"""Compares Encrypt on each database engine with OpenBao under TLS: one key, many keys, a slow disk, slow neighbors."""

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
from benchmarks.client import send_requests
from benchmarks.load import LoadResult, apply_load, send_each_once
from benchmarks.memory import create_many_keys
from benchmarks.report import Figure, Options
from benchmarks.service import create_certificate, create_key, make_root_signer, run_temporary_keystead
from tests.acceptance.service import Service
from tests.postgresql import running_server

MAX_KEYS: Final = 16_000
SYNC_DELAY_MS: Final = 2
SIGNING_CONNECTIONS: Final = 8
CONNECTIONS_BESIDE_SIGNING: Final = 4
OPENBAO: Final = "OpenBao"
WARM_UP_PASSES: Final = 4
"""Requests for each key after its first use. A key is warm once both modules have seen it, and a pass reaches one."""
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

    def __init__(self, service: Service, certificate: Path, *database: psutil.Process) -> None:
        self.certificate = certificate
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
        requests = [openbao.build_request(self.port, f"transit/keys/{key}", {}) for key in keys]
        send_requests(self.port, requests, tls=True, decode=bytes)
        return keys

    def build_encrypt_requests(self, keys: Sequence[str]) -> list[bytes]:
        """Return a request for each key."""
        return [openbao.build_request(self.port, f"transit/encrypt/{key}", {"plaintext": _PLAINTEXT}) for key in keys]

    def build_sign_request(self) -> bytes:
        """Create an RSA-4096 key, and return a request that signs with it."""
        openbao.post(self.port, "transit/keys/signing", {"type": "rsa-4096"}, tls=True)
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
        slow_disk = {
            f"SQLite, syncs {SYNC_DELAY_MS} ms slower": _start_keystead(stack, (), environment=build_slow_disk(stack))
        }
        one_key = {name: _prepare_one_key(server, options) for name, server in (servers | slow_disk).items()}
        figures = [*compare("one key", one_key, options)]

        keys = {name: server.create_keys(min(options.keys, MAX_KEYS)) for name, server in servers.items()}
        for phase, prepare in (("first use", _prepare_pass), ("cold", _prepare_pass), ("warm", _prepare_warm_keys)):
            loads = {name: prepare(server, keys[name], options) for name, server in servers.items()}
            figures += compare(f"{len(keys[OPENBAO]):,} keys, {phase}", loads, options)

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
        "SQLite": _start_keystead(stack, arguments),
        "PostgreSQL": _start_keystead(stack, ("--database", url, *arguments), postmaster),
        OPENBAO: OpenBaoServer(*stack.enter_context(openbao.run_server(tls=True))),
    }


def _start_keystead(
    stack: ExitStack, arguments: Sequence[str], *database: psutil.Process, environment: Mapping[str, str] | None = None
) -> Server:
    files = stack.enter_context(create_certificate())
    service = stack.enter_context(run_temporary_keystead(*arguments, environment=environment, certificate=files))
    return KeysteadServer(service, files[0], *database)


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


def _prepare_pass(server: Server, keys: Sequence[str], options: Options) -> Load:
    """Use each key once. Each round gets its own share of the keys."""
    requests = shuffle(server.build_encrypt_requests(keys))
    shares = iter([requests[number :: options.rounds] for number in range(options.rounds)])
    return lambda: run_load(server, partial(send_each_once, server.port, next(shares)))


def _prepare_warm_keys(server: Server, keys: Sequence[str], options: Options) -> Load:
    requests = server.build_encrypt_requests(keys)
    send_each_once(server.port, shuffle(requests * (WARM_UP_PASSES - 1)), tls=True)  # the cold pass was the first
    return lambda: run_load(server, partial(apply_load, server.port, shuffle(requests), options.seconds))


def shuffle(requests: Sequence[bytes]) -> list[bytes]:
    """Return the requests in a new random order."""
    return random.sample(requests, len(requests))


def _sign_alone(server: Server, request: bytes, options: Options) -> list[Result]:
    return run_load(server, partial(apply_load, server.port, [request], options.seconds, SIGNING_CONNECTIONS))


def _prepare_neighbors(server: Server, sign_request: bytes, options: Options) -> Load:
    requests = server.build_encrypt_requests(server.create_keys(1))

    def run() -> list[Result]:
        with ThreadPoolExecutor() as threads:
            signing = threads.submit(
                apply_load, server.port, [sign_request], options.seconds, SIGNING_CONNECTIONS, tls=True
            )
            load = apply_load(server.port, requests, options.seconds, CONNECTIONS_BESIDE_SIGNING, tls=True)
        return [
            Result("Encrypt, p50", load.p50, "ms"),
            Result("Encrypt, p99", load.p99, "ms"),
            Result("Sign", signing.result().rate, "req/s"),
        ]

    return run


def run_load(server: Server, load: Callable[..., LoadResult]) -> list[Result]:
    """Run a load under TLS, and return its rate and the server's CPU time after the handshakes."""
    before = []
    result = load(tls=True, on_start=lambda: before.append(_read_cpu_seconds(server)))
    microseconds = (_read_cpu_seconds(server) - before[0]) * 1e6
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
