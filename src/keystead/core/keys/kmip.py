"""Ownership of KMIP objects, and the index entries for looking them up (``spec/kmip-objects.md``).

The entries share the repository's index with aliases, so they are written, journaled and backed up like aliases. They
are computed from the key's metadata alone. No KMS request can refer to one as an alias, because they do not begin with
``alias/``.
"""

from collections.abc import Container
from typing import Final

from msgspec.structs import replace

from keystead.core.keys.metadata import KeyMetadata, KmipObjectMetadata
from keystead.core.keys.record import AliasChange
from keystead.core.protocols.proof import VIA_SERVICE_CONDITION_KEY, CallerClaims
from keystead.identifiers import AliasName
from keystead.primitives.digest import sha256

VIA_SERVICE_VALUE_FOR_KMIP: Final = "kmip"
"""The value of ``kms:ViaService`` for requests from a KMIP client, which authenticates with a TLS certificate."""
KMIP_INDEX_PREFIX: Final = "kmip/"
PENDING_DELETION_INDEX_PREFIX: Final = f"{KMIP_INDEX_PREFIX}/pending/"
"""Lists the objects whose deletion an administrator has scheduled. No owner's name is empty, so no owner has it."""
KMIP_POLICY_NAME: Final = "kmip"
"""The name of the inline policy that a user gets when it becomes a KMIP client."""
IDENTITY_POLICY_FOR_KMIP_CLIENTS: Final = f"""{{
  "Version": "2012-10-17",
  "Statement": [{{
    "Effect": "Allow",
    "Action": [
      "kms:CreateKey", "kms:ListKeys", "kms:DescribeKey", "kms:Decrypt", "kms:TagResource", "kms:ScheduleKeyDeletion"
    ],
    "Resource": "*",
    "Condition": {{"StringEquals": {{"kms:ViaService": "{VIA_SERVICE_VALUE_FOR_KMIP}"}}}}
  }}]
}}"""
"""The identity policy that lets a user do everything with its own KMIP objects, and nothing else."""


def is_from_kmip_client(claims: CallerClaims) -> bool:
    """Whether the request came through the KMIP service, from a client that authenticated with a TLS certificate."""
    return claims.context.get(VIA_SERVICE_CONDITION_KEY) == VIA_SERVICE_VALUE_FOR_KMIP


def get_owner_name(user: str) -> str:
    """Return the owner name to store with a user's KMIP objects: the user's name in lower case.

    ``user`` is a user's name or ARN. The name is used instead of the unique ID, so that a user that was deleted by
    mistake gets its objects back when it is created again. The path and case are dropped because IAM ignores them when
    it compares names.
    """
    return user.rpartition("/")[2].lower()


def is_kmip_object_of_caller(metadata: KeyMetadata, claims: CallerClaims) -> bool:
    """Whether the KMS key protects one of the caller's KMIP objects. A destroyed object does not count."""
    return (
        metadata.kmip is not None
        and (metadata.account, metadata.kmip.owner) == (claims.account, get_owner_name(claims.principal))
        and not _is_destroyed(metadata)
    )


def compute_name_digest(name: str) -> bytes:
    """Return the SHA-256 of a KMIP object's name.

    This digest is stored in place of the name, both in the key's metadata and in the database index.
    """
    return sha256(name.encode())


def format_name_index_entry(owner: str, name_digest: bytes) -> AliasName:
    """Return the database index entry for looking up a KMIP object by its name.

    Index entries are unique, so an owner cannot have two objects with the same name.
    """
    return AliasName(f"{KMIP_INDEX_PREFIX}{owner}/name/{name_digest.hex()}")


def format_owner_index_entry(owner: str, key_id: str) -> AliasName:
    """Return the database index entry through which a KMIP object is found when its owner's objects are listed."""
    return AliasName(f"{KMIP_INDEX_PREFIX}{owner}/object/{key_id}")


def format_destroyed_index_entry(owner: str, key_id: str) -> AliasName:
    """Return the database index entry by which a destroyed object is counted until its key is deleted."""
    return AliasName(f"{KMIP_INDEX_PREFIX}{owner}/destroyed/{key_id}")


def format_imported_id_index_entry(owner: str, imported_id: str) -> AliasName:
    """Return the database index entry for looking up a KMIP object by the ID that it had on another server."""
    return AliasName(f"{KMIP_INDEX_PREFIX}{owner}/id/{sha256(imported_id.encode()).hex()}")


def list_name_and_owner_index_entries(metadata: KeyMetadata) -> tuple[AliasName, ...]:
    """Return the index entries of a key's KMIP object; empty for an ordinary key and for a deleted one."""
    kmip, key_id = metadata.kmip, metadata.key_id
    if kmip is None or metadata.shredded:
        return ()
    entries = []
    if not _is_destroyed(metadata):
        entries += [format_name_index_entry(kmip.owner, digest) for digest in kmip.names]
        entries.append(format_owner_index_entry(kmip.owner, key_id))
    if metadata.kmip_deleted_by == "client":
        entries.append(format_destroyed_index_entry(kmip.owner, key_id))
    if metadata.kmip_deleted_by == "administrator":
        entries.append(AliasName(f"{PENDING_DELETION_INDEX_PREFIX}{kmip.owner}/{key_id}"))
    # A destroyed object keeps this entry, so that it can always be restored under the ID that its client remembers.
    if metadata.kmip_imported_id is not None:
        entries.append(format_imported_id_index_entry(kmip.owner, metadata.kmip_imported_id))
    return tuple(entries)


def drop_taken_names(kmip: KmipObjectMetadata, taken: Container[AliasName]) -> KmipObjectMetadata:
    """Return the object without the names whose index entries are in ``taken``."""
    names = [digest for digest in kmip.names if format_name_index_entry(kmip.owner, digest) not in taken]
    return replace(kmip, names=tuple(names))


def build_index_changes(before: KeyMetadata | None, after: KeyMetadata) -> tuple[AliasChange, ...]:
    """Return the KMIP index entries to add and remove when a key changes; ``before`` is None for a new key."""
    old, new = (
        () if before is None else list_name_and_owner_index_entries(before),
        list_name_and_owner_index_entries(after),
    )
    return (
        *[AliasChange(after.account, after.region, entry, None, after.key_id) for entry in old if entry not in new],
        *[AliasChange(after.account, after.region, entry, after.key_id, None) for entry in new if entry not in old],
    )


def _is_destroyed(metadata: KeyMetadata) -> bool:
    # If an administrator's deletion hid the object, its client would create a new key in its place.
    is_hidden = metadata.state == "PendingDeletion" and metadata.kmip_deleted_by != "administrator"
    return is_hidden or metadata.shredded > 0
