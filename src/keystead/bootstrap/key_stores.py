"""Entry point of the key store service, which connects to HSMs and external key proxies for custom key stores."""

import asyncio
import socket
import ssl
from collections.abc import Coroutine, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from keystead.backup.state import copy_mark
from keystead.bootstrap.runtime.monitoring import serve_monitoring
from keystead.bootstrap.runtime.process import ServiceLog, run_event_loop, wait_for_stop_signal
from keystead.bootstrap.runtime.self_tests import create_disk_tests
from keystead.bootstrap.runtime.service_config import load_operator_identity, parse_tcp_address
from keystead.bootstrap.runtime.trust_anchors import load_pinned_domain
from keystead.core import ports
from keystead.core.common_metrics import SampleSource
from keystead.core.key_stores.store import CLOUDHSM_STORE_TYPE, EXTERNAL_STORE_TYPE
from keystead.core.operations.quotas import KEY_STORE_REQUESTS_QUOTA
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import OperatorError, PeerUnavailable, Refusal, RepositoryError
from keystead.host import system
from keystead.host.config import request_quotas, schema
from keystead.host.config.schema import KeyStoreBackends
from keystead.host.config.toml_io import load
from keystead.host.optional_packages import format_install_command
from keystead.host.small_files import read_certificate_file
from keystead.persistence.domain import domain_directory
from keystead.persistence.engines import engine
from keystead.persistence.locking.lease import LeaseGuardedDatabase
from keystead.persistence.stores import shared_store
from keystead.persistence.stores.sealed_file import SealedFile
from keystead.primitives.process_hardening import harden_process
from keystead.primitives.randomness import SystemRandomness
from keystead.primitives.secret import Secret
from keystead.primitives.tls import create_client_context
from keystead.services.key_stores import sharing
from keystead.services.key_stores.administration import KeyStoreManager
from keystead.services.key_stores.health import watch_key_stores
from keystead.services.key_stores.ports import KeyStoreBackend
from keystead.services.key_stores.proxy import XksBackend
from keystead.services.key_stores.reconciliation import Reconciler
from keystead.services.key_stores.registry import KeyStoreRegistry
from keystead.services.key_stores.server import RequestHandler
from keystead.transport.clients.registry_keys_client import KeyFetcherForKeyStoreRegistry
from keystead.transport.exchange import RequestConnection
from keystead.transport.unix import UnixNetwork

_SEE_HOW_TO = "see docs/how-to/custom-key-stores.md"


def serve(config: Path) -> int:
    """Run the key store service until a signal stops it; raises OperatorError."""
    harden_process(strict=False)
    configuration = load(config, schema.KeyStoresConfiguration)
    domain = load_pinned_domain(configuration.domain_directory, configuration.domain)
    run_event_loop(_serve(configuration, domain))
    return 0


async def _serve(configuration: schema.KeyStoresConfiguration, domain: domain_directory.DomainDirectory) -> None:
    sample_sources: list[SampleSource] = []

    async def monitoring_report() -> MonitoringReport:
        return MonitoringReport("", tuple([sample for samples in sample_sources for sample in samples()]))

    group = configuration.group_may_connect
    async with serve_monitoring(
        monitoring_report,
        system.HostClock(),
        configuration.monitoring,
        configuration.metrics_port,
        group_may_connect=group,
        self_tests=create_disk_tests(configuration.directory),
    ):
        await _serve_while_holding_lease(configuration, domain, sample_sources)


