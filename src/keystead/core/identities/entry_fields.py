"""Splits identities, managed policies and issuers into fields, so that changes can be tracked and merged per field."""

from collections.abc import Iterator, Mapping
from typing import Any, Final, TypeAlias

from msgspec.structs import asdict, replace

from keystead.core.identities.history import FieldPath, History, add_version
from keystead.core.identities.issuers import Issuer
from keystead.core.identities.managed_policies import ManagedPolicy
from keystead.core.identities.principals import Identity
from keystead.core.identities.splice import diff_tuples
from keystead.core.identities.store import IdentityStore
from keystead.identifiers import OperatorId

Entry: TypeAlias = Identity | ManagedPolicy | Issuer
Fields: TypeAlias = dict[tuple[str, str], Any]
"""Values by field name and item name. The item name is empty for a field that is compared as a whole."""
_ISSUER_PREFIX: Final = "issuer:"


def index_entries(stored: IdentityStore) -> dict[str, Entry]:
    """Return all identities, managed policies and issuers, keyed by their ids in the change history."""
    return {
        **{identity.unique_id: identity for identity in stored.identities},
        **{policy.unique_id: policy for policy in stored.policies},
        **{_ISSUER_PREFIX + issuer.name: issuer for issuer in stored.issuers},
    }


def split_entry_into_fields(entry: Entry) -> Fields:
    """Split an identity, managed policy or issuer into fields, the units in which changes are tracked and merged."""
    plain_fields = asdict(entry)
    collections: dict[str, Mapping[str, object]] = {}
    if isinstance(entry, ManagedPolicy):
        plain_fields["versions"] = (entry.versions, plain_fields.pop("default"), plain_fields.pop("newest"))
        collections["tags"] = plain_fields.pop("tags")
    elif isinstance(entry, Identity):
        del plain_fields["policies"], plain_fields["policy_names"]
        collections["tags"] = plain_fields.pop("tags")
        collections["keys"] = {key.id: key for key in plain_fields.pop("keys")}
        collections["certificates"] = {entry.fingerprint.hex(): entry for entry in plain_fields.pop("certificates")}
        collections["managed"] = {arn: arn for arn in plain_fields.pop("managed")}
        # Service control policies are merged as one field: merging them one by one could remove them all, which would
        # leave the account unrestricted.
        if entry.kind == "root":
            plain_fields["policies"] = entry.policies
        else:
            collections["inline"] = entry.inline_policies
    items = {(name, item): value for name, values in collections.items() for item, value in values.items()}
    return {(name, ""): value for name, value in plain_fields.items()} | items


def build_entry_from_fields(template: Entry, fields: Fields) -> Entry:
    """Rebuild an identity, managed policy or issuer from the result of ``split_entry_into_fields``.

    ``template`` determines the type of the result.
    """

    def collect(collection: str) -> dict[str, Any]:
        return {item: value for (name, item), value in fields.items() if name == collection and item}

    plain_fields = {name: value for (name, item), value in fields.items() if not item}
    if isinstance(template, ManagedPolicy):
        plain_fields["versions"], plain_fields["default"], plain_fields["newest"] = plain_fields["versions"]
        plain_fields["tags"] = collect("tags")
    elif isinstance(template, Identity):
        plain_fields |= {
            "tags": collect("tags"),
            "keys": tuple(collect("keys").values()),
            "certificates": tuple(collect("certificates").values()),
            "managed": (*collect("managed"),),
        }
        inline = collect("inline")
        plain_fields |= {
            "policies": plain_fields.get("policies", tuple(inline.values())),
            "policy_names": tuple(inline),
        }
    return replace(template, **plain_fields)


def record_change_in_history(
    before: IdentityStore, after: IdentityStore, writer: OperatorId, now: int
) -> IdentityStore:
    """Return the new version of the identity store (``after``) with this change added to its history.

    The history is copied from the old version (``before``), and gets one more item that lists the changed fields.
    """
    identities = diff_tuples(before.identities, after.identities)
    policies = diff_tuples(before.policies, after.policies)
    changed = _find_changed_fields(
        index_entries(replace(before, identities=identities.removed, policies=policies.removed)),
        index_entries(replace(after, identities=identities.added, policies=policies.added)),
    )
    return replace(after, history=add_version(before.history or History(), writer, now, changed))


def _find_changed_fields(before: Mapping[str, Entry], after: Mapping[str, Entry]) -> Iterator[FieldPath]:
    for entry_id in before.keys() ^ after.keys():
        yield entry_id, "", ""
    for entry_id, new in after.items():
        old = before.get(entry_id, new)
        if old is not new and old != new:
            old_fields, new_fields = split_entry_into_fields(old), split_entry_into_fields(new)
            for field in old_fields | new_fields:
                if old_fields.get(field) != new_fields.get(field):
                    yield entry_id, *field
