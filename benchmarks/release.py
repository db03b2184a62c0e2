"""Compares this version with the last release on each database engine: CreateKey, Encrypt and a rotation."""

import io
import subprocess
import tarfile
from collections.abc import Callable, Mapping
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from benchmarks.load import apply_load
from benchmarks.memory import create_many_keys
from benchmarks.report import Figure, Options
from benchmarks.rotation import measure_rotation, sign_encrypt_requests
from benchmarks.service import make_root_signer, run_temporary_keystead
from tests.acceptance.service import REPOSITORY, Service
from tests.postgresql import running_server
from tests.release_files import find_last_release_file


def measure(options: Options) -> list[Figure]:
    """Return the rates of this version, each with its ratio to the release."""
    with TemporaryDirectory(prefix="keystead-") as folder, running_server("fsync=on") as server:
        with tarfile.open(fileobj=io.BytesIO(_read_program(options.against))) as packed:
            packed.extraction_filter = lambda member, _: member  # the archive is our own
            packed.extractall(Path(folder))  # noqa: S202 - likewise
        engines: Mapping[str, Callable[[], tuple[str, ...]]] = {
            "SQLite": tuple,
            "PostgreSQL": lambda: ("--database", server.format_url(server.create_database())),
        }
        figures = []
        for engine, build_arguments in engines.items():
            with (
                run_temporary_keystead(*build_arguments()) as current,
                run_temporary_keystead(*build_arguments(), environment={"PYTHONPATH": folder}) as release,
            ):
                figures += _compare(engine, current, release, options)
        return figures


def _read_program(commit: str | None) -> bytes:
    """Return a tar archive of the program at a commit, or of the last release."""
    if commit is None:
        return find_last_release_file("*/program.tar.xz").read_bytes()
    return subprocess.check_output(["git", "archive", f"{commit}:src", "keystead"], cwd=REPOSITORY)


def _compare(engine: str, current: Service, release: Service, options: Options) -> list[Figure]:
    keys: dict[Service, list[str]] = {current: [], release: []}
    for service in keys:
        # Just after a start, CreateKey waits until the modules know the format level, and a burst is throttled.
        create_many_keys(make_root_signer(service), 1)

    def create_keys(service: Service) -> float:
        key_ids, seconds = create_many_keys(make_root_signer(service), max(1, options.keys // options.rounds))
        keys[service] += key_ids
        return len(key_ids) / seconds

    def encrypt(service: Service) -> float:
        request_signer = make_root_signer(service)
        return apply_load(
            request_signer.port, sign_encrypt_requests(request_signer, keys[service]), options.seconds
        ).rate

    figures = []
    for name, unit, measure_rate in (
        ("CreateKey", "req/s", create_keys),
        ("Encrypt", "req/s", encrypt),
        ("rotation", "keys/s", measure_rotation),
    ):
        # Each goes first in every other round, because work of the one before may still be running.
        orders = [(current, release) if number % 2 else (release, current) for number in range(options.rounds)]
        rounds = [{service: measure_rate(service) for service in order} for order in orders]
        value = median(rates[current] for rates in rounds)
        ratio = median(rates[current] / rates[release] for rates in rounds)
        figures.append(Figure(name=f"{name}, {engine}", value=value, unit=unit, ratio=ratio))
    return figures
