"""Compares the states that the hosts of one domain have reached (``spec/encrypted-backups.md``, section 5)."""

from collections.abc import Mapping, Sequence

import msgspec

from keystead.core.backup.inventory import Omissions, RestoredKeys
from keystead.core.domain import lineage
from keystead.core.domain.state import DomainState
from keystead.core.identities import history
from keystead.core.identities.revocations import Revocations


class HostSettings(msgspec.Struct, frozen=True, kw_only=True):
    """What decides about access to keys, apart from their own records. It has no secrets."""

    domain_digests: Sequence[bytes] = ()
    """One for each stored version of the domain, oldest first."""
    domain_state: DomainState | None = None
    users: Mapping[str, tuple[str, bytes]] = {}
    """The name and digest of each user, role, managed policy and issuer, by its ID in the history."""
    users_history: history.History | None = None
    revocations: Revocations = ()
    key_stores_digest: bytes = b""
    key_stores_generation: int = 0


class HostHistory(msgspec.Struct, frozen=True):
    """The state that a restore from one host's backups arrives at."""

    keys: RestoredKeys
    settings: HostSettings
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
        "a change of the domain": not _has_domain_changes(result, other),
        "a change of custom key stores": (
            other.key_stores_digest not in {b"", result.key_stores_digest}
            and other.key_stores_generation >= result.key_stores_generation
        ),
    }
    return [name for name, applies in is_missing.items() if applies] + _list_other_users(result, other)


def _list_other_users(result: HostSettings, other: HostSettings) -> list[str]:
    own = result.users_history
    theirs = other.users_history or history.History()
    if not other.users or (own is not None and history.is_superset_of_history(own, theirs)):
        return []
    entries = {**result.users, **other.users}
    different = {entry for entry in entries if result.users.get(entry) != other.users.get(entry)}
    changed = history.find_fields_changed_since_fork(theirs, own or history.History())
    if own is not None and not changed.is_unknown:
        different &= {entry for entry, _, _ in changed.paths}
    names = sorted(f"a change of {entries[entry][0]}" for entry in different)
    if not set(other.revocations) <= set(result.revocations):
        names.append("a revocation of sessions")
    return names


def list_differences(result: HostHistory, other: HostHistory) -> list[str]:
    """Name what ``other`` has and the result lacks."""
    return [*_compare_keys(result, other).describe(), *list_missing_settings(result.settings, other.settings)]


def _compare_keys(result: HostHistory, other: HostHistory) -> Omissions:
    found = result.keys.find_omissions([other.keys.database, *other.keys.entries])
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
