"""Uses and compares the related keys of several regions."""

import asyncio
from base64 import b64decode, b64encode
from collections.abc import Mapping
from typing import Any

from keystead.core.keys.metadata import KeyMetadata
from keystead.core.keys.record import KeyRecord
from keystead.core.protocols.module_session.messages import ApplyReplication, Response
from keystead.core.replication.message import MESSAGE_CODEC, MESSAGE_CONTENTS_CODEC
from keystead.core.replication.shared import get_region_to_notify_of_deleted_replica
from keystead.identifiers import KeyId, Region
from tests.simulators.key_import import OAEP_256, wrap_key_material
from tests.simulators.regions import FAR, NEAR, THIRD, Regions

SECRET = b64encode(b"attack at dawn").decode()
DAY_MS = 86_400_000
ALL_REGIONS = (NEAR, FAR, THIRD)


def encrypt_in_region(regions: Regions, region: Region, key: str) -> str:
    """Return a ciphertext by a region's key."""
    return str(regions.call_successfully(region, "Encrypt", KeyId=key, Plaintext=SECRET)["CiphertextBlob"])


def can_decrypt(regions: Regions, region: Region, blob: str) -> bool:
    """Whether a region's key decrypts it."""
    return regions.call(region, "Decrypt", CiphertextBlob=blob).content.get("Plaintext") == SECRET


def read_multi_region_configuration(regions: Regions, region: Region, key: str) -> tuple[str, str, list[str]]:
    """Return type, primary region and replica regions, as a region's key reports them."""
    response = regions.describe_key(region, key)["MultiRegionConfiguration"]
    replicas = [one["Region"] for one in response["ReplicaKeys"]]
    return response["MultiRegionKeyType"], response["PrimaryKey"]["Region"], replicas


def list_material_ids(regions: Regions, region: Region, key: str) -> list[str]:
    """Return the material id of every version."""
    listed = regions.call_successfully(region, "ListKeyRotations", KeyId=key, IncludeKeyMaterial="ALL_KEY_MATERIAL")[
        "Rotations"
    ]
    return [one["KeyMaterialId"] for one in listed]


def import_into(regions: Regions, region: Region, key: str, material: bytes, **members: Any) -> Any:
    """Return the answer to an import of this material into a region's key."""
    given = regions.call_successfully(
        region, "GetParametersForImport", KeyId=key, WrappingAlgorithm=OAEP_256, WrappingKeySpec="RSA_2048"
    )
    return regions.call(
        region,
        "ImportKeyMaterial",
        KeyId=key,
        ImportToken=given["ImportToken"],
        EncryptedKeyMaterial=b64encode(wrap_key_material(b64decode(given["PublicKey"]), OAEP_256, material)).decode(),
        **{"ExpirationModel": "KEY_MATERIAL_DOES_NOT_EXPIRE", **members},
    )


def read_stored_record(regions: Regions, region: Region, key: str) -> KeyRecord:
    """Return a key's stored record."""
    found = asyncio.run(regions.of[region].repository.get_record(KeyId(key)))
    assert found is not None
    return found


def apply_message(regions: Regions, region: Region, key: str, replication_message: bytes) -> Response:
    """Apply a replication message to a key in a region."""
    return (
        regions.of[region]
        .domain.hosts[0]
        .call(ApplyReplication(replication_message, read_stored_record(regions, region, key)))
    )


def read_related_key_metadata(regions: Regions, key: str) -> list[KeyMetadata]:
    """Return the metadata of all related keys that have not ended."""
    found = [one.read_key_metadata(key) for one in regions.of.values() if one.has(key)]
    return [metadata for metadata in found if not metadata.shredded]


def assert_related_keys_agree(regions: Regions, key: str) -> None:
    """Assert that all related keys have the same shared metadata and one primary, and that no message is pending."""
    assert not any(
        get_region_to_notify_of_deleted_replica(one.read_key_metadata(key))
        for one in regions.of.values()
        if one.has(key)
    )
    there = read_related_key_metadata(regions, key)
    if not there:
        return
    ((primary, replicas, _),) = {
        (one.multi_region.primary, one.multi_region.replicas, one.multi_region.edition)
        for one in there
        if one.multi_region
    }
    assert {primary, *replicas} == {metadata.region for metadata in there}
    assert not any(
        metadata.pending or (metadata.multi_region and metadata.multi_region.unacknowledged) for metadata in there
    )
    assert len({tuple(one.material_id for one in metadata.versions) for metadata in there}) == 1


def find_regions_sent_material(regions: Regions, before: Mapping[Region, int]) -> set[Region]:
    """Return the regions that were sent material since each region had written this many messages."""
    written = [MESSAGE_CODEC.decode(each) for name, one in regions.of.items() for each in one.written[before[name] :]]
    return {MESSAGE_CONTENTS_CODEC.decode(one.contents).addressee.region for one in written if one.packages}
