"""Finds the keys that were shredded or deleted. The working directory must be the data directory."""

from collections.abc import AsyncIterator, Collection, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from keystead import errors
from keystead.admin.domain.peers import LocalServicesClient
from keystead.core.domain.state import DomainState
from keystead.core.keys.metadata import DAY_MS
from keystead.core.keys.record import KeyRecord
from keystead.core.keys.undeletion import UNDELETION_WINDOW_DAYS
from keystead.core.protocols.module_session import messages
from keystead.core.tokens.envelope import read_domain_key_id
from keystead.identifiers import DomainKeyId, KeyId
from keystead.output.formatting import format_time
from keystead.persistence.database import Database
from keystead.persistence.keys import ended_keys
from keystead.persistence.keys.key_reader import SqlKeyReader
from keystead.primitives.randomness import SystemRandomness
from keystead.transport.modules.module_client import ModuleClient, keep_connected
from keystead.transport.unix import UnixNetwork, parse_socket_path

_MODULE_FAILURES: Final = (
    errors.NoDomain,
    errors.NotAMember,
    errors.NotReady,
    errors.DeviceUnavailable,
    errors.PeerUnavailable,
)


class Erasure(msgspec.Struct, frozen=True):
    """A key that a module has confirmed as shredded or deleted."""

    key: KeyId
    names: Sequence[str]
    """Its former names, if the journal still has them."""
    domain_keys: frozenset[DomainKeyId]
    """Those of its key tokens. Empty if its material was removed earlier; then only a receipt shows its progress."""
    reversible_until: str
    """When a quorum can no longer undelete it; empty if that is already so."""

    def is_recoverable(self, state: DomainState) -> bool:
        """Whether the domain can still decrypt one of its key tokens."""
        return any(state.find_domain_key(domain_key) for domain_key in self.domain_keys)

    def describe(self) -> str:
        """Name the key for people."""
        name = f"{', '.join(self.names)} ({self.key})" if self.names else self.key
        return f"{name}, which can be undeleted until {self.reversible_until}" if self.reversible_until else name


class Survey(msgspec.Struct, frozen=True):
    """The erasures of one region."""

    erasures: Sequence[Erasure] = ()
    unidentified: int = 0
    """The number of further tombstones, which were not found within the limit or do not open."""


async def find_erasures(database: Database, skipped: Collection[KeyId] = (), limit: int | None = None) -> Survey:
    """Ask a module about at most ``limit`` keys. ``skipped`` are known tombstones, which the result omits.

    Raises NeedsHigherLevel, PeerUnavailable and RepositoryError.
    """
    count = await ended_keys.count_ended_keys(database) - len(skipped)
    if count <= 0:
        return Survey()
    for address in LocalServicesClient(Path()).list_module_addresses():
        if parse_socket_path(address).exists():  # a call would wait for the socket of a stopped module
            with suppress(*_MODULE_FAILURES):
                module = ModuleClient(UnixNetwork(), address, SystemRandomness())
                async with keep_connected(module):
                    erasures = await _inspect_candidates(database, module, skipped, count, limit)
                return Survey(erasures, count - len(erasures))
    raise errors.PeerUnavailable("no security module responds")


async def _inspect_candidates(
    database: Database, module: ModuleClient, skipped: Collection[KeyId], count: int, limit: int | None
) -> list[Erasure]:
    names = await ended_keys.read_former_names(database, limit)
    erasures: list[Erasure] = []
    seen: set[KeyId] = set()
    async for key_id in _iter_candidates(database, names):
        if len(erasures) == count or len(seen) == limit:
            break
        if key_id in seen or key_id in skipped:
            continue
        seen.add(key_id)
        with suppress(errors.RecordError, errors.KeyRolledBack):  # a tombstone among these counts as unidentified
            record = await SqlKeyReader(database).get_record(key_id)
            if record and (erasure := await _inspect_key(module, key_id, record, names.get(key_id, []))):
                erasures.append(erasure)
    return erasures


async def _iter_candidates(database: Database, likely: Iterable[KeyId]) -> AsyncIterator[KeyId]:
    for key_id in likely:
        yield key_id
    async for key_id in ended_keys.iter_nameless_keys(database):
        yield key_id


async def _inspect_key(module: ModuleClient, key_id: KeyId, record: KeyRecord, names: list[str]) -> Erasure | None:
    try:
        response = await module.send_admin_request(messages.InspectDeletion(KeyRecord(record.head, record.tokens, {})))
    except errors.DeletionIsFinal:
        until = ""
    else:
        deletion = messages.expect_response(messages.DeletionResponse, response)
        if not deletion.is_deleted:
            return None
        until = format_time(deletion.date + UNDELETION_WINDOW_DAYS * DAY_MS)
    response = await module.send_admin_request(messages.ReadSchedules((record.head,)))
    if any(messages.expect_response(messages.SchedulesResponse, response).schedules):
        return None  # a held key looks deleted, but has no tombstone
    return Erasure(key_id, names, frozenset(map(read_domain_key_id, record.tokens.values())), until)
