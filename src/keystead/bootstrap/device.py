"""Entry point of the device service, which uses a hardware security module (HSM) for one security module."""

from functools import partial
from pathlib import Path
from typing import Final

from keystead.bootstrap.runtime.trust_anchors import pinned_domain
from keystead.bootstrap.serving import Log, run, until_stopped
from keystead.bootstrap.watched import watched
from keystead.core.ports import Disk
from keystead.core.protocols.monitoring import Report
from keystead.core.text import decode_text
from keystead.errors import FormatError, OperatorError
from keystead.host.configuration import load
from keystead.host.optional_packages import installation
from keystead.host.role_configuration import DeviceConfiguration
from keystead.host.system import HostClock, HostDisk
from keystead.persistence.domain_directory import DomainDirectory
from keystead.primitives.process import harden_process
from keystead.primitives.randomness import SystemRandomness
from keystead.transport.unix import UnixNetwork

_NAME: Final = "name"
"""Holds the random name of this module's keys in the HSM, which may also contain other modules' keys."""
_NAME_SIZE: Final = 8


def serve(config: Path) -> int:
    """Run the device service until a signal stops it; raises OperatorError."""
    harden_process(strict=False)
    run(_serve(load(config, DeviceConfiguration)))
    return 0


async def _serve(configuration: DeviceConfiguration) -> None:
    try:
        from keystead.services.device import domain, pin, server, token  # noqa: PLC0415 - an optional dependency
    except ImportError:
        raise OperatorError(
            "a PKCS #11 device needs python-pkcs11",
            f"run {installation('hsm', 'python-pkcs11')}; see docs/how-to/hardware-security-modules.md",
        ) from None
    disk = HostDisk(Path(configuration.directory))
    disk.hold()
    pin_file = pin.PinFile(Path(configuration.pin_file), disk)
    device = token.Token(configuration.library, configuration.token, pin_file, _name(disk))
    device.connect()
    followed = None
    if configuration.domain_keys:
        device.public_key()  # creating the key pair takes seconds
        followed = domain.FollowedDomain(partial(_published, configuration, []))
    clock = HostClock()
    log = Log("device", clock)

    async def monitoring_report() -> Report:
        return Report(device.problem, ())

    group = configuration.group_may_connect
    async with watched(monitoring_report, clock, configuration.monitoring, group_may_connect=group):
        listener = await UnixNetwork(group_may_connect=group).listen(
            configuration.listen,
            lambda: server.DeviceConnection(device, followed, log.reporter("device_failed")),
        )
        log.info("device_ready", token=configuration.token, name=_name(disk).hex())
        await until_stopped()
        await listener.close()


def _published(configuration: DeviceConfiguration, opened: list[DomainDirectory]) -> DomainDirectory:
    """Return the domain's current documents; raises OperatorError or Refusal.

    The first call verifies them from the genesis and stores them in ``cache``; later calls only refresh them. Loading
    is lazy because the domain does not exist until the first start of Keystead has founded it.
    """
    if opened:
        opened[0].refresh()
    else:
        file = Path(configuration.domain_file)
        try:
            domain = decode_text(file.read_bytes()).strip()
        except (OSError, FormatError):
            raise OperatorError(
                f"cannot read the domain's id in {file}", "check domain_file in the configuration"
            ) from None
        opened.append(pinned_domain(configuration.domain_directory, domain))
    return opened[0]


def _name(disk: Disk) -> bytes:
    """Return the name of the module's keys in the HSM, generating it on the first start."""
    name = disk.read(_NAME)
    if name is None:
        name = SystemRandomness().token(_NAME_SIZE)
        disk.write(_NAME, name)
    return name
