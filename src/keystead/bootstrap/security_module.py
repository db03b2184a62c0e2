"""The entry point of the security module.

Everything that this file imports, directly or not, runs in the process that holds the domain keys in plaintext.
``tests/unit/bootstrap/whole/test_loading.py`` therefore pins the list of loaded files.

The process runs the self-tests of its primitives and hardens itself before it reads a secret or accepts a connection.
All libraries must be loaded by then, because the seccomp filter forbids new executable memory.
"""

import asyncio
import signal
import sys
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from functools import cache, partial
from pathlib import Path
from typing import Final

from msgspec.structs import asdict

from keystead.bootstrap.runtime.audit_export import serve_audit_trail
from keystead.bootstrap.runtime.monitoring import serve_monitoring
from keystead.bootstrap.runtime.process import apply_cache_setting, run_event_loop, wait_for_stop_signal
from keystead.bootstrap.runtime.self_tests import create_disk_tests
from keystead.bootstrap.runtime.socket_discovery import find_sockets
from keystead.bootstrap.runtime.trust_anchors import TrustedRegions, load_trusted_key, watch_partner_domains
from keystead.core import emergency_mode
from keystead.core.audit.breaks import create_empty_extent
from keystead.core.operations.recipients import RecipientVerifier, RejectAllAttestationVerifier
from keystead.core.ports import Clock, Disk, Randomness
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.core.text import decode_text
from keystead.errors import DeviceUnavailable, FormatError, NotWrittenDown, OperatorError, UsageError
from keystead.host import builtin_database
from keystead.host.config.module_schema import (
    AUDIT_DIRECTORY,
    ROOT_SECRET_ID_BYTES,
    ROOT_SECRET_ID_FILE,
    ModuleConfiguration,
)
from keystead.host.config.toml_io import load
from keystead.host.run_record import locate_run_record, record_crash
from keystead.host.small_files import read_certificate_file
from keystead.host.system import HostClock, HostDisk, HostLog
from keystead.host.volume_monitor import VolumeMonitor
from keystead.identifiers import DomainId
from keystead.persistence import emergency_switch
from keystead.primitives import process_hardening, self_test
from keystead.primitives.randomness import SystemRandomness
from keystead.services.security_module import monitoring, server
from keystead.services.security_module.audit_export import AuditExportConnection
from keystead.services.security_module.device import Hsm
from keystead.services.security_module.event_log import EventLog
from keystead.services.security_module.module import OperatingSystemInterfaces, SecurityModule, TrustAnchors
from keystead.services.security_module.state import memory_slot, module_file, store
from keystead.services.security_module.state.device_slot import RootSecretsInHsm
from keystead.services.security_module.state.escrow import EscrowClients, EscrowConnection, RootSecretEscrow
from keystead.services.security_module.state.root_slot import RootSecretsInFiles, RootSlot
from keystead.services.security_module.vault.rsa_keys import KeyGenerationThread, RsaKeys
from keystead.transport.clients.device_client import DeviceClient
from keystead.transport.unix import UNIX_ADDRESS_SCHEME, UnixNetwork

AUDIT_SIGNING_INTERVAL_SECONDS: Final = 10.0
CHANGE_SETTLING_INTERVAL_SECONDS: Final = 1.0
DEVICE_RETRY_INTERVAL_SECONDS: Final = 0.5
_DOMAIN_ID_BYTES = 32


def serve(config: Path) -> int:
    """Run the security module until a signal stops it; raises OperatorError."""
    configuration = load(config, ModuleConfiguration)
    apply_cache_setting(configuration.cache_mib)
    run_module(configuration, SystemRandomness())
    return 0


def run_module(configuration: ModuleConfiguration, randomness: Randomness) -> None:
    """Run a module with this source of randomness until a signal stops it; raises OperatorError."""
    clock = HostClock()
    with open(sys.stderr.fileno(), "wb", buffering=0, closefd=False) as sink:  # noqa: TID251  # the log
        event_log = EventLog(sink, clock)
        self_test.run_self_tests()
        attestation_verifier = load_attestation_verifier(configuration.attestation_roots, randomness)
        hardening = process_hardening.harden_process(strict=configuration.strict, confined=True)
        disk = HostDisk(Path(configuration.directory))
        # Lock the directory before reading it: two processes of one module could each promise to install a different
        # successor of the same domain token.
        disk.lock()
        run_event_loop(_serve(configuration, attestation_verifier, disk, clock, randomness, event_log, hardening))


