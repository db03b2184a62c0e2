"""Entry point of the front end, which serves the AWS KMS API over HTTP."""

import asyncio
import os
import socket
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from keystead import __version__
from keystead.bootstrap.runtime import prefork, service_config
from keystead.bootstrap.runtime.monitoring import serve_monitoring
from keystead.bootstrap.runtime.process import ServiceLog, apply_cache_setting, run_event_loop, serve_until_stopped
from keystead.bootstrap.runtime.served_region import (
    SINGLE_WORKER_SETTINGS,
    ServedRegion,
    WorkerProcessSettings,
    build_components_for_region,
    require_readable_key_repository,
)
from keystead.bootstrap.runtime.tracing import build_traced_application
from keystead.core import metrics
from keystead.core.ports import Clock, Network
from keystead.core.protocols.aws_json.extension import (
    COUNT_EVENTS_OPERATION,
    DESCRIBE_DOMAIN_OPERATION,
    LOOKUP_EVENTS_OPERATION,
)
from keystead.core.protocols.monitoring import MonitoringReport, build_report
from keystead.core.request_ids import RequestIdGenerator
from keystead.host import compose, cores, service_names, system
from keystead.host.backup_health import read_backup_faults
from keystead.host.config import other_hosts, request_quotas, schema
from keystead.host.listener import load_certificate, open_listener, require_tls_unless_loopback
from keystead.identifiers import Region
from keystead.key_requests.admission import AdmissionController
from keystead.persistence.domain import departures, domain_directory
from keystead.persistence.domain.domain_progress import SqlDomainStatusReader
from keystead.persistence.engines.engine import fetch_server_time, is_postgresql_url
from keystead.primitives.process_hardening import disable_memory_dumps, harden_process
from keystead.primitives.randomness import SystemRandomness
from keystead.services.frontend.application import KmsApplication
from keystead.services.frontend.bound_keys import KeyStateReporter
from keystead.services.frontend.clock_comparison import ClockMonitor
from keystead.services.frontend.health import HealthCheck
from keystead.services.frontend.ports import PostAuthorizationStage
from keystead.services.frontend.replicator import ReplicationEndpoint, Replicator
from keystead.services.frontend.request_meter import RequestMetrics
from keystead.services.frontend.stages.count_events import CountEventsStage
from keystead.services.frontend.stages.describe_domain import DescribeDomainStage
from keystead.services.frontend.stages.lookup_events import LookupEventsStage
from keystead.transport import unix
from keystead.transport.clients import authentication_client
from keystead.transport.clients.event_reader_client import EventReaderClient
from keystead.transport.http.server import HttpServer
from keystead.transport.modules.session_keeper import OperatorIdentity
from keystead.transport.proxy_protocol import TrustedProxies
from keystead.transport.shared_memory.cache_invalidation import CacheVersionTable
from keystead.transport.shared_memory.load_balancer import LoadBalancer, ProcessLoadTable
from keystead.transport.shared_memory.request_activity import RequestActivity
from keystead.transport.shared_memory.request_counts import SharedRequestCounts


class _SharedWorkerState(msgspec.Struct, frozen=True):
    """The socket and shared memory that a host's front end processes have in common, if there are several."""

    listener: socket.socket
    """The listening socket on which all of them accept clients."""
    loads: ProcessLoadTable
    counts: SharedRequestCounts
    """Request counts, because quotas apply to all processes together."""
    stamps: CacheVersionTable
    activity: RequestActivity
    """Cache invalidation stamps for keys and aliases, so that a change takes effect in all processes at once."""


def serve(config: Path) -> int:
    """Run this host's front ends until a signal stops them, then finish the requests in flight.

    Raises OperatorError.
    """
    disable_memory_dumps()  # before reading anything: the workers harden themselves only after the fork
    compose.record_start(service_names.FRONT_END_SERVICE)
    configuration = other_hosts.load_config_with_peer_addresses(config, schema.CryptographyConfiguration)
    count = cores.compute_front_end_count(cores.resolve_core_count(configuration.cores))
    shared = None
    if count > 1:
        require_tls_unless_loopback(configuration.host, tls=configuration.tls_cert is not None)
        shared = _SharedWorkerState(
            open_listener(configuration.listener, configuration.host, configuration.port),
            ProcessLoadTable(count),
            SharedRequestCounts(),
            CacheVersionTable(SystemRandomness()),
            RequestActivity(),
        )
    apply_cache_setting(configuration.cache_mib, count)
    number = prefork.start_workers(count, "cryptography", configuration.monitoring)
    return _run_worker(config, configuration, number, shared)


