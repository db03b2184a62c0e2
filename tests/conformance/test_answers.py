"""The members of answers: which are present, and what they say of a key in each state."""

import json
from datetime import datetime, timedelta
from typing import Any

import pytest
from botocore.session import get_session

from tests.conformance.requests import (
    CONTEXT,
    MESSAGE,
    SIGN_MEMBERS,
    create_alias,
    create_grant,
    create_key,
    make_principal_arn,
    prepare_request,
    send,
)

pytestmark = pytest.mark.slow

MODEL = get_session().get_service_model("kms")
MAX_CLOCK_SKEW = timedelta(minutes=5)
"""How far clocks may differ."""
RSA = [f"RSASSA_{padding}_SHA_{bits}" for padding in ("PKCS1_V1_5", "PSS") for bits in (256, 384, 512)]
OAEP = ["RSAES_OAEP_SHA_1", "RSAES_OAEP_SHA_256"]
ALGORITHMS = {
    "ENCRYPT_DECRYPT": {
        "SYMMETRIC_DEFAULT": ["SYMMETRIC_DEFAULT"],
        "RSA_2048": OAEP,
        "RSA_3072": OAEP,
        "RSA_4096": OAEP,
    },
    "SIGN_VERIFY": {
        "RSA_2048": RSA,
        "RSA_3072": RSA,
        "RSA_4096": RSA,
        "ECC_NIST_P256": ["ECDSA_SHA_256"],
        "ECC_NIST_P384": ["ECDSA_SHA_384"],
        "ECC_NIST_P521": ["ECDSA_SHA_512"],
        "ECC_SECG_P256K1": ["ECDSA_SHA_256"],
        "ML_DSA_44": ["ML_DSA_SHAKE_256"],
        "ML_DSA_65": ["ML_DSA_SHAKE_256"],
        "ML_DSA_87": ["ML_DSA_SHAKE_256"],
    },
    "GENERATE_VERIFY_MAC": {f"HMAC_{bits}": [f"HMAC_SHA_{bits}"] for bits in (224, 256, 384, 512)},
    "KEY_AGREEMENT": {f"ECC_NIST_P{bits}": ["ECDH"] for bits in (256, 384, 521)},
    "ENCAPSULATE_DECAPSULATE": {"ML_KEM_768": ["ML_KEM"], "ML_KEM_1024": ["ML_KEM"]},
}
ALGORITHMS_MEMBER_BY_USAGE = {
    "ENCRYPT_DECRYPT": "EncryptionAlgorithms",
    "SIGN_VERIFY": "SigningAlgorithms",
    "GENERATE_VERIFY_MAC": "MacAlgorithms",
    "KEY_AGREEMENT": "KeyAgreementAlgorithms",
    "ENCAPSULATE_DECAPSULATE": "EncapsulationAlgorithms",
}
CUSTOMER_MASTER_KEY_SPECS = MODEL.shape_for("CustomerMasterKeySpec").metadata["enum"]


@pytest.mark.parametrize(("usage", "spec"), [(usage, spec) for usage, specs in ALGORITHMS.items() for spec in specs])
def test_create_and_describe_return_the_same_metadata(kms: Any, usage: str, spec: str) -> None:
    """Without members that do not apply to the key."""
    created = send(kms, "CreateKey", KeySpec=spec, KeyUsage=usage, Description="payroll", Origin="AWS_KMS")[
        "KeyMetadata"
    ]
    assert send(kms, "DescribeKey", KeyId=created["KeyId"])["KeyMetadata"] == created
    account, _, name = created["Arn"].rpartition(":")
    assert name == f"key/{created['KeyId']}"
    assert account.split(":")[:3] + account.split(":")[4:] == ["arn", "aws", "kms", created["AWSAccountId"]]
    made = created.pop("CreationDate")
    assert abs(made - datetime.now(made.tzinfo)) < MAX_CLOCK_SKEW
    if spec == "SYMMETRIC_DEFAULT":
        assert len(bytes.fromhex(created.pop("CurrentKeyMaterialId"))) == 32
    if spec in CUSTOMER_MASTER_KEY_SPECS:
        assert created.pop("CustomerMasterKeySpec") == spec
    assert sorted(created.pop(ALGORITHMS_MEMBER_BY_USAGE[usage])) == sorted(ALGORITHMS[usage][spec])
    assert {name: value for name, value in created.items() if name not in {"KeyId", "Arn", "AWSAccountId"}} == {
        "Description": "payroll",
        "Enabled": True,
        "KeyManager": "CUSTOMER",
        "KeySpec": spec,
        "KeyState": "Enabled",
        "KeyUsage": usage,
        "MultiRegion": False,
        "Origin": "AWS_KMS",
    }


