"""Keeps an older identity store from bringing back credentials that another version of it has revoked.

Users and policies may return with an older store. Access keys, KMIP certificates and sessions never do
(``spec/identity-store.md``, section 6).
"""

from collections.abc import Callable
from typing import NamedTuple

from msgspec.structs import replace

from keystead.core.identities import history
from keystead.core.identities.history import ChangedFields, FieldPath, History
from keystead.core.identities.principals import Identity
from keystead.core.identities.revocations import MAX_SESSION_DURATION_MS, Revocation, add_revocation
from keystead.core.identities.store import IdentityStore, SealingKeyPurpose, replace_sealing_keys


class Withdrawal(NamedTuple):
    """An identity store without some credentials."""

    stored: IdentityStore
    names: list[str]
    """What was taken out of it, in words."""


def remove_revoked_credentials(older: IdentityStore, other: IdentityStore) -> Withdrawal:
    """Remove the access keys and certificates that ``other`` has revoked, and deactivate those that it has."""
    later = _LaterChanges(older, other)
    present = {identity.unique_id: identity for identity in other.identities}
    identities, names = [], []
    for identity in older.identities:
        owner = present.get(identity.unique_id, Identity(identity.arn, identity.unique_id))
        is_active = {key.id: key.active for key in owner.keys}
        keys, certificates = [], []
        for key in identity.keys:
            is_changed = later.includes((identity.unique_id, "keys", key.id))
            if is_changed and key.id not in is_active:
                names.append(f"the access key {key.id} of {identity.arn}")
            elif is_changed and key.active and not is_active[key.id]:
                names.append(f"the access key {key.id} of {identity.arn}, which is only deactivated")
                keys.append(replace(key, active=False))
            else:
                keys.append(key)
        for certificate in identity.certificates:
            path = (identity.unique_id, "certificates", certificate.fingerprint.hex())
            if certificate not in owner.certificates and later.includes(path):
                names.append(f"the certificate {certificate.fingerprint.hex()} of {identity.arn}")
            else:
                certificates.append(certificate)
        identities.append(replace(identity, keys=tuple(keys), certificates=tuple(certificates)))
    return Withdrawal(replace(older, identities=tuple(identities)), names)


def end_revoked_sessions(
    older: IdentityStore, other: IdentityStore, generate_secret: Callable[[], bytes], now: int
) -> Withdrawal:
    """End the sessions that ``other`` has revoked, or whose user, role or issuer it has removed."""
    later = _LaterChanges(older, other)
    if not later.exist:
        return Withdrawal(older, [])
    cutoff = later.last_time + 1 if later.last_time else now
    removed = {identity.unique_id for identity in older.identities} - {entry.unique_id for entry in other.identities}
    issuers = {issuer.name for issuer in older.issuers} - {issuer.name for issuer in other.issuers}
    revocations = [
        *other.ended,
        *(Revocation(unique_id, cutoff) for unique_id in removed if later.includes((unique_id, "", ""))),
        *(Revocation(f"{name}|", cutoff) for name in issuers if later.includes((f"issuer:{name}", "", ""))),
    ]
    cutoffs = {entry.name: entry.before for entry in older.ended}
    stored, names = older, []
    for entry in revocations:
        if cutoffs.get(entry.name, 0) < entry.before and now < entry.before + MAX_SESSION_DURATION_MS:
            stored = replace(stored, ended=add_revocation(stored.ended, entry.name, entry.before, now))
            names = ["the sessions that were ended"]
    # Replacing the key of session tokens ends sessions without an entry.
    generation = older.session_keys[0].generation
    ends_all = generation < min(key.generation for key in other.session_keys)
    if ends_all or any(key.retired_at for key in other.session_keys if key.generation == generation):
        purposes = [SealingKeyPurpose.SESSIONS]
        stored = replace_sealing_keys(stored, purposes, generate_secret, now, revoke_sessions=ends_all)
        names.append("all sessions" if ends_all else "root and MFA sessions")
    return Withdrawal(stored, names)


class _LaterChanges:
    """The changes that one version of the identity store has, and an older or diverged version lacks."""

    def __init__(self, older: IdentityStore, other: IdentityStore) -> None:
        own, theirs = older.history or History(), other.history or History()
        # If the older version has no history, the caller must know that the other version is the later one.
        self._changed = ChangedFields(is_unknown=True)
        self.exist = True
        if older.history is not None:
            self._changed = history.find_fields_changed_since_fork(theirs, own)
            self.exist = not history.is_superset_of_history(own, theirs)
        self.last_time = max((version.time for version in theirs.versions), default=0)
        self._changed_afterwards = ChangedFields(
            frozenset(
                path
                for version in set(own.versions).difference(theirs.versions)
                if version.time > self.last_time and not history.is_superset_of_history(theirs, own)
                for path in version.changed
            )
        )

    def includes(self, path: FieldPath) -> bool:
        """Return whether the other version has the last word on a field."""
        # A user that has returned with a restore keeps the credentials that it was given afterwards.
        return path in self._changed.paths or (path in self._changed and path not in self._changed_afterwards)
