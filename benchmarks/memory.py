"""The memory of each process when many keys are stored."""

import time
from typing import Final

import psutil

from benchmarks.client import send_requests
from benchmarks.report import Figure, Options
from benchmarks.service import find_processes, make_root_signer, run_temporary_keystead
from benchmarks.signed import Signer

_MIB: Final = 1024 * 1024
_KEYS_PER_BATCH: Final = 10_000
GOALS: Final = {"module 1": "under 80 MiB", "module 2": "under 80 MiB", "front end": "under 150 MiB"}


def measure(options: Options) -> list[Figure]:
    """Return the resident memory of each process with a tenth of the keys and with all, each of which has been used."""
    with run_temporary_keystead() as service:
        signer = make_root_signer(service)
        figures = _measure_resident_memory(find_processes(service), "no keys", {})
        stored = 0
        for total in (options.keys // 10, options.keys):
            keys, _ = create_many_keys(signer, total - stored)
            stored = total
            for start in range(0, len(keys), _KEYS_PER_BATCH):
                bodies = [{"KeyId": key, "Plaintext": "a2V5c3RlYWQ="} for key in keys[start : start + _KEYS_PER_BATCH]]
                send_requests(signer.port, signer.sign_requests("Encrypt", bodies))
            figures += _measure_resident_memory(find_processes(service), f"{total:,} keys", GOALS)
        return figures


def create_many_keys(request_signer: Signer, number: int) -> tuple[list[str], float]:
    """Create this many keys over the API; return their ids, and the seconds that the service took."""
    keys: list[str] = []
    seconds = 0.0
    while len(keys) < number:
        # Each portion is signed just before it is sent, because signatures expire after five minutes.
        portion = range(min(_KEYS_PER_BATCH, number - len(keys)))
        requests = request_signer.sign_requests("CreateKey", [{"Description": str(index)} for index in portion])
        begun = time.monotonic()
        made = send_requests(request_signer.port, requests, tls=request_signer.tls)
        seconds += time.monotonic() - begun
        keys += [answer["KeyMetadata"]["KeyId"] for answer in made]
    return keys, seconds


def _measure_resident_memory(roles: dict[str, psutil.Process], when: str, goals: dict[str, str]) -> list[Figure]:
    return [
        Figure(name=f"{name}, {when}", value=process.memory_info().rss / _MIB, unit="MiB", goal=goals.get(name, ""))
        for name, process in roles.items()
    ]
