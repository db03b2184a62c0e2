"""Entry point of the storage service."""

import asyncio
import socket
import ssl
from collections.abc import Callable, Coroutine, Iterable, Sequence
from contextlib import AbstractAsyncContextManager
from functools import partial
from logging import Handler, Logger, LogRecord
from pathlib import Path
from typing import Final, TypeAlias

from aiohttp.http_exceptions import HttpProcessingError
from aiohttp.web import Server

from keystead.bootstrap.runtime import service_config
from keystead.bootstrap.runtime.monitoring import serve_monitoring
from keystead.bootstrap.runtime.process import ServiceLog, apply_cache_setting, run_event_loop, wait_for_stop_signal
from keystead.bootstrap.runtime.self_tests import SelfTest, create_disk_tests
from keystead.bootstrap.runtime.served_region import (
    ServedRegion,
    build_components_for_region,
    require_readable_key_repository,
)
from keystead.core import metrics
from keystead.core.common_metrics import OBJECT_STORE_TARGET
from keystead.core.objects.requests import SYSTEM_BUCKET
from keystead.core.ports import Clock
from keystead.core.protocols.authentication import S3RequestBatch
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.host import system
from keystead.host.config import other_hosts, request_quotas, schema
from keystead.host.listener import load_certificate, open_listener, require_tls_unless_loopback
from keystead.host.object_store import get_free_capacity, load_request_signer
from keystead.identifiers import Region
from keystead.key_requests.admission import AdmissionController
from keystead.persistence.domain.domain_directory import poll_for_new_domain_tokens
from keystead.persistence.engines.engine import is_postgresql_url
from keystead.persistence.locking.locks import FileLockTable
from keystead.primitives.process_hardening import harden_process
from keystead.primitives.randomness import SystemRandomness
from keystead.services.storage import connections
from keystead.services.storage.application import StorageApplication
from keystead.services.storage.encryption.key_writer import KeyCreationWaiter
from keystead.services.storage.encryption.module_key_service import SecurityModuleKmsClient
from keystead.services.storage.lifecycle.lifecycle_monitor import LifecycleRuleMonitor
from keystead.services.storage.records.bucket_records import BucketRecordStore
from keystead.services.storage.records.record_renewal import BucketRecordReencryptor, RenewRecords
from keystead.services.storage.records.sweep import LeftoverMetadataCleaner
from keystead.services.storage.records.ttl_cache import TtlCache
from keystead.services.storage.store.object_store import ObjectStore
from keystead.services.storage.store.write_locks import WriteLockManager
from keystead.transport import unix
from keystead.transport.acceptor import Acceptor
from keystead.transport.clients.authentication_client import REFUSED_BY_ALL_PROBLEM, AuthenticationClient
from keystead.transport.clients.record_renewal_client import reencrypt_bucket_records
from keystead.transport.memory_budget import MemoryBudget
from keystead.transport.proxy_protocol import TrustedProxies

_BackgroundTask: TypeAlias = Coroutine[object, object, None]
_LOCK_FILE: Final = "objects.lock"
"""It is beside the operator key, because the service may not write to the directory of a SQLite repository."""
_STORE_TEST_TIMEOUT_SECONDS: Final = 2.0
"""A report must arrive within three."""
_LISTEN_BACKLOG: Final = 1024
_SHUTDOWN_TIMEOUT_SECONDS: Final = 30.0
"""How long requests in flight may continue when the service stops."""


class _InternalErrorHandler(Handler):
    """Logs internal errors by type only, and drops client errors, whose aiohttp log records contain request data."""

    def __init__(self, report: Callable[[str, str], None]) -> None:
        super().__init__()
        self._report = report

    def emit(self, record: LogRecord) -> None:
        """Report the exception that the server caught."""
        error = record.exc_info[1] if record.exc_info else None
        if error is not None and not isinstance(error, ConnectionError | HttpProcessingError):
            self._report("", type(error).__name__)


def _create_server_logger(report: Callable[[str, str], None]) -> Logger:
    logger = Logger("storage")  # noqa: LOG001 - private to this server, with no parent that would log more
    logger.addHandler(_InternalErrorHandler(report))
    return logger


