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
from keystead.bootstrap import configured, several
from keystead.bootstrap.served_region import ALONE, ServedRegion, Sharing, require_repository, serve_region
from keystead.bootstrap.serving import Log, run, serve_until_stopped
from keystead.bootstrap.traces import traced
from keystead.bootstrap.watched import watched
from keystead.core import metrics
from keystead.core.ports import Clock, Network
from keystead.core.protocols.aws_json.extension import DESCRIBE_DOMAIN, LOOKUP_EVENTS
from keystead.core.protocols.monitoring import Report
from keystead.core.request_ids import RequestIds
from keystead.host import cores, other_hosts, request_quotas, role_configuration, system
from keystead.host.listener import check_exposure, open_listener, served_certificate
from keystead.identifiers import Region
from keystead.key_requests.admission import Admission
from keystead.persistence import domain_directory
from keystead.persistence.domain_progress import SqlDomainProgress
from keystead.persistence.engine import is_url, server_time
from keystead.primitives.process import harden_process, hide_memory
from keystead.primitives.randomness import SystemRandomness
from keystead.services.frontend.application import Application
from keystead.services.frontend.bound_keys import BoundKeys
from keystead.services.frontend.clock_comparison import ClockComparison
from keystead.services.frontend.health import HealthCheck
from keystead.services.frontend.ports import PermittedStage
from keystead.services.frontend.replicator import RegionAccess, Replicator
from keystead.services.frontend.request_meter import RequestMeter
from keystead.services.frontend.stages.domain import DomainDescription
from keystead.services.frontend.stages.events import EventLookup
from keystead.transport import authentication_client, unix
from keystead.transport.event_readers import EventReaders
from keystead.transport.http.balance import Balance, SharedLoads
from keystead.transport.http.server import Server
from keystead.transport.session_keeper import OperatorIdentity
from keystead.transport.shared_counts import SharedCounts
from keystead.transport.shared_stamps import SharedStamps


class _Siblings(msgspec.Struct, frozen=True):
    """The socket and shared memory that a host's front end processes have in common, if there are several."""

    listener: socket.socket
    """The listening socket on which all of them accept clients."""
    loads: SharedLoads
    counts: SharedCounts
    """Request counts, because quotas apply to all processes together."""
    stamps: SharedStamps
    """Cache invalidation stamps for keys and aliases, so that a change takes effect in all processes at once."""


def serve(config: Path) -> int:
    """Run this host's front ends until a signal stops them, then finish the requests in flight.

    Raises OperatorError.
    """
    hide_memory()  # before reading anything: the workers harden themselves only after the fork
    configuration = other_hosts.load_role(config, role_configuration.CryptographyConfiguration)
    count = cores.front_ends(cores.chosen(configuration.cores))
    siblings = None
    if count > 1:
        check_exposure(configuration.host, tls=configuration.tls_cert is not None)
        siblings = _Siblings(
            open_listener(configuration.listener, configuration.host, configuration.port),
            SharedLoads(count),
            SharedCounts(),
            SharedStamps(SystemRandomness()),
        )
    number = several.processes(count, "cryptography", configuration.monitoring)
    return _serve_one(config, configuration, number, siblings)


def _serve_one(
    config: Path, configuration: role_configuration.CryptographyConfiguration, number: int, siblings: _Siblings | None
) -> int:
    """Run one front end process; ``shared`` is None if it is the only one on this host."""
    harden_process(strict=False)
    front_end = _FrontEnd(configuration, number, siblings)
    with _listener(configuration, siblings) as listener:
        run(front_end.serve(listener, config))
    return 0


