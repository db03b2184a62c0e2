"""The recipe of the authentication service."""

import asyncio
import sys
from collections.abc import Mapping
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
"""How long the thread that signs proofs waits for the interpreter lock while a worker has it; by default 5 ms."""


def serve(config: Path) -> int:
    """Run the authentication service until a signal stops it; raises OperatorError."""
    hide_memory()  # also from those who read it after a mistake in the configuration
    configuration = other_hosts.load_role(config, role_configuration.AuthenticationConfiguration)
    count = cores.authentication_services(cores.chosen(configuration.cores))
    number = several.processes(count, "authentication", configuration.listen, configuration.monitoring)
    harden_process(strict=False)
    sys.setswitchinterval(_THREAD_SWITCH_SECONDS)
    if number > 1:  # the first one alone obtains, changes and shares the register, which all of them read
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
    """Serve as the process with this number."""
    clock, randomness = system.HostClock(), SystemRandomness()
    network = unix.UnixNetwork(group_may_connect=configuration.group_may_connect)
    log = Log("authentication", clock)
    sessions = {
        Region(region.region): connected_modules.DomainSession(
            network,
            (*region.modules, *region.remote_modules),
            identity,
            domains[Region(region.region)],
            clock,
            randomness,
        )
        for region in configuration.regions
    }
    first = domains[Region(configuration.regions[0].region)]
    file_cache = StoreFileCache(Path(configuration.directory))
    disk = IdentityStoreDisk(file_cache)
    if configuration.register:
        with closing(_other_services(config, identity, first)) as others:
            await joining.obtain_register(disk, others, first, partial(log.rarely, "warning"))
    cache = SnapshotCache()
    credentials = SealedCredentials(disk, randomness, cache, file_cache.read_stamp)
    authenticator = Authenticator(credentials, frozenset(domains), randomness)
    last_uses = authenticator.last_uses
    vouching = SessionVouching(sessions)
    storage = StorageAuthorizer(
        credentials,
        authenticator.signing_keys,
        lambda: credentials.keys.bucket_keys,
        [region.region for region in configuration.regions],
        randomness,
        configuration.longest_presigned_url,
        last_uses,
    )

    def change(witness: Witness) -> AbstractContextManager[SealedCredentials]:
        own = IdentityStoreDisk(file_cache)
        return changing(own, SystemRandomness(), configuration.register, witness, cache)

    identity_requests = IdentityRequests(
        credentials,
        authenticator.signing_keys,
        frozenset(domains),
        change,
        trail,
        randomness,
        partial(identity_usage.log_failed_request, log),
        limiter=identity_usage.build_limiter(configuration, clock),
        last_uses=last_uses,
    )
    stored_uses = identity_usage.build_last_use_store(configuration, last_uses, credentials, log)
    key_stores = [configured.trusted_key(Path(file), "key_stores").ed25519 for file in configuration.key_stores]
    handover = RegisterHandover(credentials, lambda: first.state, identity.operator, identity.key, key_stores)

    def accept() -> FrontEndConnection:
        return FrontEndConnection(
            authenticator, storage, vouching, lambda: first.state, handover, clock, randomness, identity_requests
        )

    directory, documents = Path(configuration.directory), Path(configuration.regions[0].domain_directory)
    archived = archived_trail(directory, identity.key, documents)
    sharing = RegisterSharing(credentials, disk, log.reporter("register_not_shared"), _witness(trail).record_merge)

    async def monitoring_report() -> Report:
        without = [region for region, session in sessions.items() if session.current_session is None]
        problem = f"no module of {', '.join(without)} has granted a session" if without else ""
        trail_usage = archived.usage()
        samples = [
            metrics.TRAIL_SIZE.sample(trail_usage.size),
            metrics.TRAIL_FREE.sample(trail_usage.free),
            metrics.REGISTER_KEYS.sample(credentials.has_own_keys),
            metrics.REGISTER_WENT_BACK.sample(sharing.went_back),
            metrics.REGISTER_LACKS_KEY.sample(sharing.lacks_key),
            *(metrics.MODULES.sample(session.live, region) for region, session in sessions.items()),
            *(
                metrics.VERDICTS.sample(count, verdict)
                for verdict, count in (authenticator.verdicts + storage.verdicts + identity_requests.verdicts).items()
            ),
        ]
        return Report(problem, tuple(samples))

    async with asyncio.TaskGroup() as tasks:
        running = [
            *(tasks.create_task(session.run()) for session in sessions.values()),
            *(
                tasks.create_task(follow(domain, log.reporter("domain_directory_not_followed")))
                for domain in domains.values()
            ),
            tasks.create_task(run_on_own_thread(partial(stored_uses.run, configuration.register))),
            tasks.create_task(
                configured.follow_register(
                    partial(asyncio.to_thread, credentials.refresh), log.reporter("register_not_followed")
                )
            ),
            tasks.create_task(
                follow_issuers(
                    network,
                    configuration.fetcher,
                    credentials,
                    change,
                    trail,
                    identity_requests,
                    log.reporter("issuer_keys_not_fetched"),
                )
            ),
            tasks.create_task(
                configured.follow_modules(
                    config,
                    role_configuration.AuthenticationConfiguration,
                    configured.use_in_each_region(sessions),
                    log.reporter("configuration_not_followed"),
                )
            ),
        ]
        if number == 1:
            following = follow_other_services(
                credentials,
                trail.operator,
                lambda: first.state,
                storage.renewal.told,
                clock,
                lambda: change(_witness(trail)),
                partial(log.info, "register_keys_replaced"),
                log.reporter("register_keys_not_replaced"),
            )
            running.append(tasks.create_task(following))
            if configuration.register:
                share = partial(sharing.run, configuration.register, _other_services(config, identity, first))
                running.append(tasks.create_task(run_on_own_thread(share)))
        listener = await network.listen(unix.numbered(configuration.listen, number), accept)
        async with (
            offered(
                archived,
                configuration if number == 1 else replace(configuration, audit_listen=None),
                network,
                clock,
                lambda refusal: log.rarely(
                    "warning", "archiver_refused", kind=type(refusal).__name__, reason=str(refusal)
                ),
                lambda part: log.info("archived_part_removed", part=part),
            ),
            watched(
                monitoring_report,
                clock,
                configuration.monitoring,
                group_may_connect=configuration.group_may_connect,
                number=number,
            ),
        ):
            await until_stopped()
        await listener.close()
        for task in running:
            task.cancel()
    await stored_uses.synchronize_file()


def _other_services(
    config: Path, identity: session_keeper.OperatorIdentity, domain: DomainDirectory
) -> joining.RegisterClients:
    """Return the clients of the authentication services on other hosts, which the configuration may change."""

    def addresses() -> list[str]:
        return other_hosts.load_role(config, role_configuration.AuthenticationConfiguration).others

    def client(address: str) -> RegisterClient:
        return RegisterClient(unix.UnixNetwork(), address, identity, lambda: domain.state, SystemRandomness())

    return joining.RegisterClients(addresses, client)


def _witness(trail: IdentityTrail) -> Witness:
    """Return who writes down that the service itself follows the domain."""
    request_id = RequestIds(SystemRandomness()).make()
    return Witness(trail, act_of_host(request_id, roles.AUTHENTICATION, "follow-domain", trail.operator))