def serve(config: Path) -> int:
    """Run a storage service until a signal stops it, then finish the requests in flight; raises OperatorError."""
    harden_process(strict=False)
    configuration = other_hosts.load_config_with_peer_addresses(config, schema.StorageConfiguration)
    apply_cache_setting(configuration.cache_mib)
    certificate = load_certificate(configuration.tls_cert, configuration.tls_key)
    require_tls_unless_loopback(configuration.host, tls=certificate is not None)
    identity = service_config.load_operator_identity(configuration.operator_key)
    clock, randomness, network = system.HostClock(), SystemRandomness(), unix.UnixNetwork()
    log = ServiceLog("storage", clock)
    store = _create_object_store_client(configuration, clock)
    authentication = AuthenticationClient(
        network,
        configuration.authentication,
        identity.operator,
        identity.key,
        configuration.remote_authentication,
        S3RequestBatch,
    )
    domains = service_config.load_pinned_domains(configuration.regions)
    for region in configuration.regions:
        asyncio.run(require_readable_key_repository(region.repository))
    regions = [
        build_components_for_region(region, domains, identity, network, clock, randomness)
        for region in configuration.regions
    ]
    write_locks, lock_tasks = _create_write_locks(configuration, randomness, log)
    application = StorageApplication(
        store,
        authentication,
        _create_key_service(configuration, regions, clock, randomness, log),
        write_locks,
        clock,
        randomness,
        configuration.domain_name,
        log.log_internal_error,
    )
    renew = partial(reencrypt_bucket_records, network, configuration.authentication, identity)
    lifecycle = LifecycleRuleMonitor(
        store,
        lambda bucket: log.error("lifecycle_rules_invalid", bucket=bucket),
        log.create_throttled_logger("lifecycle_rules_not_checked", "warning"),
    )
    background_tasks = [
        lifecycle.run(),
        *lock_tasks,
        *_create_maintenance_tasks(store, renew, clock, log),
        *_create_connection_tasks(config, regions, authentication, log),
    ]
    if certificate is not None:
        log_renewal, log_failure = (
            partial(log.info, "certificate_renewed"),
            log.create_throttled_logger("certificate_not_followed"),
        )
        background_tasks.append(service_config.watch_certificate(certificate, log_renewal, log_failure))
    proxies = TrustedProxies(configuration.trusted_proxies, log.create_throttled_logger("proxy_header_refused"))
    with open_listener(configuration.listener, configuration.host, configuration.port) as listener:
        monitoring = serve_monitoring(
            partial(_build_monitoring_report, application, lifecycle, regions, authentication),
            clock,
            configuration.monitoring,
            configuration.metrics_port,
            group_may_connect=configuration.group_may_connect,
            self_tests=_create_self_tests(store, configuration.object_store_folder),
        )
        tls = None if certificate is None else certificate.context
        listener.listen(_LISTEN_BACKLOG)
        accept = partial(_accept_clients, listener, tls, proxies, log)
        create_server = partial(Server, lambda http: connections.get_connection(http).serve(application, http))
        run_event_loop(_serve_until_stopped(create_server, store, background_tasks, regions, monitoring, accept))
    return 0


def _create_object_store_client(configuration: schema.StorageConfiguration, clock: Clock) -> ObjectStore:
    signer = load_request_signer(Path(configuration.object_store_credentials), configuration.object_store_region)
    directory = configuration.object_store_folder
    return ObjectStore(
        configuration.object_store, signer, clock, partial(get_free_capacity, Path(directory)) if directory else None
    )


def _create_write_locks(
    configuration: schema.StorageConfiguration, randomness: SystemRandomness, log: ServiceLog
) -> tuple[WriteLockManager, list[_BackgroundTask]]:
    """Return the lock manager, and the background tasks that keep its database connections."""
    warn = log.create_throttled_logger("write_locks_not_shared", "warning")
    path = Path(configuration.operator_key).with_name(_LOCK_FILE)
    try:
        host = FileLockTable(path)
    except OSError as error:
        host = None
        warn(f"cannot open {path}: {error.strerror}; make it writable if this host runs several storage services")
    databases = {}
    for region in configuration.regions:
        if is_postgresql_url(region.repository):
            from keystead.persistence.locking.advisory_locks import AdvisoryLockTable  # noqa: PLC0415 - slow to load

            databases[Region(region.region)] = AdvisoryLockTable(region.repository, warn)
    return WriteLockManager(host, databases, randomness), [table.run() for table in databases.values()]


def _create_key_service(
    configuration: schema.StorageConfiguration,
    regions: Sequence[ServedRegion],
    clock: Clock,
    randomness: SystemRandomness,
    log: ServiceLog,
) -> SecurityModuleKmsClient:
    rates = request_quotas.compute_rates(configuration.request_quotas, 1)
    admission = AdmissionController(clock, rates, service="storage")
    executions = {
        served.region: served.build_request_executor(
            admission, randomness, log, writer=KeyCreationWaiter(served.reader)
        )
        for served in regions
    }
    for executor in executions.values():
        executor.watch_forwarded_uses()
    return SecurityModuleKmsClient(admission, executions)


