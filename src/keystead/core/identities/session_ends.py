"""Decides whether a session has been revoked before its expiry (``spec/register.md``, section 4).

A session is invalid as soon as anything it derives from is gone: its identity, the access key that started its role
chain, or a principal in that chain. Operators can also revoke sessions by name.
"""

from collections.abc import Container, Iterable
from typing import Final, TypeAlias

import msgspec

from keystead.core.encoding import Milliseconds
from keystead.core.identities.register import Register
from keystead.core.identities.session import LONGEST, StsSession

LASTING: Final = max(LONGEST.values()) * 1000
"""After this time, every session that existed before has expired."""
_ACCESS_KEY: Final = "AKIA"


class EndedSessions(msgspec.Struct, frozen=True, array_like=True):
    """Revokes all sessions that derive from ``name`` and whose role chain began before a cutoff time."""

    name: str
    """One of ``StsSession.revocable_names``."""
    before: Milliseconds


Ended: TypeAlias = tuple[EndedSessions, ...]


def with_ended(ended: Ended, name: str, before: int, now: int) -> Ended:
    """Return the revocations with one added, and without those whose sessions have all expired."""
    known = {entry.name: entry.before for entry in ended if now < entry.before + LASTING}
    known[name] = max(before, known.get(name, 0))
    return tuple([EndedSessions(one, known[one]) for one in sorted(known)])


def end_revived_sessions(ended: Ended, before: Register, after: Register, now: int) -> Ended:
    """Add a revocation for each access key and principal that is valid in ``after`` but not in ``before``.

    Their old sessions were invalid only because the key or principal was missing or inactive, and would work again.
    """
    access_keys = {key.id for identity in after for key in identity.keys}
    # Entries for deleted access keys are dropped, or a tenant could fill the store with them.
    known = {
        entry.name: entry.before
        for entry in ended
        if now < entry.before + LASTING and (entry.name in access_keys or not _is_access_key_id(entry.name))
    }
    for name in _collect_valid_ids(after) - _collect_valid_ids(before):
        known[name] = max(now, known.get(name, 0))
    return tuple([EndedSessions(name, known[name]) for name in sorted(known)])


def _is_access_key_id(name: str) -> bool:
    return name.startswith(_ACCESS_KEY) and "|" not in name


def _collect_valid_ids(register: Register) -> set[str]:
    active_keys = {key.id for identity in register for key in identity.keys if key.active}
    return active_keys | {identity.unique_id for identity in register}


class SessionEnds:
    """Checks sessions against one version of the identity store."""

    def __init__(self, valid_ids: Container[str], ended: Ended, issuers: Iterable[str] = ()) -> None:
        """``valid_ids`` has the ids of all identities and active access keys; ``issuers`` has names of issuers."""
        self._issuers = frozenset(issuers)
        self._valid_ids = valid_ids
        self._ended = {entry.name: entry.before for entry in ended}

    def has_ended(self, session: StsSession) -> bool:
        """Whether a session is invalid for any reason other than expiry."""
        if any(unique_id not in self._valid_ids for unique_id in session.chain):
            return True
        if _is_access_key_id(session.origin) and session.origin not in self._valid_ids:
            return True
        issuer, is_of_token, _ = session.origin.partition("|")
        if is_of_token and issuer not in self._issuers:
            return True
        return self.was_ended(session)

    def was_ended(self, session: StsSession) -> bool:
        """Whether a revocation entry applies to the session.

        The start of the role chain counts. Otherwise a session could escape by assuming the same role again.
        """
        return any(session.began < self._ended.get(name, 0) for name in session.past)
