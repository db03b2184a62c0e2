"""Decides whether a session has been revoked before its expiry (``spec/identity-store.md``, section 4).

A session is invalid as soon as anything it derives from is gone: its identity, the access key that started its role
chain, or a principal in that chain. Operators can also revoke sessions by name.
"""

from collections.abc import Container, Iterable
from typing import Final, TypeAlias

import msgspec

from keystead.core.encoding import Milliseconds
from keystead.core.identities.principals import Identities
from keystead.core.identities.session import MAX_SESSION_SECONDS, StsSession

MAX_SESSION_DURATION_MS: Final = max(MAX_SESSION_SECONDS.values()) * 1000
"""The longest lifetime of any session. A revocation can be forgotten once it is this old."""
_ACCESS_KEY_PREFIX: Final = "AKIA"


class Revocation(msgspec.Struct, frozen=True, array_like=True):
    """Revokes all sessions that derive from ``name`` and whose role chain began before a cutoff time."""

    name: str
    """One of ``StsSession.revocation_identifiers``."""
    before: Milliseconds


Revocations: TypeAlias = tuple[Revocation, ...]


def add_revocation(revocations: Revocations, name: str, before: int, now: int) -> Revocations:
    """Add a session revocation to the list, and drop revocations whose sessions have all expired."""
    cutoffs = {entry.name: entry.before for entry in revocations if now < entry.before + MAX_SESSION_DURATION_MS}
    cutoffs[name] = max(before, cutoffs.get(name, 0))
    return tuple([Revocation(revoked_name, cutoffs[revoked_name]) for revoked_name in sorted(cutoffs)])


def revoke_old_sessions_on_reactivation(
    revocations: Revocations, before: Identities, after: Identities, now: int
) -> Revocations:
    """Add a revocation for each access key and principal that is valid in ``after`` but not in ``before``.

    Sessions that derive from them were invalid only while the key or principal was missing or inactive. Without a
    revocation, those sessions would work again.
    """
    access_keys = {key.id for identity in after for key in identity.keys}
    # Entries for deleted access keys are dropped, or a tenant could fill the store with them.
    cutoffs = {
        entry.name: entry.before
        for entry in revocations
        if now < entry.before + MAX_SESSION_DURATION_MS
        and (entry.name in access_keys or not _is_access_key_id(entry.name))
    }
    for name in _collect_valid_ids(after) - _collect_valid_ids(before):
        cutoffs[name] = max(now, cutoffs.get(name, 0))
    return tuple([Revocation(name, cutoffs[name]) for name in sorted(cutoffs)])


def _is_access_key_id(name: str) -> bool:
    return name.startswith(_ACCESS_KEY_PREFIX) and "|" not in name


def _collect_valid_ids(identities: Identities) -> set[str]:
    active_keys = {key.id for identity in identities for key in identity.keys if key.active}
    return active_keys | {identity.unique_id for identity in identities}


class RevocationChecker:
    """Checks sessions against one version of the identity store."""

    def __init__(self, valid_ids: Container[str], revocations: Revocations, issuers: Iterable[str] = ()) -> None:
        """``valid_ids`` has the ids of all identities and active access keys; ``issuers`` has names of issuers."""
        self._issuers = frozenset(issuers)
        self._valid_ids = valid_ids
        self._cutoffs = {entry.name: entry.before for entry in revocations}

    def is_revoked(self, session: StsSession) -> bool:
        """Whether a session is invalid for any reason other than expiry."""
        if any(unique_id not in self._valid_ids for unique_id in session.chain):
            return True
        if _is_access_key_id(session.origin) and session.origin not in self._valid_ids:
            return True
        issuer, is_web_identity, _ = session.origin.partition("|")
        if is_web_identity and issuer not in self._issuers:
            return True
        return self.matches_revocation_entry(session)

    def matches_revocation_entry(self, session: StsSession) -> bool:
        """Whether a revocation entry applies to the session.

        The cutoff time is compared with the start of the role chain, not with the session's own start. Otherwise a
        session could escape revocation by assuming the same role again.
        """
        return any(session.chain_started_at < self._cutoffs.get(name, 0) for name in session.revocation_identifiers)
