"""Shows that something which is absent once existed, so that a mistyped name never passes for a removal.

The identity store's history has the recent changes of all hosts, and this host's audit trail has all of its own.
"""

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from keystead.admin.audit.stored_trail import StoredTrail
from keystead.core.identities.differences import AUDIT_FIELD_FOR_CHANGES, AUDIT_FIELD_FOR_UNIQUE_ID
from keystead.core.identities.history import FieldPath
from keystead.core.identities.principals import Identity, expand_to_arn
from keystead.core.identities.store import IdentityStore
from keystead.errors import NotFoundError
from keystead.host.advice import format_command
from keystead.host.config.schema import IAM_AUDIT_TRAIL_DIRECTORY_PREFIX
from keystead.host.service_names import AUTHENTICATION_SERVICE
from keystead.primitives import presence

_AUDIT_FIELDS: Final = {"keys": "accessKeys", "certificates": "certificates", "inline": "policies", "tags": ""}
"""The audit trail's name for each collection of the history. It does not name single tags."""


def read_recorded_changes(data: Path, since: int = 0) -> Iterator[tuple[str, Mapping[str, str]]]:
    """Yield the resource and the details of each change and each session in this host's audit trail."""
    for directory in presence.glob(data / AUTHENTICATION_SERVICE, f"{IAM_AUDIT_TRAIL_DIRECTORY_PREFIX}*"):
        for entry in StoredTrail(directory.name, directory).read_entries(since):
            if entry.time >= since:
                yield from zip(entry.keys, entry.use.contexts, strict=False)


def read_removals(data: Path) -> Iterator[Identity]:
    """Yield the ARN and unique ID of each principal whose removal this host has recorded."""
    for arn, details in read_recorded_changes(data):
        if details.get(AUDIT_FIELD_FOR_CHANGES) == "deleted" and AUDIT_FIELD_FOR_UNIQUE_ID in details:
            yield Identity(arn, details[AUDIT_FIELD_FOR_UNIQUE_ID])


def find_removed_principal(data: Path, stored: IdentityStore, name: str) -> Identity | None:
    """Return the last removed principal of this name; None if there is none, or if a present one could be meant."""
    is_bare = "/" not in name and ":" not in name and name != "root"
    arns = {
        expand_to_arn(stored.identities, word) for word in ((f"user/{name}", f"role/{name}") if is_bare else [name])
    }
    # Path and case are ignored, because they are easily mistyped.
    names = {(arn.partition("/")[0], arn.rpartition("/")[2].lower()) for arn in arns}
    if any((known.arn.partition("/")[0], known.name[2].lower()) in names for known in stored.identities):
        return None
    return next(reversed([identity for identity in read_removals(data) if identity.arn in arns]), None)


def has_had_item(data: Path, stored: IdentityStore, owner: Identity | None, collection: str, item: str | None) -> bool:
    """Return whether a principal once had an access key, certificate, inline policy or tag. None stands for any."""
    for owner_id, field, name in _list_changed_fields(stored):
        if field == collection and item in {None, name} and (owner is None or owner.unique_id == owner_id):
            return True
    return _is_in_trail(data, owner.arn if owner else None, _AUDIT_FIELDS[collection], item)


def has_had_issuer(data: Path, stored: IdentityStore, name: str) -> bool:
    """Return whether an issuer was once registered."""
    return (f"issuer:{name}", "", "") in _list_changed_fields(stored) or _is_in_trail(data, None, "issuers", name)


def _list_changed_fields(stored: IdentityStore) -> list[FieldPath]:
    return [path for version in (stored.history.versions if stored.history else ()) for path in version.changed]


def _is_in_trail(data: Path, arn: str | None, field: str, item: str | None) -> bool:
    return bool(field) and any(
        item in {None, change.rpartition(" ")[0]}
        for resource, details in read_recorded_changes(data)
        if arn in {None, resource} and field in details
        for change in details[field].split(", ")
    )


def build_unknown_error(problem: str, *listing: str) -> NotFoundError:
    """Return the error for something that is absent, and of which nothing shows that it ever existed."""
    return NotFoundError(
        f"{problem}, and this host has no record of its removal",
        f"it is mistyped, or may already be gone: {format_command(*listing)} shows what exists",
    )
