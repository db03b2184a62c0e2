"""Entry point of the link, the service that connects this host to the other hosts of the domain."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

from keystead.bootstrap.runtime.domain_versions import find_version_problem
from keystead.bootstrap.runtime.monitoring import serve_monitoring
from keystead.bootstrap.runtime.process import ServiceLog, run_event_loop, wait_for_stop_signal
from keystead.bootstrap.runtime.self_tests import create_disk_tests
from keystead.bootstrap.runtime.service_config import (
    CONFIGURATION_POLL_INTERVAL_SECONDS,
    load_operator_identity,
    parse_tcp_address,
)
from keystead.bootstrap.runtime.trust_anchors import load_pinned_domain
from keystead.core import metrics
from keystead.core.ports import Listener
from keystead.core.protocols import links
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import ForbiddenError, OperatorError
from keystead.host.config import other_hosts, shared_fields
from keystead.host.config.production import APPLIED_DIRECTORY
from keystead.host.config.schema import LinkConfiguration
from keystead.host.config.toml_io import dump, load
from keystead.host.listener import bind_listener
from keystead.host.system import HostClock, HostDisk
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.primitives import presence
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.process_hardening import harden_process
from keystead.primitives.randomness import SystemRandomness
from keystead.services.link.documents import DomainVersionSynchronizer
from keystead.services.link.hosts import KnownHosts
from keystead.services.link.peers import PeerAddress, PeerRegistry
from keystead.services.link.probes import ContactRecord, ProbeApplication
from keystead.services.link.readiness import ReadinessTracker
from keystead.services.link.server import LinkServer
from keystead.services.link.trust import PeerHostAuthenticator
from keystead.transport.http.parsing import HttpLimits
from keystead.transport.http.server import HttpServer
from keystead.transport.memory_budget import MIB
from keystead.transport.unix import BoundSocket, UnixNetwork, parse_socket_path

_ROOT_SECRET_SOCKET_NAME: Final = "keeper"  # noqa: S105 - not a secret
"""Name of the socket on which a module holds copies of other modules' root secrets."""
_PROBE_LIMITS: Final = HttpLimits(max_body_bytes=0, max_stranger_bytes=4 * MIB)


def serve(config: Path) -> int:
    """Run the link service until a signal stops it; raises OperatorError."""
    harden_process(strict=False)
    configuration = other_hosts.load_config_with_peer_addresses(config, LinkConfiguration)
    _reject_exposed_root_secret_sockets(configuration)
    key = load_operator_identity(configuration.operator_key).key
    domain = load_pinned_domain(configuration.domain_directory, configuration.domain)
    run_event_loop(_serve(config, configuration, key, domain))
    return 0


async def _serve(config: Path, configuration: LinkConfiguration, key: OperatorKey, domain: DomainDirectory) -> None:
    clock, randomness = HostClock(), SystemRandomness()
    log = ServiceLog("link", clock)
    trust = PeerHostAuthenticator(key, domain.state)
    disk = HostDisk(Path(configuration.domain_directory), public=True, writer="link")
    hosts = PeerHostList(config, Path(configuration.domain_directory), disk, trust)
    documents = DomainVersionSynchronizer(domain, disk, trust.set_domain_state, log, hosts.known)
    peers = PeerRegistry(trust, documents, partial(_bind_proxy_socket, configuration), randomness, log)
    listener = bind_listener(configuration.host, configuration.port, "choose another host or port in the configuration")
    readiness = ReadinessTracker(clock)
    server = LinkServer(listener, trust, configuration.offers, documents, readiness, log)
    server.reports[links.SETTINGS_SERVICE_NAME] = partial(_summarize_settings, config)
    network = UnixNetwork(group_may_connect=configuration.group_may_connect)
    readiness_listeners: list[Listener] = []
    contacts = None
    if configuration.contacts:
        contacts = ContactRecord(HostDisk(Path(configuration.contacts), public=True), peers.get_connection_states)

    async def monitoring_report() -> MonitoringReport:
        return MonitoringReport(
            "",
            (
                *(await readiness.build_report()).samples,
                *(
                    metrics.HOST_CONNECTED_METRIC.sample(is_connected, host)
                    for host, is_connected in peers.get_connection_states().items()
                ),
            ),
        )

    async with asyncio.TaskGroup() as tasks:

        async def apply_configuration(current: LinkConfiguration) -> None:
            _reject_exposed_root_secret_sockets(current)
            server.offers = current.offers
            if current.front_ends and not readiness_listeners:
                readiness_listeners.append(
                    await network.listen(current.front_ends, readiness.accept_front_end_connection)
                )
            await peers.set_peers(
                {PeerAddress(peer.name, *parse_tcp_address(peer.address)): peer.services for peer in current.peers},
                tasks,
            )
            if contacts is not None:
                contacts.update()

        await apply_configuration(configuration)
        log.info("link_started", host=configuration.host, port=listener.getsockname()[1])
        background_tasks = list(
            map(tasks.create_task, (documents.run(), _watch_configuration(hosts, apply_configuration, log)))
        )
        group = configuration.group_may_connect
        async with (
            serve_monitoring(
                monitoring_report,
                clock,
                configuration.monitoring,
                configuration.metrics_port,
                group_may_connect=group,
                self_tests=create_disk_tests(configuration.domain_directory),
            ),
            _serve_probes(configuration, domain, contacts),
        ):
            await wait_for_stop_signal()
        for task in background_tasks:
            task.cancel()
        await peers.set_peers({}, tasks)
        await server.close()
        for readiness_listener in readiness_listeners:
            await readiness_listener.close()
        trust.close()


