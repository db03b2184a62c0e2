"""Renders the ``KeyMetadata`` member of the service model from a key's stored metadata."""

from typing import Any, Final, get_args

from keystead.core.keys.imported import get_earliest_expiry, has_all_material
from keystead.core.keys.metadata import EXTERNAL_ORIGIN, KeyMetadata, KeyVersion
from keystead.core.keys.specs import SYMMETRIC_DEFAULT, get_algorithms
from keystead.core.keys.states import get_effective_state
from keystead.core.protocols.aws_json import shapes
from keystead.identifiers import Region, key_arn

_ALGORITHMS_FIELD_BY_KEY_USAGE: Final[dict[shapes.KeyUsageType, str]] = {
    "ENCRYPT_DECRYPT": "encryption_algorithms",
    "SIGN_VERIFY": "signing_algorithms",
    "GENERATE_VERIFY_MAC": "mac_algorithms",
    "KEY_AGREEMENT": "key_agreement_algorithms",
    "ENCAPSULATE_DECAPSULATE": "encapsulation_algorithms",
}
_DEPRECATED_KEY_SPECS: Final[dict[str, shapes.CustomerMasterKeySpec]] = {
    spec: spec for spec in get_args(shapes.CustomerMasterKeySpec)
}


def to_api_timestamp(time_ms: int) -> float:
    """Convert milliseconds since the epoch to the seconds that API responses use."""
    return time_ms / 1000


def describe_key_metadata(metadata: KeyMetadata, now: int, *, connected: bool = True) -> shapes.KeyMetadata:
    """Return the KeyMetadata of a DescribeKey response.

    ``connected`` is False if the key is in a custom key store that is disconnected.
    """
    state = get_effective_state(metadata, now, connected=connected)
    return shapes.KeyMetadata(
        aws_account_id=metadata.account,
        key_id=metadata.key_id,
        arn=metadata.arn,
        creation_date=to_api_timestamp(metadata.created),
        enabled=state == "Enabled",
        description=metadata.description,
        key_usage=metadata.usage,
        key_state=state,
        deletion_date=to_api_timestamp(metadata.deletion) if metadata.deletion else None,
        pending_deletion_window_in_days=metadata.deletion_window if state == "PendingReplicaDeletion" else None,
        origin=metadata.origin,
        key_manager=metadata.manager,
        customer_master_key_spec=get_deprecated_key_spec(metadata.spec),
        key_spec=metadata.spec,
        multi_region=metadata.multi_region is not None,
        multi_region_configuration=_build_multi_region_configuration(metadata),
        current_key_material_id=_get_current_material_id(metadata),
        **describe_supported_algorithms(metadata),
        **_describe_earliest_expiration(metadata, now),
        **_describe_key_store(metadata),
    )


def describe_supported_algorithms(metadata: KeyMetadata) -> dict[str, Any]:
    """Return the response member that lists the key's algorithms; its name depends on the key usage."""
    return {_ALGORITHMS_FIELD_BY_KEY_USAGE[metadata.usage]: list(get_algorithms(metadata.spec, metadata.usage))}


def get_deprecated_key_spec(spec: shapes.KeySpec) -> shapes.CustomerMasterKeySpec | None:
    """Return the value for the deprecated CustomerMasterKeySpec field, or None if it cannot express this key spec."""
    return _DEPRECATED_KEY_SPECS.get(spec)


def get_material_id_for_response(metadata: KeyMetadata, version: KeyVersion) -> str | None:
    """Return the key material id for responses; None unless the key is a symmetric encryption key."""
    return version.material_id.hex() if metadata.spec == SYMMETRIC_DEFAULT else None


def _get_current_material_id(metadata: KeyMetadata) -> str | None:
    """Return the id of the newest material, unless the key is in a custom key store or still being created."""
    if metadata.external_backing_key is not None or not metadata.versions or metadata.state == "Creating":
        return None
    return get_material_id_for_response(metadata, metadata.newest_version)


def describe_material_expiration(expires: int) -> dict[str, Any]:
    """Return the ExpirationModel and ValidTo members for imported material that expires at ``expires`` (0: never)."""
    if not expires:
        return {"expiration_model": "KEY_MATERIAL_DOES_NOT_EXPIRE"}
    return {"expiration_model": "KEY_MATERIAL_EXPIRES", "valid_to": to_api_timestamp(expires)}


def _describe_earliest_expiration(metadata: KeyMetadata, now: int) -> dict[str, Any]:
    """Return the ExpirationModel and ValidTo response fields for the imported key material that expires first.

    The result is empty if the key's material is not imported, or if any of it is missing or expired.
    """
    return (
        describe_material_expiration(get_earliest_expiry(metadata))
        if metadata.origin == EXTERNAL_ORIGIN and has_all_material(metadata, now)
        else {}
    )


def _describe_key_store(metadata: KeyMetadata) -> dict[str, Any]:
    """Return the response fields that describe a key's custom key store, if it has one."""
    if metadata.store is None:
        return {}
    members: dict[str, Any] = {"custom_key_store_id": metadata.store.store}
    if metadata.is_in_built_in_key_store:
        return members
    if metadata.store.cluster:
        return members | {"cloud_hsm_cluster_id": metadata.store.cluster}
    return members | {"xks_key_configuration": shapes.XksKeyConfigurationType(id=metadata.store.key)}


def _build_multi_region_configuration(metadata: KeyMetadata) -> shapes.MultiRegionConfiguration | None:
    related = metadata.multi_region
    if related is None:
        return None
    # A new replica may not have received its primary's list yet, which includes this region.
    replicas = {*related.replicas, metadata.region} - {related.primary}
    return shapes.MultiRegionConfiguration(
        multi_region_key_type="REPLICA" if metadata.is_replica else "PRIMARY",
        primary_key=_build_related_key_entry(metadata, related.primary),
        replica_keys=[_build_related_key_entry(metadata, region) for region in sorted(replicas)],
    )


def _build_related_key_entry(metadata: KeyMetadata, region: Region) -> shapes.MultiRegionKey:
    return shapes.MultiRegionKey(arn=key_arn(region, metadata.account, metadata.key_id), region=region)
