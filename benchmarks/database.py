"""Compares PostgreSQL with SQLite in one run: requests that read keys, requests that write them, and a rotation."""

from collections.abc import Callable, Mapping
from statistics import median
from typing import Final

from benchmarks.load import load
from benchmarks.memory import created
from benchmarks.report import Figure, Options
from benchmarks.rotation import encryptions, rotated
from benchmarks.service import signer, started
from tests.postgresql import running_server

SQLITE: Final = "SQLite"
POSTGRESQL: Final = "PostgreSQL"


def measure(options: Options) -> list[Figure]:
    """Return requests and rewrapped keys per second, for PostgreSQL with the ratio to SQLite.

    Both services run all the time. Their loads alternate, and both databases wait for the same disk.
    """
    with (
        running_server("fsync=on") as server,
        started() as sqlite,
        started("--database", server.url(server.new_database())) as postgresql,
    ):
        services = {SQLITE: sqlite, POSTGRESQL: postgresql}
        keys: dict[str, list[str]] = {name: [] for name in services}

        def creation(name: str) -> float:
            made, seconds = created(signer(services[name]), max(1, options.keys // options.rounds))
            keys[name] += made
            return len(made) / seconds

        def encryption(name: str) -> float:
            signs = signer(services[name])
            return load(signs.port, encryptions(signs, keys[name]), options.seconds).rate

        measured: Mapping[str, tuple[str, Callable[[str], float]]] = {
            "CreateKey": ("req/s", creation),
            "Encrypt": ("req/s", encryption),
            "rotation": ("keys/s", lambda name: rotated(services[name])),
        }
        return [
            figure
            for what, (unit, rate) in measured.items()
            for figure in _compared(
                what, unit, [{name: rate(name) for name in services} for _ in range(options.rounds)]
            )
        ]


def _compared(what: str, unit: str, rounds: list[dict[str, float]]) -> list[Figure]:
    """Return the median of each engine, and the median of the ratios."""
    sqlite, postgresql = (median([one[name] for one in rounds]) for name in (SQLITE, POSTGRESQL))
    ratio = median([one[POSTGRESQL] / one[SQLITE] for one in rounds])
    return [
        Figure(name=f"{what}, {SQLITE}", value=sqlite, unit=unit),
        Figure(name=f"{what}, {POSTGRESQL}", value=postgresql, unit=unit, ratio=ratio),
    ]
