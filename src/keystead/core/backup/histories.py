"""Compares the states that the hosts of one domain have reached (``spec/encrypted-backups.md``, section 5)."""

from collections.abc import Collection, Mapping, Sequence
from itertools import chain
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.core.backup.inventory import Omissions, RestoredKeys
from keystead.core.domain import lineage
from keystead.core.domain.state import DomainState
from keystead.core.identities import history
from keystead.core.identities.store import IdentityStore
from keystead.core.protocols.key_store_requests import BackingKeyMapping


class HostSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The settings that decide about access to keys, apart from the keys' own records."""

    domain_digests: Sequence[bytes] = ()
    """One for each stored version of the domain, oldest first."""
    domain_state: DomainState | None = None
    users: Mapping[str, tuple[str, bytes]] = {}
    """The name and digest of each user, role, managed policy and issuer, by its ID in the history."""
    identity_store: IdentityStore | None = None
    key_stores_digest: bytes = b""
    key_stores_generation: int = 0
    """Stays 0 until hosts share the key stores."""
    backing_keys: frozenset[BackingKeyMapping] = frozenset()
    unread: Sequence[str] = ()
    """The parts that exist, but do not open."""


DOMAIN_CHANGE: Final = "a change of the domain"
UNREAD_SETTINGS: Final = HostSettings(unread=("users, custom key stores or the domain",))


class HostHistory(msgspec.Struct, frozen=True):
    """The state that a restore from one host's backups arrives at."""

    stream_id: str
    keys: RestoredKeys
    settings: HostSettings
    ended_predecessors: Collection[str] = ()
    """The streams whose place the host has taken, and that have not gone on since."""
    has_outlived_restore: bool = False
    """Whether the host went on after another one was restored or copied from it."""


def _has_domain_changes(result: HostSettings, other: HostSettings) -> bool:
    """Whether the result's domain has every change that the other's has."""
    if (
        result.domain_state
        and other.domain_state
        and lineage.is_pruned(result.domain_state, other.domain_state.version)
    ):
        # The result was bounded at that version. Without branch IDs, the other one would match every branch.
        is_bounded = other.domain_state.parameters.has_bounded_history
        return is_bounded and lineage.is_on_same_branch(other.domain_state, result.domain_state)
    return set(other.domain_digests[-1:]) <= set(result.domain_digests)  # a token's hash covers all earlier ones


def list_missing_settings(result: HostSettings, other: HostSettings) -> list[str]:
    """Name the changes that ``other`` has and the result lacks."""
    is_missing = {
        DOMAIN_CHANGE: not _has_domain_changes(result, other),
        "a change of custom key stores": (
            other.key_stores_digest not in {b"", result.key_stores_digest}
            and other.key_stores_generation >= result.key_stores_generation
        ),
    }
    return [name for name, applies in is_missing.items() if applies] + _list_other_users(result, other)


def describe_unread_settings(result: HostSettings, other: HostSettings, place: str) -> list[str]:
    """Name the changes that a result may lack, because ``other`` could not be compared with it."""
    # What does not open in the result either gives nobody access.
    parts = [part for part in other.unread if part not in result.unread]
    return [f"any later change of {part} in {place}, which cannot be read" for part in parts]


def list_lost_revocations(result: HostSettings, other: HostSettings) -> list[str]:
    """Name whom the result has, although ``other`` has removed them. Changed policies are not interpreted."""
    removed = _find_changed_users(result, other) - other.users.keys()
    names = [f"the removal of {result.users[entry][0]}" for entry in removed]
    if result.domain_state and other.domain_state:
        names += _list_removed_parties(result.domain_state, other.domain_state)
    return sorted(names)


def _list_removed_parties(own: DomainState, other: DomainState) -> list[str]:
    if other.version <= own.version:
        return []
    operators = [f"operator {party.name}" for party in own.operators if other.find_operator(party.id) is None]
    modules = [f"module {party.name}" for party in own.members if other.find_member(party.id) is None]
    return [f"the removal of the {name}" for name in (*operators, *modules)]


def _list_other_users(result: HostSettings, other: HostSettings) -> list[str]:
    entries = {**result.users, **other.users}
    names = sorted(f"a change of {entries[entry][0]}" for entry in _find_changed_users(result, other))
    if other.identity_store is not None and _may_have_later_users(result, other.identity_store):
        own = result.identity_store or IdentityStore()
        if not set(other.identity_store.ended) <= set(own.ended):
            names.append("a revocation of sessions")
    return names


def _may_have_later_users(result: HostSettings, other: IdentityStore) -> bool:
    own = (result.identity_store or IdentityStore()).history
    return own is None or not history.is_superset_of_history(own, other.history or history.History())


def _find_changed_users(result: HostSettings, other: HostSettings) -> set[str]:
    """Return the IDs of the entries of which ``other`` has a change that the result lacks."""
    if other.identity_store is None or not _may_have_later_users(result, other.identity_store):
        return set()
    own = (result.identity_store or IdentityStore()).history
    theirs = other.identity_store.history or history.History()
    entries = {**result.users, **other.users}
    different = {entry for entry in entries if result.users.get(entry) != other.users.get(entry)}
    changed = history.find_fields_changed_since_fork(theirs, own or history.History())
    if own is not None and not changed.is_unknown:
        different &= {entry for entry, _, _ in changed.paths}
    return different


def list_differences(result: HostHistory, other: HostHistory) -> list[str]:
    """Name what ``other`` has and the result lacks."""
    settings = other.settings
    if not settings.key_stores_generation and _continues_key_stores(result, other):
        settings = replace(settings, key_stores_digest=b"")
    return [*_compare_keys(result, other).describe(), *list_missing_settings(result.settings, settings)]


def _continues_key_stores(result: HostHistory, other: HostHistory) -> bool:
    """Whether the result's host came after the other one, and has every backing key that its own keys need."""
    missing = other.settings.backing_keys - result.settings.backing_keys
    return (
        other.stream_id in result.ended_predecessors
        and result.keys.follows(other.keys.database)
        and bool(result.settings.key_stores_digest)
        and not any(result.keys.is_alive(binding.resource.rpartition("/")[2]) for binding in missing)
    )


def _compare_keys(result: HostHistory, other: HostHistory) -> Omissions:
    found = result.keys.find_omissions(chain([other.keys.database], other.keys.lineage.list_entries()))
    # A key that the other one has lost itself is no reason to prefer it.
    lost = set(other.keys.database.blocked)
    return Omissions({material for material in found.material if material[0] not in lost}, found.changed_keys - lost)


def can_replace(candidate: HostHistory, other: HostHistory) -> bool:
    """Whether a restore may prefer the candidate to another history without asking an operator."""
    if list_differences(candidate, other):
        return False
    if candidate.keys.follows(other.keys.database) and not other.has_outlived_restore:
        return True
    # Either of two hosts that ran separately may be a test copy. Its new keys do no harm, but its other changes would.
    has_changed_settings = bool(list_missing_settings(other.settings, candidate.settings))
    return not has_changed_settings and not _compare_keys(other, candidate).changed_keys