async def _serve(
    configuration: ModuleConfiguration,
    attestation_verifier: RecipientVerifier,
    disk: Disk,
    clock: Clock,
    randomness: Randomness,
    event_log: EventLog,
    hardening: process_hardening.HardeningStatus,
) -> None:
    pin = partial(_read_pinned_domain_id, Path(configuration.pin))
    partners = TrustedRegions(Path(configuration.partners))
    trust_anchors = TrustAnchors(
        attestation=attestation_verifier,
        key_stores=tuple([load_trusted_key(Path(file), "key_stores") for file in configuration.key_stores]),
        partners=partners,
    )
    module: SecurityModule | None = None

    def measure_expiring_trail() -> int:
        return module.trail.get_disk_usage().size if module and configuration.limits_audit_trail else 0

    volume = VolumeMonitor(Path(configuration.directory), clock, measure_expiring_trail)

    async def monitoring_report() -> MonitoringReport:
        if module is None:
            return MonitoringReport("the module waits for its root secret", ())
        if any([await test.collect_samples() for test in self_tests]):
            # An idle module would otherwise learn only from the next request that it cannot serve.
            with suppress(NotWrittenDown):
                module.trail.prepare_for_record()
        report = monitoring.build_report(module)
        return MonitoringReport(
            report.problem, (*report.samples, *volume.collect_samples(), *hsm_monitor.collect_samples())
        )

    group = configuration.group_may_connect
    trail_directory = Path(configuration.directory) / AUDIT_DIRECTORY
    self_tests = create_disk_tests(configuration.directory, created_on_demand=trail_directory)
    async with (
        serve_monitoring(
            monitoring_report, clock, configuration.monitoring, group_may_connect=group, self_tests=self_tests
        ),
        open_root_slot(configuration, disk, randomness, event_log) as slot,
    ):
        state_store = store.open_state_store(slot, disk, randomness)
        log = HostLog(trail_directory)
        halt = partial(_halt, configuration.monitoring)
        host = OperatingSystemInterfaces(clock, randomness, log, halt, partial(_is_in_emergency_mode, clock))
        rsa_keys = RsaKeys(KeyGenerationThread())
        hsm_monitor = monitoring.HsmMonitor(slot, disk, clock, event_log)
        module = SecurityModule(state_store, pin, host, event_log, rsa_keys, trust_anchors)
        module.resume()
        with suppress(OSError):  # a module also starts on a full disk
            create_empty_extent(log.parent, log.name)
        volume.poll()
        started = partial(
            event_log.log,
            "module started",
            name=configuration.name,
            module=module.identity.id.hex(),
            fingerprint=module.identity.fingerprint,
            incarnation=module.incarnation.hex(),
            listen=configuration.listen,
            **asdict(hardening),
        )
        try:
            await _listen(module, configuration, partners, started)
        finally:
            module.close()
            with suppress(OSError):  # the next start tolerates a file whose unused end was not truncated
                log.close()
            event_log.log("module stopped", name=configuration.name)


async def _listen(
    module: SecurityModule,
    configuration: ModuleConfiguration,
    partners: TrustedRegions,
    log_started: Callable[[], None],
) -> None:
    network = UnixNetwork(group_may_connect=configuration.group_may_connect)
    listener = await network.listen(configuration.listen, lambda: server.ModuleHandler(module))
    event_log = module.event_log
    async with serve_audit_trail(
        module.trail,
        configuration,
        network,
        module.clock,
        lambda refusal: event_log.log_throttled("archiver refused", kind=type(refusal).__name__, reason=str(refusal)),
        lambda part: event_log.log("archived part removed", part=part),
        partial(AuditExportConnection, module),
    ):
        # Log the start only after the signal handlers are installed, because a program that watches the log may send
        # SIGTERM as soon as it sees this line.
        asyncio.get_running_loop().call_soon(log_started)
        partner_watcher = asyncio.create_task(
            watch_partner_domains(partners, _create_logger_for_reload_errors(event_log))
        )
        signing = asyncio.create_task(_sign_audit_trail_periodically(module))
        settling = asyncio.create_task(_settle_changes_periodically(module))
        device_prober = asyncio.create_task(_probe_device_periodically(module))
        await wait_for_stop_signal()
        signing.cancel()
        settling.cancel()
        device_prober.cancel()
        partner_watcher.cancel()
    await listener.close()


