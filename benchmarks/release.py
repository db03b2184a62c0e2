"""Compares this version with the last release on each database engine: CreateKey, Encrypt and a rotation."""

import tarfile
from collections.abc import Callable, Mapping
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from benchmarks.load import load
from benchmarks.memory import created
from benchmarks.report import Figure, Options
from benchmarks.rotation import encryptions, rotated
from benchmarks.service import signer, started
from tests.acceptance.service import REPOSITORY, Service
from tests.postgresql import running_server


def measure(options: Options) -> list[Figure]:
    """Return the rates of this version, each with its ratio to the release."""
    with TemporaryDirectory(prefix="keystead-") as folder, running_server("fsync=on") as server:
        with tarfile.open(max((REPOSITORY / "tests" / "releases").glob("*/program.tar.xz"))) as packed:
            packed.extraction_filter = lambda member, _: member  # the archive is our own
            packed.extractall(Path(folder))  # noqa: S202 - likewise
        engines: Mapping[str, Callable[[], tuple[str, ...]]] = {
            "SQLite": tuple,
            "PostgreSQL": lambda: ("--database", server.url(server.new_database())),
        }
        figures = []
        for engine, build_arguments in engines.items():
            with (
                started(*build_arguments()) as current,
                started(*build_arguments(), environment={"PYTHONPATH": folder}) as release,
            ):
                figures += _compare(engine, current, release, options)
        return figures


def _compare(engine: str, current: Service, release: Service, options: Options) -> list[Figure]:
    keys: dict[Service, list[str]] = {current: [], release: []}

    def create_keys(service: Service) -> float:
        key_ids, seconds = created(signer(service), max(1, options.keys // options.rounds))
        keys[service] += key_ids
        return len(key_ids) / seconds

    def encrypt(service: Service) -> float:
        signs = signer(service)
        return load(signs.port, encryptions(signs, keys[service]), options.seconds).rate

    figures = []
    for name, unit, measure_rate in (
        ("CreateKey", "req/s", create_keys),
        ("Encrypt", "req/s", encrypt),
        ("rotation", "keys/s", rotated),
    ):
        # Each goes first in every other round, because work of the one before may still be running.
        orders = [(current, release) if number % 2 else (release, current) for number in range(options.rounds)]
        rounds = [{service: measure_rate(service) for service in order} for order in orders]
        value = median(rates[current] for rates in rounds)
        ratio = median(rates[current] / rates[release] for rates in rounds)
        figures.append(Figure(name=f"{name}, {engine}", value=value, unit=unit, ratio=ratio))
    return figures