async def _serve_while_holding_lease(
    configuration: schema.KeyStoresConfiguration,
    domain: domain_directory.DomainDirectory,
    sample_sources: list[SampleSource],
) -> None:
    """Wait until this host gets the lease on the shared key store registry, then serve key store requests.

    Adds the metrics of the active service to ``sample_sources``.
    """
    stopped = asyncio.create_task(wait_for_stop_signal())
    disk = system.HostDisk(Path(configuration.directory))
    disk.lock()
    copy_mark.record_first_place(Path(configuration.directory))
    randomness = SystemRandomness()
    fetch_keys = _create_encryption_key_fetcher(configuration, domain)
    if not configuration.register:
        if disk.read(sharing.UNSHARED_MARKER_FILE) is None:
            disk.write(sharing.UNSHARED_MARKER_FILE, b"")
        await _serve_key_stores(
            configuration, domain, sharing.open_registry(disk, randomness), fetch_keys, stopped, sample_sources
        )
        return
    holder = configuration.name or socket.gethostname()
    lease = LeaseGuardedDatabase(
        engine.open_database(configuration.register), shared_store.KEY_STORE_REGISTRY_NAME, holder, is_contended=True
    )
    try:
        await sharing.protect_unshared_registry(disk, lease, randomness)
        acquire_task = asyncio.create_task(
            _acquire_lease(lease, sharing.open_registry(disk, randomness).file, fetch_keys)
        )
        await asyncio.wait((acquire_task, stopped), return_when=asyncio.FIRST_COMPLETED)
        acquire_task.cancel()
        if not stopped.done():
            acquire_task.result()
            registry = await sharing.load_shared_key_store_registry(disk, lease, fetch_keys, randomness)
            shutdown = asyncio.create_task(_wait_for_stop_or_lease_loss(stopped, lease.keep_renewing_lease()))
            await _serve_key_stores(configuration, domain, registry, fetch_keys, shutdown, sample_sources)
    finally:
        await lease.close()


def _create_encryption_key_fetcher(
    configuration: schema.KeyStoresConfiguration, domain: domain_directory.DomainDirectory
) -> sharing.KeyFetcher:
    """Return a function that fetches the key store registry's encryption keys from the authentication service."""
    key = load_operator_identity(configuration.signing_key).key
    client = KeyFetcherForKeyStoreRegistry(
        UnixNetwork(), configuration.authentication, key, lambda: domain.state, SystemRandomness()
    )

    async def fetch() -> Sequence[Secret]:
        keys = await client.fetch_keys() if configuration.authentication else ()
        return [Secret.from_buffer(bytearray(entry.secret)) for entry in keys]

    return fetch


async def _acquire_lease(lease: LeaseGuardedDatabase, file: SealedFile, fetch_keys: sharing.KeyFetcher) -> None:
    log = ServiceLog("keystores", system.HostClock())
    await sharing.wait_until_registry_is_readable(
        file, lease, fetch_keys, log.create_throttled_logger("key_stores_not_opened", "warning")
    )
    await lease.acquire()


async def _wait_for_stop_or_lease_loss(stopped: asyncio.Task[None], lost: Coroutine[Any, Any, None]) -> None:
    """Wait until the process is stopped or another host's service has taken over."""
    lost_task = asyncio.create_task(lost)
    await asyncio.wait((stopped, lost_task), return_when=asyncio.FIRST_COMPLETED)
    lost_task.cancel()


