"""Compares PostgreSQL with SQLite in one run: requests that read keys, requests that write them, and a rotation."""

from collections.abc import Callable, Mapping
from statistics import median
from typing import Final

from benchmarks.load import apply_load
from benchmarks.memory import create_many_keys
from benchmarks.report import Figure, Options
from benchmarks.rotation import measure_rotation, sign_encrypt_requests
from benchmarks.service import make_root_signer, run_temporary_keystead
from tests.postgresql import running_server

SQLITE: Final = "SQLite"
POSTGRESQL: Final = "PostgreSQL"


def measure(options: Options) -> list[Figure]:
    """Return requests and rewrapped keys per second, for PostgreSQL with the ratio to SQLite.

    Both services run all the time. Their loads alternate, and both databases wait for the same disk.
    """
    with (
        running_server("fsync=on") as server,
        run_temporary_keystead() as sqlite,
        run_temporary_keystead("--database", server.format_url(server.create_database())) as postgresql,
    ):
        services = {SQLITE: sqlite, POSTGRESQL: postgresql}
        keys: dict[str, list[str]] = {name: [] for name in services}

        def creation(name: str) -> float:
            made, seconds = create_many_keys(make_root_signer(services[name]), max(1, options.keys // options.rounds))
            keys[name] += made
            return len(made) / seconds

        def encryption(name: str) -> float:
            request_signer = make_root_signer(services[name])
            return apply_load(
                request_signer.port, sign_encrypt_requests(request_signer, keys[name]), options.seconds
            ).rate

        measured: Mapping[str, tuple[str, Callable[[str], float]]] = {
            "CreateKey": ("req/s", creation),
            "Encrypt": ("req/s", encryption),
            "rotation": ("keys/s", lambda name: measure_rotation(services[name])),
        }
        return [
            figure
            for what, (unit, rate) in measured.items()
            for figure in _compare_engines(
                what, unit, [{name: rate(name) for name in services} for _ in range(options.rounds)]
            )
        ]


def _compare_engines(what: str, unit: str, rounds: list[dict[str, float]]) -> list[Figure]:
    """Return the median of each engine, and the median of the ratios."""
    sqlite, postgresql = (median([rates[name] for rates in rounds]) for name in (SQLITE, POSTGRESQL))
    ratio = median([rates[POSTGRESQL] / rates[SQLITE] for rates in rounds])
    return [
        Figure(name=f"{what}, {SQLITE}", value=sqlite, unit=unit),
        Figure(name=f"{what}, {POSTGRESQL}", value=postgresql, unit=unit, ratio=ratio),
    ]