class _FrontEnd:
    """The components of one front end process, wired together."""

    def __init__(
        self, configuration: role_configuration.CryptographyConfiguration, number: int, siblings: _Siblings | None
    ) -> None:
        """Validate the configuration, and construct the components of worker ``number``; raises OperatorError."""
        self._configuration = configuration
        self._number = number
        self._certificate = served_certificate(configuration.tls_cert, configuration.tls_key)
        check_exposure(configuration.host, tls=self._certificate is not None)
        quotas = request_quotas.rates(configuration.request_quotas, configuration.front_ends)
        identity = configured.operator_identity(configuration.operator_key)
        clock, network = system.HostClock(), unix.UnixNetwork()
        self._clock = clock
        self._randomness = SystemRandomness()
        self._log = Log("cryptography", clock)
        preferred, fallbacks = _authentication_services(configuration, number)
        self._authentication = authentication_client.AuthenticationClient(
            network, preferred, identity.operator, identity.key, fallbacks
        )
        self._regions = self._open_regions(identity, network, siblings)
        self._balance = None if siblings is None else Balance(siblings.loads, number, clock, system.demanded)
        self._use_modules = configured.use_in_each_region({region.region: region.pool for region in self._regions})
        self._clocks = ClockComparison(network, clock, _database_time(self._regions, configuration))
        self._clocks.use(configuration.clocks, configuration.link)
        self._events = _EventLookups(self._regions, network, clock, self._log)
        self._events.use(configuration)
        self._health = self._build_health_check()
        self._replicator = self._build_replicator()
        self._meter = RequestMeter()
        self._server = self._build_server(Admission(clock, quotas, None if siblings is None else siblings.counts))

    async def serve(self, listener: socket.socket, config: Path) -> None:
        """Serve requests until a signal arrives, and reload the configuration file ``config`` when it changes."""
        monitoring = watched(
            self._build_monitoring_report,
            self._clock,
            self._configuration.monitoring,
            self._configuration.metrics_port,
            group_may_connect=self._configuration.group_may_connect,
            number=self._number,
        )
        background_tasks = (*self._create_background_tasks(config), *self._create_optional_tasks())
        await serve_until_stopped(self._server.serve(listener), self._server.stop, background_tasks, monitoring)
        for region in self._regions:
            await region.database.close()

    def _open_regions(
        self, identity: OperatorIdentity, network: Network, siblings: _Siblings | None
    ) -> list[ServedRegion]:
        """Verify each region's domain and key repository, and construct its components; raises OperatorError."""
        regions, max_keys = self._configuration.regions, self._configuration.most_keys
        domains = configured.pinned_domains(regions)
        for region in regions:
            asyncio.run(require_repository(region.repository))
        # A single front end picks its module at random, since it may be one of many pods.
        sharing = ALONE if siblings is None else Sharing(self._number - 1, siblings.stamps)
        return [
            serve_region(region, domains, identity, network, self._clock, self._randomness, max_keys, sharing)
            for region in regions
        ]

    def _build_health_check(self) -> HealthCheck:
        return HealthCheck(
            [region.pool.answers for region in self._regions],
            self._authentication.vouches,
            [(region.standbys or region).reader for region in self._regions],
            self._clock,
            self._clocks.is_right,
            [region.standbys for region in self._regions if region.standbys is not None],
        )

    def _build_replicator(self) -> Replicator:
        access = {
            region.region: RegionAccess(region.reader, region.writer, region.pool, region.cache.invalidate)
            for region in self._regions
        }
        return Replicator(access, self._log.reporter("replication_failed"))

    def _build_server(self, admission: Admission) -> Server:
        """Assemble the request pipeline, with tracing if it is enabled, and the HTTP server around it."""
        executions = {
            region.region: region.execution(admission, self._randomness, self._replicator.schedule_and_wait)
            for region in self._regions
        }
        request_ids = RequestIds(self._randomness)

        def build_application(wrap: Callable[[Any], Any]) -> Application:
            return Application(
                wrap(self._authentication),
                admission,
                {region: execution.wrapped(wrap) for region, execution in executions.items()},
                self._health,
                request_ids,
                self._log.request_failed,
                self._meter,
                _permitted_stages(self._regions, self._events, self._clocks, self._clock),
            )

        application = traced(build_application, os.environ, self._log.reporter("traces_not_sent"))
        tls = None if self._certificate is None else self._certificate.context
        return Server(application, self._clock, tls, balance=self._balance)

    def _apply_configuration(self, configuration: role_configuration.CryptographyConfiguration) -> None:
        """Switch to the peers in a reloaded configuration, leaving out hosts whose clocks are wrong."""
        self._clocks.use(configuration.clocks, configuration.link)
        usable = other_hosts.without_hosts(configuration, self._clocks.outliers())
        self._use_modules(usable)
        self._authentication.use(*_authentication_services(usable, self._number))
        self._events.use(configuration)

    async def _build_monitoring_report(self) -> Report:
        health = await self._health.health()
        samples = [
            *self._meter.samples(),
            *self._server.samples(),
            *self._authentication.samples(),
            *self._clocks.samples(),
            metrics.STANDBY_IN_USE.sample(not health.primary),
        ]
        for region in self._regions:
            samples += [*region.pool.samples(region.region), *region.database.samples()]
        if self._certificate is not None:
            samples.append(metrics.CERTIFICATE_EXPIRES.sample(self._certificate.expires()))
        return Report(health.problem, tuple(samples))

    def _create_background_tasks(self, config: Path) -> Iterator[Coroutine[object, object, None]]:
        """Yield the coroutines that every front end runs for as long as it serves."""
        log = self._log
        yield from (region.pool.run() for region in self._regions)
        yield from (region.follow_standbys(log) for region in self._regions)
        yield self._authentication.run()
        yield self._replicator.run()
        yield self._clocks.run(self._health.is_ready, None if self._certificate is None else self._certificate.expires)
        for region in self._regions:
            if region.key_stores is not None:
                report = log.reporter("key_states_not_reported")
                yield BoundKeys(region.reader, region.pool, region.key_stores, report).run()
        for region in self._regions:
            yield domain_directory.follow(region.domain, log.reporter("domain_directory_not_followed"))
        yield configured.follow_modules(
            config,
            role_configuration.CryptographyConfiguration,
            self._apply_configuration,
            log.reporter("configuration_not_followed"),
        )

    def _create_optional_tasks(self) -> Iterator[Coroutine[object, object, None]]:
        """Yield the optional background tasks: certificate reload and connection balancing."""
        if self._certificate is not None:
            yield configured.follow_certificate(
                self._certificate,
                partial(self._log.info, "certificate_renewed"),
                self._log.reporter("certificate_not_followed"),
            )
        if self._balance is not None:
            yield self._balance.run(self._health.is_ready)