async def _serve_key_stores(
    configuration: schema.KeyStoresConfiguration,
    domain: domain_directory.DomainDirectory,
    registry: KeyStoreRegistry,
    fetch_keys: sharing.KeyFetcher,
    shutdown: asyncio.Task[None],
    sample_sources: list[SampleSource],
) -> None:
    """Serve key store requests until ``shutdown`` finishes.

    ``registry`` is the encrypted list of custom key stores, and ``fetch_keys`` returns the keys that encrypt it.
    """
    clock = system.HostClock()
    backings, anchors = load_backends(Path(configuration.backing), clock)
    administration = KeyStoreManager(registry, backings, anchors, clock)
    key = load_operator_identity(configuration.signing_key).key
    log = ServiceLog("keystores", clock)

    def log_failure(error: Exception) -> None:
        if not isinstance(error, Refusal):  # a Refusal means that the front end sent a bad request
            log.log_throttled("error", "key_store_request_failed", kind=type(error).__name__)

    def log_unfinished_destruction(key: str, reason: str) -> None:
        log.log_throttled("error", "end_of_key_unfinished", key=key, reason=reason)

    def log_failed_check(store: str, reason: str) -> None:
        log.log_throttled("error", "key_store_not_answering", store=store, reason=reason)

    require_original = partial(copy_mark.require_original, Path(configuration.directory))
    reconciliation = Reconciler(registry, backings, clock, log_unfinished_destruction, require_original)
    rate = request_quotas.compute_rate_of_shared_quota(configuration.request_quotas, KEY_STORE_REQUESTS_QUOTA)
    handler = RequestHandler(registry, administration, reconciliation, backings, lambda: domain.state, clock, key, rate)
    sample_sources.append(handler.collect_samples)

    network = UnixNetwork(group_may_connect=configuration.group_may_connect)
    async with asyncio.TaskGroup() as tasks:
        domain_task = tasks.create_task(
            domain_directory.poll_for_new_domain_tokens(
                domain, log.create_throttled_logger("domain_directory_not_followed")
            )
        )
        reconciliation_task = tasks.create_task(reconciliation.run())
        health_task = tasks.create_task(
            watch_key_stores(registry, backings, SystemRandomness(), log_failed_check, require_original)
        )
        with suppress(PeerUnavailable, Refusal, RepositoryError, OSError):  # reported below if they persist
            await sharing.reencrypt_registry_under_newest_key(registry, fetch_keys)
        keys_task = tasks.create_task(
            sharing.poll_for_new_keys(
                registry, fetch_keys, log.create_throttled_logger("key_store_keys_not_followed", "warning")
            )
        )
        administration.mark_connecting_stores_as_failed()
        listener = await network.listen(
            configuration.listen, lambda: RequestConnection(handler.handle_request, log_failure)
        )
        await shutdown
        await listener.close()
        administration.close()
        domain_task.cancel()
        reconciliation_task.cancel()
        health_task.cancel()
        keys_task.cancel()


def load_backends(file: Path, clock: ports.Clock) -> tuple[dict[str, KeyStoreBackend], dict[str, str]]:
    """Return the key store backends by store type, and each HSM cluster's CA certificate; raises OperatorError."""
    directory = file.parent  # the base of relative paths in the file
    backing = load(file, KeyStoreBackends)
    backings: dict[str, KeyStoreBackend] = {EXTERNAL_STORE_TYPE: _create_proxy_backend(backing, directory, clock)}
    if backing.clusters:
        backings[CLOUDHSM_STORE_TYPE] = _create_hsm_backend(backing.clusters)
    return backings, {
        name: _read_certificates(directory / cluster.trust_anchor) for name, cluster in backing.clusters.items()
    }


def _create_hsm_backend(clusters: Mapping[str, schema.HsmCluster]) -> KeyStoreBackend:
    """Return the PKCS #11 backend, whose library is an optional dependency."""
    try:
        from keystead.services.key_stores.hsm import ClusterConfig, HsmBackend  # noqa: PLC0415
    except ImportError:
        raise OperatorError(
            "HSM clusters need python-pkcs11",
            f"run {format_install_command('hsm', 'python-pkcs11')}; {_SEE_HOW_TO}",
        ) from None
    return HsmBackend(
        {
            name: ClusterConfig(cluster.library, cluster.token, cluster.user, cluster.makes_vectors)
            for name, cluster in clusters.items()
        }
    )


def _create_proxy_backend(backing: KeyStoreBackends, directory: Path, clock: ports.Clock) -> XksBackend:
    authorities = _read_certificates(directory / backing.proxy_authorities) if backing.proxy_authorities else None
    try:
        tls = create_client_context(cadata=authorities)
    except ssl.SSLError, ValueError:
        raise OperatorError(
            f"there are no certificates in {backing.proxy_authorities}", f"specify a PEM file; {_SEE_HOW_TO}"
        ) from None
    tls.minimum_version = ssl.TLSVersion.TLSv1_2
    addresses = {host: parse_tcp_address(address) for host, address in backing.proxies.items()}
    return XksBackend(addresses, tls, backing.proxy_timeout, clock)


def _read_certificates(file: Path) -> str:
    try:
        return read_certificate_file(file).decode("ascii")
    except OSError, ValueError:
        raise OperatorError(f"cannot read the certificates in {file}", f"specify a PEM file; {_SEE_HOW_TO}") from None