@asynccontextmanager
async def _serve_probes(
    configuration: LinkConfiguration, domain: DomainDirectory, contacts: ContactRecord | None
) -> AsyncIterator[None]:
    if configuration.probe_port is None:
        yield
        return
    application = ProbeApplication(
        UnixNetwork(), configuration.probed, lambda: find_version_problem(configuration, domain.state.version), contacts
    )
    server = HttpServer(application, HostClock(), limits=_PROBE_LIMITS)
    listener = bind_listener(configuration.host, configuration.probe_port, "choose another probe_port")
    async with server.serve_in_background(listener):
        yield


async def _summarize_settings(config: Path) -> MonitoringReport:
    is_copy = config.parent.name == APPLIED_DIRECTORY
    return shared_fields.summarize_settings(config.parents[1] if is_copy else config.parent)


class PeerHostList:
    """Maintains the file that lists the domain's other hosts for all services on this host."""

    def __init__(self, config: Path, directory: Path, disk: HostDisk, trust: PeerHostAuthenticator) -> None:
        """Load the current list from the domain ``directory``, which ``disk`` writes to.

        ``config`` is the link service's configuration file.
        """
        self._config, self._disk, self._trust = config, disk, trust
        self._listed = other_hosts.read_discovered_hosts(directory)
        self.known = KnownHosts({})
        with suppress(ValueError):  # the file was written by something else, and is invalid
            self.known = KnownHosts(_index_addresses_by_name(self._listed or []))

    def reload(self) -> LinkConfiguration:
        """Update the host list file if the hosts have changed, and return the configuration including those hosts."""
        configuration = load(self._config, LinkConfiguration)
        if configuration.hosts and presence.exists(Path(configuration.hosts)):
            self._update_list_file(configuration, load(Path(configuration.hosts), other_hosts.PeerHostAddresses))
        return other_hosts.load_config_with_peer_addresses(self._config, LinkConfiguration)

    def _update_list_file(self, configuration: LinkConfiguration, configured: other_hosts.PeerHostAddresses) -> None:
        modules = tuple(sorted(service for service in configuration.offers if service.startswith("module-")))
        self.known.own = links.HostAddress(configuration.address, modules) if configuration.address else None
        self.known.merge_configured_addresses(_index_addresses_by_name(configured.hosts))
        hosts = [
            other_hosts.PeerHost(name, host.address, list(host.modules))
            for name, host in self.known.select_hosts_in_domain(self._trust.is_other_host_in_domain).items()
        ]
        if hosts != self._listed:
            self._disk.write(other_hosts.DISCOVERED_HOSTS_FILE, dump(other_hosts.PeerHostsFile(hosts)).encode())
            self._listed = hosts


def _index_addresses_by_name(hosts: Iterable[other_hosts.PeerHost]) -> dict[str, links.HostAddress]:
    return {host.name: links.HostAddress(host.address, tuple(host.modules)) for host in hosts}


async def _watch_configuration(
    hosts: PeerHostList, apply: Callable[[LinkConfiguration], Awaitable[None]], log: ServiceLog
) -> None:
    """Reload and apply the configuration at every poll interval, until cancelled."""
    while True:
        await asyncio.sleep(CONFIGURATION_POLL_INTERVAL_SECONDS)
        try:
            await apply(hosts.reload())
        except (OperatorError, OSError, ValueError) as error:
            reason = error.problem if isinstance(error, OperatorError) else str(error)
            log.log_throttled("error", "configuration_not_followed", reason=reason)


def _reject_exposed_root_secret_sockets(configuration: LinkConfiguration) -> None:
    """Raise ForbiddenError if the configuration would let other hosts reach a socket that serves root secrets."""
    for service, address in configuration.offers.items():
        path = parse_socket_path(address)
        if _ROOT_SECRET_SOCKET_NAME in {path.name, path.suffix.removeprefix(".")}:
            raise ForbiddenError(
                f"{service} has the root secrets of security modules, which must never leave their host",
                f"remove {service} from 'offers', the configuration field that lists the services open to other hosts",
            )


def _bind_proxy_socket(configuration: LinkConfiguration, host: str, service: str) -> BoundSocket:
    """Bind the local socket that forwards to a service on another host, creating its directory if necessary."""
    address = configuration.sockets.replace("HOST", host).replace("ROLE", service)
    directory = parse_socket_path(address).parent
    try:
        directory.mkdir(parents=True, exist_ok=True)
        directory.chmod(0o710 if configuration.group_may_connect else 0o700)
    except OSError as error:
        raise OperatorError(
            f"cannot use the directory {directory}: {error.strerror}", "check the configuration field 'sockets'"
        ) from None
    return BoundSocket(address, group_may_connect=configuration.group_may_connect)
