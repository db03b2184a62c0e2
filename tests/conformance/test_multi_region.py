"""Multi-Region keys: one key in two regions."""

import time
from collections.abc import Callable
from typing import Any

import pytest

from tests.conformance.requests import (
    KEY_KINDS,
    MAC_MEMBERS,
    MATERIAL,
    MESSAGE,
    NO_EXPIRATION,
    SIGN_MEMBERS,
    create_key,
    expect_error,
    make_import_members,
    make_key_policy,
    send,
)

pytestmark = pytest.mark.slow

REPLICATION_TIMEOUT_SECONDS = 60.0
"""Seconds in which regions tell each other what they share."""
MISSING_KEY_ID = f"mrk-{'0' * 32}"


def get_region(client: Any) -> str:
    """Return a client's region."""
    return str(client.meta.region_name)


def describe_key(client: Any, key: str) -> dict[str, Any]:
    """Describe a key."""
    metadata: dict[str, Any] = send(client, "DescribeKey", KeyId=key)["KeyMetadata"]
    return metadata


def wait_until(holds: Callable[[], bool]) -> None:
    """Wait for a background process of the service."""
    end = time.monotonic() + REPLICATION_TIMEOUT_SECONDS
    while not holds():
        assert time.monotonic() < end
        time.sleep(0.05)


def create_replicated_key(kms: Any, elsewhere: Any, kind: str = "symmetric") -> str:
    """Return the id of a new key with a usable replica."""
    key = create_key(kms, kind, MultiRegion=True)["KeyId"]
    send(kms, "ReplicateKey", KeyId=key, ReplicaRegion=get_region(elsewhere))
    wait_until(lambda: describe_key(elsewhere, key)["KeyState"] == "Enabled")
    return str(key)


@pytest.mark.parametrize("kind", KEY_KINDS)
def test_a_new_replica_has_the_metadata_of_its_primary(kms: Any, replica_kms: Any, kind: str) -> None:
    """Except for the region, and what the request sets for the replica."""
    primary = create_key(kms, kind, MultiRegion=True, Description="a primary key")
    own: dict[str, Any] = {
        "Description": "a replica",
        "Policy": make_key_policy(primary["AWSAccountId"], {"Effect": "Deny", "Action": "kms:PutKeyPolicy"}),
        "BypassPolicyLockoutSafetyCheck": True,
        "Tags": [{"TagKey": "of", "TagValue": kind}],
    }
    answer = send(kms, "ReplicateKey", KeyId=primary["Arn"], ReplicaRegion=get_region(replica_kms), **own)
    replica = answer["ReplicaKeyMetadata"]
    assert (replica["KeyState"], replica["Enabled"]) == ("Creating", False)
    assert (answer["ReplicaPolicy"], answer["ReplicaTags"]) == (own["Policy"], own["Tags"])
    where = {
        "PrimaryKey": {"Arn": primary["Arn"], "Region": get_region(kms)},
        "ReplicaKeys": [{"Arn": replica["Arn"], "Region": get_region(replica_kms)}],
    }
    assert replica["MultiRegionConfiguration"] == {"MultiRegionKeyType": "REPLICA", **where}
    changed = {name for name, value in replica.items() if primary.get(name) != value}
    assert changed == {"Arn", "CreationDate", "Description", "Enabled", "KeyState", "MultiRegionConfiguration"}
    wait_until(lambda: describe_key(replica_kms, primary["KeyId"])["Enabled"])
    assert describe_key(kms, primary["KeyId"])["MultiRegionConfiguration"] == {"MultiRegionKeyType": "PRIMARY", **where}


def test_ciphertexts_decrypt_in_the_other_region(kms: Any, replica_kms: Any) -> None:
    """Before and after a rotation, in both directions."""
    key = create_replicated_key(kms, replica_kms)
    clients = (kms, replica_kms)
    blobs = [send(one, "Encrypt", KeyId=key, Plaintext=MESSAGE)["CiphertextBlob"] for one in clients]
    send(kms, "RotateKeyOnDemand", KeyId=key)
    wait_until(lambda: len(send(replica_kms, "ListKeyRotations", KeyId=key)["Rotations"]) == 1)
    blobs += [send(one, "Encrypt", KeyId=key, Plaintext=MESSAGE)["CiphertextBlob"] for one in clients]
    for blob in blobs:
        opened = [send(one, "Decrypt", CiphertextBlob=blob) for one in clients]
        assert [one["Plaintext"] for one in opened] == [MESSAGE, MESSAGE]
        assert len({one["KeyMaterialId"] for one in opened}) == 1


