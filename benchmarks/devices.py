"""Compares Encrypt on modules with keys in hardware security modules and on modules with keys in memory.

The devices are tokens of SoftHSM 2, a library that runs on the same CPUs. The results therefore show the overhead of
reaching a device, not the speed of a real one.
"""

from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Final

from benchmarks.load import LoadResult, apply_load
from benchmarks.path import make_encrypt_bodies
from benchmarks.report import Figure, Options
from benchmarks.service import create_key, make_root_signer, run_temporary_keystead
from benchmarks.signed import Signer
from tests.acceptance.domain_operator import MODULES
from tests.simulators.soft_hsm import LIBRARY, configure_hardware_modules

IN_MEMORY_LABEL: Final = "all keys in memory"
DOMAIN_KEYS_IN_DEVICES_LABEL: Final = "domain keys in devices"
ALL_KEYS_IN_DEVICES_LABEL: Final = "customer's key in devices too"


def measure(options: Options) -> list[Figure]:
    """Return requests per second and latencies, with the ratio to modules that have all keys in memory.

    Both services run all the time, and their loads alternate.
    """
    with TemporaryDirectory(prefix="keystead-") as folder:
        arguments, environment = configure_hardware_modules(Path(folder), dict.fromkeys(MODULES, LIBRARY))
        with run_temporary_keystead() as plain, run_temporary_keystead(*arguments, environment=environment) as hardware:
            in_memory, in_devices = make_root_signer(plain), make_root_signer(hardware)
            keys: dict[str, tuple[Signer, str]] = {
                IN_MEMORY_LABEL: (in_memory, create_key(in_memory)),
                DOMAIN_KEYS_IN_DEVICES_LABEL: (in_devices, create_key(in_devices)),
                ALL_KEYS_IN_DEVICES_LABEL: (
                    in_devices,
                    create_key(in_devices, Origin="AWS_CLOUDHSM", CustomKeyStoreId="hsm"),
                ),
            }
            rounds = [
                {
                    name: apply_load(
                        request_signer.port,
                        request_signer.sign_requests("Encrypt", make_encrypt_bodies(key)),
                        options.seconds,
                    )
                    for name, (request_signer, key) in keys.items()
                }
                for _ in range(options.rounds)
            ]
    return [figure for name in keys for figure in _make_figures(name, rounds)]


def _make_figures(name: str, rounds: list[dict[str, LoadResult]]) -> list[Figure]:
    """Return the medians of a load, and of its ratios to the one in memory."""
    ratio = (
        None
        if name == IN_MEMORY_LABEL
        else median([loads[name].rate / loads[IN_MEMORY_LABEL].rate for loads in rounds])
    )
    return [
        Figure(name=name, value=median([loads[name].rate for loads in rounds]), unit="req/s", ratio=ratio),
        Figure(name=f"{name}, p99", value=median([loads[name].p99 for loads in rounds]), unit="ms"),
    ]
