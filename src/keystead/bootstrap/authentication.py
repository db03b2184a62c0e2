"""Entry point of the authentication service."""

import asyncio
import sys
from collections.abc import Coroutine, Iterator, Mapping
from concurrent.futures import Future
from contextlib import AbstractContextManager, AsyncExitStack, closing, suppress
from functools import partial
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from keystead.bootstrap import identity_usage
from keystead.bootstrap.identity_store_disk import DiskWithIdentityStoreCache, StoreFileCache
from keystead.bootstrap.identity_trail import open_authentication_audit_trail, open_trail_for_archiver
from keystead.bootstrap.issuer_keys import create_key_refresher, list_metrics_for_issuer_keys
from keystead.bootstrap.runtime import prefork, service_config
from keystead.bootstrap.runtime.audit_export import serve_audit_trail
from keystead.bootstrap.runtime.loop_thread import run_on_own_thread
from keystead.bootstrap.runtime.monitoring import serve_monitoring
from keystead.bootstrap.runtime.process import ServiceLog, apply_cache_setting, run_event_loop, wait_for_stop_signal
from keystead.bootstrap.runtime.self_tests import create_disk_tests
from keystead.bootstrap.runtime.trust_anchors import load_trusted_key
from keystead.core import common_metrics, metrics
from keystead.core.audit.identity_events import build_event_for_local_action
from keystead.core.failures import Failure, FailureCode
from keystead.core.identities.newer_users import FORGOTTEN_USERS_PROBLEM
from keystead.core.identities.store_reports import MISSING_STORE_PROBLEM, OUTDATED_STORE_PROBLEM
from keystead.core.protocols.monitoring import MonitoringReport, build_report
from keystead.core.request_ids import RequestIdGenerator
from keystead.errors import RepositoryError
from keystead.host import cores, service_names, system
from keystead.host.config import other_hosts, schema
from keystead.host.newer_users import FirstRoundLock, FirstRoundSignal, NewerUsersMailbox, RoundCounter, is_in_pod
from keystead.host.volume_monitor import VolumeMonitor
from keystead.identifiers import Region
from keystead.persistence.domain.domain_directory import (
    DomainDirectory,
    poll_for_new_domain_tokens,
)
from keystead.persistence.engines.engine import is_emergency_switch_on, open_database_context
from keystead.primitives.process_hardening import disable_memory_dumps, harden_process
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication import joining
from keystead.services.authentication.audit_trail import ChangeRecorder, IdentityAuditTrail
from keystead.services.authentication.authenticator import Authenticator
from keystead.services.authentication.changes import lock_for_change
from keystead.services.authentication.credentials import CredentialStore, IdentityStoreCache
from keystead.services.authentication.deactivated_keys import DeactivatedKeyRecorder
from keystead.services.authentication.error_reporting import report_errors
from keystead.services.authentication.forgotten_users import NewerUsersFollower
from keystead.services.authentication.handover import IdentityStorePeerHandler
from keystead.services.authentication.identity_requests import IdentityRequestHandler
from keystead.services.authentication.lag_monitor import LagMonitor
from keystead.services.authentication.server import CachingMacKeyProvider, ClientConnection
from keystead.services.authentication.sharing import IdentityStoreSynchronizer, keep_encryption_keys_current
from keystead.services.authentication.storage_requests import StorageAuthorizer
from keystead.transport import unix
from keystead.transport.clients.identity_store_client import IdentityStoreClient
from keystead.transport.modules import connected_modules, session_keeper

_GIL_SWITCH_INTERVAL_SECONDS: Final = 0.0001
"""How long the request-serving thread waits for a worker thread to release the GIL. Python's default is 5 ms."""


