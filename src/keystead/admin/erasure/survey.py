"""Finds the keys that were shredded or deleted. The working directory must be the data directory."""

import asyncio
import time
from collections.abc import AsyncIterator, Collection, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from keystead import errors
from keystead.admin.domain.peers import LocalServicesClient
from keystead.admin.domain.shred_receipts import read_kept_receipt
from keystead.admin.repository import endings
from keystead.core.domain.state import DomainState, DroppedDomainKey
from keystead.core.keys.receipt import judge_key_record
from keystead.core.keys.record import KeyRecord
from keystead.core.protocols.module_session import messages
from keystead.core.tokens.envelope import read_domain_key_id
from keystead.host.advice import format_command
from keystead.host.system import HostClock
from keystead.identifiers import DomainKeyId, KeyId, is_key_id
from keystead.output.formatting import format_time
from keystead.persistence.database import Database
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.persistence.keys import ended_keys, held_keys
from keystead.persistence.keys.key_reader import SqlKeyReader
from keystead.primitives import presence
from keystead.primitives.digest import sha256
from keystead.primitives.randomness import SystemRandomness
from keystead.transport.modules.module_client import ModuleClient, keep_connected
from keystead.transport.unix import UnixNetwork, parse_socket_path

_SHORT_SEARCH_JOURNAL_ENTRIES: Final = 500
_SHORT_SEARCH_SECONDS: Final = 2
_SHORT_SEARCH_TIMEOUT_SECONDS: Final = 5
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
    """Those that a quorum needs to undelete it, or whose drop destroys its last copies."""
    awaited: frozenset[DomainKeyId]
    """All domain keys that still have to be dropped for it."""
    is_complete: bool
    reversible_until: str
    """When a quorum can no longer undelete it; empty if that is already so."""
    tokens: frozenset[bytes] = frozenset()
    """The digests of its key tokens, which differ for each replica that a region has had."""

    def needs_drop(self, state: DomainState) -> bool:
        """Whether the domain still has one of the awaited keys."""
        return any(entry.id in self.awaited for entry in state.domain_keys)

    def find_proof(self, domain: DomainDirectory) -> bytes | None:
        """Return this host's copy of a receipt, if that proves the erasure complete."""
        return None if self.needs_drop(domain.state) else read_kept_receipt(self.key, self.tokens, domain)

    def describe(self) -> str:
        """Name the key for people."""
        name = f"{', '.join(self.names)} ({self.key})" if self.names else self.key
        return f"{name}, which can be undeleted until {self.reversible_until}" if self.reversible_until else name


class Survey(msgspec.Struct, frozen=True):
    """The erasures of one region."""

    erasures: Sequence[Erasure] = ()
    unidentified: int = 0
    """The number of further tombstones, which were not found within the limit or do not open."""
    probably_complete: int = 0
    """How many of those have their material only under destroyed domain keys."""


def find_settled_domain_keys(state: DomainState) -> set[bytes]:
    """Return the dropped domain keys whose erasures are complete without a doubt, except those of multi-Region keys.

    A key is marked before the domain key of its tokens is dropped, so it waits for none that was added after that drop.
    """
    readable = set(state.all_domain_keys).difference(_list_destroyed_domain_keys(state))
    oldest_readable = min((key.added_version for key in readable), default=0)
    return {key.id for key in state.dropped if key.dropped_version < oldest_readable}


def _list_destroyed_domain_keys(state: DomainState) -> list[DroppedDomainKey]:
    oldest_holder = min((holder.since for holder in state.holders if holder.may_still_exist), default=0)
    return [key for key in state.dropped if key.dropped_version <= oldest_holder]


async def find_pending_erasures(database: Database, domain: DomainDirectory) -> Survey:
    """Return the erasures that are not final, as far as a short search finds them; raises RepositoryError."""
    state = domain.state
    active = {key.id for key in state.domain_keys} - state.retired_key_ids
    tokens = await ended_keys.list_tokens_left_behind(database, active)
    settled = find_settled_domain_keys(state)
    # A replica also waits for the region of its primary key.
    complete = {key for domain_key, key in tokens if domain_key in settled and not key.startswith("mrk-")}
    destroyed = {key.id for key in _list_destroyed_domain_keys(state)}
    doubtful = {key for domain_key, key in tokens if domain_key not in destroyed}
    probably_complete = {key for _, key in tokens} - doubtful - complete
    try:
        async with asyncio.timeout(_SHORT_SEARCH_TIMEOUT_SECONDS):
            survey = await find_erasures(database, complete, [*doubtful, *probably_complete], is_short=True)
    except errors.Refusal, errors.PeerUnavailable, TimeoutError:
        survey = Survey(unidentified=await ended_keys.count_ended_keys(database) - len(complete))
    pending = [erasure for erasure in survey.erasures if not (erasure.is_complete or erasure.find_proof(domain))]
    probably_complete -= {erasure.key for erasure in survey.erasures}
    return Survey(pending, survey.unidentified, min(len(probably_complete), survey.unidentified))


