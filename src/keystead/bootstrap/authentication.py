"""Entry point of the authentication service."""

import asyncio
import sys
from collections.abc import Coroutine, Iterator, Mapping
from contextlib import AbstractContextManager, closing
from functools import partial
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from keystead.bootstrap import configured, identity_usage, several
from keystead.bootstrap.archived import offered
from keystead.bootstrap.identity_store_disk import IdentityStoreDisk, StoreFileCache
from keystead.bootstrap.identity_trail import archived_trail, opened_trail
from keystead.bootstrap.issuer_keys import follow_issuers
from keystead.bootstrap.loop_thread import run_on_own_thread
from keystead.bootstrap.runtime.trust_anchors import trusted_key
from keystead.bootstrap.serving import Log, run, until_stopped
from keystead.bootstrap.watched import watched
from keystead.core import metrics
from keystead.core.audit.identity_events import act_of_host
from keystead.core.protocols.monitoring import Report
from keystead.core.request_ids import RequestIds
from keystead.host import cores, other_hosts, role_configuration, roles, system
from keystead.identifiers import Region
from keystead.persistence.domain_directory import DomainDirectory, follow
from keystead.primitives.process import harden_process, hide_memory
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication import joining
from keystead.services.authentication.authenticator import Authenticator
from keystead.services.authentication.changes import changing
from keystead.services.authentication.credentials import SealedCredentials, SnapshotCache
from keystead.services.authentication.handover import RegisterHandover
from keystead.services.authentication.identity_requests import IdentityRequests
from keystead.services.authentication.server import FrontEndConnection, SessionVouching
from keystead.services.authentication.sharing import RegisterSharing, follow_other_services
from keystead.services.authentication.storage_requests import StorageAuthorizer
from keystead.services.authentication.trail import IdentityTrail, Witness
from keystead.transport import connected_modules, session_keeper, unix
from keystead.transport.register_key_client import RegisterClient

_THREAD_SWITCH_SECONDS: Final = 0.0001
"""How long the proof-signing thread waits for a worker to release the interpreter lock. Python's default is 5 ms."""


def serve(config: Path) -> int:
    """Run the authentication service until a signal stops it; raises OperatorError."""
    hide_memory()  # first, so that it also applies if loading the configuration fails
    configuration = other_hosts.load_role(config, role_configuration.AuthenticationConfiguration)
    count = cores.authentication_services(cores.chosen(configuration.cores))
    number = several.processes(count, "authentication", configuration.listen, configuration.monitoring)
    harden_process(strict=False)
    sys.setswitchinterval(_THREAD_SWITCH_SECONDS)
    if number > 1:  # only the first process obtains and shares the identity store; all processes read it
        joining.wait_for_register(system.HostDisk(Path(configuration.directory)))
    identity = configured.operator_identity(configuration.operator_key)
    domains = configured.pinned_domains(configuration.regions)
    documents = Path(configuration.regions[0].domain_directory)
    with opened_trail(Path(configuration.directory), identity.key, documents) as trail:
        run(_serve(config, configuration, identity, domains, trail, number))
    return 0


async def _serve(
    config: Path,
    configuration: role_configuration.AuthenticationConfiguration,
    identity: session_keeper.OperatorIdentity,
    domains: Mapping[Region, DomainDirectory],
    trail: IdentityTrail,
    number: int,
) -> None:
    """Obtain the identity store if this host is new, then run the process with this number."""
    log = Log("authentication", system.HostClock())
    first_domain = domains[Region(configuration.regions[0].region)]
    if configuration.register:
        disk = system.HostDisk(Path(configuration.directory))
        with closing(_other_services(config, identity, first_domain)) as peers:
            await joining.obtain_register(disk, peers, first_domain, partial(log.rarely, "warning"))
    await _AuthenticationProcess(config, configuration, identity, domains, trail, log).run(number)


