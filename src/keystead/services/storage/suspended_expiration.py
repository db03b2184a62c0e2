"""Keeps a Ceph bucket from having both suspended versioning and a lifecycle rule that expires current versions.

Ceph hides an expired version ``null`` from GetObject in such a bucket, but keeps it stored and listed.
"""

from keystead.core.objects.lifecycle import find_expiration_rule_ids
from keystead.errors import ServiceError
from keystead.services.storage.lifecycle_tags import read_lifecycle_rules
from keystead.services.storage.object_store import ObjectStore
from keystead.services.storage.store_products import ObjectStoreSoftware
from keystead.services.storage.versions import read_versioning


async def check_rules_against_versioning_state(store: ObjectStore, bucket: str, rules: bytes) -> None:
    """Raise ServiceError NotImplemented if the store could not apply these lifecycle rules to the bucket."""
    if store.product is ObjectStoreSoftware.CEPH and await read_versioning(store, bucket) == "Suspended":
        _reject_rules_that_expire_objects(rules)


async def check_versioning_can_be_suspended(store: ObjectStore, bucket: str) -> None:
    """Raise ServiceError NotImplemented if suspending versioning would break the bucket's lifecycle rules.

    Ceph does not expire current versions correctly while versioning is suspended.
    """
    if store.product is ObjectStoreSoftware.CEPH:
        _reject_rules_that_expire_objects(await read_lifecycle_rules(store, bucket))


def _reject_rules_that_expire_objects(rules: bytes) -> None:
    if rule_ids := find_expiration_rule_ids(rules):
        raise ServiceError(
            "NotImplemented",
            "The object store (Ceph) cannot expire objects while versioning is suspended, as the lifecycle rule "
            f"{rule_ids[0]!r} requires. Use the rule with versioning enabled, or disable the rule.",
        )
