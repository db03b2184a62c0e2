"""Domain key rotation: keys rewrapped per second, alone and under load, and the clients' latencies meanwhile."""

import asyncio
import time
from statistics import median
from typing import Final

import psutil

from benchmarks.client import send_requests
from benchmarks.load import LoadResult, apply_load
from benchmarks.memory import create_many_keys
from benchmarks.path import make_decrypt_bodies, make_encrypt_bodies
from benchmarks.report import Figure, Options
from benchmarks.service import find_processes, make_root_signer, run_temporary_keystead
from benchmarks.signed import Signer
from keystead.bootstrap.runtime.service_config import load_operator_identity
from keystead.core.protocols.coordination import RotationAction, RotationStatus, sign_rotation_command
from keystead.transport.clients.coordinator_client import fetch_rotation_status, send_rotation_command
from keystead.transport.unix import UnixNetwork
from tests.acceptance.service import Service

GOALS: Final = {
    "alone": "at least 20,000; aim 50,000",
    "Encrypt, p99 during": "at most twice the idle one",
    "Decrypt, p99 during": "at most twice the idle one",
    "coordinator, more after": "flat",
}
_SMALL_KEY_COUNT: Final = 10_000
"""Sixteen front ends on a small machine make keys slowly."""
_POLL_INTERVAL_SECONDS: Final = 0.05
_SHORT_LOAD_SECONDS: Final = 2.0
_MIB: Final = 1024 * 1024


def measure(options: Options) -> list[Figure]:
    """Return keys per second with and without clients, and their latencies beside those of an idle service.

    A failed request ends the benchmark with an error.
    """
    with run_temporary_keystead() as service:
        request_signer = make_root_signer(service)
        keys, _ = create_many_keys(request_signer, options.keys)
        loads = _prepare_loads(request_signer, keys)
        idle = {
            name: [apply_load(request_signer.port, one, options.seconds) for _ in range(options.rounds)]
            for name, one in loads.items()
        }
        coordinator = find_processes(service)["coordinator"]
        before = _read_resident_mib(coordinator)
        alone = measure_rotation(service)
        rotating = _Rotation(service)
        during: dict[str, list[LoadResult]] = {name: [] for name in loads}
        while not rotating.is_done():
            for name, requests in loads.items():
                if not rotating.is_done():
                    during[name].append(apply_load(request_signer.port, requests, _SHORT_LOAD_SECONDS))
        loaded = rotating.compute_rate()
        after = _read_resident_mib(coordinator)
    many = _measure_with_many_modules(options)
    figures = [
        _make_figure("alone", alone, "keys/s"),
        _make_figure("alone, 16 modules", many, "keys/s", many / alone),
        _make_figure("under load", loaded, "keys/s", loaded / alone),
        _make_figure("coordinator, more after", after - before, "MiB"),
    ]
    return figures + [one for name in loads for one in _compare_latencies(name, idle[name], during[name])]


def _measure_with_many_modules(options: Options) -> float:
    """Return keys per second with the modules of a large host, however many cores this one has."""
    with run_temporary_keystead("--cores", "32") as service:
        create_many_keys(make_root_signer(service), min(options.keys, _SMALL_KEY_COUNT))
        return measure_rotation(service)


def _prepare_loads(request_signer: Signer, keys: list[str]) -> dict[str, list[bytes]]:
    blobs = [
        answer["CiphertextBlob"]
        for answer in send_requests(request_signer.port, sign_encrypt_requests(request_signer, keys))
    ]
    return {
        "Encrypt": sign_encrypt_requests(request_signer, keys),
        "Decrypt": request_signer.sign_requests("Decrypt", make_decrypt_bodies(blobs)),
    }


def sign_encrypt_requests(request_signer: Signer, keys: list[str]) -> list[bytes]:
    """Return signed requests to encrypt with a hundred of the keys in turn."""
    used = keys[:: max(1, len(keys) // 100)]
    bodies = [one | {"KeyId": used[index % len(used)]} for index, one in enumerate(make_encrypt_bodies(""))]
    return request_signer.sign_requests("Encrypt", bodies)


def measure_rotation(service: Service) -> float:
    """Run a rotation until every key is rewrapped, and return the keys per second."""
    rotating = _Rotation(service)
    while not rotating.is_done():
        time.sleep(_POLL_INTERVAL_SECONDS)
    return rotating.compute_rate()


class _Rotation:
    """One rotation, which is aborted once every key is rewrapped so that the next can begin."""

    def __init__(self, service: Service) -> None:
        self._address = f"unix:{service.data}/run/coordinator.sock"
        self._operator = load_operator_identity(str(service.data / "operator" / "operator_key"))
        self._began: float | None = None
        self._first = 0
        self._ended = 0.0
        self._done = 0
        self._send_command(RotationAction.BEGIN)

    def is_done(self) -> bool:
        """Whether every key is rewrapped; records the time when this is first true."""
        if not self._ended:
            status = self._fetch_status()
            now = time.monotonic()
            if status.stage == "resealing" and self._began is None:
                self._began, self._first = now, status.done
            if status.stage in {"resealed", "retired"}:
                self._ended, self._done = now, status.done
                self._send_command(RotationAction.ABORT)
        return bool(self._ended)

    def compute_rate(self) -> float:
        """Keys per second between the first observed progress and the end."""
        began = self._ended - _POLL_INTERVAL_SECONDS if self._began is None else self._began
        return (self._done - self._first) / (self._ended - began)

    def _fetch_status(self) -> RotationStatus:
        return asyncio.run(fetch_rotation_status(UnixNetwork(), self._address))

    def _send_command(self, action: RotationAction) -> None:
        signed = sign_rotation_command(self._fetch_status(), action, self._operator.operator, self._operator.key)
        asyncio.run(send_rotation_command(UnixNetwork(), self._address, signed))


def _compare_latencies(name: str, idle: list[LoadResult], during: list[LoadResult]) -> list[Figure]:
    figures = []
    for what in ("p50", "p99"):
        before, now = (median([getattr(one, what) for one in loads]) for loads in (idle, during))
        figures += [
            _make_figure(f"{name}, {what} idle", before, "ms"),
            _make_figure(f"{name}, {what} during", now, "ms", now / before),
        ]
    return figures


def _read_resident_mib(process: psutil.Process) -> float:
    return process.memory_info().rss / _MIB


def _make_figure(name: str, value: float, unit: str, ratio: float | None = None) -> Figure:
    return Figure(name=name, value=value, unit=unit, ratio=ratio, goal=GOALS.get(name, ""))