def _run_worker(
    config: Path, configuration: schema.CryptographyConfiguration, number: int, shared: _SharedWorkerState | None
) -> int:
    """Run one front end process; ``shared`` is None if it is the only one on this host."""
    harden_process(strict=False)
    front_end = _FrontEnd(configuration, number, shared)
    with _get_listener(configuration, shared) as listener:
        run_event_loop(front_end.serve(listener, config))
    return 0


class _FrontEnd:
    """The components of one front end process, wired together."""

    def __init__(
        self, configuration: schema.CryptographyConfiguration, number: int, shared: _SharedWorkerState | None
    ) -> None:
        """Validate the configuration, and construct the components of worker ``number``; raises OperatorError."""
        self._configuration = configuration
        self._number = number
        self._certificate = load_certificate(configuration.tls_cert, configuration.tls_key)
        require_tls_unless_loopback(configuration.host, tls=self._certificate is not None)
        quotas = request_quotas.compute_rates(configuration.request_quotas, configuration.front_ends or 1)
        identity = service_config.load_operator_identity(configuration.operator_key)
        clock, network = system.HostClock(), unix.UnixNetwork()
        self._clock = clock
        self._randomness = SystemRandomness()
        self._log = ServiceLog("cryptography", clock)
        self._proxies = TrustedProxies(
            configuration.trusted_proxies, self._log.create_throttled_logger("proxy_header_refused")
        )
        preferred, fallbacks = _choose_authentication_services(configuration, number)
        self._authentication = authentication_client.AuthenticationClient(
            network, preferred, identity.operator, identity.key, fallbacks
        )
        self._regions = self._open_regions(identity, network, shared)
        self._balance = (
            None if shared is None else LoadBalancer(shared.loads, number, clock, system.read_cpu_run_and_wait_seconds)
        )
        self._use_modules = service_config.create_module_address_updater(
            {region.region: region.pool for region in self._regions}
        )
        self._clocks = ClockMonitor(network, clock, _create_database_time_reader(self._regions, configuration))
        self._clocks.set_hosts(configuration.clocks, configuration.link)
        self._events = _AuditQueryHandlers(self._regions, network, clock, self._log)
        self._events.update_event_reader_addresses(configuration)
        self._health = self._build_health_check()
        self._replicator = self._build_replicator()
        self._meter = RequestMetrics()
        self._admission = AdmissionController(clock, quotas, None if shared is None else shared.counts)
        self._server = self._build_server(self._admission)

    async def serve(self, listener: socket.socket, config: Path) -> None:
        """Serve requests until a signal arrives, and reload the configuration file ``config`` when it changes."""
        monitoring = serve_monitoring(
            self._build_monitoring_report,
            self._clock,
            self._configuration.monitoring,
            self._configuration.metrics_port,
            group_may_connect=self._configuration.group_may_connect,
            number=self._number,
        )
        background_tasks = (*self._create_background_tasks(config), *self._create_optional_tasks())
        serving = self._server.serve(listener, self._proxies)
        await serve_until_stopped(serving, self._server.stop, background_tasks, monitoring)
        for region in self._regions:
            await region.database.close()

    def _open_regions(
        self, identity: OperatorIdentity, network: Network, shared: _SharedWorkerState | None
    ) -> list[ServedRegion]:
        """Verify each region's domain and key repository, and construct its components; raises OperatorError."""
        regions, max_keys = self._configuration.regions, self._configuration.most_keys
        domains = service_config.load_pinned_domains(regions)
        for region in regions:
            asyncio.run(require_readable_key_repository(region.repository))
        # A lone front end process picks its preferred module at random, so that many single-process pods spread their
        # load over the modules.
        sharing = SINGLE_WORKER_SETTINGS
        if shared is not None:
            sharing = WorkerProcessSettings(self._number - 1, shared.stamps, shared.activity)
        return [
            build_components_for_region(
                region, domains, identity, network, self._clock, self._randomness, max_keys, sharing
            )
            for region in regions
        ]

    def _build_health_check(self) -> HealthCheck:
        return HealthCheck(
            [region.pool.has_responsive_module for region in self._regions],
            self._authentication.can_authenticate,
            [(region.standbys or region).reader for region in self._regions],
            self._clock,
            self._clocks.is_clock_acceptable,
            [region.standbys for region in self._regions if region.standbys is not None],
        )

    def _build_replicator(self) -> Replicator:
        access = {
            region.region: ReplicationEndpoint(region.reader, region.writer, region.pool, region.cache.invalidate)
            for region in self._regions
        }
        return Replicator(access, self._log.create_throttled_logger("replication_failed"))

    def _build_server(self, admission: AdmissionController) -> HttpServer:
        """Assemble the request pipeline, with tracing if it is enabled, and the HTTP server around it."""
        executions = {
            region.region: region.build_request_executor(
                admission, self._randomness, self._log, self._replicator.queue_changed_keys_and_wait
            )
            for region in self._regions
        }
        request_ids = RequestIdGenerator(self._randomness)

        def build_application(wrap: Callable[[Any], Any]) -> KmsApplication:
            return KmsApplication(
                wrap(self._authentication),
                admission,
                {region: execution.copy_with_tracing(wrap) for region, execution in executions.items()},
                self._health,
                request_ids,
                self._log.log_internal_error,
                self._meter,
                _build_post_authorization_stages(self._regions, self._events, self._clocks, self._clock),
            )

        application = build_traced_application(
            build_application, os.environ, self._log.create_throttled_logger("traces_not_sent")
        )
        tls = None if self._certificate is None else self._certificate.context
        return HttpServer(application, self._clock, tls, balancer=self._balance)

    def _apply_configuration(self, configuration: schema.CryptographyConfiguration) -> None:
        """Switch to the service addresses in a reloaded configuration, leaving out hosts whose clocks are wrong."""
        self._clocks.set_hosts(configuration.clocks, configuration.link)
        usable = other_hosts.exclude_hosts_from_configuration(configuration, self._clocks.find_outliers())
        self._use_modules(usable)
        quotas = self._configuration.request_quotas  # only those of the start have been validated
        self._admission.set_rates(request_quotas.compute_rates(quotas, configuration.front_ends or 1))
        self._authentication.set_addresses(*_choose_authentication_services(usable, self._number))
        self._events.update_event_reader_addresses(configuration)

    async def _build_monitoring_report(self) -> MonitoringReport:
        health = await self._health.get_health()
        samples = [
            *self._meter.collect_samples(),
            *self._server.collect_samples(),
            *self._authentication.collect_samples(),
            *self._clocks.collect_samples(),
            metrics.DATABASE_STANDBY_IN_USE_METRIC.sample(not health.primary),
        ]
        for region in self._regions:
            samples += [*region.pool.collect_samples(region.region), *region.database.collect_samples()]
            samples.append(region.unstored_uses.collect_sample(region.region))
        if self._certificate is not None:
            samples += self._certificate.collect_samples()
        return build_report(health.problem, health.failures, samples)

    def _create_background_tasks(self, config: Path) -> Iterator[Coroutine[object, object, None]]:
        """Yield the coroutines that every front end runs for as long as it serves."""
        log = self._log
        yield from (region.pool.run() for region in self._regions)
        yield from (region.watch_standbys(log) for region in self._regions)
        yield self._authentication.run()
        yield self._replicator.run()
        yield self._clocks.run(
            self._health.is_ready, None if self._certificate is None else self._certificate.collect_samples
        )
        for region in self._regions:
            if region.key_stores is not None:
                report = log.create_throttled_logger("key_states_not_reported")
                yield KeyStateReporter(region.reader, region.pool, region.key_stores, report).run()
        for region in self._regions:
            yield domain_directory.poll_for_new_domain_tokens(
                region.domain, log.create_throttled_logger("domain_directory_not_followed")
            )
        yield service_config.watch_module_addresses(
            config,
            schema.CryptographyConfiguration,
            self._apply_configuration,
            log.create_throttled_logger("configuration_not_followed"),
        )

    def _create_optional_tasks(self) -> Iterator[Coroutine[object, object, None]]:
        """Yield the optional background tasks: certificate reload and connection balancing."""
        if self._certificate is not None:
            yield service_config.watch_certificate(
                self._certificate,
                partial(self._log.info, "certificate_renewed"),
                self._log.create_throttled_logger("certificate_not_followed"),
            )
        if self._balance is not None:
            yield self._balance.run(self._health.is_ready)