def test_customer_master_key_spec_still_works(kms: Any) -> None:
    """CreateKey without parameters creates a symmetric key without a description."""
    response = send(kms, "CreateKey", CustomerMasterKeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY")["KeyMetadata"]
    assert (response["KeySpec"], response["CustomerMasterKeySpec"]) == ("ECC_NIST_P256", "ECC_NIST_P256")
    response = send(kms, "CreateKey")["KeyMetadata"]
    assert (response["KeySpec"], response["KeyUsage"], response["Description"]) == (
        "SYMMETRIC_DEFAULT",
        "ENCRYPT_DECRYPT",
        "",
    )
    policy = json.loads(send(kms, "GetKeyPolicy", KeyId=response["KeyId"])["Policy"])
    (statement,) = policy["Statement"]
    assert statement["Principal"] == {"AWS": f"arn:aws:iam::{response['AWSAccountId']}:root"}
    assert (statement["Effect"], statement["Action"], statement["Resource"]) == ("Allow", "kms:*", "*")


def test_a_new_multi_region_key_is_a_primary_without_replicas(kms: Any) -> None:
    """Its id begins with mrk-."""
    response = send(kms, "CreateKey", MultiRegion=True)["KeyMetadata"]
    assert response["MultiRegion"] is True
    assert response["KeyId"].startswith("mrk-")
    assert len(bytes.fromhex(response["KeyId"][4:])) == 16
    primary = {"Arn": response["Arn"], "Region": response["Arn"].split(":")[3]}
    expected = {"MultiRegionKeyType": "PRIMARY", "PrimaryKey": primary, "ReplicaKeys": []}
    assert response["MultiRegionConfiguration"] == expected
    assert send(kms, "DescribeKey", KeyId=response["KeyId"])["KeyMetadata"] == response


def test_a_deletion_can_be_scheduled_and_cancelled(kms: Any) -> None:
    """The default is thirty days. After a cancellation the key is disabled until its owner enables it."""
    key = create_key(kms)
    for members, days in (({"PendingWindowInDays": 7}, 7), ({}, 30)):
        response = send(kms, "ScheduleKeyDeletion", KeyId=key["KeyId"], **members)
        due = response.pop("DeletionDate")
        assert response == {"KeyId": key["Arn"], "KeyState": "PendingDeletion", "PendingWindowInDays": days}
        assert abs(due - key["CreationDate"] - timedelta(days=days)) < MAX_CLOCK_SKEW
        described = send(kms, "DescribeKey", KeyId=key["KeyId"])["KeyMetadata"]
        assert (described["KeyState"], described["Enabled"], described["DeletionDate"]) == (
            "PendingDeletion",
            False,
            due,
        )
        assert "PendingDeletionWindowInDays" not in described
        assert send(kms, "CancelKeyDeletion", KeyId=key["KeyId"]) == {"KeyId": key["Arn"]}
        described = send(kms, "DescribeKey", KeyId=key["KeyId"])["KeyMetadata"]
        assert (described["KeyState"], described["Enabled"], "DeletionDate" in described) == ("Disabled", False, False)
    assert send(kms, "EnableKey", KeyId=key["KeyId"]) == {}
    assert send(kms, "DescribeKey", KeyId=key["KeyId"])["KeyMetadata"] == key


def test_a_description_can_be_replaced_and_removed(kms: Any) -> None:
    key = create_key(kms, Description="first")
    for text in ("second, with ü and \U0001f511", ""):
        assert send(kms, "UpdateKeyDescription", KeyId=key["KeyId"], Description=text) == {}
        assert send(kms, "DescribeKey", KeyId=key["KeyId"])["KeyMetadata"]["Description"] == text


def test_an_alias_is_listed_with_its_key_and_dates(kms: Any) -> None:
    """TargetKeyId is an id, not an ARN, and the update date changes when the alias moves."""
    key, other = create_key(kms), create_key(kms)
    name = create_alias(kms, key)
    (first,) = send(kms, "ListAliases", KeyId=key["KeyId"])["Aliases"]
    assert (first["AliasName"], first["TargetKeyId"]) == (name, key["KeyId"])
    assert first["AliasArn"] == f"{key['Arn'].rpartition(':')[0]}:{name}"
    assert first["CreationDate"] == first["LastUpdatedDate"]
    assert send(kms, "UpdateAlias", AliasName=name, TargetKeyId=other["KeyId"]) == {}
    (second,) = send(kms, "ListAliases", KeyId=other["KeyId"])["Aliases"]
    assert second.pop("LastUpdatedDate") > first.pop("LastUpdatedDate")
    assert second == {**first, "TargetKeyId": other["KeyId"]}
    assert send(kms, "ListAliases", KeyId=key["KeyId"])["Aliases"] == []
    assert send(kms, "DeleteAlias", AliasName=name) == {}
    assert send(kms, "ListAliases", KeyId=other["KeyId"])["Aliases"] == []


@pytest.mark.parametrize("operation", ["GenerateDataKey", "GenerateDataKeyWithoutPlaintext"])
@pytest.mark.parametrize(
    ("members", "size"),
    [
        ({"KeySpec": "AES_128"}, 16),
        ({"KeySpec": "AES_256"}, 32),
        ({"NumberOfBytes": 1}, 1),
        ({"NumberOfBytes": 1024}, 1024),
    ],
)
def test_a_data_key_has_the_requested_size(kms: Any, operation: str, members: dict[str, Any], size: int) -> None:
    """It decrypts only with its encryption context, and the answer names the key material."""
    key = create_key(kms)
    made = send(kms, operation, KeyId=key["KeyId"], EncryptionContext=CONTEXT, **members)
    opened = send(kms, "Decrypt", CiphertextBlob=made["CiphertextBlob"], EncryptionContext=CONTEXT)
    assert len(opened["Plaintext"]) == size
    assert made.get("Plaintext", opened["Plaintext"]) == opened["Plaintext"]
    assert ("Plaintext" in made) is (operation == "GenerateDataKey")
    assert made["KeyMaterialId"] == opened["KeyMaterialId"] == key["CurrentKeyMaterialId"]


@pytest.mark.parametrize("spec", ["RSA_3072", "RSA_4096", "ECC_NIST_P384", "ML_KEM_1024"])
@pytest.mark.parametrize("operation", ["GenerateDataKeyPair", "GenerateDataKeyPairWithoutPlaintext"])
def test_a_data_key_pair_has_the_requested_spec(kms: Any, operation: str, spec: str) -> None:
    """Its private key is encrypted with the encryption context."""
    key = create_key(kms)
    made = send(kms, operation, KeyId=key["KeyId"], KeyPairSpec=spec, EncryptionContext=CONTEXT)
    assert (made["KeyId"], made["KeyPairSpec"]) == (key["Arn"], spec)
    assert made["KeyMaterialId"] == key["CurrentKeyMaterialId"]
    sealed = made["PrivateKeyCiphertextBlob"]
    opened = send(kms, "Decrypt", CiphertextBlob=sealed, EncryptionContext=CONTEXT)["Plaintext"]
    assert made.get("PrivateKeyPlaintext", opened) == opened


def test_reencrypt_reports_both_keys(kms: Any) -> None:
    """Algorithms, material ids and ARNs, with another context and another algorithm."""
    key, other = create_key(kms), create_key(kms)
    rsa = send(kms, "CreateKey", KeySpec="RSA_2048", KeyUsage="ENCRYPT_DECRYPT")["KeyMetadata"]
    sealed = send(kms, "Encrypt", KeyId=key["KeyId"], Plaintext=MESSAGE, EncryptionContext=CONTEXT)["CiphertextBlob"]
    moved = send(
        kms,
        "ReEncrypt",
        CiphertextBlob=sealed,
        SourceEncryptionContext=CONTEXT,
        DestinationKeyId=other["KeyId"],
        DestinationEncryptionContext={"moved": "yes"},
    )
    blob = moved.pop("CiphertextBlob")
    assert send(kms, "Decrypt", CiphertextBlob=blob, EncryptionContext={"moved": "yes"})["Plaintext"] == MESSAGE
    assert moved == {
        "SourceKeyId": key["Arn"],
        "KeyId": other["Arn"],
        "SourceEncryptionAlgorithm": "SYMMETRIC_DEFAULT",
        "DestinationEncryptionAlgorithm": "SYMMETRIC_DEFAULT",
        "SourceKeyMaterialId": key["CurrentKeyMaterialId"],
        "DestinationKeyMaterialId": other["CurrentKeyMaterialId"],
    }
    there = {"DestinationKeyId": rsa["KeyId"], "DestinationEncryptionAlgorithm": "RSAES_OAEP_SHA_256"}
    to_rsa = send(kms, "ReEncrypt", CiphertextBlob=sealed, SourceEncryptionContext=CONTEXT, **there)
    assert "DestinationKeyMaterialId" not in to_rsa
    back = {
        "SourceKeyId": rsa["KeyId"],
        "SourceEncryptionAlgorithm": "RSAES_OAEP_SHA_256",
        "DestinationKeyId": key["KeyId"],
    }
    returned = send(kms, "ReEncrypt", CiphertextBlob=to_rsa["CiphertextBlob"], **back)
    assert "SourceKeyMaterialId" not in returned
    assert send(kms, "Decrypt", CiphertextBlob=returned["CiphertextBlob"])["Plaintext"] == MESSAGE


def test_rotations_are_listed_with_or_without_the_first_material(kms: Any) -> None:
    """The newest one is the current material."""
    key = create_key(kms)
    assert send(kms, "RotateKeyOnDemand", KeyId=key["KeyId"])["KeyId"] == key["Arn"]
    whole = send(kms, "ListKeyRotations", KeyId=key["KeyId"], IncludeKeyMaterial="ALL_KEY_MATERIAL")["Rotations"]
    assert (
        send(kms, "ListKeyRotations", KeyId=key["KeyId"], IncludeKeyMaterial="ROTATIONS_ONLY")["Rotations"] == whole[1:]
    )
    first, second = whole
    assert first == {
        "KeyId": key["KeyId"],
        "KeyMaterialId": key["CurrentKeyMaterialId"],
        "KeyMaterialState": "NON_CURRENT",
    }
    current = send(kms, "DescribeKey", KeyId=key["KeyId"])["KeyMetadata"]["CurrentKeyMaterialId"]
    assert abs(second.pop("RotationDate") - key["CreationDate"]) < MAX_CLOCK_SKEW
    state = {"KeyMaterialId": current, "KeyMaterialState": "CURRENT", "RotationType": "ON_DEMAND"}
    assert second == {"KeyId": key["KeyId"], **state}


def test_a_grant_can_allow_every_operation_of_its_key_type(kms: Any) -> None:
    """Repeating a named grant returns the same grant with another token."""
    general = ["CreateGrant", "DescribeKey", "RetireGrant"]
    symmetric = ["Decrypt", "Encrypt", "ReEncryptFrom", "ReEncryptTo", "GenerateDataKey", "GenerateDataKeyPair"]
    symmetric += ["GenerateDataKeyPairWithoutPlaintext", "GenerateDataKeyWithoutPlaintext"]
    of_kind = {
        "symmetric": symmetric,
        "signing": ["GetPublicKey", "Sign", "Verify"],
        "mac": ["GenerateMac", "VerifyMac"],
        "agreement": ["DeriveSharedSecret", "GetPublicKey"],
        "encapsulation": ["Decapsulate", "Encapsulate", "GetPublicKey"],
    }
    for kind, operations in of_kind.items():
        key = create_key(kms, kind)
        members = {"Name": "app", "Operations": [*general, *operations]}
        first, second = create_grant(kms, key, **members), create_grant(kms, key, **members)
        assert first["GrantId"] == second["GrantId"]
        assert first["GrantToken"] != second["GrantToken"]
        (listed,) = send(kms, "ListGrants", KeyId=key["KeyId"])["Grants"]
        assert sorted(listed["Operations"]) == sorted([*general, *operations])


def test_retirable_grants_are_listed_like_other_grants(kms: Any) -> None:
    """With both kinds of constraints."""
    key = create_key(kms)
    principal = make_principal_arn(key, key["KeyId"])
    for kind in ("EncryptionContextEquals", "EncryptionContextSubset"):
        more = {"Operations": ["Decrypt"], "Constraints": {kind: CONTEXT}}
        create_grant(kms, key, RetiringPrincipal=principal, Name=kind, **more)
    listed = send(kms, "ListGrants", KeyId=key["KeyId"])["Grants"]
    assert sorted(grant["Name"] for grant in listed if grant["Constraints"] == {grant["Name"]: CONTEXT}) == [
        "EncryptionContextEquals",
        "EncryptionContextSubset",
    ]
    retirable = send(kms, "ListRetirableGrants", RetiringPrincipal=principal)["Grants"]
    assert sorted(retirable, key=str) == sorted(listed, key=str)
    (grant, other) = listed
    assert send(kms, "RetireGrant", KeyId=key["Arn"], GrantId=grant["GrantId"]) == {}
    assert send(kms, "RevokeGrant", KeyId=key["Arn"], GrantId=other["GrantId"]) == {}
    assert send(kms, "ListRetirableGrants", RetiringPrincipal=principal) == {"Grants": [], "Truncated": False}


def test_no_shared_keys_are_listed(kms: Any) -> None:
    """Every listed key belongs to the account."""
    create_key(kms)
    assert send(kms, "ListKeys", ResourceOwners=["OTHER_ACCOUNTS_VIA_RAM"]) == {"Keys": [], "Truncated": False}
    (own,) = send(kms, "ListKeys", ResourceOwners=["SELF"], Limit=1)["Keys"]
    assert own["KeyArn"].endswith(f":key/{own['KeyId']}")


def test_a_message_or_its_digest_can_be_signed(kms: Any) -> None:
    """RAW is the default."""
    _, members = prepare_request(kms, "Verify")
    assert send(kms, "Verify", MessageType="RAW", **members)["SignatureValid"] is True
    pure = send(kms, "CreateKey", KeySpec="ML_DSA_44", KeyUsage="SIGN_VERIFY")["KeyMetadata"]["KeyId"]
    mu = {"KeyId": pure, "Message": bytes(64), "MessageType": "EXTERNAL_MU", "SigningAlgorithm": "ML_DSA_SHAKE_256"}
    signed = send(kms, "Sign", **mu)
    assert send(kms, "Verify", Signature=signed["Signature"], **mu)["SignatureValid"] is True
    key, _ = prepare_request(kms, "Sign")
    assert send(kms, "Sign", KeyId=key["KeyId"], **SIGN_MEMBERS)["SigningAlgorithm"] == "ECDSA_SHA_256"
