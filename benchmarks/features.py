"""Calls of the client library, requests and commands for many files, each at two sizes that are ten times apart."""

import json
import os
import resource
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final, NamedTuple

import psutil

from benchmarks import library
from benchmarks.client import send_requests
from benchmarks.peers import KEYSTEAD, Shell, open_shell
from benchmarks.processor import ProcessorTime
from benchmarks.report import Figure, Options
from benchmarks.service import make_root_signer, run_temporary_keystead
from tests.acceptance.production_hosts import retry_until_success
from tests.acceptance.service import Service, run_keystead_command

SIZES: Final = (70, 700)
_CALLS: Final = 30
_PLAINTEXT: Final = bytes(64)


class Cost(NamedTuple):
    """The CPU time of one item of a job."""

    name: str
    """With a placeholder for the size."""
    milliseconds: float


def measure(options: Options) -> list[Figure]:
    """Return the CPU time of client and services for each item. The ratio is to the smaller size."""
    del options
    small, large = ([*_measure_tenants(size), *_measure_files(size)] for size in SIZES)
    return compare_sizes(SIZES, small, large)


def compare_sizes(sizes: tuple[int, int], small: Sequence[Cost], large: Sequence[Cost]) -> list[Figure]:
    """Return each cost at both sizes, with its ratio to that at the smaller size."""
    figures = []
    for costs in zip(small, large, strict=True):
        for size, (name, milliseconds) in zip(sizes, costs, strict=True):
            ratio = milliseconds / costs[0].milliseconds
            figures.append(Figure(name=name.format(size), value=milliseconds, unit="ms of CPU", ratio=ratio))
    return figures


def _measure_tenants(size: int) -> Iterator[Cost]:
    with run_temporary_keystead() as service:
        tenants, signer = library.connect(service), make_root_signer(service)
        names = [f"customer-{number}" for number in range(size)]
        tenants.create("first")  # loads the service model
        yield _measure("create, for each of {} tenants", size, lambda: [tenants.create(name) for name in names])
        items = [(name, _PLAINTEXT) for name in names]
        encrypted = list(zip(names, tenants.encrypt_many(items), strict=True))  # the first uses
        yield _measure("encrypt_many, for each of {} tenants", size, partial(tenants.encrypt_many, items))
        yield _measure("decrypt_many, for each of {} tenants", size, partial(tenants.decrypt_many, encrypted))
        _allow_describing_the_domain(service)
        requests = signer.sign_requests("Keystead.DescribeDomain", [{}] * _CALLS)
        describe = partial(send_requests, signer.port, requests, connections=1)
        retry_until_success(describe)  # until the authentication service has loaded the policy
        yield _measure("DescribeDomain with {} keys", _CALLS, describe)
        eraser = library.connect(service, "eraser", ["erase"])
        yield _measure("erase, one of {} tenants", _CALLS, lambda: [eraser.erase(name) for name in names[:_CALLS]])


def _allow_describing_the_domain(service: Service) -> None:
    policy = service.data.with_name("account.json")
    statement = {"Effect": "Allow", "Action": ["*", "keystead:DescribeDomain"], "Resource": "*"}
    policy.write_text(json.dumps({"Version": "2012-10-17", "Statement": statement}))
    update = ("principal", "update", "root", "--add-policy", str(policy))
    run_keystead_command(*update, "--data", str(service.data)).check_returncode()


def _measure_files(size: int) -> Iterator[Cost]:
    with open_shell() as shell:
        _write_files(shell, size)
        encrypt = (KEYSTEAD, "encrypt", "plain", "--key", "data", "--output-dir", "encrypted", "--exclude", "*.tmp")
        sign = (KEYSTEAD, "sign", "plain", "--key", "releases", "--exclude", "*.tmp")
        for name, command in (("encrypt", encrypt), ("sign", sign)):
            yield _measure(f"{name} --exclude, for each of {{}} files", size, partial(shell.run, *command))
            yield _measure(f"{name} --force, for each of {{}} unchanged", size, partial(shell.run, *command, "--force"))


def _write_files(shell: Shell, count: int) -> None:
    for number in range(count):
        folder = shell.folder / "plain" / str(number % 10)
        folder.mkdir(parents=True, exist_ok=True)
        for suffix in ("txt", "tmp"):
            (folder / f"{number}.{suffix}").write_bytes(os.urandom(2_000))


def _measure(name: str, items: int, job: Callable[[], object]) -> Cost:
    own = psutil.Process()
    running = ProcessorTime({str(process.pid): process for process in (own, *own.children(recursive=True))})
    ended_before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    job()
    ended = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - ended_before
    return Cost(name, (ended * 1000 + sum(running.read_microseconds().values()) / 1000) / items)