def _get_listener(configuration: schema.CryptographyConfiguration, shared: _SharedWorkerState | None) -> socket.socket:
    if shared is not None:
        return shared.listener
    return open_listener(configuration.listener, configuration.host, configuration.port)


def _choose_authentication_services(
    configuration: schema.CryptographyConfiguration, number: int
) -> tuple[str, Sequence[str]]:
    """Return the address of this front end's preferred authentication service, and the fallback addresses.

    A host's front ends are spread evenly over its authentication services. The choice is repeated at every
    configuration poll, because an authentication service may start later than the front end.
    """
    local = unix.list_worker_addresses(configuration.authentication)
    first = (number - 1) % len(local)
    return local[first], (*local[first + 1 :], *local[:first], *configuration.remote_authentication)


def _create_database_time_reader(
    regions: Sequence[ServedRegion], configuration: schema.CryptographyConfiguration
) -> Callable[[], Awaitable[int]] | None:
    """Return a function that reads the clock of the first PostgreSQL database; None if all regions use SQLite."""
    for region, configured_region in zip(regions, configuration.regions, strict=True):
        if is_postgresql_url(configured_region.repository):
            return partial(fetch_server_time, region.database)
    return None


class _AuditQueryHandlers:
    """The request pipeline stages for LookupEvents and CountEvents, with clients of the configured event readers."""

    def __init__(self, regions: Sequence[ServedRegion], network: Network, clock: Clock, log: ServiceLog) -> None:
        self._readers = {served_region.region: EventReaderClient(network) for served_region in regions}
        report = log.create_throttled_logger("events_not_shown")
        self.by_region_and_operation: dict[tuple[Region, str], PostAuthorizationStage] = {}
        for served_region in regions:
            region, domain = served_region.region, served_region.domain
            find_departure = partial(departures.find_last_departure, served_region.documents)
            arguments = (self._readers[region], domain, clock, report, find_departure)
            self.by_region_and_operation |= {
                (region, LOOKUP_EVENTS_OPERATION): LookupEventsStage(*arguments),
                (region, COUNT_EVENTS_OPERATION): CountEventsStage(*arguments),
            }

    def update_event_reader_addresses(self, configuration: schema.CryptographyConfiguration) -> None:
        """After a configuration reload, update the addresses of the services that answer audit event queries."""
        for region in configuration.regions:
            readers = self._readers.get(Region(region.region))
            if readers is not None:
                readers.set_addresses([address for address in (region.events, *region.remote_events) if address])


def _build_post_authorization_stages(
    regions: Sequence[ServedRegion], events: _AuditQueryHandlers, clocks: ClockMonitor, clock: Clock
) -> dict[tuple[Region, str], PostAuthorizationStage]:
    """Return the pipeline stages that execute operations in the front end, by region and operation name.

    For these operations, such as LookupEvents, a security module only authorizes the request.
    """
    stages: dict[tuple[Region, str], PostAuthorizationStage] = {}
    for served_region in regions:
        progress = SqlDomainStatusReader(served_region.database)
        stages[served_region.region, DESCRIBE_DOMAIN_OPERATION] = DescribeDomainStage(
            served_region.domain,
            progress,
            served_region.pool.find_responsive_modules,
            clocks.get_host_reports,
            clock,
            __version__,
            read_backup_faults=partial(read_backup_faults, served_region.documents),
        )
    return stages | events.by_region_and_operation
