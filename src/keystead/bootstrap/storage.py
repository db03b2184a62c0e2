"""Entry point of the storage service."""

import asyncio
from collections.abc import Callable, Coroutine, Iterable, Sequence
from contextlib import AbstractAsyncContextManager
from functools import partial
from logging import Handler, Logger, LogRecord
from pathlib import Path
from socket import socket
from ssl import SSLContext
from typing import Final, TypeAlias

from aiohttp.http_exceptions import HttpProcessingError
from aiohttp.web import Server

from keystead.bootstrap import configured
from keystead.bootstrap.served_region import ServedRegion, require_repository, serve_region
from keystead.bootstrap.serving import Log, run, until_stopped
from keystead.bootstrap.watched import watched
from keystead.core import metrics
from keystead.core.ports import Clock
from keystead.core.protocols.authentication import StorageBatch
from keystead.core.protocols.monitoring import Report
from keystead.host import other_hosts, request_quotas, role_configuration, system
from keystead.host.listener import check_exposure, open_listener, served_certificate
from keystead.host.object_store import read_signer, room
from keystead.key_requests.admission import Admission
from keystead.persistence.domain_directory import follow
from keystead.persistence.schema import SqlLevelRepository
from keystead.primitives.process import harden_process
from keystead.primitives.randomness import SystemRandomness
from keystead.services.storage.application import Application
from keystead.services.storage.module_keys import ModuleKeys
from keystead.services.storage.new_keys import WrittenByOthers
from keystead.services.storage.object_store import ObjectStore
from keystead.services.storage.recent import RecentObjects
from keystead.services.storage.records import BucketRecords
from keystead.services.storage.renewal import RecordRenewal, Renew
from keystead.services.storage.sweep import Sweeper
from keystead.transport import unix
from keystead.transport.authentication_client import AuthenticationClient
from keystead.transport.record_renewal_client import renew_records

_BackgroundTask: TypeAlias = Coroutine[object, object, None]
_LONGEST_LINE: Final = 32_768
"""Limit for a request line or header. It is high because presigned URLs contain session tokens."""
_LAST_REQUESTS: Final = 30.0
"""How long requests in flight may continue when the service stops."""


class _Failures(Handler):
    """Logs only the type of an internal error, and no client errors, for which aiohttp would log the request data."""

    def __init__(self, report: Callable[[str, str], None]) -> None:
        super().__init__()
        self._report = report

    def emit(self, record: LogRecord) -> None:
        """Report the exception that the server caught."""
        error = record.exc_info[1] if record.exc_info else None
        if error is not None and not isinstance(error, ConnectionError | HttpProcessingError):
            self._report("", type(error).__name__)


def _failures(report: Callable[[str, str], None]) -> Logger:
    logger = Logger("storage")  # noqa: LOG001 - private to this server, with no parent that would log more
    logger.addHandler(_Failures(report))
    return logger


def serve(config: Path) -> int:
    """Run a storage service until a signal stops it, then finish the requests in flight; raises OperatorError."""
    harden_process(strict=False)
    configuration = other_hosts.load_role(config, role_configuration.StorageConfiguration)
    certificate = served_certificate(configuration.tls_cert, configuration.tls_key)
    check_exposure(configuration.host, tls=certificate is not None)
    identity = configured.operator_identity(configuration.operator_key)
    clock, randomness, network = system.HostClock(), SystemRandomness(), unix.UnixNetwork()
    log = Log("storage", clock)
    store = _create_store_client(configuration, clock)
    authentication = AuthenticationClient(
        network,
        configuration.authentication,
        identity.operator,
        identity.key,
        configuration.remote_authentication,
        StorageBatch,
    )
    domains = configured.pinned_domains(configuration.regions)
    for region in configuration.regions:
        asyncio.run(require_repository(region.repository))
    regions = [serve_region(region, domains, identity, network, clock, randomness) for region in configuration.regions]
    application = Application(
        store,
        authentication,
        _create_key_service(configuration, regions, clock, randomness),
        clock,
        randomness,
        configuration.domain_name,
        partial(_read_format_level, [SqlLevelRepository(region.database) for region in regions]),
        log.request_failed,
    )
    renew = partial(renew_records, network, configuration.authentication, identity)
    background_tasks = [
        *_create_maintenance_tasks(store, renew, clock, log),
        *_create_connection_tasks(config, regions, authentication, log),
    ]
    if certificate is not None:
        log_renewal, log_failure = partial(log.info, "certificate_renewed"), log.reporter("certificate_not_followed")
        background_tasks.append(configured.follow_certificate(certificate, log_renewal, log_failure))
    with open_listener(configuration.listener, configuration.host, configuration.port) as listener:
        monitoring = watched(
            partial(_build_monitoring_report, application, regions, authentication),
            clock,
            configuration.monitoring,
            configuration.metrics_port,
            group_may_connect=configuration.group_may_connect,
        )
        tls = None if certificate is None else certificate.context
        create_server = partial(_create_http_server, application, log)
        run(_serve(create_server, store, background_tasks, regions, monitoring, listener, tls))
    return 0


