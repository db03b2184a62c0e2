"""Describes a change of the identity store for the audit trail.

The description comes from comparing the store before and after, so no operation can omit or conceal part of a change.
"""

from collections.abc import Iterator, Mapping
from types import MappingProxyType
from typing import Final, TypeVar

from msgspec import Struct
from msgspec.structs import asdict

from keystead.core.audit.identity_events import REGISTER, Concerned
from keystead.core.identities.managed_policies import ManagedPolicy
from keystead.core.identities.register import Identity
from keystead.core.identities.sealing_keys import StoredRegister
from keystead.core.identities.session import iso_time
from keystead.core.identities.splice import find_splice

CHANGE: Final = "change"
MEMBERS: Final[Mapping[type[Struct], Mapping[str, str]]] = MappingProxyType(
    {
        StoredRegister: {
            "session_keys": "keys of sessions",
            "bucket_keys": "keys of buckets",
            "holders": "holders",
            "storage": "storage services",
            "key_store_keys": "keys of key stores",
            "ended": "ended sessions",
        },
        Identity: {
            "arn": "ARN",
            "boundary": "permissions boundary",
            "tags": "tags",
            "default_key": "default key",
            "trust": "trust policy",
            "longest": "longest session",
            "description": "description",
        },
        ManagedPolicy: {
            "arn": "ARN",
            "versions": "versions",
            "default": "default version",
            "description": "description",
            "tags": "tags",
        },
    }
)
"""Fields that are compared as a whole, with their names in the audit trail. Those names must never change."""
_MADE: Final = "created"
_GONE: Final = "deleted"
_SWITCHED: Final[Mapping[object, str]] = {True: "activated", False: "deactivated"}
T = TypeVar("T", Identity, ManagedPolicy)
_Compared = StoredRegister | Identity | ManagedPolicy
_Parts = Mapping[str, Mapping[str, object]]


def differences(before: StoredRegister, after: StoredRegister) -> Concerned:
    """Describe how two versions of the identity store differ. The result contains only names, ids and times."""
    whole = _details(before, after) | _describe_ended_sessions(before, after)
    found: dict[str, Mapping[str, str]] = {REGISTER: whole} if whole else {}
    identities = find_splice(before.identities, after.identities)
    policies = find_splice(before.policies, after.policies)
    found |= _entries(_by_id(identities.removed), _by_id(identities.added))
    found |= _entries(_by_id(policies.removed), _by_id(policies.added))
    return found


def _describe_ended_sessions(before: StoredRegister, after: StoredRegister) -> dict[str, str]:
    """Return whose sessions a change revokes, each with the cutoff time."""
    if before.ended == after.ended:
        return {}
    known = set(before.ended)
    arns = {identity.unique_id: identity.arn for identity in after.identities}
    return {
        f"endedSessions:{arns.get(entry.name, entry.name)}": iso_time(entry.before)
        for entry in after.ended
        if entry not in known
    }


def _by_id(entries: tuple[T, ...]) -> dict[str, T]:
    """Return entries by unique id, which does not change when a user is renamed."""
    return {entry.unique_id: entry for entry in entries}


def _entries(before: Mapping[str, T], after: Mapping[str, T]) -> Iterator[tuple[str, Mapping[str, str]]]:
    for unique_id in {**before, **after}:
        old, new = before.get(unique_id), after.get(unique_id)
        if new is None and old is not None:
            yield old.arn, {CHANGE: _GONE}
        elif new is not None and new != old:
            moved = {} if old is None or old.arn == new.arn else {"formerArn": old.arn}
            yield new.arn, _details(old, new) | moved


def _details(before: _Compared | None, after: _Compared) -> dict[str, str]:
    changed = _MADE if before is None else _changed_members(before, after)
    details = {CHANGE: changed} if changed else {}
    former = _parts(before)
    for name, parts in _parts(after).items():
        fates = ", ".join(_fates(former.get(name, {}), parts))
        details |= {name: fates} if fates else {}
    return details


def _changed_members(before: Struct, after: Struct) -> str:
    """Return the audit names of the fields that differ, separated by commas."""
    old, new = asdict(before), asdict(after)
    return ", ".join([word for name, word in MEMBERS[type(after)].items() if old[name] != new[name]])


def _parts(entry: _Compared | None) -> _Parts:
    """Return the collections of an identity or of the store, such as access keys, with their items by name or id."""
    if isinstance(entry, StoredRegister):
        return {"issuers": {issuer.name: issuer for issuer in entry.issuers}}
    if not isinstance(entry, Identity):
        return {}
    return {
        "accessKeys": {key.id: key.active for key in entry.keys},
        "policies": entry.inline,
        "managedPolicies": dict.fromkeys(entry.managed),
    }


def _fates(before: Mapping[str, object], after: Mapping[str, object]) -> Iterator[str]:
    """Yield a description of each item that was created, changed or deleted."""
    for name in {**before, **after}:
        if name not in after:
            yield f"{name} {_GONE}"
        elif name not in before:
            yield f"{name} {_MADE}"
        elif before[name] != after[name]:
            yield f"{name} {_SWITCHED.get(after[name], 'changed')}"