async def _sign_audit_trail_periodically(module: SecurityModule) -> None:
    while True:
        await asyncio.sleep(AUDIT_SIGNING_INTERVAL_SECONDS)
        module.sign_audit_trail()


async def _settle_changes_periodically(module: SecurityModule) -> None:
    while True:
        await asyncio.sleep(CHANGE_SETTLING_INTERVAL_SECONDS)
        module.settle_changes()


async def _probe_device_periodically(module: SecurityModule) -> None:
    """Put the module back in service once its unreachable HSM responds again. Runs until cancelled."""
    while True:
        await asyncio.sleep(DEVICE_RETRY_INTERVAL_SECONDS)
        module.probe_device()


def _create_logger_for_reload_errors(event_log: EventLog) -> Callable[[str], None]:
    return lambda reason: event_log.log_throttled("partners not followed", reason=reason)


def _is_in_emergency_mode(clock: Clock) -> bool:
    return emergency_mode.is_in_force(emergency_switch.read_expiry(builtin_database.PUBLIC_DIRECTORY), clock.now())


@cache  # several requests can fail before the process ends
def _halt(monitoring: str | None) -> None:
    """Shut down in order, which counts as a crash. The supervisor then restarts the module from its durable state."""
    if monitoring is not None:
        record_crash(locate_run_record(monitoring))
    signal.raise_signal(signal.SIGTERM)


def load_attestation_verifier(files: Sequence[str], randomness: Randomness) -> RecipientVerifier:
    """Return a verifier of attestation documents that trusts these root certificates; raises OperatorError."""
    if not files:
        return RejectAllAttestationVerifier()
    # Imported only when needed, because the X.509 library takes 10 ms to load.
    from keystead.primitives.certificates import load_root_certificates  # noqa: PLC0415
    from keystead.services.security_module.attestation import AttestationVerifier  # noqa: PLC0415

    pem = []
    for file in files:
        try:
            pem.append(read_certificate_file(file))
        except OSError as error:
            raise OperatorError(
                f"cannot read the root of trust {file}: {error.strerror}",
                "specify a PEM file in the configuration field attestation_roots",
            ) from None
    try:
        return AttestationVerifier(load_root_certificates(b"\n".join(pem)), randomness)
    except FormatError as error:
        raise OperatorError(
            f"the roots of trust cannot be used: {error}", "specify PEM files with P-384 certificates"
        ) from None


def _read_pinned_domain_id(path: Path) -> DomainId | None:
    """Read the ID of the only domain that the module may join; None if the file does not contain one.

    The file may change at any time.
    """
    try:
        pinned = bytes.fromhex(decode_text(path.read_bytes()))
    except FileNotFoundError, ValueError, FormatError:
        return None
    return DomainId(pinned) if len(pinned) == _DOMAIN_ID_BYTES else None


@asynccontextmanager
async def open_root_slot(
    configuration: ModuleConfiguration, disk: Disk, randomness: Randomness, event_log: EventLog
) -> AsyncIterator[RootSlot]:
    """Open the storage of the module's root secret: a file, an HSM, or the memory of other modules.

    With storage in memory, this waits until another running module returns the secret. With an HSM, it waits until the
    HSM responds. While the context is active, this module also holds other modules' root secrets in memory, if it is
    configured to. Raises OperatorError.
    """
    listener = None
    if configuration.keeper is not None:
        escrow = RootSecretEscrow(randomness)
        # Unlike the module's other sockets, this one is never opened to the Unix group, because any client that can
        # connect can obtain root secrets.
        listener = await UnixNetwork().listen(configuration.keeper, partial(EscrowConnection, escrow))
    try:
        if configuration.root_slot == "file":
            yield _open_root_secret_file(disk, randomness)
        elif configuration.root_slot == "pkcs11":
            async with _open_root_secret_in_hsm(configuration, event_log) as slot:
                yield slot
        else:
            async with _open_root_secret_in_memory(configuration, disk, randomness, event_log) as slot:
                yield slot
    finally:
        if listener is not None:
            await listener.close()