def serve(config_path: Path) -> int:
    """Run the authentication service until a signal stops it; raises OperatorError."""
    disable_memory_dumps()  # first, so that it also applies if loading the configuration fails
    configuration = other_hosts.load_config_with_peer_addresses(config_path, schema.AuthenticationConfiguration)
    process_count = cores.compute_authentication_service_count(cores.resolve_core_count(configuration.cores))
    apply_cache_setting(configuration.cache_mib, process_count)
    process_number = prefork.start_workers(
        process_count, "authentication", configuration.monitoring, configuration.listen
    )
    harden_process(strict=False)
    sys.setswitchinterval(_GIL_SWITCH_INTERVAL_SECONDS)
    if process_number > 1:  # only the first process obtains and shares the identity store; all processes read it
        joining.wait_for_identity_store(system.HostDisk(Path(configuration.directory)))
    identity = service_config.load_operator_identity(configuration.operator_key)
    domains = service_config.load_pinned_domains(configuration.regions)
    with open_authentication_audit_trail(Path(configuration.directory), identity.key) as trail:
        run_event_loop(_serve(config_path, configuration, identity, domains, trail, process_number))
    return 0


async def _serve(
    config_path: Path,
    configuration: schema.AuthenticationConfiguration,
    identity: session_keeper.OperatorIdentity,
    domains: Mapping[Region, DomainDirectory],
    trail: IdentityAuditTrail,
    process_number: int,
) -> None:
    """Run one worker process of the authentication service.

    On a new host, the identity store is first fetched from another host.
    """
    log = ServiceLog("authentication", system.HostClock())
    first_domain = domains[Region(configuration.regions[0].region)]
    disk = system.HostDisk(Path(configuration.directory))
    if configuration.register and not joining.has_identity_store(disk):
        # A liveness probe would otherwise restart the service while it waits for a quorum.
        async with serve_monitoring(
            _report_missing_store,
            system.HostClock(),
            configuration.monitoring,
            group_may_connect=configuration.group_may_connect,
        ):
            with closing(_create_peer_clients(config_path, identity, first_domain)) as peers:
                await joining.obtain_identity_store(disk, peers, first_domain, partial(log.log_throttled, "warning"))
    await _AuthenticationProcess(config_path, configuration, identity, domains, trail, log).run(process_number)


async def _report_missing_store() -> MonitoringReport:
    return build_report(MISSING_STORE_PROBLEM, [FailureCode.USERS_MISSING])


