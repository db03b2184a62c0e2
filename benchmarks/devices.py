"""Compares Encrypt on modules with keys in hardware security modules and on modules with keys in memory.

The devices are tokens of SoftHSM 2, a library that runs on the same CPUs. The results therefore show the overhead of
reaching a device, not the speed of a real one.
"""

from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Final

from benchmarks.load import Load, load
from benchmarks.path import encrypt
from benchmarks.report import Figure, Options
from benchmarks.service import new_key, signer, started
from benchmarks.signed import Signer
from tests.acceptance.domain_operator import MODULES
from tests.simulators.soft_hsm import LIBRARY, hardware_modules

MEMORY: Final = "all keys in memory"
DOMAIN_KEYS: Final = "domain keys in devices"
ALL_KEYS: Final = "customer's key in devices too"


def measure(options: Options) -> list[Figure]:
    """Return requests per second and latencies, with the ratio to modules that have all keys in memory.

    Both services run all the time, and their loads alternate.
    """
    with TemporaryDirectory(prefix="keystead-") as folder:
        arguments, environment = hardware_modules(Path(folder), dict.fromkeys(MODULES, LIBRARY))
        with started() as plain, started(*arguments, environment=environment) as hardware:
            in_memory, in_devices = signer(plain), signer(hardware)
            keys: dict[str, tuple[Signer, str]] = {
                MEMORY: (in_memory, new_key(in_memory)),
                DOMAIN_KEYS: (in_devices, new_key(in_devices)),
                ALL_KEYS: (in_devices, new_key(in_devices, Origin="AWS_CLOUDHSM", CustomKeyStoreId="hsm")),
            }
            rounds = [
                {
                    name: load(signs.port, signs.signed("Encrypt", encrypt(key)), options.seconds)
                    for name, (signs, key) in keys.items()
                }
                for _ in range(options.rounds)
            ]
    return [figure for name in keys for figure in _figures(name, rounds)]


def _figures(name: str, rounds: list[dict[str, Load]]) -> list[Figure]:
    """Return the medians of a load, and of its ratios to the one in memory."""
    ratio = None if name == MEMORY else median([one[name].rate / one[MEMORY].rate for one in rounds])
    return [
        Figure(name=name, value=median([one[name].rate for one in rounds]), unit="req/s", ratio=ratio),
        Figure(name=f"{name}, p99", value=median([one[name].p99 for one in rounds]), unit="ms"),
    ]
