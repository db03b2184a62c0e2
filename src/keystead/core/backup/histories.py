"""Compares the states that the hosts of one domain have reached (``spec/encrypted-backups.md``, section 5)."""

from collections.abc import Mapping, Sequence

import msgspec

from keystead.core.backup.inventory import Omissions, RestoredKeys
from keystead.core.identities import history
from keystead.core.identities.revocations import Revocations


class HostSettings(msgspec.Struct, frozen=True, kw_only=True):
    """What decides about access to keys, apart from their own records. It has no secrets."""

    domain_digests: Sequence[bytes] = ()
    """One for each version of the domain."""
    users_digest: bytes = b""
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


def list_missing_settings(result: HostSettings, other: HostSettings) -> list[str]:
    """Name the changes that ``other`` has and the result lacks."""
    is_missing = {
        "a change of the domain": not set(other.domain_digests) <= set(result.domain_digests),
        "a change of users, roles or their access": _has_other_users(result, other),
        "a change of custom key stores": (
            other.key_stores_digest not in {b"", result.key_stores_digest}
            and other.key_stores_generation >= result.key_stores_generation
        ),
    }
    return [name for name, applies in is_missing.items() if applies]


def _has_other_users(result: HostSettings, other: HostSettings) -> bool:
    has_other_entries = other.users_digest not in {b"", result.users_digest}
    if not has_other_entries and set(other.revocations) <= set(result.revocations):
        return False
    if result.users_history is None:
        return True
    return not history.is_superset_of_history(result.users_history, other.users_history or history.History())


def list_differences(result: HostHistory, other: HostHistory) -> list[str]:
    """Name what ``other`` has and the result lacks."""
    return [*_compare_keys(result, other).describe(), *list_missing_settings(result.settings, other.settings)]


def _compare_keys(result: HostHistory, other: HostHistory) -> Omissions:
    found = result.keys.find_omissions([other.keys.database, *other.keys.entries])
    # A key that the other one has lost itself is no reason to prefer it.
    lost = set(other.keys.database.blocked)
    return Omissions({material for material in found.material if material[0] not in lost}, found.changed_keys - lost)


def choose_history(histories: Mapping[str, HostHistory]) -> str | None:
    """Return the first history that can replace all others; None if only an operator can choose."""
    for name, candidate in histories.items():
        if all(other is candidate or _can_replace(candidate, other) for other in histories.values()):
            return name
    return None


def _can_replace(candidate: HostHistory, other: HostHistory) -> bool:
    if list_differences(candidate, other):
        return False
    if candidate.keys.follows(other.keys.database) and not other.has_outlived_restore:
        return True
    # Either of two hosts that ran separately may be a test copy. Its new keys do no harm, but its other changes would.
    has_changed_settings = bool(list_missing_settings(other.settings, candidate.settings))
    return not has_changed_settings and not _compare_keys(other, candidate).changed_keys
