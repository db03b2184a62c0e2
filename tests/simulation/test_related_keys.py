"""Multi-Region keys on real modules of several domains: what related keys share, and what each has of its own."""

import json
from typing import Any

import pytest

from keystead.core.domain.change_request import DropDomainKey
from keystead.core.replication.applying import has_pending_replication
from keystead.identifiers import Region, root_arn
from tests.simulation.related_keys import (
    ALL_REGIONS,
    DAY_MS,
    SECRET,
    can_decrypt,
    encrypt_in_region,
    import_into,
    list_material_ids,
    read_multi_region_configuration,
)
from tests.simulators.attacker import Attacker
from tests.simulators.modules import ACCOUNT
from tests.simulators.regions import FAR, NEAR, THIRD, Regions

SIGNING_ALGORITHM_BY_KEY_SPEC = {
    "RSA_2048": "RSASSA_PSS_SHA_256",
    "ECC_NIST_P256": "ECDSA_SHA_256",
    "ECC_SECG_P256K1": "ECDSA_SHA_256",
    "ECC_NIST_EDWARDS25519": "ED25519_SHA_512",
    "ML_DSA_44": "ML_DSA_SHAKE_256",
}


@pytest.mark.parametrize(
    ("condition", "value", "other"),
    [
        ("kms:KeySpec", "ECC_NIST_P256", "SYMMETRIC_DEFAULT"),
        ("kms:KeyUsage", "SIGN_VERIFY", "ENCRYPT_DECRYPT"),
        ("kms:KeyOrigin", "AWS_KMS", "EXTERNAL"),
        ("kms:MultiRegionKeyType", "REPLICA", "PRIMARY"),
        ("aws:RequestTag/where", "far", "near"),
        ("kms:BypassPolicyLockoutSafetyCheck", "false", "true"),
    ],
)
def test_a_replica_is_authorized_like_any_new_key(condition: str, value: str, other: str) -> None:
    """By the conditions on CreateKey in its region, of which the request itself states only some."""
    regions = Regions()
    key = regions.create_replicated_key(KeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY")
    request = {"KeyId": key, "ReplicaRegion": FAR, "Tags": [{"TagKey": "where", "TagValue": "far"}]}
    denial: dict[str, Any] = {"Effect": "Deny", "Action": "kms:CreateKey", "Resource": "*"}
    statements = [{"Effect": "Allow", "Action": "*", "Resource": "*"}, denial]
    for denied, error in ((value, "AccessDeniedException"), (other, "")):
        denial["Condition"] = {"StringEquals": {condition: denied, "aws:RequestedRegion": FAR}}
        regions.account_policies = (json.dumps({"Version": "2012-10-17", "Statement": statements}),)
        assert regions.call(NEAR, "ReplicateKey", **request).error == error
        assert regions.of[FAR].has(key) is (not error)


def test_a_replica_is_the_same_key_in_another_region() -> None:
    """Id, material and shared metadata are equal; policy, tags, description and date belong to the replica."""
    regions = Regions()
    key = regions.create_replicated_key(Description="near", Tags=[{"TagKey": "where", "TagValue": "near"}])
    blob = encrypt_in_region(regions, NEAR, key)
    regions.wait(DAY_MS)
    policy = json.loads(regions.call_successfully(NEAR, "GetKeyPolicy", KeyId=key)["Policy"]) | {"Id": "far"}
    answer = regions.call_successfully(
        NEAR,
        "ReplicateKey",
        KeyId=key,
        ReplicaRegion=FAR,
        Description="far",
        Tags=[{"TagKey": "where", "TagValue": "far"}],
        Policy=json.dumps(policy),
    )
    made = answer["ReplicaKeyMetadata"]
    assert (made["KeyState"], made["Enabled"], made["KeyId"]) == ("Creating", False, key)
    assert "CurrentKeyMaterialId" not in made
    not_primary = regions.call(FAR, "ReplicateKey", KeyId=key, ReplicaRegion=NEAR).content["message"]
    assert not_primary == f"{made['Arn']} is not a multi-region primary key."
    assert (json.loads(answer["ReplicaPolicy"]), answer["ReplicaTags"][0]["TagValue"]) == (policy, "far")
    assert regions.call(FAR, "Encrypt", KeyId=key, Plaintext=SECRET).content["message"] == f"{made['Arn']} is creating."
    assert regions.settle()
    near, far = regions.describe_key(NEAR, key), regions.describe_key(FAR, key)
    own = {name for name in near if near[name] != far[name]}
    assert own == {"Arn", "CreationDate", "Description", "MultiRegionConfiguration"}
    assert far["CreationDate"] - near["CreationDate"] == DAY_MS / 1000
    assert read_multi_region_configuration(regions, NEAR, key) == ("PRIMARY", NEAR, [FAR])
    assert read_multi_region_configuration(regions, FAR, key) == ("REPLICA", NEAR, [FAR])
    assert json.loads(regions.call_successfully(FAR, "GetKeyPolicy", KeyId=key)["Policy"])["Id"] == "far"
    assert can_decrypt(regions, FAR, blob)
    assert can_decrypt(regions, NEAR, encrypt_in_region(regions, FAR, key))


@pytest.mark.parametrize("spec", SIGNING_ALGORITHM_BY_KEY_SPEC)
def test_a_signature_verifies_in_another_region(spec: str) -> None:
    regions = Regions()
    key = regions.create_replicated_key(FAR, KeySpec=spec, KeyUsage="SIGN_VERIFY")
    message = {"KeyId": key, "Message": SECRET, "SigningAlgorithm": SIGNING_ALGORITHM_BY_KEY_SPEC[spec]}
    signature = regions.call_successfully(FAR, "Sign", **message)["Signature"]
    assert regions.call_successfully(NEAR, "Verify", **message, Signature=signature)["SignatureValid"]
    assert (
        len({regions.call_successfully(region, "GetPublicKey", KeyId=key)["PublicKey"] for region in (NEAR, FAR)}) == 1
    )


def test_macs_and_encapsulated_secrets_are_equal_in_all_regions() -> None:
    regions = Regions()
    mac = {
        "KeyId": regions.create_replicated_key(FAR, KeySpec="HMAC_256", KeyUsage="GENERATE_VERIFY_MAC"),
        "Message": SECRET,
    }
    made = [
        regions.call_successfully(one, "GenerateMac", **mac, MacAlgorithm="HMAC_SHA_256")["Mac"] for one in (NEAR, FAR)
    ]
    assert made[0] == made[1]
    key = regions.create_replicated_key(FAR, KeySpec="ML_KEM_768", KeyUsage="ENCAPSULATE_DECAPSULATE")
    how = {"KeyId": key, "EncapsulationAlgorithm": "ML_KEM"}
    secret = regions.call_successfully(NEAR, "Encapsulate", **how)
    opened = regions.call_successfully(
        FAR, "Decapsulate", **how, SharedSecretCiphertextBlob=secret["SharedSecretCiphertextBlob"]
    )
    assert opened["SharedSecret"] == secret["SharedSecret"]


def test_a_new_version_is_used_once_every_region_has_it() -> None:
    """While a region is disconnected, all regions continue with the previous version."""
    regions = Regions(ALL_REGIONS)
    key = regions.create_replicated_key(FAR, THIRD)
    (first,) = list_material_ids(regions, NEAR, key)
    regions.of[THIRD].down = True
    regions.call_successfully(NEAR, "RotateKeyOnDemand", KeyId=key)
    assert not regions.settle()
    assert [list_material_ids(regions, one, key) for one in (NEAR, FAR)] == [[first]] * 2
    repeated = regions.call(NEAR, "RotateKeyOnDemand", KeyId=key)
    assert repeated.error == "ConflictException"
    assert "waits for its replicas" in repeated.content["message"]
    regions.of[THIRD].down = False
    assert regions.settle()
    assert regions.settle()
    assert len({tuple(list_material_ids(regions, one, key)) for one in ALL_REGIONS}) == 1
    assert len(list_material_ids(regions, NEAR, key)) == 2
    for one in ALL_REGIONS:
        assert regions.call_successfully(one, "Encrypt", KeyId=key, Plaintext=SECRET)
        assert all(can_decrypt(regions, other, encrypt_in_region(regions, one, key)) for other in ALL_REGIONS)


@pytest.mark.parametrize("operation", ["EnableKeyRotation", "DisableKeyRotation"])
def test_a_rotation_on_demand_is_reported_while_it_waits_for_a_region(operation: str) -> None:
    """With its start time, whether automatic rotation is enabled or not, until it is complete."""
    regions = Regions()
    key = regions.create_replicated_key(FAR)
    regions.call_successfully(NEAR, operation, KeyId=key)
    assert regions.settle()
    before = regions.call_successfully(NEAR, "GetKeyRotationStatus", KeyId=key)
    assert "OnDemandRotationStartDate" not in before
    regions.of[FAR].down = True
    regions.call_successfully(NEAR, "RotateKeyOnDemand", KeyId=key)
    began = regions.clock.now() / 1000
    regions.wait(DAY_MS)
    assert regions.call_successfully(NEAR, "GetKeyRotationStatus", KeyId=key) == before | {
        "OnDemandRotationStartDate": began
    }
    regions.of[FAR].down = False
    assert regions.settle()
    assert regions.settle()
    assert regions.call_successfully(NEAR, "GetKeyRotationStatus", KeyId=key) == before


def test_rotation_is_configured_on_the_primary_and_reported_by_all() -> None:
    """A replica refuses it, and rotates on its primary's date."""
    regions = Regions()
    key = regions.create_replicated_key(FAR)
    for operation in ("EnableKeyRotation", "DisableKeyRotation", "RotateKeyOnDemand"):
        answer = regions.call(FAR, operation, KeyId=key)
        arn = regions.describe_key(FAR, key)["Arn"]
        assert (answer.error, answer.content["message"]) == (
            "UnsupportedOperationException",
            f"{arn} is not a multi-region primary key.",
        )
    regions.call_successfully(NEAR, "EnableKeyRotation", KeyId=key, RotationPeriodInDays=90)
    assert regions.settle()
    response = [regions.call_successfully(one, "GetKeyRotationStatus", KeyId=key) for one in (NEAR, FAR)]
    assert [status.pop("KeyId") for status in response] == [
        regions.describe_key(one, key)["Arn"] for one in (NEAR, FAR)
    ]
    assert response[0] == response[1]
    assert response[1]["RotationPeriodInDays"] == 90


def test_another_region_becomes_primary() -> None:
    """The former primary becomes a replica. The key is updating until the new primary confirms its role."""
    regions = Regions(ALL_REGIONS)
    key = regions.create_replicated_key(FAR)
    assert regions.call_successfully(NEAR, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=FAR) == {}
    assert regions.describe_key(NEAR, key)["KeyState"] == "Updating"
    assert regions.call(NEAR, "DisableKey", KeyId=key).error == "KMSInvalidStateException"
    assert can_decrypt(regions, NEAR, encrypt_in_region(regions, NEAR, key))
    assert regions.settle()
    assert [read_multi_region_configuration(regions, one, key) for one in (NEAR, FAR)] == [
        ("REPLICA", FAR, [NEAR]),
        ("PRIMARY", FAR, [NEAR]),
    ]
    assert {regions.describe_key(one, key)["KeyState"] for one in (NEAR, FAR)} == {"Enabled"}
    assert regions.call(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=THIRD).error == "UnsupportedOperationException"
    regions.call_successfully(FAR, "ReplicateKey", KeyId=key, ReplicaRegion=THIRD)
    regions.call_successfully(FAR, "RotateKeyOnDemand", KeyId=key)
    assert regions.settle()
    assert [read_multi_region_configuration(regions, one, key)[2] for one in ALL_REGIONS] == [[THIRD, NEAR]] * 3
    assert len({tuple(list_material_ids(regions, one, key)) for one in ALL_REGIONS}) == 1


@pytest.mark.parametrize("end", ["is down", "is not served any more"])
def test_a_disconnected_region_does_not_delay_a_new_primary(end: str) -> None:
    regions = Regions(ALL_REGIONS)
    key = regions.create_replicated_key(FAR, THIRD)
    regions.of[THIRD].down = True
    if end == "is not served any more":
        for one in (NEAR, FAR):
            del regions.of[one].domain.others[THIRD]
    regions.call_successfully(NEAR, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=FAR)
    assert not regions.settle()
    assert read_multi_region_configuration(regions, FAR, key) == ("PRIMARY", FAR, [THIRD, NEAR])
    assert regions.describe_key(NEAR, key)["KeyState"] == "Enabled"


def test_a_restarted_replicator_resumes_while_a_region_is_disconnected() -> None:
    """Whichever region it tries first."""
    regions = Regions(ALL_REGIONS)
    key = regions.create_replicated_key(FAR, THIRD)
    regions.call_successfully(NEAR, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=FAR)
    assert regions.settle()
    regions.of[NEAR].down = True
    regions.call_successfully(FAR, "EnableKeyRotation", KeyId=key)
    regions.restart_replication()
    assert not regions.settle()
    assert regions.of[THIRD].read_key_metadata(key).rotation_period == 365


def test_a_primary_key_is_deleted_after_its_replicas() -> None:
    """Its waiting period starts when the last replica is deleted."""
    regions = Regions()
    key = regions.create_replicated_key(FAR)
    scheduled = regions.call_successfully(NEAR, "ScheduleKeyDeletion", KeyId=key, PendingWindowInDays=7)
    assert scheduled == {
        "KeyId": regions.describe_key(NEAR, key)["Arn"],
        "KeyState": "PendingReplicaDeletion",
        "PendingWindowInDays": 7,
    }
    response = regions.describe_key(NEAR, key)
    assert (response["PendingDeletionWindowInDays"], "DeletionDate" in response) == (7, False)
    assert regions.call(NEAR, "Encrypt", KeyId=key, Plaintext=SECRET).error == "KMSInvalidStateException"
    regions.wait(30 * DAY_MS)
    assert regions.describe_key(NEAR, key)["KeyState"] == "PendingReplicaDeletion"
    regions.delete_key(FAR, key)
    assert regions.settle()
    response = regions.describe_key(NEAR, key)
    assert response["KeyState"] == "PendingDeletion"
    assert response["DeletionDate"] == (regions.clock.time + 7 * DAY_MS) / 1000
    regions.call_successfully(NEAR, "CancelKeyDeletion", KeyId=key)
    regions.call_successfully(NEAR, "EnableKey", KeyId=key)
    assert read_multi_region_configuration(regions, NEAR, key) == ("PRIMARY", NEAR, [])
    assert not has_pending_replication(regions.of[FAR].read_key_metadata(key))


def test_recorded_messages_are_useless_once_their_region_drops_its_domain_key() -> None:
    """So shredding in one region holds even if all messages were recorded. Until then the members' disks open them."""
    regions = Regions()
    key, far = regions.create_replicated_key(FAR), regions.of[FAR].domain
    attacker = Attacker()
    attacker.take_replication_messages(regions.of[NEAR].written)
    before = [host.disk.snapshot() for host in far.hosts]
    old = far.replace_and_retire_domain_key()
    far.change(DropDomainKey(old, far.collect_offers(old), ()))
    for host, image in zip(far.hosts, before, strict=True):
        attacker.take_disk(image, with_root_slots=False)
        attacker.take_disk(host.disk.snapshot(), with_root_slots=True)
        attacker.take_memory(host.module)
    attacker.attack()
    assert key not in attacker.materials
    attacker.take_disk(before[0], with_root_slots=True)
    attacker.attack()
    assert key in attacker.materials


def _create_key_with_imported_material(regions: Regions, material: bytes) -> str:
    """Return a key whose primary has this material, and whose replica awaits its import."""
    key: str = regions.call_successfully(NEAR, "CreateKey", MultiRegion=True, Origin="EXTERNAL")["KeyMetadata"]["KeyId"]
    import_into(regions, NEAR, key, material)
    regions.call_successfully(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR)
    assert regions.settle()
    return key


def test_each_region_imports_the_same_material_separately() -> None:
    """A replica accepts no other material, and the key rotates once all regions have the next."""
    regions = Regions()
    first, second = b"1" * 32, b"2" * 32
    key = _create_key_with_imported_material(regions, first)
    assert regions.describe_key(FAR, key)["KeyState"] == "PendingImport"
    assert import_into(regions, FAR, key, second).error == "IncorrectKeyMaterialException"
    import_into(regions, FAR, key, first)
    assert can_decrypt(regions, FAR, encrypt_in_region(regions, NEAR, key))
    assert (
        import_into(regions, FAR, key, second, ImportType="NEW_KEY_MATERIAL").error == "IncorrectKeyMaterialException"
    )
    import_into(regions, NEAR, key, second, ImportType="NEW_KEY_MATERIAL")
    assert regions.settle()
    for region in (NEAR, FAR):
        assert _read_newest_material_state(regions, region, key) == "PENDING_MULTI_REGION_IMPORT_AND_ROTATION"
    assert regions.call(NEAR, "RotateKeyOnDemand", KeyId=key).error == "KMSInvalidStateException"
    assert import_into(regions, FAR, key, b"3" * 32).error == "IncorrectKeyMaterialException"
    assert import_into(regions, FAR, key, second, ImportType="EXISTING_KEY_MATERIAL").error == ""
    assert regions.settle()
    assert _read_newest_material_state(regions, NEAR, key) == "PENDING_ROTATION"
    regions.call_successfully(NEAR, "RotateKeyOnDemand", KeyId=key)
    blob = encrypt_in_region(regions, NEAR, key)
    assert can_decrypt(regions, FAR, blob)
    assert regions.settle()
    assert can_decrypt(regions, NEAR, encrypt_in_region(regions, FAR, key))
    assert list_material_ids(regions, NEAR, key) == list_material_ids(regions, FAR, key)
    assert len(list_material_ids(regions, FAR, key)) == 2
    import_into(regions, NEAR, key, b"3" * 32, ImportType="NEW_KEY_MATERIAL")
    assert regions.settle()
    waiting = list_material_ids(regions, FAR, key)[-1]
    regions.call_successfully(NEAR, "DeleteImportedKeyMaterial", KeyId=key, KeyMaterialId=waiting)
    assert regions.settle()
    assert waiting not in list_material_ids(regions, FAR, key)


def test_a_key_does_not_rotate_to_material_that_a_region_lost() -> None:
    """The material was deleted or has expired there; after another import the key rotates."""
    regions = Regions()
    first, second = b"1" * 32, b"2" * 32
    key = _create_key_with_imported_material(regions, first)
    import_into(regions, FAR, key, first)
    import_into(regions, NEAR, key, second, ImportType="NEW_KEY_MATERIAL")
    assert regions.settle()
    import_into(regions, FAR, key, second)
    assert regions.settle()
    assert _read_newest_material_state(regions, NEAR, key) == "PENDING_ROTATION"
    waiting = list_material_ids(regions, FAR, key)[-1]
    regions.call_successfully(FAR, "DeleteImportedKeyMaterial", KeyId=key, KeyMaterialId=waiting)
    assert regions.describe_key(FAR, key)["KeyState"] == "Enabled"
    assert regions.settle()
    assert _read_newest_material_state(regions, NEAR, key) == "PENDING_MULTI_REGION_IMPORT_AND_ROTATION"
    assert regions.call(NEAR, "RotateKeyOnDemand", KeyId=key).error == "KMSInvalidStateException"
    soon = regions.clock.now() // 1000 + 60
    import_into(regions, FAR, key, second, ExpirationModel="KEY_MATERIAL_EXPIRES", ValidTo=soon)
    regions.wait(60_000)
    assert import_into(regions, FAR, key, second).error == ""
    assert regions.settle()
    regions.call_successfully(NEAR, "RotateKeyOnDemand", KeyId=key)
    assert regions.settle()
    assert can_decrypt(regions, FAR, encrypt_in_region(regions, NEAR, key))


def test_a_deleted_replica_does_not_block_a_rotation() -> None:
    """While the replica exists, material that it never imported does."""
    regions = Regions()
    key = _create_key_with_imported_material(regions, b"1" * 32)
    import_into(regions, NEAR, key, b"2" * 32, ImportType="NEW_KEY_MATERIAL")
    assert regions.settle()
    assert regions.call(NEAR, "RotateKeyOnDemand", KeyId=key).error == "KMSInvalidStateException"
    regions.delete_key(FAR, key)
    assert regions.settle()
    assert _read_newest_material_state(regions, NEAR, key) == "PENDING_ROTATION"
    regions.call_successfully(NEAR, "RotateKeyOnDemand", KeyId=key)


def test_a_region_becomes_primary_only_with_all_shared_metadata() -> None:
    """Until then the primary key is reported as updating."""
    regions = Regions()
    key = regions.create_replicated_key()
    regions.call_successfully(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR)
    assert regions.call(NEAR, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=FAR).error == "NotFoundException"
    assert regions.settle()
    regions.call_successfully(NEAR, "RotateKeyOnDemand", KeyId=key)
    answer = regions.call(NEAR, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=FAR)
    arn = regions.describe_key(NEAR, key)["Arn"]
    assert (answer.error, answer.content["message"]) == ("KMSInvalidStateException", f"{arn} is updating.")
    assert regions.settle()
    regions.call_successfully(NEAR, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=FAR)


DENIAL_CASES = {
    "a replica in that region": (NEAR, "ReplicateKey", "StringEquals", "kms:ReplicaRegion", FAR),
    "a replica of a primary key": (NEAR, "ReplicateKey", "StringEquals", "kms:MultiRegionKeyType", "PRIMARY"),
    "that primary region": (NEAR, "UpdatePrimaryRegion", "StringEquals", "kms:PrimaryRegion", FAR),
    "that primary region, by the replica's policy": (FAR, "UpdatePrimaryRegion", "Bool", "kms:MultiRegion", "true"),
}


@pytest.mark.parametrize("rule", DENIAL_CASES)
def test_the_key_policies_of_both_regions_apply(rule: str) -> None:
    """Each module evaluates its own key's policy with the other region's conditions."""
    region, operation, operator, condition, value = DENIAL_CASES[rule]
    regions = Regions()
    key = regions.create_replicated_key(*([] if operation == "ReplicateKey" else [FAR]))
    policy = json.loads(regions.call_successfully(region, "GetKeyPolicy", KeyId=key)["Policy"])
    denied = {"Effect": "Deny", "Action": f"kms:{operation}", "Condition": {operator: {condition: value}}}
    policy["Statement"].append(policy["Statement"][0] | denied)
    regions.call_successfully(region, "PutKeyPolicy", KeyId=key, Policy=json.dumps(policy))
    member = "ReplicaRegion" if operation == "ReplicateKey" else "PrimaryRegion"
    assert regions.call(NEAR, operation, KeyId=key, **{member: FAR}).error == "AccessDeniedException"
    assert read_multi_region_configuration(regions, NEAR, key)[:2] == ("PRIMARY", NEAR)


def test_a_replica_needs_permission_to_create_keys_in_its_region() -> None:
    """Permission by the primary key's policy is not enough."""
    regions = Regions()
    key = regions.create_replicated_key()
    policy = json.loads(regions.call_successfully(NEAR, "GetKeyPolicy", KeyId=key)["Policy"])
    regions.principal = f"arn:aws:iam::{ACCOUNT}:user/replicator"
    policy["Statement"].append(policy["Statement"][0] | {"Principal": {"AWS": regions.principal}})
    regions.call_successfully_as(root_arn(ACCOUNT), NEAR, "PutKeyPolicy", KeyId=key, Policy=json.dumps(policy))
    answer = regions.call(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR)
    assert answer.error == "AccessDeniedException"
    assert "kms:CreateKey" in answer.content["Message"]
    assert not regions.of[FAR].has(key)


def test_a_replica_gets_policy_and_tags_of_the_request() -> None:
    """The new policy is checked against lockout, as for any new key."""
    regions = Regions()
    key = regions.create_replicated_key()
    allowed = json.loads(regions.call_successfully(NEAR, "GetKeyPolicy", KeyId=key)["Policy"])
    is_such = {"kms:KeySpec": "SYMMETRIC_DEFAULT", "kms:KeyOrigin": "AWS_KMS", "kms:MultiRegionKeyType": "REPLICA"}
    allowed["Statement"][0]["Condition"] = {"StringEquals": {**is_such, "aws:ResourceTag/team": "red"}}
    policy, tags = json.dumps(allowed), [{"TagKey": "team", "TagValue": "red"}]
    asked = {"KeyId": key, "ReplicaRegion": FAR, "Policy": policy, "Description": "a replica"}
    assert regions.call(NEAR, "ReplicateKey", **asked).error == "MalformedPolicyDocumentException"
    answer = regions.call_successfully(NEAR, "ReplicateKey", **asked, Tags=tags)
    assert (answer["ReplicaPolicy"], answer["ReplicaTags"]) == (policy, tags)
    assert answer["ReplicaKeyMetadata"]["Description"] == "a replica"
    regions.call_successfully(FAR, "PutKeyPolicy", KeyId=key, Policy=policy)
    bare = regions.call_successfully(NEAR, "ReplicateKey", KeyId=regions.create_replicated_key(), ReplicaRegion=FAR)
    assert "ReplicaTags" not in bare
    assert json.loads(bare["ReplicaPolicy"])["Statement"][0]["Principal"] == allowed["Statement"][0]["Principal"]


def test_a_replica_policy_cannot_name_an_unknown_principal() -> None:
    regions = Regions()
    key = regions.create_replicated_key()
    policy = json.loads(regions.call_successfully(NEAR, "GetKeyPolicy", KeyId=key)["Policy"])
    alice = f"arn:aws:iam::{ACCOUNT}:user/alice"
    policy["Statement"].append(policy["Statement"][0] | {"Principal": {"AWS": alice}})
    asked = {"KeyId": key, "ReplicaRegion": FAR, "Policy": json.dumps(policy)}
    regions.missing = (alice,)
    assert regions.call(NEAR, "ReplicateKey", **asked).error == "MalformedPolicyDocumentException"
    assert not regions.of[FAR].has(key)
    regions.missing, regions.unique_ids = (), {alice: "AIDAEXAMPLEEXAMPLE1"}
    assert regions.call_successfully(NEAR, "ReplicateKey", **asked)["ReplicaPolicy"] == asked["Policy"]
    assert alice.encode() not in regions.of[FAR].open_key(key).get_attachment("policy")


def test_a_request_to_a_disconnected_region_has_no_effect() -> None:
    """It fails, and succeeds when repeated after the region has returned."""
    regions = Regions()
    key = regions.create_replicated_key()
    regions.of[FAR].down = True
    assert regions.call(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR).error == "DependencyTimeoutException"
    assert read_multi_region_configuration(regions, NEAR, key) == ("PRIMARY", NEAR, [])
    regions.of[FAR].down = False
    regions.call_successfully(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR)
    assert regions.settle()
    unknown = regions.call(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=THIRD)
    assert (unknown.error, unknown.content["message"]) == (
        "UnsupportedOperationException",
        f"Region {THIRD} is not supported.",
    )


def _read_newest_material_state(regions: Regions, region: Region, key: str) -> str:
    listed = regions.call_successfully(region, "ListKeyRotations", KeyId=key, IncludeKeyMaterial="ALL_KEY_MATERIAL")[
        "Rotations"
    ]
    return str(listed[-1]["KeyMaterialState"])


def test_a_primary_is_not_deleted_before_a_replica_that_was_listed_late() -> None:
    """The deletion was requested before the primary knew of the replica."""
    regions = Regions()
    key = regions.call_successfully(NEAR, "CreateKey", MultiRegion=True)["KeyMetadata"]["KeyId"]
    regions.call_successfully(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR)
    regions.call_successfully(NEAR, "ScheduleKeyDeletion", KeyId=key, PendingWindowInDays=7)
    assert regions.describe_key(NEAR, key)["KeyState"] == "PendingDeletion"
    assert regions.settle()
    response = regions.describe_key(NEAR, key)
    assert (response["KeyState"], response["PendingDeletionWindowInDays"]) == ("PendingReplicaDeletion", 7)
    assert "DeletionDate" not in response
    regions.delete_key(FAR, key)
    assert regions.settle()
    assert regions.describe_key(NEAR, key)["KeyState"] == "PendingDeletion"


def test_a_new_primary_is_not_deleted_before_replicas_it_did_not_know() -> None:
    """Its deletion was requested before it learned that it is the primary."""
    regions = Regions()
    key = regions.create_replicated_key(FAR)
    regions.call_successfully(NEAR, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=FAR)
    regions.call_successfully(FAR, "ScheduleKeyDeletion", KeyId=key, PendingWindowInDays=7)
    assert regions.settle()
    assert read_multi_region_configuration(regions, FAR, key) == ("PRIMARY", FAR, [NEAR])
    assert regions.describe_key(FAR, key)["KeyState"] == "PendingReplicaDeletion"
