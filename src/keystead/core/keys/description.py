"""Renders the ``KeyMetadata`` member of the service model from a key's stored metadata."""

from typing import Any, Final, get_args

from keystead.core.keys.imported import is_complete, valid_to
from keystead.core.keys.metadata import EXTERNAL, KeyMetadata, KeyVersion
from keystead.core.keys.specs import SYMMETRIC, algorithms
from keystead.core.keys.states import effective_state
from keystead.core.protocols.aws_json import shapes
from keystead.identifiers import Region, key_arn

_MEMBERS: Final[dict[shapes.KeyUsageType, str]] = {
    "ENCRYPT_DECRYPT": "encryption_algorithms",
    "SIGN_VERIFY": "signing_algorithms",
    "GENERATE_VERIFY_MAC": "mac_algorithms",
    "KEY_AGREEMENT": "key_agreement_algorithms",
    "ENCAPSULATE_DECAPSULATE": "encapsulation_algorithms",
}
_FORMER: Final[dict[str, shapes.CustomerMasterKeySpec]] = {
    spec: spec for spec in get_args(shapes.CustomerMasterKeySpec)
}


def seconds(moment: int) -> float:
    """Convert milliseconds since the epoch to the seconds that API responses use."""
    return moment / 1000


def describe(metadata: KeyMetadata, now: int, *, connected: bool = True) -> shapes.KeyMetadata:
    """Return the KeyMetadata of a DescribeKey response; for ``connected``, see ``get_effective_state``."""
    state = effective_state(metadata, now, connected=connected)
    return shapes.KeyMetadata(
        aws_account_id=metadata.account,
        key_id=metadata.key_id,
        arn=metadata.arn,
        creation_date=seconds(metadata.created),
        enabled=state == "Enabled",
        description=metadata.description,
        key_usage=metadata.usage,
        key_state=state,
        deletion_date=seconds(metadata.deletion) if metadata.deletion else None,
        pending_deletion_window_in_days=metadata.deletion_window if state == "PendingReplicaDeletion" else None,
        origin=metadata.origin,
        key_manager=metadata.manager,
        customer_master_key_spec=former_spec(metadata.spec),
        key_spec=metadata.spec,
        multi_region=metadata.multi_region is not None,
        multi_region_configuration=_regions(metadata),
        current_key_material_id=_current_material_id(metadata),
        **algorithm_members(metadata),
        **_expiration(metadata, now),
        **_place(metadata),
    )


def algorithm_members(metadata: KeyMetadata) -> dict[str, Any]:
    """Return the response member that lists the key's algorithms; its name depends on the key usage."""
    return {_MEMBERS[metadata.usage]: list(algorithms(metadata.spec, metadata.usage))}


def former_spec(spec: shapes.KeySpec) -> shapes.CustomerMasterKeySpec | None:
    """Return the value of the deprecated CustomerMasterKeySpec member, which newer specs do not have."""
    return _FORMER.get(spec)


def shown_material_id(metadata: KeyMetadata, version: KeyVersion) -> str | None:
    """Return the key material id for responses; None unless the key is a symmetric encryption key."""
    return version.material_id.hex() if metadata.spec == SYMMETRIC else None


def _current_material_id(metadata: KeyMetadata) -> str | None:
    """Return the id of the newest material, unless the key is in a custom key store or still being created."""
    if metadata.outer_store is not None or not metadata.versions or metadata.state == "Creating":
        return None
    return shown_material_id(metadata, metadata.newest)


def expiration_members(expires: int) -> dict[str, Any]:
    """Return the ExpirationModel and ValidTo members for imported material that expires at ``expires`` (0: never)."""
    if not expires:
        return {"expiration_model": "KEY_MATERIAL_DOES_NOT_EXPIRE"}
    return {"expiration_model": "KEY_MATERIAL_EXPIRES", "valid_to": seconds(expires)}


def _expiration(metadata: KeyMetadata, now: int) -> dict[str, Any]:
    """Return the members for the version that expires first; none if the key lacks material."""
    return expiration_members(valid_to(metadata)) if metadata.origin == EXTERNAL and is_complete(metadata, now) else {}


def _place(metadata: KeyMetadata) -> dict[str, Any]:
    """Return the members for the custom key store of a key, if it is in one."""
    if metadata.store is None:
        return {}
    members: dict[str, Any] = {"custom_key_store_id": metadata.store.store}
    if metadata.is_in_hsms:
        return members
    if metadata.store.cluster:
        return members | {"cloud_hsm_cluster_id": metadata.store.cluster}
    return members | {"xks_key_configuration": shapes.XksKeyConfigurationType(id=metadata.store.key)}


def _regions(metadata: KeyMetadata) -> shapes.MultiRegionConfiguration | None:
    related = metadata.multi_region
    if related is None:
        return None
    # A new replica may not have received its primary's list yet, which includes this region.
    replicas = {*related.replicas, metadata.region} - {related.primary}
    return shapes.MultiRegionConfiguration(
        multi_region_key_type="REPLICA" if metadata.is_replica else "PRIMARY",
        primary_key=_related_key(metadata, related.primary),
        replica_keys=[_related_key(metadata, region) for region in sorted(replicas)],
    )


def _related_key(metadata: KeyMetadata, region: Region) -> shapes.MultiRegionKey:
    return shapes.MultiRegionKey(arn=key_arn(region, metadata.account, metadata.key_id), region=region)
