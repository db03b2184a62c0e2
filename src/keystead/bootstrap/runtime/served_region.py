"""Builds the components that execute key requests for one region. The front end and the storage service use them."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from keystead.bootstrap.runtime.process import ServiceLog
from keystead.core.keys.record import KeyTransaction
from keystead.core.keys.repository import KeyWriter
from keystead.core.operations.quotas import MAX_KEYS_PER_ACCOUNT
from keystead.core.ports import Clock, Network, Randomness
from keystead.errors import OperatorError, RepositoryUnavailable
from keystead.host.config import schema
from keystead.host.system import HostClock
from keystead.identifiers import Region
from keystead.key_requests.admission import AdmissionController
from keystead.key_requests.execution import KeyStoreRelay, RequestExecutor
from keystead.key_requests.last_uses import UnstoredUses
from keystead.key_requests.location import KeyRecordLoader
from keystead.key_requests.records_cache import CACHE_TTL_SECONDS, RecordsCache
from keystead.persistence.database import Queries
from keystead.persistence.domain import domain_directory
from keystead.persistence.engines import measured
from keystead.persistence.engines.engine import (
    allow_standbys_in_emergency_mode,
    format_display_name,
    open_database,
    open_standbys,
    require_migrated_database,
    wait_for_database_address,
)
from keystead.persistence.keys import key_reader, key_writer
from keystead.transport.clients import key_store_client
from keystead.transport.modules import module_pool, session_keeper
from keystead.transport.shared_memory.cache_invalidation import CacheVersionTable
from keystead.transport.shared_memory.request_activity import RequestActivity

if TYPE_CHECKING:
    from keystead.persistence.engines.standbys import PostgresqlStandbys


class WorkerProcessSettings(msgspec.Struct, frozen=True):
    """Which module this worker process prefers, and how it invalidates the caches of the host's other workers."""

    own_module: int | None = None
    """Index of the module that this process prefers; see ``ModulePool``."""
    stamps: CacheVersionTable | None = None
    """Cache invalidation stamps for ``RecordsCache``; None if no other process on the host serves the region."""
    activity: RequestActivity | None = None
    """Shared by the ``ModulePool`` of each worker; None if there is only one."""


SINGLE_WORKER_SETTINGS: Final = WorkerProcessSettings()


class ServedRegion(msgspec.Struct, frozen=True):
    """The components that serve one region."""

    region: Region
    domain: domain_directory.DomainDirectory
    documents: Path
    """The directory from which ``domain`` is read."""
    pool: module_pool.ModulePool
    modules: KeyStoreRelay
    database: measured.MeasuredDatabase
    reader: key_reader.SqlKeyReader
    request_queries: Queries
    """Reads for clients' requests: from the primary, or in emergency mode from a standby."""
    writer: key_writer.SqlKeyWriter
    cache: RecordsCache
    key_stores: key_store_client.KeyStoreClient | None
    """None if there is no key store service."""
    standbys: PostgresqlStandbys | None
    """None if the database has no standby servers that may be read."""
    unstored_uses: UnstoredUses = msgspec.field(default_factory=UnstoredUses)

    async def watch_standbys(self, log: ServiceLog) -> None:
        """Monitor the database's standby servers, if it has any, until cancelled."""

        def report(is_in_use: bool) -> None:  # noqa: FBT001 - a callback
            if is_in_use:
                log.warning("standby_in_use", region=self.region)
            else:
                log.info("standby_out_of_use", region=self.region)

        await (asyncio.Event().wait() if self.standbys is None else self.standbys.run(report))

    def build_request_executor(
        self,
        admission: AdmissionController,
        randomness: Randomness,
        log: ServiceLog,
        replicate: Callable[[KeyTransaction], Awaitable[None]] | None = None,
        writer: KeyWriter | None = None,
    ) -> RequestExecutor:
        """Return the pipeline stage that executes requests.

        ``replicate`` sends changes of multi-Region keys to other regions. ``writer`` replaces this process's own
        database writer.
        """
        self.unstored_uses.log = log.create_throttled_logger("key_use_not_stored", "warning")
        records = KeyRecordLoader(key_reader.SqlKeyReader(self.request_queries), self.cache)
        return RequestExecutor(
            records,
            self.cache,
            self.modules,
            writer or self.writer,
            admission,
            randomness,
            replicate,
            self.unstored_uses,
        )


def build_components_for_region(
    configuration: schema.ServedRegionConfiguration,
    domains: Mapping[Region, domain_directory.DomainDirectory],
    identity: session_keeper.OperatorIdentity,
    network: Network,
    clock: Clock,
    randomness: Randomness,
    max_keys: int = MAX_KEYS_PER_ACCOUNT,
    sharing: WorkerProcessSettings = SINGLE_WORKER_SETTINGS,
) -> ServedRegion:
    """Construct the components that serve a region.

    The caller must run ``pool.run`` and ``watch_standbys``, and close the database.
    """
    region = Region(configuration.region)
    pool = module_pool.ModulePool(
        network,
        configuration.modules,
        identity,
        domains[region],
        clock,
        randomness,
        configuration.remote_modules,
        sharing.own_module,
        sharing.activity,
    )
    raw_database = open_database(configuration.repository)
    database = measured.MeasuredDatabase(raw_database, region)
    # A record from a standby stays in the cache after it was read, which counts towards the limit.
    max_standby_seconds = configuration.standby_seconds - CACHE_TTL_SECONDS
    standbys = open_standbys(configuration.repository, raw_database, database, clock, max_standby_seconds)
    request_queries = database if standbys is None else standbys.emergency_queries
    request_reader = key_reader.SqlKeyReader(request_queries)
    key_stores = key_store_client.KeyStoreClient(network, configuration.key_stores, configuration.remote_key_stores)
    has_key_stores = bool(configuration.key_stores or configuration.remote_key_stores)
    return ServedRegion(
        region=region,
        domain=domains[region],
        documents=Path(configuration.domain_directory),
        pool=pool,
        modules=KeyStoreRelay(pool, key_stores),
        database=database,
        reader=key_reader.SqlKeyReader(database),
        request_queries=request_queries,
        writer=key_writer.SqlKeyWriter(database, max_keys),
        cache=RecordsCache(request_reader, clock, sharing.stamps or CacheVersionTable(randomness), standbys),
        key_stores=key_stores if has_key_stores else None,
        standbys=standbys,
    )


async def require_readable_key_repository(repository: str) -> None:
    """Raise OperatorError unless the key repository's database can be read and has a supported schema."""
    await wait_for_database_address(repository)
    try:
        await require_migrated_database(allow_standbys_in_emergency_mode(repository, HostClock()))
    except RepositoryUnavailable as error:
        raise OperatorError(
            f"cannot read the key repository {format_display_name(repository)}: {error}",
            "check that the database is reachable, and that the coordinator, which creates the tables, is running",
            is_transient=True,  # the coordinator creates it when it starts
        ) from None