def _open_root_secret_file(disk: Disk, randomness: Randomness) -> RootSlot:
    if disk.read(ROOT_SECRET_ID_FILE) is not None:
        raise OperatorError(
            "the configuration field 'root_slot' cannot be changed: this module stores its root secret only in memory",
            'change the setting back to root_slot = "memory"',
        )
    return RootSecretsInFiles(disk, randomness)


@asynccontextmanager
async def _open_root_secret_in_hsm(configuration: ModuleConfiguration, event_log: EventLog) -> AsyncIterator[RootSlot]:
    if not configuration.device:
        raise UsageError(
            "no HSM is configured, although root_slot is set to store this module's root secret in one",
            "set the configuration field 'device' to the address of the service that accesses this module's HSM",
        )
    client = DeviceClient(configuration.device)
    device = Hsm(client)
    try:
        while True:
            slot = _try_open_root_secret_in_hsm(device, event_log)
            if slot is not None:
                break
            await asyncio.sleep(DEVICE_RETRY_INTERVAL_SECONDS)
        yield slot
    finally:
        client.close()


def _try_open_root_secret_in_hsm(device: Hsm, event_log: EventLog) -> RootSlot | None:
    """Return the storage for the module's root secret in an HSM, or None if the HSM does not respond."""
    try:
        slot = RootSecretsInHsm(device)
        slot.load_secrets()
    except DeviceUnavailable as refusal:
        event_log.log_throttled("device awaited", reason=str(refusal))
        return None
    return slot


@asynccontextmanager
async def _open_root_secret_in_memory(
    configuration: ModuleConfiguration, disk: Disk, randomness: Randomness, event_log: EventLog
) -> AsyncIterator[RootSlot]:
    if RootSecretsInFiles(disk, randomness).load_secrets():
        raise OperatorError(
            "cannot switch this module's root secret from a file to memory: old disk images could still reveal it",
            'replace this module with a new one whose configuration has root_slot = "memory"',
        )
    # A first start would replace the secrets in escrow.
    module_file.require_file_of_escrowed_secret(disk)
    if not configuration.keepers:
        raise UsageError(
            "no other module is configured to hold a copy of this module's root secret",
            "set the configuration field 'keepers' to a pattern that matches the sockets "
            "on which the other modules accept such copies",
        )
    slot = memory_slot.RootSecretsInMemory(
        _load_or_create_root_secret_id(disk, randomness),
        module_file.read_generation(disk),
        partial(module_file.can_decrypt_state_file, disk),
        randomness,
    )
    escrows = partial(_find_sockets_of_other_modules, configuration.keepers, configuration.keeper)
    # ``own_user_only`` stops another local user (attacker T9 in the threat model) from collecting root secrets by
    # posing as a module that holds them in escrow.
    clients = EscrowClients(slot, UnixNetwork(own_user_only=True), escrows, randomness, event_log)
    running = asyncio.create_task(clients.stay_connected_to_other_modules())
    try:
        event_log.log("root secret awaited", keepers=configuration.keepers)
        await clients.wait_until_ready()
        yield slot
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


def _load_or_create_root_secret_id(disk: Disk, randomness: Randomness) -> bytes:
    """Return the random ID under which other modules hold this module's root secret; the first start creates it."""
    name = disk.read(ROOT_SECRET_ID_FILE)
    if name is None:
        name = randomness.generate_bytes(ROOT_SECRET_ID_BYTES)
        disk.write(ROOT_SECRET_ID_FILE, name)
    return name


def _find_sockets_of_other_modules(pattern: str, own: str | None) -> frozenset[str]:
    """Return the sockets of the other modules that can hold this module's root secret.

    The module's own socket is excluded, because a copy in its own memory would be lost when it stops.
    """
    found = set()
    for address in find_sockets(pattern):
        with suppress(FileNotFoundError):
            if own is None or not Path(address.removeprefix(UNIX_ADDRESS_SCHEME)).samefile(
                own.removeprefix(UNIX_ADDRESS_SCHEME)
            ):
                found.add(address)
    return frozenset(found)