class _AuthenticationProcess:
    """The components of one process of the authentication service."""

    def __init__(
        self,
        config_path: Path,
        configuration: schema.AuthenticationConfiguration,
        identity: session_keeper.OperatorIdentity,
        domains: Mapping[Region, DomainDirectory],
        trail: IdentityAuditTrail,
        log: ServiceLog,
    ) -> None:
        self._config_path = config_path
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
        self._vouching = CachingMacKeyProvider(self._sessions)

        directory = Path(configuration.directory)
        self._volume = VolumeMonitor(directory, self._clock, self._measure_expiring_trail)
        self._self_tests = create_disk_tests(directory, created_on_demand=directory / trail.directory_name)
        self._file_cache, self._snapshots = StoreFileCache(directory), IdentityStoreCache()
        disk = DiskWithIdentityStoreCache(self._file_cache)
        self._credentials = CredentialStore(disk, self._randomness, self._snapshots, self._file_cache.read_file_version)
        self._sharing = IdentityStoreSynchronizer(
            self._credentials,
            disk,
            log.create_throttled_logger("register_not_shared"),
            _create_domain_change_recorder(trail).record_identity_store_merge,
        )
        self._follower = NewerUsersFollower(
            self._credentials,
            DiskWithIdentityStoreCache(self._file_cache),  # each lock needs its own handle
            _create_domain_change_recorder(trail).record_identity_store_merge,
        )
        self._first_round = FirstRoundLock(Path(configuration.regions[0].domain_directory))
        self._lag = LagMonitor(
            self._credentials,
            disk,
            lambda: self._first_domain.state,
            self._clock,
            log.create_throttled_logger("register_not_shared"),
        )
        self._archived_trail = open_trail_for_archiver(directory, identity.key)

        self._authenticator = Authenticator(self._credentials, frozenset(domains), self._randomness)
        self._deactivated_keys = DeactivatedKeyRecorder(
            trail, self._clock, self._randomness, log.create_throttled_logger("attempts_not_recorded")
        )
        self._authenticator.signature_verifier.on_deactivated_key = self._deactivated_keys.add
        self._storage_authorizer = self._create_storage_authorizer()
        self._identity_requests = self._create_identity_request_handler()
        self._identity_requests.is_cut_off = self._is_cut_off
        if configuration.register:
            self._identity_requests.list_unconfirmed_services = self._lag.list_unconfirmed_services
        self._key_refresher = create_key_refresher(
            self._network,
            configuration.fetcher,
            self._credentials,
            self._lock_identity_store,
            trail,
            self._identity_requests,
            log.create_throttled_logger("issuer_keys_not_fetched"),
        )
        self._handover = self._create_handler_for_peer_requests()
        self._last_use_store = identity_usage.build_last_use_store(
            configuration, self._authenticator.last_uses, self._credentials, log
        )

    async def run(self, process_number: int) -> None:
        """Serve as worker ``process_number`` until a signal stops the process."""
        configuration = self._configuration
        async with asyncio.TaskGroup() as tasks:
            running = [tasks.create_task(work) for work in self._create_background_tasks()]
            if process_number == 1:
                running += [tasks.create_task(work) for work in self._create_once_per_host_tasks()]
            is_compared: Future[None] = Future()
            running.append(tasks.create_task(run_on_own_thread(partial(self._follow_backup_target, is_compared))))
            if is_in_pod() or self._first_round.has_target:
                # Otherwise a reverted host would accept revoked credentials in its first seconds.
                limit = (RoundCounter if is_in_pod() else FirstRoundLock).max_wait_seconds
                await asyncio.wait([asyncio.wrap_future(is_compared)], timeout=limit)
            if configuration.register:
                self._lag.resume()
                running.append(tasks.create_task(self._monitor_lag(process_number)))
            listener = await self._network.listen(
                unix.make_worker_address(configuration.listen, process_number), self._accept_connection
            )
            async with (
                serve_audit_trail(
                    self._archived_trail,
                    configuration if process_number == 1 else replace(configuration, audit_listen=None),
                    self._network,
                    self._clock,
                    lambda refusal: self._log.log_throttled(
                        "warning", "archiver_refused", kind=type(refusal).__name__, reason=str(refusal)
                    ),
                    lambda part: self._log.info("archived_part_removed", part=part),
                ),
                serve_monitoring(
                    self._build_monitoring_report,
                    self._clock,
                    configuration.monitoring,
                    group_may_connect=configuration.group_may_connect,
                    number=process_number,
                    self_tests=self._self_tests,
                ),
            ):
                self._volume.poll()
                await wait_for_stop_signal()
            await listener.close()
            for task in running:
                task.cancel()
        await self._deactivated_keys.flush()
        self._trail.count_unacknowledged_breaks()  # also stores where the trail ends
        await self._last_use_store.synchronize_file()

    def _create_module_sessions(self) -> dict[Region, connected_modules.ControlOnlyModuleSession]:
        return {
            Region(region.region): connected_modules.ControlOnlyModuleSession(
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
            self._authenticator.signature_verifier,
            lambda: self._credentials.keys_and_settings.bucket_keys,
            [region.region for region in self._configuration.regions],
            self._randomness,
            self._configuration.longest_presigned_url,
            self._authenticator.last_uses,
            lambda error_type: self._log.log_throttled("error", "request_failed", request="", kind=error_type),
        )

    def _create_identity_request_handler(self) -> IdentityRequestHandler:
        return IdentityRequestHandler(
            self._credentials,
            self._authenticator.signature_verifier,
            frozenset(self._domains),
            self._lock_identity_store,
            self._trail,
            self._randomness,
            partial(identity_usage.log_failed_request, self._log),
            limiter=identity_usage.build_sts_and_iam_rate_limiter(self._configuration, self._clock),
            last_uses=self._authenticator.last_uses,
        )

    def _create_handler_for_peer_requests(self) -> IdentityStorePeerHandler:
        files = self._configuration.key_stores
        key_stores = [load_trusted_key(Path(file), "key_stores").ed25519 for file in files]
        return IdentityStorePeerHandler(
            self._credentials, lambda: self._first_domain.state, self._identity.operator, self._identity.key, key_stores
        )

    def _accept_connection(self) -> ClientConnection:
        return ClientConnection(
            self._authenticator,
            self._storage_authorizer,
            self._vouching,
            lambda: self._first_domain.state,
            self._handover,
            self._clock,
            self._randomness,
            self._identity_requests,
        )

    async def _follow_backup_target(self, is_compared: Future[None]) -> None:
        """Act on what the coordinator finds in its backup target, and report when its first round is dealt with."""
        documents = Path(self._configuration.regions[0].domain_directory)
        async with AsyncExitStack() as stack:
            url = self._configuration.register
            database = await stack.enter_async_context(open_database_context(url)) if url else None
            signal: FirstRoundSignal = RoundCounter(database) if database and is_in_pod() else self._first_round
            with suppress(TimeoutError):
                await asyncio.wait_for(signal.wait(), signal.max_wait_seconds)
            mailbox = NewerUsersMailbox(database or documents)
            while True:
                # Other tasks report a database that fails.
                with (
                    report_errors(self._log.create_throttled_logger("register_not_followed")),
                    suppress(RepositoryError),
                ):
                    await self._follower.follow(mailbox)
                if not is_compared.done():
                    is_compared.set_result(None)
                await asyncio.sleep(joining.POLL_INTERVAL_SECONDS)

    async def _monitor_lag(self, process_number: int) -> None:
        reporter = self._identity if process_number == 1 else None
        await run_on_own_thread(
            partial(self._lag.run, self._configuration.register, reporter, lambda: self._find_failure() is None)
        )

    def _is_cut_off(self) -> bool:
        database = self._configuration.register
        return bool(database) and self._lag.is_cut_off() and not is_emergency_switch_on(database, self._clock)

    def _find_failure(self) -> Failure | None:
        """Return why this process cannot authenticate requests; None if it can."""
        if self._credentials.has_forgotten_users:
            return Failure(FORGOTTEN_USERS_PROBLEM, FailureCode.USERS_FORGOTTEN)
        if self._credentials.is_outdated and self._credentials.file.ciphertext is None:
            return Failure(MISSING_STORE_PROBLEM, FailureCode.USERS_MISSING)
        if self._credentials.is_outdated:
            return Failure(OUTDATED_STORE_PROBLEM, FailureCode.USERS_OUTDATED)
        unserved = [region for region, session in self._sessions.items() if session.current_session is None]
        return Failure(f"no module of {', '.join(unserved)} has granted a session") if unserved else None

    def _lock_identity_store(self, recorder: ChangeRecorder) -> AbstractContextManager[CredentialStore]:
        disk = DiskWithIdentityStoreCache(self._file_cache)  # each lock needs its own handle
        return lock_for_change(disk, SystemRandomness(), self._configuration.register, recorder, self._snapshots)

    def _create_background_tasks(self) -> Iterator[Coroutine[object, object, object]]:
        """Yield the background tasks that every process runs."""
        log = self._log
        for session in self._sessions.values():
            yield session.run()
        for domain in self._domains.values():
            yield poll_for_new_domain_tokens(domain, log.create_throttled_logger("domain_directory_not_followed"))
        yield run_on_own_thread(partial(self._last_use_store.run, self._configuration.register))
        yield service_config.watch_identity_store(
            partial(asyncio.to_thread, self._credentials.refresh), log.create_throttled_logger("register_not_followed")
        )
        yield self._deactivated_keys.run()
        if self._key_refresher is not None:
            yield self._key_refresher.run()
        yield service_config.watch_module_addresses(
            self._config_path,
            schema.AuthenticationConfiguration,
            service_config.create_module_address_updater(self._sessions),
            log.create_throttled_logger("configuration_not_followed"),
        )

    def _create_once_per_host_tasks(self) -> Iterator[Coroutine[object, object, object]]:
        """Yield the tasks that only one worker per host runs.

        These tasks rotate the identity store's encryption keys, and share the store with other hosts.
        """
        yield keep_encryption_keys_current(
            self._credentials,
            self._trail.operator,
            lambda: self._first_domain.state,
            self._storage_authorizer.resealer.reported_generations,
            self._clock,
            lambda: self._lock_identity_store(_create_domain_change_recorder(self._trail)),
            partial(self._log.info, "register_keys_replaced"),
            self._log.create_throttled_logger("register_keys_not_replaced"),
        )
        if self._configuration.register:
            peers = _create_peer_clients(self._config_path, self._identity, self._first_domain)
            yield run_on_own_thread(partial(self._sharing.run, self._configuration.register, peers))

    def _measure_expiring_trail(self) -> int:
        return self._archived_trail.get_disk_usage().size if self._configuration.limits_audit_trail else 0

    async def _build_monitoring_report(self) -> MonitoringReport:
        trail_usage = self._archived_trail.get_disk_usage()
        breaks = await asyncio.to_thread(self._trail.count_unacknowledged_breaks)
        verdicts = (
            self._authenticator.verdict_counts
            + self._storage_authorizer.verdict_counts
            + self._identity_requests.verdict_counts
        )
        samples = (
            common_metrics.AUDIT_TRAIL_BREAKS_METRIC.sample(breaks, self._trail.directory_name),
            common_metrics.AUDIT_TRAIL_BYTES_METRIC.sample(trail_usage.size),
            common_metrics.AUDIT_DISK_FREE_BYTES_METRIC.sample(trail_usage.free),
            *self._volume.collect_samples(),
            metrics.IDENTITY_TRAIL_FAILING_METRIC.sample(self._trail.has_inspection_failed),
            metrics.IDENTITY_STORE_BYTES_METRIC.sample(len(self._credentials.file.ciphertext or b"")),
            metrics.IDENTITY_STORE_UPGRADED_METRIC.sample(self._credentials.has_rotatable_keys),
            metrics.IDENTITY_STORE_ROLLBACKS_METRIC.sample(self._sharing.rollback_count),
            metrics.IDENTITY_STORE_KEY_MISSING_METRIC.sample(self._sharing.lacks_key),
            *(
                metrics.CONNECTED_MODULES_METRIC.sample(session.live_count, region)
                for region, session in self._sessions.items()
            ),
            *(metrics.AUTHENTICATION_RESULTS_METRIC.sample(count, verdict) for verdict, count in verdicts.items()),
            *self._credentials.collect_certificate_samples(),
            *self._credentials.collect_job_samples(),
            *(
                metrics.KMIP_CLIENT_PERMITTED_METRIC.sample(is_permitted, arn)
                for arn, is_permitted in self._credentials.check_kmip_permissions(self._clock.now()).items()
            ),
            *list_metrics_for_issuer_keys(self._key_refresher, self._credentials),
        )
        failure = self._find_failure()
        return MonitoringReport("", samples) if failure is None else build_report(failure.text, [failure.code], samples)


def _create_peer_clients(
    config_path: Path, identity: session_keeper.OperatorIdentity, domain: DomainDirectory
) -> joining.ConnectionsToOtherHosts:
    """Return clients for other hosts' authentication services, whose addresses are reread from ``config_path``."""

    def read_addresses() -> list[str]:
        return other_hosts.load_config_with_peer_addresses(config_path, schema.AuthenticationConfiguration).others

    def create_client(address: str) -> IdentityStoreClient:
        return IdentityStoreClient(unix.UnixNetwork(), address, identity, lambda: domain.state, SystemRandomness())

    return joining.ConnectionsToOtherHosts(read_addresses, create_client)


def _create_domain_change_recorder(trail: IdentityAuditTrail) -> ChangeRecorder:
    """Return an audit recorder for changes that the service makes to the identity store on its own.

    No client requests these changes. They follow from a new domain state, as when the store's keys are rotated.
    """
    request_id = RequestIdGenerator(SystemRandomness()).generate()
    return ChangeRecorder(
        trail,
        build_event_for_local_action(request_id, service_names.AUTHENTICATION_SERVICE, "follow-domain", trail.operator),
    )