def _listener(configuration: role_configuration.CryptographyConfiguration, siblings: _Siblings | None) -> socket.socket:
    if siblings is not None:
        return siblings.listener
    return open_listener(configuration.listener, configuration.host, configuration.port)


def _authentication_services(
    configuration: role_configuration.CryptographyConfiguration, number: int
) -> tuple[str, Sequence[str]]:
    """Return the address of this front end's preferred authentication service, and those of its fallbacks.

    A host's front ends are spread evenly over its authentication services. Those may start later than the front end, so
    this is re-evaluated at every configuration poll.
    """
    near = unix.all_numbered(configuration.authentication)
    first = (number - 1) % len(near)
    return near[first], (*near[first + 1 :], *near[:first], *configuration.remote_authentication)


def _database_time(
    served: Sequence[ServedRegion], configuration: role_configuration.CryptographyConfiguration
) -> Callable[[], Awaitable[int]] | None:
    """Return a function that reads the clock of the first PostgreSQL database; None if all regions use SQLite."""
    for region, configured_region in zip(served, configuration.regions, strict=True):
        if is_url(configured_region.repository):
            return partial(server_time, region.database)
    return None


class _EventLookups:
    """The LookupEvents stage of each region, connected to the event readers in the configuration."""

    def __init__(self, served: Sequence[ServedRegion], network: Network, clock: Clock, log: Log) -> None:
        self._readers = {one.region: EventReaders(network) for one in served}
        report = log.reporter("events_not_shown")
        self.by_region = {
            one.region: EventLookup(self._readers[one.region], one.domain, clock, report) for one in served
        }

    def use(self, configuration: role_configuration.CryptographyConfiguration) -> None:
        """Switch to the event readers in a reloaded configuration."""
        for region in configuration.regions:
            readers = self._readers.get(Region(region.region))
            if readers is not None:
                readers.use([address for address in (region.events, *region.remote_events) if address])


def _permitted_stages(
    served: Sequence[ServedRegion], events: _EventLookups, clocks: ClockComparison, clock: Clock
) -> dict[tuple[Region, str], PermittedStage]:
    """Return the stages that run the operations which modules only authorize, by region and operation name."""
    stages: dict[tuple[Region, str], PermittedStage] = {}
    for one in served:
        progress = SqlDomainProgress(one.database)
        stages[one.region, DESCRIBE_DOMAIN] = DomainDescription(
            one.domain, progress, one.pool.answering, clocks.hosts, clock, __version__
        )
        stages[one.region, LOOKUP_EVENTS] = events.by_region[one.region]
    return stages
