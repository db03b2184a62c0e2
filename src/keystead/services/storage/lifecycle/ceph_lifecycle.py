"""Rejects the lifecycle rules that Ceph would apply wrongly.

Ceph drops a limit on sizes or on the number of versions from a rule, which then deletes more than it should. While
versioning is suspended, it hides an expired version ``null`` from GetObject, but keeps it stored and listed.
"""

from keystead.core.objects.lifecycle import find_expiration_rule_ids, find_size_and_version_limits
from keystead.errors import ServiceError
from keystead.services.storage.lifecycle.lifecycle_tags import read_lifecycle_rules
from keystead.services.storage.store.object_store import ObjectStore
from keystead.services.storage.store.versions import read_versioning
from keystead.services.storage.workarounds.store_products import ObjectStoreSoftware


async def check_rules_can_be_applied(store: ObjectStore, bucket: str, rules: bytes) -> None:
    """Raise ServiceError NotImplemented if the store could not apply these lifecycle rules to the bucket."""
    if store.product is not ObjectStoreSoftware.CEPH:
        return
    if limits := find_size_and_version_limits(rules):
        raise ServiceError(
            "NotImplemented",
            f"The object store (Ceph) would ignore {limits[0]}, and apply the rule to more objects than you intend. "
            "Select objects by prefix or tag, and versions by their age.",
        )
    if await read_versioning(store, bucket) == "Suspended":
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