async def find_erasures(
    database: Database, skipped: Collection[KeyId] = (), likely: Sequence[KeyId] = (), *, is_short: bool = False
) -> Survey:
    """Ask a module about keys, beginning with ``likely``. ``skipped`` are known tombstones, which the result omits.

    Raises PeerUnavailable and RepositoryError.
    """
    count = await ended_keys.count_ended_keys(database) - len(skipped)
    if count <= 0:
        return Survey()
    for address in LocalServicesClient(Path()).list_module_addresses():
        if presence.exists(parse_socket_path(address)):  # a call would wait for the socket of a stopped module
            with suppress(*_MODULE_FAILURES):
                module = ModuleClient(UnixNetwork(), address, SystemRandomness())
                async with keep_connected(module):
                    erasures = await _inspect_candidates(database, module, skipped, likely, count, is_short=is_short)
                return Survey(erasures, count - len(erasures))
    raise errors.PeerUnavailable("no security module responds")


async def _inspect_candidates(
    database: Database,
    module: ModuleClient,
    skipped: Collection[KeyId],
    likely: Sequence[KeyId],
    count: int,
    *,
    is_short: bool,
) -> list[Erasure]:
    names = await ended_keys.read_former_names(database, _SHORT_SEARCH_JOURNAL_ENTRIES if is_short else None)
    deadline = time.monotonic() + _SHORT_SEARCH_SECONDS
    erasures: list[Erasure] = []
    seen: set[KeyId] = set()
    async for key_id in _iter_candidates(database, [*names, *likely]):
        if len(erasures) == count or (is_short and time.monotonic() > deadline):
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
    response = await module.send_admin_request(messages.InspectErasure(KeyRecord(record.head, record.tokens, {})))
    verdict = messages.expect_response(messages.ErasureResponse, response)
    if not verdict.is_marked:
        return None
    awaited = frozenset(map(DomainKeyId, verdict.awaited_domain_keys))
    with_tokens = awaited.intersection(map(read_domain_key_id, record.tokens.values()))
    until = format_time(verdict.reversible_until) if verdict.reversible_until else ""
    tokens = frozenset(map(sha256, record.tokens.values()))
    return Erasure(key_id, names, with_tokens or awaited, awaited, verdict.is_complete, until, tokens)


async def describe_returned_keys(with_receipts: Iterable[str], state: DomainState, database: Database) -> list[str]:
    """Return a step for each of these keys that has material, although a receipt says that it is destroyed."""
    steps = []
    for key in sorted(filter(is_key_id, with_receipts)):
        with suppress(errors.RecordError, errors.KeyRolledBack):  # modules refuse such a key
            record = await SqlKeyReader(database).get_record(KeyId(key))
            if record and judge_key_record(record, state) == "has_material":
                steps.append(
                    f"{key} has a receipt, but has key material again, as after a restore; "
                    "move the receipt away, and have the key's owner shred it again unless it is meant to be back"
                )
    return steps


async def describe_held_keys(database: Database) -> list[str]:
    """Return a step for each key that is due, but that no drop destroys because it is not marked."""
    found = await endings.query_endings(database, wait_for_first_sweep=True)
    record = await held_keys.read_clock_record(database)
    now = HostClock().now()
    if record is None or not found.checked or record.held.gaps != record.history.observe(now).gaps:
        return ["wait until the coordinator has examined all keys, because some may be due"]
    overdue = endings.select_overdue(found, now)
    lines = endings.describe_endings(overdue, now)
    # The endings omit expired material, and name only the first keys that are pending deletion.
    others = record.held.named.keys() - {ending.key for ending in overdue.named}
    reason = (
        "until the clock is confirmed" if record.held.gaps else "until the host is compared with its continuous backup"
    )
    lines += [f"{key} or its imported material is due, but is not destroyed {reason}" for key in sorted(others)]
    advice = f"have its owner shred it, or see what it waits for and how to revive it: {format_command('status')}"
    return [f"{line}; {advice}" for line in lines]
