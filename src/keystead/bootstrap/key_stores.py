"""Entry point of the key store service, which connects to HSMs and external key proxies for custom key stores."""

import asyncio
import socket
import ssl
from collections.abc import Coroutine, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from keystead.bootstrap.configured import operator_identity, tcp_address
from keystead.bootstrap.runtime.trust_anchors import pinned_domain
from keystead.bootstrap.serving import Log, run, until_stopped
from keystead.bootstrap.watched import watched
from keystead.core import metrics, ports, text
from keystead.core.key_stores.store import CLUSTER, EXTERNAL
from keystead.core.operations.quotas import KEY_STORE
from keystead.core.protocols.monitoring import Report
from keystead.errors import OperatorError, PeerUnavailable, Refusal, RepositoryError
from keystead.host import request_quotas, role_configuration, system
from keystead.host.configuration import load
from keystead.host.optional_packages import installation
from keystead.host.role_configuration import Backing
from keystead.persistence import domain_directory, engine, shared_register
from keystead.persistence.lease import Lease
from keystead.persistence.sealed_file import SealedFile
from keystead.primitives.process import harden_process
from keystead.primitives.randomness import SystemRandomness
from keystead.primitives.secret import Secret
from keystead.services.key_stores import sharing
from keystead.services.key_stores.administration import Administration
from keystead.services.key_stores.ports import KeyStoreBacking
from keystead.services.key_stores.proxy import Proxies
from keystead.services.key_stores.reconciliation import Reconciliation
from keystead.services.key_stores.register import Register
from keystead.services.key_stores.server import RequestHandler
from keystead.transport.exchange import RequestConnection
from keystead.transport.key_store_keys_client import KeyStoreKeysClient
from keystead.transport.unix import UnixNetwork

_SEE = "see docs/how-to/custom-key-stores.md"


def serve(config: Path) -> int:
    """Run the key store service until a signal stops it; raises OperatorError."""
    harden_process(strict=False)
    configuration = load(config, role_configuration.KeyStoresConfiguration)
    domain = pinned_domain(configuration.domain_directory, configuration.domain)
    run(_serve(configuration, domain))
    return 0


async def _serve(
    configuration: role_configuration.KeyStoresConfiguration, domain: domain_directory.DomainDirectory
) -> None:
    measured: list[metrics.ReadSamples] = []

    async def monitoring_report() -> Report:
        return Report("", tuple([sample for samples in measured for sample in samples()]))

    group = configuration.group_may_connect
    async with watched(
        monitoring_report,
        system.HostClock(),
        configuration.monitoring,
        configuration.metrics_port,
        group_may_connect=group,
    ):
        await _work_in_turn(configuration, domain, measured)


async def _work_in_turn(
    configuration: role_configuration.KeyStoresConfiguration,
    domain: domain_directory.DomainDirectory,
    measured: list[metrics.ReadSamples],
) -> None:
    """Wait until no other host's service holds the lease on the shared registry, then serve key stores.

    Adds the metrics of the active service to ``sample_sources``.
    """
    stopped = asyncio.create_task(until_stopped())
    disk = system.HostDisk(Path(configuration.directory))
    disk.hold()
    randomness = SystemRandomness()
    ask = _keys(configuration, domain)
    if not configuration.register:
        await _work(configuration, domain, sharing.open_register(disk, randomness), ask, stopped, measured)
        return
    holder = configuration.name or socket.gethostname()
    lease = Lease(engine.open_database(configuration.register), shared_register.KEY_STORES, holder, is_contended=True)
    try:
        acquiring = asyncio.create_task(_acquire(lease, sharing.open_register(disk, randomness).file, ask))
        await asyncio.wait((acquiring, stopped), return_when=asyncio.FIRST_COMPLETED)
        acquiring.cancel()
        if not stopped.done():
            acquiring.result()
            register = await sharing.open_shared_register(disk, lease, ask, randomness)
            ending = asyncio.create_task(_either(stopped, lease.until_lost()))
            await _work(configuration, domain, register, ask, ending, measured)
    finally:
        await lease.close()


def _keys(
    configuration: role_configuration.KeyStoresConfiguration, domain: domain_directory.DomainDirectory
) -> sharing.AskForKeys:
    """Return a function that fetches the registry's encryption keys from the authentication service."""
    key = operator_identity(configuration.signing_key).key
    client = KeyStoreKeysClient(
        UnixNetwork(), configuration.authentication, key, lambda: domain.state, SystemRandomness()
    )

    async def fetch() -> Sequence[Secret]:
        keys = await client.ask() if configuration.authentication else ()
        return [Secret.from_buffer(bytearray(entry.secret)) for entry in keys]

    return fetch


