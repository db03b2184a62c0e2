"""Entry point of the device service, which uses a hardware security module (HSM) for one security module."""

from functools import partial
from pathlib import Path
from typing import Final

from keystead.backup.state import copy_mark
from keystead.bootstrap.runtime.monitoring import serve_monitoring
from keystead.bootstrap.runtime.process import ServiceLog, run_event_loop, wait_for_stop_signal
from keystead.bootstrap.runtime.trust_anchors import load_pinned_domain
from keystead.core.ports import Disk
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.core.text import decode_text
from keystead.errors import FormatError, OperatorError
from keystead.host.config.schema import DeviceConfiguration
from keystead.host.config.toml_io import load
from keystead.host.optional_packages import format_install_command
from keystead.host.system import HostClock, HostDisk
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.primitives.process_hardening import harden_process
from keystead.primitives.randomness import SystemRandomness
from keystead.transport.unix import UnixNetwork

HSM_KEY_NAME_FILE: Final = "name"
"""Holds the random name of this module's keys in the HSM, which may also contain other modules' keys."""
_HSM_KEY_NAME_BYTES: Final = 8


def serve(config: Path) -> int:
    """Run the device service until a signal stops it; raises OperatorError."""
    harden_process(strict=False)
    run_event_loop(_serve(load(config, DeviceConfiguration)))
    return 0


def require_pkcs11() -> None:
    """Raise OperatorError unless the optional package for HSMs is installed."""
    try:
        import keystead.services.device.token  # noqa: F401, PLC0415 - an optional dependency
    except ImportError:
        raise OperatorError(
            "a PKCS #11 device needs python-pkcs11",
            f"run {format_install_command('hsm', 'python-pkcs11')}; see docs/how-to/hardware-security-modules.md",
        ) from None


async def _serve(configuration: DeviceConfiguration) -> None:
    require_pkcs11()
    from keystead.services.device import domain, pin, server, token  # noqa: PLC0415 - an optional dependency

    directory = Path(configuration.directory)
    disk = HostDisk(directory)
    disk.lock()
    copy_mark.record_first_place(directory)
    require_original = partial(copy_mark.require_original, directory)
    pin_file = pin.PinFile(Path(configuration.pin_file), disk)
    device = token.Pkcs11Token(configuration.library, configuration.token, pin_file, _load_or_create_hsm_key_name(disk))
    device.connect()
    followed_domain = None
    if configuration.domain_keys:
        device.get_public_key()  # creating the key pair takes seconds
        followed_domain = domain.DomainMembershipTracker(partial(_load_current_domain, configuration, []))
    clock = HostClock()
    log = ServiceLog("device", clock)

    async def monitoring_report() -> MonitoringReport:
        return MonitoringReport(device.problem, ())

    group = configuration.group_may_connect
    async with serve_monitoring(monitoring_report, clock, configuration.monitoring, group_may_connect=group):
        listener = await UnixNetwork(group_may_connect=group).listen(
            configuration.listen,
            lambda: server.DeviceConnection(
                device, followed_domain, log.create_throttled_logger("device_failed"), require_original
            ),
        )
        log.info("device_ready", token=configuration.token, name=_load_or_create_hsm_key_name(disk).hex())
        await wait_for_stop_signal()
        await listener.close()


def _load_current_domain(configuration: DeviceConfiguration, cache: list[DomainDirectory]) -> DomainDirectory:
    """Return the up-to-date, verified history of the domain; raises OperatorError or Refusal.

    The first call verifies every version, starting from the first, and stores the result in ``cache``. Later calls only
    read new versions. Loading is lazy because the domain does not exist until the first start of Keystead has created
    it.
    """
    if cache:
        cache[0].refresh()
    else:
        file = Path(configuration.domain_file)
        try:
            domain = decode_text(file.read_bytes()).strip()
        except OSError, FormatError:
            raise OperatorError(
                f"cannot read the domain ID from {file}", "check the configuration field domain_file"
            ) from None
        cache.append(load_pinned_domain(configuration.domain_directory, domain))
    return cache[0]


def _load_or_create_hsm_key_name(disk: Disk) -> bytes:
    """Return the name of the module's keys in the HSM, generating it on the first start."""
    name = disk.read(HSM_KEY_NAME_FILE)
    if name is None:
        name = SystemRandomness().generate_bytes(_HSM_KEY_NAME_BYTES)
        disk.write(HSM_KEY_NAME_FILE, name)
    return name