def test_each_region_reports_its_own_last_use(kms: Any, replica_kms: Any) -> None:
    """Decrypting or verifying in the other region is that region's first use."""
    key, pair, mac = (create_replicated_key(kms, replica_kms, kind) for kind in ("symmetric", "signing", "mac"))
    uses: dict[str, dict[str, Any]] = {
        "Decrypt": {
            "KeyId": key,
            "CiphertextBlob": send(kms, "Encrypt", KeyId=key, Plaintext=MESSAGE)["CiphertextBlob"],
        },
        "Verify": {
            "KeyId": pair,
            "Signature": send(kms, "Sign", KeyId=pair, **SIGN_MEMBERS)["Signature"],
            **SIGN_MEMBERS,
        },
        "VerifyMac": {"KeyId": mac, "Mac": send(kms, "GenerateMac", KeyId=mac, **MAC_MEMBERS)["Mac"], **MAC_MEMBERS},
    }
    for operation, members in uses.items():
        assert send(replica_kms, "GetKeyLastUsage", KeyId=members["KeyId"])["KeyLastUsage"] == {}
        send(replica_kms, operation, **members)
        assert send(replica_kms, "GetKeyLastUsage", KeyId=members["KeyId"])["KeyLastUsage"]["Operation"] == operation


def test_material_is_imported_into_each_region(kms: Any, replica_kms: Any) -> None:
    """A new replica has none, and the key does not rotate to material that one region lacks."""
    key = create_key(kms, Origin="EXTERNAL", MultiRegion=True)
    name = {"KeyId": key["KeyId"]}

    def bring(client: Any, material: bytes, **more: str) -> None:
        send(client, "ImportKeyMaterial", **name, **make_import_members(client, key, material), **NO_EXPIRATION, **more)

    def states(client: Any) -> list[str]:
        listed = send(client, "ListKeyRotations", **name, IncludeKeyMaterial="ALL_KEY_MATERIAL")["Rotations"]
        return [each["KeyMaterialState"] for each in listed]

    bring(kms, MATERIAL)
    send(kms, "ReplicateKey", **name, ReplicaRegion=get_region(replica_kms))
    wait_until(lambda: describe_key(replica_kms, key["KeyId"])["KeyState"] == "PendingImport")
    bring(replica_kms, MATERIAL)
    sealed = send(kms, "Encrypt", **name, Plaintext=MESSAGE)["CiphertextBlob"]
    assert send(replica_kms, "Decrypt", CiphertextBlob=sealed)["Plaintext"] == MESSAGE
    bring(kms, bytes(32), ImportType="NEW_KEY_MATERIAL")
    waiting = ["CURRENT", "PENDING_MULTI_REGION_IMPORT_AND_ROTATION"]
    wait_until(lambda: states(kms) == states(replica_kms) == waiting)
    assert expect_error(kms, "RotateKeyOnDemand", **name)[0] == "KMSInvalidStateException"
    bring(replica_kms, bytes(32), ImportType="EXISTING_KEY_MATERIAL")
    wait_until(lambda: states(kms) == ["CURRENT", "PENDING_ROTATION"])


def test_the_primary_region_can_change(kms: Any, replica_kms: Any) -> None:
    """Only a primary key can be replicated, rotated or replaced as primary."""
    key = create_replicated_key(kms, replica_kms)
    not_primary = (
        "UnsupportedOperationException",
        f"{describe_key(replica_kms, key)['Arn']} is not a multi-region primary key.",
    )
    deciding: dict[str, dict[str, str]] = {
        "ReplicateKey": {"ReplicaRegion": get_region(kms)},
        "UpdatePrimaryRegion": {"PrimaryRegion": get_region(kms)},
        "RotateKeyOnDemand": {},
        "EnableKeyRotation": {},
        "DisableKeyRotation": {},
    }
    for operation, members in deciding.items():
        assert expect_error(replica_kms, operation, KeyId=key, **members) == not_primary
    send(kms, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=get_region(replica_kms))
    wait_until(lambda: describe_key(replica_kms, key)["MultiRegionConfiguration"]["MultiRegionKeyType"] == "PRIMARY")
    wait_until(lambda: describe_key(kms, key)["KeyState"] == "Enabled")
    configuration = describe_key(kms, key)["MultiRegionConfiguration"]
    assert configuration["MultiRegionKeyType"] == "REPLICA"
    assert configuration["PrimaryKey"]["Region"] == get_region(replica_kms)