async def _acquire(lease: Lease, file: SealedFile, ask: sharing.AskForKeys) -> None:
    log = Log("keystores", system.HostClock())
    await sharing.until_opened(file, lease, ask, log.reporter("key_stores_not_opened", "warning"))
    await lease.acquire()


async def _either(stopped: asyncio.Task[None], lost: Coroutine[Any, Any, None]) -> None:
    """Wait until the process is stopped or another host's service has taken over."""
    losing = asyncio.create_task(lost)
    await asyncio.wait((stopped, losing), return_when=asyncio.FIRST_COMPLETED)
    losing.cancel()


async def _work(
    configuration: role_configuration.KeyStoresConfiguration,
    domain: domain_directory.DomainDirectory,
    register: Register,
    ask: sharing.AskForKeys,
    ending: asyncio.Task[None],
    measured: list[metrics.ReadSamples],
) -> None:
    """Serve key stores until the ``shutdown`` task finishes. ``fetch_keys`` returns the registry's keys."""
    clock = system.HostClock()
    backings, anchors = read_backing(Path(configuration.backing), clock)
    administration = Administration(register, backings, anchors, clock)
    key = operator_identity(configuration.signing_key).key
    log = Log("keystores", clock)

    def log_failure(error: Exception) -> None:
        if not isinstance(error, Refusal):  # a Refusal means that the front end sent a bad request
            log.rarely("error", "key_store_request_failed", kind=type(error).__name__)

    def log_unfinished_destruction(key: str, reason: str) -> None:
        log.rarely("error", "end_of_key_unfinished", key=key, reason=reason)

    reconciliation = Reconciliation(register, backings, clock, log_unfinished_destruction)
    rate = request_quotas.shared_rate(configuration.request_quotas, KEY_STORE)
    handler = RequestHandler(register, administration, reconciliation, backings, lambda: domain.state, clock, key, rate)
    measured.append(handler.samples)

    network = UnixNetwork(group_may_connect=configuration.group_may_connect)
    async with asyncio.TaskGroup() as tasks:
        following = tasks.create_task(domain_directory.follow(domain, log.reporter("domain_directory_not_followed")))
        destroying = tasks.create_task(reconciliation.run())
        with suppress(PeerUnavailable, Refusal, RepositoryError, OSError):  # reported below if they persist
            await sharing.use_newest_key(register, ask)
        following_keys = tasks.create_task(
            sharing.follow_keys(register, ask, log.reporter("key_store_keys_not_followed", "warning"))
        )
        administration.begin()
        listener = await network.listen(configuration.listen, lambda: RequestConnection(handler.answer, log_failure))
        await ending
        await listener.close()
        administration.close()
        following.cancel()
        destroying.cancel()
        following_keys.cancel()


def read_backing(file: Path, clock: ports.Clock) -> tuple[dict[str, KeyStoreBacking], dict[str, str]]:
    """Return the key store backends by store type, and each cluster's trust anchor; raises OperatorError."""
    folder = file.parent  # the base of relative paths in the file
    backing = load(file, Backing)
    backings: dict[str, KeyStoreBacking] = {EXTERNAL: _proxies(backing, folder, clock)}
    if backing.clusters:
        backings[CLUSTER] = _clusters(backing.clusters)
    return backings, {name: _text(folder / cluster.trust_anchor) for name, cluster in backing.clusters.items()}


def _clusters(clusters: Mapping[str, role_configuration.ClusterOfHsms]) -> KeyStoreBacking:
    """Return the PKCS #11 backend, whose library is an optional dependency."""
    try:
        from keystead.services.key_stores.hsm import Cluster, Clusters  # noqa: PLC0415
    except ImportError:
        raise OperatorError(
            "clusters of HSMs need python-pkcs11", f"run {installation('hsm', 'python-pkcs11')}; {_SEE}"
        ) from None
    return Clusters(
        {
            name: Cluster(cluster.library, cluster.token, cluster.user, cluster.makes_vectors)
            for name, cluster in clusters.items()
        }
    )


def _proxies(backing: Backing, folder: Path, clock: ports.Clock) -> Proxies:
    authorities = _text(folder / backing.proxy_authorities) if backing.proxy_authorities else None
    try:
        tls = ssl.create_default_context(cadata=authorities)
    except (ssl.SSLError, ValueError):
        raise OperatorError(
            f"there are no certificates in {backing.proxy_authorities}", f"specify a PEM file; {_SEE}"
        ) from None
    tls.minimum_version = ssl.TLSVersion.TLSv1_2
    addresses = {host: tcp_address(address) for host, address in backing.proxies.items()}
    return Proxies(addresses, tls, backing.proxy_timeout, clock)


def _text(file: Path) -> str:
    try:
        return text.to_utf8(file.read_bytes()).decode("ascii")
    except (OSError, ValueError):
        raise OperatorError(f"cannot read the certificates in {file}", f"specify a PEM file; {_SEE}") from None