def _create_store_client(configuration: role_configuration.StorageConfiguration, clock: Clock) -> ObjectStore:
    signer = read_signer(Path(configuration.object_store_credentials), configuration.object_store_region)
    directory = configuration.object_store_folder
    return ObjectStore(configuration.object_store, signer, clock, partial(room, Path(directory)) if directory else None)


def _create_key_service(
    configuration: role_configuration.StorageConfiguration,
    regions: Sequence[ServedRegion],
    clock: Clock,
    randomness: SystemRandomness,
) -> ModuleKeys:
    admission = Admission(clock, request_quotas.rates(configuration.request_quotas, 1))
    executions = {
        served.region: served.execution(admission, randomness, writer=WrittenByOthers(served.reader))
        for served in regions
    }
    return ModuleKeys(admission, executions)


async def _read_format_level(repositories: Sequence[SqlLevelRepository]) -> int:
    """Return the lowest format level of all regions."""
    return min([await repository.level() for repository in repositories])


def _create_http_server(application: Application, log: Log) -> Server:
    return Server(
        application,
        max_line_size=_LONGEST_LINE,
        max_field_size=_LONGEST_LINE,
        access_log=None,
        auto_decompress=False,
        logger=_failures(log.request_failed),
    )


def _create_maintenance_tasks(store: ObjectStore, renew: Renew, clock: Clock, log: Log) -> list[_BackgroundTask]:
    """Return the tasks that reseal bucket records and sweep the system bucket."""
    renewal = RecordRenewal(store, BucketRecords(store, RecentObjects(store, clock)), renew)
    return [
        renewal.run(log.reporter("bucket_records_not_renewed")),
        Sweeper(store, clock).run(log.reporter("sweep_failed")),
    ]


def _create_connection_tasks(
    config: Path, regions: Sequence[ServedRegion], authentication: AuthenticationClient, log: Log
) -> list[_BackgroundTask]:
    """Return the tasks that maintain the connections to other services, and reload their addresses."""
    update_modules = configured.use_in_each_region({served.region: served.pool for served in regions})

    def apply_configuration(reloaded: role_configuration.StorageConfiguration) -> None:
        update_modules(reloaded)
        authentication.use(reloaded.authentication, reloaded.remote_authentication)

    log_failure = log.reporter("configuration_not_followed")
    return [
        *(region.pool.run() for region in regions),
        *(region.follow_standbys(log) for region in regions),
        authentication.run(),
        *(follow(region.domain, log.reporter("domain_directory_not_followed")) for region in regions),
        configured.follow_modules(config, role_configuration.StorageConfiguration, apply_configuration, log_failure),
    ]


async def _build_monitoring_report(
    application: Application, regions: Sequence[ServedRegion], authentication: AuthenticationClient
) -> Report:
    reachable = [await region.pool.answers() for region in regions]
    problem = "" if all(reachable) else "no module of a region answers"
    samples = [
        *(metrics.REQUESTS.sample(count, *labels) for labels, count in application.served.items()),
        *authentication.samples(),
    ]
    return Report(problem, tuple(samples))


async def _serve(
    make_server: Callable[[], Server],
    store: ObjectStore,
    lasting: Iterable[_BackgroundTask],
    served: Iterable[ServedRegion],
    reporting: AbstractAsyncContextManager[None],
    listener: socket,
    context: SSLContext | None,
) -> None:
    await store.start()
    server = make_server()
    async with reporting, asyncio.TaskGroup() as tasks:
        running = [tasks.create_task(one) for one in lasting]
        serving = await asyncio.get_running_loop().create_server(server, sock=listener, ssl=context, backlog=1024)
        await until_stopped()
        serving.close()
        server.pre_shutdown()  # closes idle connections, which would otherwise stay until the timeout
        await server.shutdown(_LAST_REQUESTS)
        for task in running:
            task.cancel()
    await store.close()
    for region in served:
        await region.database.close()