def _accept_clients(
    listener: socket.socket, tls: ssl.SSLContext | None, proxies: TrustedProxies, log: ServiceLog, server: Server
) -> Acceptor:
    budget = MemoryBudget(stranger_bytes=connections.MAX_STRANGER_BYTES, caller_bytes=connections.MAX_CALLER_BYTES)
    connect = partial(connections.StorageConnection, server, budget, _create_server_logger(log.log_internal_error))
    return Acceptor(
        listener, connect, lambda: False, tls, proxies=proxies, budget=budget, tls_read_bytes=connections.READ_BYTES
    )


def _create_maintenance_tasks(
    store: ObjectStore, renew: RenewRecords, clock: Clock, log: ServiceLog
) -> list[_BackgroundTask]:
    """Return the background tasks that maintain Keystead's own records in the object store.

    One re-encrypts bucket records under the newest key, and the other deletes orphaned records.
    """
    renewal = BucketRecordReencryptor(store, BucketRecordStore(store, TtlCache(store, clock)), renew)
    return [
        renewal.run(log.create_throttled_logger("bucket_records_not_renewed")),
        LeftoverMetadataCleaner(store, clock).run(log.create_throttled_logger("sweep_failed")),
    ]


def _create_connection_tasks(
    config: Path, regions: Sequence[ServedRegion], authentication: AuthenticationClient, log: ServiceLog
) -> list[_BackgroundTask]:
    """Return the background tasks that stay connected to other services and watch for changes of address."""
    update_modules = service_config.create_module_address_updater({served.region: served.pool for served in regions})

    def apply_configuration(reloaded: schema.StorageConfiguration) -> None:
        update_modules(reloaded)
        authentication.set_addresses(reloaded.authentication, reloaded.remote_authentication)

    log_failure = log.create_throttled_logger("configuration_not_followed")
    return [
        *(region.pool.run() for region in regions),
        *(region.watch_standbys(log) for region in regions),
        authentication.run(),
        *(
            poll_for_new_domain_tokens(region.domain, log.create_throttled_logger("domain_directory_not_followed"))
            for region in regions
        ),
        service_config.watch_module_addresses(config, schema.StorageConfiguration, apply_configuration, log_failure),
    ]


def _create_self_tests(store: ObjectStore, embedded_directory: str | None) -> list[SelfTest]:
    # The object need not exist: a store that says so has answered, and has accepted the credentials.
    read_object = partial(store.get, f"{SYSTEM_BUCKET}/self-test")
    store_test = SelfTest(OBJECT_STORE_TARGET, read_object, _STORE_TEST_TIMEOUT_SECONDS, _STORE_TEST_TIMEOUT_SECONDS)
    return [store_test, *create_disk_tests(embedded_directory)] if embedded_directory else [store_test]


async def _build_monitoring_report(
    application: StorageApplication,
    lifecycle: LifecycleRuleMonitor,
    regions: Sequence[ServedRegion],
    authentication: AuthenticationClient,
) -> MonitoringReport:
    reachable = [await region.pool.has_responsive_module() for region in regions]
    problem = "" if all(reachable) else "no module of a region answers"
    if not problem and authentication.is_refused_by_all():
        problem = REFUSED_BY_ALL_PROBLEM
    samples = [
        *(
            metrics.FRONT_END_REQUESTS_METRIC.sample(count, *labels)
            for labels, count in application.request_counts.items()
        ),
        lifecycle.collect_sample(),
        *(served.unstored_uses.collect_sample(served.region) for served in regions),
        *authentication.collect_samples(),
    ]
    return MonitoringReport(problem, tuple(samples))


async def _serve_until_stopped(
    make_server: Callable[[], Server],
    store: ObjectStore,
    background_tasks: Iterable[_BackgroundTask],
    regions: Iterable[ServedRegion],
    monitoring: AbstractAsyncContextManager[None],
    accept: Callable[[Server], Acceptor],
) -> None:
    await store.start()
    server = make_server()
    async with monitoring, asyncio.TaskGroup() as tasks:
        running = [tasks.create_task(coroutine) for coroutine in background_tasks]
        acceptor = accept(server)
        await wait_for_stop_signal()
        await acceptor.close()
        server.pre_shutdown()  # closes idle connections, which would otherwise stay until the timeout
        await server.shutdown(_SHUTDOWN_TIMEOUT_SECONDS)
        for task in running:
            task.cancel()
    await store.close()
    for region in regions:
        await region.database.close()
