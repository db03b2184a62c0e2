"""The recipe of the storage service."""

import asyncio
from collections.abc import Callable, Coroutine, Iterable
from contextlib import AbstractAsyncContextManager
from functools import partial
from logging import Handler, Logger, LogRecord
from pathlib import Path
from socket import socket
from ssl import SSLContext
from typing import Final

from aiohttp.http_exceptions import HttpProcessingError
from aiohttp.web import Server

from keystead.bootstrap import configured
from keystead.bootstrap.served_region import ServedRegion, require_repository, serve_region
from keystead.bootstrap.serving import Log, run, until_stopped
from keystead.bootstrap.watched import watched
from keystead.core import metrics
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
from keystead.services.storage.renewal import RecordRenewal
from keystead.services.storage.sweep import Sweeper
from keystead.transport import authentication_client, unix
from keystead.transport.record_renewal_client import renew_records

_LONGEST_LINE: Final = 32_768
"""Bytes of a request line or header: presigned URLs have session tokens in them."""
_LAST_REQUESTS: Final = 30.0
"""Seconds in which requests may end when the service stops."""


class _Failures(Handler):
    """Tells the kind of an internal error, and nothing of what clients do wrong: aiohttp would log what they sent."""

    def __init__(self, report: Callable[[str, str], None]) -> None:
        super().__init__()
        self._report = report

    def emit(self, record: LogRecord) -> None:
        """Report the exception that the server caught."""
        error = record.exc_info[1] if record.exc_info else None
        if error is not None and not isinstance(error, ConnectionError | HttpProcessingError):
            self._report("", type(error).__name__)


def _failures(report: Callable[[str, str], None]) -> Logger:
    """Return the logger of the HTTP server."""
    logger = Logger("storage")  # noqa: LOG001 - it is this server's alone, and has no parent that would write more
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
    signer = read_signer(Path(configuration.object_store_credentials), configuration.object_store_region)
    folder = configuration.object_store_folder
    store = ObjectStore(configuration.object_store, signer, clock, partial(room, Path(folder)) if folder else None)
    authentication = authentication_client.AuthenticationClient(
        network,
        configuration.authentication,
        identity.operator,
        identity.key,
        configuration.remote_authentication,
        StorageBatch,
    )
    domains = configured.pinned_domains(configuration.regions)
    for one in configuration.regions:
        asyncio.run(require_repository(one.repository))
    served = [serve_region(one, domains, identity, network, clock, randomness) for one in configuration.regions]
    quotas = request_quotas.rates(configuration.request_quotas, 1)
    admission = Admission(clock, quotas)
    executions = {
        one.region: one.execution(admission, randomness, writer=WrittenByOthers(one.reader)) for one in served
    }
    keys = ModuleKeys(admission, executions)
    levels = [SqlLevelRepository(region.database) for region in served]

    async def level() -> int:
        return min([await one.level() for one in levels])

    application = Application(
        store,
        authentication,
        keys,
        clock,
        randomness,
        configuration.domain_name,
        level,
        log.request_failed,
    )
    server = partial(
        Server,
        application,
        max_line_size=_LONGEST_LINE,
        max_field_size=_LONGEST_LINE,
        access_log=None,
        auto_decompress=False,
        logger=_failures(log.request_failed),
    )
    use_modules = configured.use_in_each_region({region.region: region.pool for region in served})

    def use(found: role_configuration.StorageConfiguration) -> None:
        use_modules(found)
        authentication.use(found.authentication, found.remote_authentication)

    async def monitoring_report() -> Report:
        answers = [await region.pool.answers() for region in served]
        problem = "" if all(answers) else "no module of a region answers"
        samples = [
            *(metrics.REQUESTS.sample(count, *labels) for labels, count in application.served.items()),
            *authentication.samples(),
        ]
        return Report(problem, tuple(samples))

    renewal = RecordRenewal(
        store,
        BucketRecords(store, RecentObjects(store, clock)),
        partial(renew_records, network, configuration.authentication, identity),
    )
    lasting = [
        renewal.run(log.reporter("bucket_records_not_renewed")),
        Sweeper(store, clock).run(log.reporter("sweep_failed")),
        *(region.pool.run() for region in served),
        *(region.follow_standbys(log) for region in served),
        authentication.run(),
        *(follow(region.domain, log.reporter("domain_directory_not_followed")) for region in served),
        configured.follow_modules(
            config, role_configuration.StorageConfiguration, use, log.reporter("configuration_not_followed")
        ),
    ]
    if certificate is not None:
        renewed = partial(log.info, "certificate_renewed")
        lasting.append(configured.follow_certificate(certificate, renewed, log.reporter("certificate_not_followed")))
    with open_listener(configuration.listener, configuration.host, configuration.port) as listener:
        reporting = watched(
            monitoring_report,
            clock,
            configuration.monitoring,
            configuration.metrics_port,
            group_may_connect=configuration.group_may_connect,
        )
        context = None if certificate is None else certificate.context
        run(_serve(server, store, lasting, served, reporting, listener, context))
    return 0


async def _serve(
    make_server: Callable[[], Server],
    store: ObjectStore,
    lasting: Iterable[Coroutine[object, object, None]],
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
        server.pre_shutdown()  # closes idle connections, which would otherwise last as long as requests may
        await server.shutdown(_LAST_REQUESTS)
        for task in running:
            task.cancel()
    await store.close()
    for region in served:
        await region.database.close()