class _AuthenticationProcess:
    """The components of one process of the authentication service."""

    def __init__(
        self,
        config: Path,
        configuration: role_configuration.AuthenticationConfiguration,
        identity: session_keeper.OperatorIdentity,
        domains: Mapping[Region, DomainDirectory],
        trail: IdentityTrail,
        log: Log,
    ) -> None:
        self._config_path = config
        self._configuration = configuration
        self._identity = identity
        self._domains = domains
        self._first_domain = domains[Region(configuration.regions[0].region)]
        self._trail = trail
        self._log = log
        self._clock = system.HostClock()
        self._randomness = SystemRandomness()
        self._network = unix.UnixNetwork(group_may_connect=configuration.group_may_connect)
        self._sessions = self._create_module_sessions()
        self._vouching = SessionVouching(self._sessions)

        directory = Path(configuration.directory)
        self._file_cache, self._snapshots = StoreFileCache(directory), SnapshotCache()
        disk = IdentityStoreDisk(self._file_cache)
        self._credentials = SealedCredentials(disk, self._randomness, self._snapshots, self._file_cache.read_stamp)
        self._sharing = RegisterSharing(
            self._credentials, disk, log.reporter("register_not_shared"), _witness(trail).record_merge
        )
        self._archived_trail = archived_trail(directory, identity.key, Path(configuration.regions[0].domain_directory))

        self._authenticator = Authenticator(self._credentials, frozenset(domains), self._randomness)
        self._storage_authorizer = self._create_storage_authorizer()
        self._identity_requests = self._create_identity_request_handler()
        self._handover = self._create_handover()
        self._last_use_store = identity_usage.build_last_use_store(
            configuration, self._authenticator.last_uses, self._credentials, log
        )

    async def run(self, number: int) -> None:
        """Serve as the process with this number until a signal stops it."""
        configuration = self._configuration
        async with asyncio.TaskGroup() as tasks:
            running = [tasks.create_task(work) for work in self._create_background_work()]
            if number == 1:
                running += [tasks.create_task(work) for work in self._create_first_process_work()]
            listener = await self._network.listen(unix.numbered(configuration.listen, number), self._accept_connection)
            async with (
                offered(
                    self._archived_trail,
                    configuration if number == 1 else replace(configuration, audit_listen=None),
                    self._network,
                    self._clock,
                    lambda refusal: self._log.rarely(
                        "warning", "archiver_refused", kind=type(refusal).__name__, reason=str(refusal)
                    ),
                    lambda part: self._log.info("archived_part_removed", part=part),
                ),
                watched(
                    self._build_monitoring_report,
                    self._clock,
                    configuration.monitoring,
                    group_may_connect=configuration.group_may_connect,
                    number=number,
                ),
            ):
                await until_stopped()
            await listener.close()
            for task in running:
                task.cancel()
        await self._last_use_store.synchronize_file()

    def _create_module_sessions(self) -> dict[Region, connected_modules.DomainSession]:
        return {
            Region(region.region): connected_modules.DomainSession(
                self._network,
                (*region.modules, *region.remote_modules),
                self._identity,
                self._domains[Region(region.region)],
                self._clock,
                self._randomness,
            )
            for region in self._configuration.regions
        }

    def _create_storage_authorizer(self) -> StorageAuthorizer:
        return StorageAuthorizer(
            self._credentials,
            self._authenticator.signing_keys,
            lambda: self._credentials.keys.bucket_keys,
            [region.region for region in self._configuration.regions],
            self._randomness,
            self._configuration.longest_presigned_url,
            self._authenticator.last_uses,
        )

    def _create_identity_request_handler(self) -> IdentityRequests:
        return IdentityRequests(
            self._credentials,
            self._authenticator.signing_keys,
            frozenset(self._domains),
            self._lock_store,
            self._trail,
            self._randomness,
            partial(identity_usage.log_failed_request, self._log),
            limiter=identity_usage.build_limiter(self._configuration, self._clock),
            last_uses=self._authenticator.last_uses,
        )

    def _create_handover(self) -> RegisterHandover:
        files = self._configuration.key_stores
        key_stores = [trusted_key(Path(file), "key_stores").ed25519 for file in files]
        return RegisterHandover(
            self._credentials, lambda: self._first_domain.state, self._identity.operator, self._identity.key, key_stores
        )

    def _accept_connection(self) -> FrontEndConnection:
        return FrontEndConnection(
            self._authenticator,
            self._storage_authorizer,
            self._vouching,
            lambda: self._first_domain.state,
            self._handover,
            self._clock,
            self._randomness,
            self._identity_requests,
        )

    def _lock_store(self, recorder: Witness) -> AbstractContextManager[SealedCredentials]:
        disk = IdentityStoreDisk(self._file_cache)  # each lock needs its own handle
        return changing(disk, SystemRandomness(), self._configuration.register, recorder, self._snapshots)

    def _create_background_work(self) -> Iterator[Coroutine[object, object, object]]:
        """Yield the background tasks that every process runs."""
        log = self._log
        for session in self._sessions.values():
            yield session.run()
        for domain in self._domains.values():
            yield follow(domain, log.reporter("domain_directory_not_followed"))
        yield run_on_own_thread(partial(self._last_use_store.run, self._configuration.register))
        yield configured.follow_register(
            partial(asyncio.to_thread, self._credentials.refresh), log.reporter("register_not_followed")
        )
        yield follow_issuers(
            self._network,
            self._configuration.fetcher,
            self._credentials,
            self._lock_store,
            self._trail,
            self._identity_requests,
            log.reporter("issuer_keys_not_fetched"),
        )
        yield configured.follow_modules(
            self._config_path,
            role_configuration.AuthenticationConfiguration,
            configured.use_in_each_region(self._sessions),
            log.reporter("configuration_not_followed"),
        )

    def _create_first_process_work(self) -> Iterator[Coroutine[object, object, object]]:
        """Yield the tasks that only one process of a host runs: replacing sealing keys, and sharing the store."""
        yield follow_other_services(
            self._credentials,
            self._trail.operator,
            lambda: self._first_domain.state,
            self._storage_authorizer.renewal.told,
            self._clock,
            lambda: self._lock_store(_witness(self._trail)),
            partial(self._log.info, "register_keys_replaced"),
            self._log.reporter("register_keys_not_replaced"),
        )
        if self._configuration.register:
            peers = _other_services(self._config_path, self._identity, self._first_domain)
            yield run_on_own_thread(partial(self._sharing.run, self._configuration.register, peers))

    async def _build_monitoring_report(self) -> Report:
        unserved = [region for region, session in self._sessions.items() if session.current_session is None]
        problem = f"no module of {', '.join(unserved)} has granted a session" if unserved else ""
        trail_usage = self._archived_trail.usage()
        verdicts = self._authenticator.verdicts + self._storage_authorizer.verdicts + self._identity_requests.verdicts
        samples = (
            metrics.TRAIL_SIZE.sample(trail_usage.size),
            metrics.TRAIL_FREE.sample(trail_usage.free),
            metrics.REGISTER_KEYS.sample(self._credentials.has_own_keys),
            metrics.REGISTER_WENT_BACK.sample(self._sharing.went_back),
            metrics.REGISTER_LACKS_KEY.sample(self._sharing.lacks_key),
            *(metrics.MODULES.sample(session.live, region) for region, session in self._sessions.items()),
            *(metrics.VERDICTS.sample(count, verdict) for verdict, count in verdicts.items()),
        )
        return Report(problem, samples)


def _other_services(
    config: Path, identity: session_keeper.OperatorIdentity, domain: DomainDirectory
) -> joining.RegisterClients:
    """Return clients for the authentication services of other hosts. The list follows the configuration file."""

    def addresses() -> list[str]:
        return other_hosts.load_role(config, role_configuration.AuthenticationConfiguration).others

    def client(address: str) -> RegisterClient:
        return RegisterClient(unix.UnixNetwork(), address, identity, lambda: domain.state, SystemRandomness())

    return joining.RegisterClients(addresses, client)


def _witness(trail: IdentityTrail) -> Witness:
    """Return an audit recorder for changes that the service itself makes because the domain has changed."""
    request_id = RequestIds(SystemRandomness()).make()
    return Witness(trail, act_of_host(request_id, roles.AUTHENTICATION, "follow-domain", trail.operator))