def test_a_primary_key_is_not_deleted_before_its_replicas(kms: Any, replica_kms: Any) -> None:
    """It waits without a date. After a cancellation it is disabled like any other key."""
    key = create_replicated_key(kms, replica_kms)
    scheduled = send(kms, "ScheduleKeyDeletion", KeyId=key, PendingWindowInDays=7)
    assert scheduled == {
        "KeyId": describe_key(kms, key)["Arn"],
        "KeyState": "PendingReplicaDeletion",
        "PendingWindowInDays": 7,
    }
    waiting = describe_key(kms, key)
    assert (waiting["PendingDeletionWindowInDays"], "DeletionDate" in waiting) == (7, False)
    words = f"{waiting['Arn']} is pending replica deletion."
    using: dict[str, dict[str, Any]] = {
        "Encrypt": {"Plaintext": MESSAGE},
        "ReplicateKey": {"ReplicaRegion": get_region(replica_kms)},
        "UpdatePrimaryRegion": {"PrimaryRegion": get_region(replica_kms)},
    }
    for operation, members in using.items():
        assert expect_error(kms, operation, KeyId=key, **members) == ("KMSInvalidStateException", words)
    again = expect_error(kms, "ScheduleKeyDeletion", KeyId=key)
    assert again == ("KMSInvalidStateException", f"{waiting['Arn']} is pending deletion.")  # as Terraform knows it
    assert send(replica_kms, "ScheduleKeyDeletion", KeyId=key)["KeyState"] == "PendingDeletion"
    send(kms, "CancelKeyDeletion", KeyId=key)
    assert describe_key(kms, key)["KeyState"] == "Disabled"


@pytest.mark.parametrize("operation", ["ReplicateKey", "UpdatePrimaryRegion"])
def test_a_key_that_cannot_be_replicated_is_refused(kms: Any, replica_kms: Any, operation: str) -> None:
    """Single-Region, disabled and missing keys."""
    member = {"ReplicateKey": "ReplicaRegion", "UpdatePrimaryRegion": "PrimaryRegion"}[operation]
    where = {member: get_region(replica_kms)}
    single = create_key(kms)
    told_so = expect_error(kms, operation, KeyId=single["KeyId"], **where)
    assert told_so == ("UnsupportedOperationException", f"{single['Arn']} is not a multi-region primary key.")
    key = create_key(kms, MultiRegion=True)
    send(kms, "DisableKey", KeyId=key["KeyId"])
    assert expect_error(kms, operation, KeyId=key["KeyId"], **where) == (
        "DisabledException",
        f"{key['Arn']} is disabled.",
    )
    assert expect_error(kms, operation, KeyId=MISSING_KEY_ID, **where)[0] == "NotFoundException"


def test_an_invalid_replica_is_refused(kms: Any, kms_without_retries: Any, replica_kms: Any) -> None:
    """There is one per region, and its policy and tags must be valid for a new key."""
    key = create_key(kms, MultiRegion=True)["KeyId"]
    there = {"KeyId": key, "ReplicaRegion": get_region(replica_kms)}
    assert expect_error(kms, "ReplicateKey", **there, Policy="{}")[0] == "MalformedPolicyDocumentException"
    twice = [{"TagKey": "a", "TagValue": "1"}, {"TagKey": "a", "TagValue": "2"}]
    assert expect_error(kms, "ReplicateKey", **there, Tags=twice) == ("TagException", "Duplicate tag keys")
    assert (
        expect_error(kms_without_retries, "ReplicateKey", **there, Policy=f"{{{' ' * 32768}}}")[0]
        == "LimitExceededException"
    )
    assert (
        expect_error(kms, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=get_region(replica_kms))[0]
        == "NotFoundException"
    )
    assert expect_error(replica_kms, "DescribeKey", KeyId=key)[0] == "NotFoundException"
    send(kms, "ReplicateKey", **there)
    words = "You can create only one replica of each primary key in each AWS Region."
    assert expect_error(kms, "ReplicateKey", **there) == ("AlreadyExistsException", words)
    assert expect_error(kms, "ReplicateKey", KeyId=key, ReplicaRegion=get_region(kms))[0] == "AlreadyExistsException"
