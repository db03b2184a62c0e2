"""Entry point of the link, the service that connects this host to the other hosts of the domain."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from keystead.bootstrap.configured import LOOK, operator_identity, tcp_address
from keystead.bootstrap.runtime.trust_anchors import pinned_domain
from keystead.bootstrap.serving import Log, run, until_stopped
from keystead.bootstrap.watched import watched
from keystead.core import metrics
from keystead.core.ports import Listener
from keystead.core.protocols import links
from keystead.core.protocols.monitoring import Report
from keystead.errors import ForbiddenError, OperatorError
from keystead.host import other_hosts
from keystead.host.configuration import dump, load
from keystead.host.listener import bind
from keystead.host.role_configuration import LinkConfiguration
from keystead.host.system import HostClock, HostDisk
from keystead.persistence.domain_directory import Documents, DomainDirectory
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.process import harden_process
from keystead.primitives.randomness import SystemRandomness
from keystead.services.link.documents import DomainDocuments
from keystead.services.link.hosts import KnownHosts
from keystead.services.link.peers import PeerAddress, Peers
from keystead.services.link.readiness import Readiness
from keystead.services.link.server import LinkServer
from keystead.services.link.trust import Trust
from keystead.transport.unix import BoundSocket, UnixNetwork, socket_path

_KEEPER: Final = "keeper"


def serve(config: Path) -> int:
    """Run the link process until a signal stops it; raises OperatorError."""
    harden_process(strict=False)
    configuration = other_hosts.load_role(config, LinkConfiguration)
    _check_offers(configuration)
    key = operator_identity(configuration.operator_key).key
    domain = pinned_domain(configuration.domain_directory, configuration.domain)
    run(_serve(config, configuration, key, domain))
    return 0


async def _serve(config: Path, configuration: LinkConfiguration, key: OperatorKey, domain: DomainDirectory) -> None:
    clock, randomness = HostClock(), SystemRandomness()
    log = Log("link", clock)
    trust = Trust(key, domain.state)
    disk = HostDisk(Path(configuration.domain_directory), public=True, writer="link")
    hosts = HostList(config, Path(configuration.domain_directory), disk, trust)
    documents = DomainDocuments(domain, Documents(disk), trust.use, log, hosts.known)
    peers = Peers(trust, documents, partial(_bound, configuration), randomness, log)
    listener = bind(configuration.host, configuration.port, "choose another host or port in the configuration")
    readiness = Readiness(clock)
    server = LinkServer(listener, trust, configuration.offers, documents, readiness, log)
    network = UnixNetwork(group_may_connect=configuration.group_may_connect)
    told: list[Listener] = []

    async def monitoring_report() -> Report:
        return Report(
            "",
            (
                *(await readiness.report()).samples,
                *(
                    metrics.HOST_CONNECTED.sample(is_connected, host)
                    for host, is_connected in peers.connected().items()
                ),
            ),
        )

    async with asyncio.TaskGroup() as tasks:

        async def apply_configuration(current: LinkConfiguration) -> None:
            _check_offers(current)
            server.offers = current.offers
            if current.front_ends and not told:
                told.append(await network.listen(current.front_ends, readiness.accept))
            await peers.use(
                {PeerAddress(peer.name, *tcp_address(peer.address)): peer.services for peer in current.peers}, tasks
            )

        await apply_configuration(configuration)
        log.info("link_started", host=configuration.host, port=listener.getsockname()[1])
        lasting = list(map(tasks.create_task, (documents.run(), _follow(hosts, apply_configuration, log))))
        group = configuration.group_may_connect
        async with watched(
            monitoring_report, clock, configuration.monitoring, configuration.metrics_port, group_may_connect=group
        ):
            await until_stopped()
        for task in lasting:
            task.cancel()
        await peers.use({}, tasks)
        await server.close()
        for readiness_listener in told:
            await readiness_listener.close()
        trust.close()


class HostList:
    """Maintains the file that lists the domain's other hosts for all services on this host."""

    def __init__(self, config: Path, directory: Path, disk: HostDisk, trust: Trust) -> None:
        """Load the current list from the domain ``directory``, which ``disk`` writes to.

        ``config`` is this link's configuration file.
        """
        self._config, self._disk, self._trust = config, disk, trust
        self._listed = other_hosts.listed(directory)
        self.known = KnownHosts({})
        with suppress(ValueError):  # the file was written by something else, and is invalid
            self.known = KnownHosts(_addresses(self._listed or []))

    def look(self) -> LinkConfiguration:
        """Update the host list file if the hosts have changed, and return the configuration including those hosts."""
        configuration = load(self._config, LinkConfiguration)
        if configuration.hosts and Path(configuration.hosts).exists():
            self._list(configuration, load(Path(configuration.hosts), other_hosts.OtherHosts))
        return other_hosts.load_role(self._config, LinkConfiguration)

    def _list(self, configuration: LinkConfiguration, named: other_hosts.OtherHosts) -> None:
        modules = tuple(sorted(service for service in configuration.offers if service.startswith("module-")))
        self.known.own = links.HostAddress(configuration.address, modules) if configuration.address else None
        self.known.name(_addresses(named.hosts))
        hosts = [
            other_hosts.OtherHost(name, one.address, list(one.modules))
            for name, one in self.known.others(self._trust.lists).items()
        ]
        if hosts != self._listed:
            self._disk.write(other_hosts.LISTED, dump(other_hosts.ListedHosts(hosts)).encode())
            self._listed = hosts


def _addresses(hosts: Iterable[other_hosts.OtherHost]) -> dict[str, links.HostAddress]:
    return {one.name: links.HostAddress(one.address, tuple(one.modules)) for one in hosts}


async def _follow(hosts: HostList, use: Callable[[LinkConfiguration], Awaitable[None]], log: Log) -> None:
    """Reload and apply the configuration at every poll interval, until cancelled."""
    while True:
        await asyncio.sleep(LOOK)
        try:
            await use(hosts.look())
        except (OperatorError, OSError, ValueError) as error:
            reason = error.problem if isinstance(error, OperatorError) else str(error)
            log.rarely("error", "configuration_not_followed", reason=reason)


def _check_offers(configuration: LinkConfiguration) -> None:
    """Raise ForbiddenError if the link would expose an escrow socket for root secrets to other hosts."""
    for service, address in configuration.offers.items():
        path = socket_path(address)
        if _KEEPER in {path.name, path.suffix.removeprefix(".")}:
            raise ForbiddenError(
                f"{service} is a socket at which a module stores root secrets, which must never leave their host",
                "remove it from offers",
            )


def _bound(configuration: LinkConfiguration, host: str, service: str) -> BoundSocket:
    """Return the local socket for another host's service, in a directory that its clients can enter."""
    address = configuration.sockets.replace("HOST", host).replace("ROLE", service)
    folder = socket_path(address).parent
    try:
        folder.mkdir(parents=True, exist_ok=True)
        folder.chmod(0o710 if configuration.group_may_connect else 0o700)
    except OSError as error:
        raise OperatorError(
            f"cannot use the directory {folder}: {error.strerror}", "check sockets in the configuration"
        ) from None
    return BoundSocket(address, group_may_connect=configuration.group_may_connect)
