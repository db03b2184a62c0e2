"""Which sessions have ended before their time (``spec/register.md``, section 4).

A session is void as soon as something that it came from is gone: the identity, the access key that it was made with,
or one of the principals whose sessions led to it. Operators end others by name.
"""

from collections.abc import Container, Iterable
from typing import Final, TypeAlias

import msgspec

from keystead.core.encoding import Milliseconds
from keystead.core.identities.register import Register
from keystead.core.identities.session import LONGEST, StsSession

LASTING: Final = max(LONGEST.values()) * 1000
"""Milliseconds after which no session is left that was made before."""
_ACCESS_KEY: Final = "AKIA"


class EndedSessions(msgspec.Struct, frozen=True, array_like=True):
    """The end of all sessions with this name in their past that began before a time."""

    name: str
    """One of ``StsSession.past``."""
    before: Milliseconds


Ended: TypeAlias = tuple[EndedSessions, ...]


def with_ended(ended: Ended, name: str, before: int, now: int) -> Ended:
    """Return the ends with another one, and without those of sessions that have expired."""
    known = {one.name: one.before for one in ended if now < one.before + LASTING}
    known[name] = max(before, known.get(name, 0))
    return tuple([EndedSessions(one, known[one]) for one in sorted(known)])


def end_revived_sessions(ended: Ended, before: Register, after: Register, now: int) -> Ended:
    """Return ``ended`` with an entry for each access key and principal that is valid in ``after`` but not ``before``.

    Their earlier sessions were void only because they were missing or inactive, and would work again.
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
    """Tells which sessions have ended, as one version of the register says."""

    def __init__(self, valid_ids: Container[str], ended: Ended, issuers: Iterable[str] = ()) -> None:
        """``valid_ids`` has the ids of all identities and active access keys; ``issuers`` has names of issuers."""
        self._issuers = frozenset(issuers)
        self._valid_ids = valid_ids
        self._ended = {entry.name: entry.before for entry in ended}

    def has_ended(self, session: StsSession) -> bool:
        """Whether a session is void, though it has not expired."""
        if any(unique_id not in self._valid_ids for unique_id in session.chain):
            return True
        if _is_access_key_id(session.origin) and session.origin not in self._valid_ids:
            return True
        issuer, is_of_token, _ = session.origin.partition("|")
        if is_of_token and issuer not in self._issuers:
            return True
        return self.was_ended(session)

    def was_ended(self, session: StsSession) -> bool:
        """Whether an operator has ended a session by name.

        The first login counts. Otherwise a chain could take the same role again, and escape.
        """
        return any(session.began < self._ended.get(name, 0) for name in session.past)
