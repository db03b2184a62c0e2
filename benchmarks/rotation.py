"""Domain key rotation: keys rewrapped per second, alone and under load, and the clients' latencies meanwhile."""

import asyncio
import time
from statistics import median
from typing import Final

import psutil

from benchmarks.client import answers
from benchmarks.load import Load, load
from benchmarks.memory import created
from benchmarks.path import decrypt, encrypt
from benchmarks.report import Figure, Options
from benchmarks.service import processes, signer, started
from benchmarks.signed import Signer
from keystead.bootstrap.configured import operator_identity
from keystead.core.protocols.coordination import RotationAction, RotationStatus, sign_order
from keystead.transport.coordinator_client import order_rotation, rotation
from keystead.transport.unix import UnixNetwork
from tests.acceptance.service import Service

GOALS: Final = {
    "alone": "at least 20,000; aim 50,000",
    "Encrypt, p99 during": "at most twice the idle one",
    "Decrypt, p99 during": "at most twice the idle one",
    "coordinator, more after": "flat",
}
_FEW_KEYS: Final = 10_000
"""Sixteen front ends on a small machine make keys slowly."""
_PAUSE: Final = 0.05
_SHORT: Final = 2.0
_MIB: Final = 1024 * 1024


def measure(options: Options) -> list[Figure]:
    """Return keys per second with and without clients, and their latencies beside those of an idle service.

    A failed request ends the benchmark with an error.
    """
    with started() as service:
        signs = signer(service)
        keys, _ = created(signs, options.keys)
        loads = _loads(signs, keys)
        idle = {
            name: [load(signs.port, one, options.seconds) for _ in range(options.rounds)] for name, one in loads.items()
        }
        coordinator = processes(service)["coordinator"]
        before = _resident(coordinator)
        alone = rotated(service)
        rotating = _Rotation(service)
        during: dict[str, list[Load]] = {name: [] for name in loads}
        while not rotating.is_done():
            for name, requests in loads.items():
                if not rotating.is_done():
                    during[name].append(load(signs.port, requests, _SHORT))
        loaded = rotating.rate()
        after = _resident(coordinator)
    many = _with_most_modules(options)
    figures = [
        _figure("alone", alone, "keys/s"),
        _figure("alone, 16 modules", many, "keys/s", many / alone),
        _figure("under load", loaded, "keys/s", loaded / alone),
        _figure("coordinator, more after", after - before, "MiB"),
    ]
    return figures + [one for name in loads for one in _compared(name, idle[name], during[name])]


def _with_most_modules(options: Options) -> float:
    """Return keys per second with the modules of a large host, however many cores this one has."""
    with started("--cores", "32") as service:
        created(signer(service), min(options.keys, _FEW_KEYS))
        return rotated(service)


def _loads(signs: Signer, keys: list[str]) -> dict[str, list[bytes]]:
    blobs = [answer["CiphertextBlob"] for answer in answers(signs.port, encryptions(signs, keys))]
    return {"Encrypt": encryptions(signs, keys), "Decrypt": signs.signed("Decrypt", decrypt(blobs))}


def encryptions(signs: Signer, keys: list[str]) -> list[bytes]:
    """Return signed requests to encrypt with a hundred of the keys in turn."""
    used = keys[:: max(1, len(keys) // 100)]
    bodies = [one | {"KeyId": used[place % len(used)]} for place, one in enumerate(encrypt(""))]
    return signs.signed("Encrypt", bodies)


def rotated(service: Service) -> float:
    """Run a rotation until every key is rewrapped, and return the keys per second."""
    rotating = _Rotation(service)
    while not rotating.is_done():
        time.sleep(_PAUSE)
    return rotating.rate()


class _Rotation:
    """One rotation, which is aborted once every key is rewrapped so that the next can begin."""

    def __init__(self, service: Service) -> None:
        self._address = f"unix:{service.data}/run/coordinator.sock"
        self._operator = operator_identity(str(service.data / "operator" / "operator_key"))
        self._began: float | None = None
        self._first = 0
        self._ended = 0.0
        self._done = 0
        self._order(RotationAction.BEGIN)

    def is_done(self) -> bool:
        """Whether every key is rewrapped; records the time when this is first true."""
        if not self._ended:
            status = self._status()
            now = time.monotonic()
            if status.stage == "resealing" and self._began is None:
                self._began, self._first = now, status.done
            if status.stage in {"resealed", "retired"}:
                self._ended, self._done = now, status.done
                self._order(RotationAction.ABORT)
        return bool(self._ended)

    def rate(self) -> float:
        """Keys per second between the first observed progress and the end."""
        began = self._ended - _PAUSE if self._began is None else self._began
        return (self._done - self._first) / (self._ended - began)

    def _status(self) -> RotationStatus:
        return asyncio.run(rotation(UnixNetwork(), self._address))

    def _order(self, action: RotationAction) -> None:
        signed = sign_order(self._status(), action, self._operator.operator, self._operator.key)
        asyncio.run(order_rotation(UnixNetwork(), self._address, signed))


def _compared(name: str, idle: list[Load], during: list[Load]) -> list[Figure]:
    figures = []
    for what in ("p50", "p99"):
        before, now = (median([getattr(one, what) for one in loads]) for loads in (idle, during))
        figures += [
            _figure(f"{name}, {what} idle", before, "ms"),
            _figure(f"{name}, {what} during", now, "ms", now / before),
        ]
    return figures


def _resident(process: psutil.Process) -> float:
    return process.memory_info().rss / _MIB


def _figure(name: str, value: float, unit: str, ratio: float | None = None) -> Figure:
    return Figure(name=name, value=value, unit=unit, ratio=ratio, goal=GOALS.get(name, ""))
