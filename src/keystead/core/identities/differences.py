"""Describes a change of the identity store for the audit trail.

The description comes from comparing the store before and after, so no operation can omit or conceal part of a change.
"""

from collections.abc import Iterator, Mapping
from types import MappingProxyType
from typing import Final

from msgspec import Struct
from msgspec.structs import asdict

from keystead.core.audit.identity_events import IDENTITY_STORE_RESOURCE, AffectedResources
from keystead.core.identities.managed_policies import ManagedPolicy
from keystead.core.identities.principals import Identity
from keystead.core.identities.session import format_iso_time
from keystead.core.identities.splice import diff_tuples
from keystead.core.identities.store import IdentityStore

AUDIT_FIELD_FOR_CHANGES: Final = "change"
"""The field in an audit event's details that says what happened to a resource."""
AUDIT_FIELD_FOR_UNIQUE_ID: Final = "uniqueId"
AUDITED_FIELDS: Final[Mapping[type[Struct], Mapping[str, str]]] = MappingProxyType(
    {
        IdentityStore: {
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
_KEY_STATUS_CHANGES: Final[Mapping[object, str]] = {True: "activated", False: "deactivated"}
_AuditedValue = IdentityStore | Identity | ManagedPolicy
_Collections = Mapping[str, Mapping[str, object]]


def describe_differences(before: IdentityStore, after: IdentityStore) -> AffectedResources:
    """Describe how two versions of the identity store differ. The result contains only names, ids and times."""
    store_details = _describe_change(before, after) | _describe_revocations(before, after)
    details: dict[str, Mapping[str, str]] = {IDENTITY_STORE_RESOURCE: store_details} if store_details else {}
    identities = diff_tuples(before.identities, after.identities)
    policies = diff_tuples(before.policies, after.policies)
    details |= _describe_entries(_index_by_unique_id(identities.removed), _index_by_unique_id(identities.added))
    details |= _describe_entries(_index_by_unique_id(policies.removed), _index_by_unique_id(policies.added))
    return details


def _describe_revocations(before: IdentityStore, after: IdentityStore) -> dict[str, str]:
    """Return the session revocations that a change adds: whose sessions are revoked, and the cutoff time."""
    if before.ended == after.ended:
        return {}
    known = set(before.ended)
    arns = {identity.unique_id: identity.arn for identity in after.identities}
    return {
        f"endedSessions:{arns.get(entry.name, entry.name)}": format_iso_time(entry.before)
        for entry in after.ended
        if entry not in known
    }


def _index_by_unique_id[T: (Identity, ManagedPolicy)](entries: tuple[T, ...]) -> dict[str, T]:
    """Return entries by unique id, which does not change when a user is renamed."""
    return {entry.unique_id: entry for entry in entries}


def _describe_entries[T: (Identity, ManagedPolicy)](
    before: Mapping[str, T], after: Mapping[str, T]
) -> Iterator[tuple[str, Mapping[str, str]]]:
    for unique_id in {**before, **after}:
        old, new = before.get(unique_id), after.get(unique_id)
        if new is None and old is not None:
            yield old.arn, {AUDIT_FIELD_FOR_CHANGES: "deleted", AUDIT_FIELD_FOR_UNIQUE_ID: unique_id}
        elif new is not None and old is None:
            yield new.arn, _describe_change(old, new) | {AUDIT_FIELD_FOR_UNIQUE_ID: unique_id}
        elif new is not None and new != old:
            former_arn = {} if old is None or old.arn == new.arn else {"formerArn": old.arn}
            yield new.arn, _describe_change(old, new) | former_arn


def _describe_change(before: _AuditedValue | None, after: _AuditedValue) -> dict[str, str]:
    changed = "created" if before is None else _list_changed_fields(before, after)
    details = {AUDIT_FIELD_FOR_CHANGES: changed} if changed else {}
    old_collections = _get_multivalued_fields(before)
    for name, items in _get_multivalued_fields(after).items():
        item_changes = ", ".join(_describe_item_changes(old_collections.get(name, {}), items))
        details |= {name: item_changes} if item_changes else {}
    return details


def _list_changed_fields(before: Struct, after: Struct) -> str:
    """Return the fields that differ as a comma-separated string, named as in the audit trail."""
    old, new = asdict(before), asdict(after)
    return ", ".join([audit_name for name, audit_name in AUDITED_FIELDS[type(after)].items() if old[name] != new[name]])


def _get_multivalued_fields(entry: _AuditedValue | None) -> _Collections:
    """Return the fields that hold several items, such as a user's access keys or the identity store's issuers.

    Each field is returned as a dictionary whose keys are the names or ids of the items.
    """
    if isinstance(entry, IdentityStore):
        return {"issuers": {issuer.name: issuer for issuer in entry.issuers}}
    if not isinstance(entry, Identity):
        return {}
    return {
        "accessKeys": {key.id: key.active for key in entry.keys},
        "certificates": {certificate.fingerprint.hex(): None for certificate in entry.certificates},
        "policies": entry.inline_policies,
        "managedPolicies": dict.fromkeys(entry.managed),
    }


def _describe_item_changes(before: Mapping[str, object], after: Mapping[str, object]) -> Iterator[str]:
    """Yield a description of each item that was created, changed or deleted."""
    for name in {**before, **after}:
        if name not in after:
            yield f"{name} deleted"
        elif name not in before:
            yield f"{name} created"
        elif before[name] != after[name]:
            yield f"{name} {_KEY_STATUS_CHANGES.get(after[name], 'changed')}"
