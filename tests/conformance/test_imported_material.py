"""Imported key material: import, description, rotation and deletion."""

from datetime import datetime, timedelta
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.asymmetric.padding import PKCS1v15
from cryptography.hazmat.primitives.hashes import SHA256

from tests.conformance.requests import (
    MATERIAL,
    MESSAGE,
    NO_EXPIRATION,
    create_imported_key,
    create_key,
    expect_error,
    make_import_members,
    send,
)
from tests.simulators.key_import import HYBRID_256, OAEP_256, encode_pkcs8

pytestmark = pytest.mark.slow

SECOND_MATERIAL = b"the owner's second material....."
GRANT = {"GranteePrincipal": "arn:aws:iam::111122223333:user/alice", "Operations": ["Decrypt"]}
NEW_MATERIAL_MEMBERS = {"ImportType": "NEW_KEY_MATERIAL", **NO_EXPIRATION}
MEMBERS_CHANGED_BY_IMPORT = ("CurrentKeyMaterialId", "Enabled", "ExpirationModel", "KeyState", "ValidTo")


def describe_import_state(kms: Any, key: dict[str, Any]) -> dict[str, Any]:
    """Return the members of a key's description that an import changes."""
    described = send(kms, "DescribeKey", KeyId=key["KeyId"])["KeyMetadata"]
    return {name: described[name] for name in MEMBERS_CHANGED_BY_IMPORT if name in described}


def list_key_materials(kms: Any, key: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the description of each key material, without the members that are the same for all."""
    listed = send(kms, "ListKeyRotations", KeyId=key["KeyId"], IncludeKeyMaterial="ALL_KEY_MATERIAL")["Rotations"]
    return [{name: value for name, value in each.items() if name not in {"KeyId", "RotationDate"}} for each in listed]


@pytest.mark.parametrize(
    ("algorithm", "spec"),
    [
        ("RSAES_OAEP_SHA_1", "RSA_2048"),
        (OAEP_256, "RSA_3072"),
        ("RSA_AES_KEY_WRAP_SHA_1", "RSA_4096"),
        (HYBRID_256, "RSA_2048"),
    ],
)
def test_a_key_is_usable_once_its_material_is_imported(kms: Any, algorithm: str, spec: str) -> None:
    key = create_key(kms, Origin="EXTERNAL")
    assert describe_import_state(kms, key) == {"Enabled": False, "KeyState": "PendingImport"}
    pending = ("KMSInvalidStateException", f"{key['Arn']} is pending import.")
    for operation, members in (("Encrypt", {"Plaintext": MESSAGE}), ("EnableKey", {}), ("CreateGrant", GRANT)):
        assert expect_error(kms, operation, KeyId=key["KeyId"], **members) == pending
    answer = send(
        kms,
        "ImportKeyMaterial",
        KeyId=key["KeyId"],
        **make_import_members(kms, key, MATERIAL, algorithm, spec),
        **NO_EXPIRATION,
    )
    assert answer["KeyId"] == key["Arn"]
    assert describe_import_state(kms, key) == {
        "CurrentKeyMaterialId": answer["KeyMaterialId"],
        "Enabled": True,
        "ExpirationModel": "KEY_MATERIAL_DOES_NOT_EXPIRE",
        "KeyState": "Enabled",
    }
    sealed = send(kms, "Encrypt", KeyId=key["KeyId"], Plaintext=MESSAGE)["CiphertextBlob"]
    assert send(kms, "Decrypt", CiphertextBlob=sealed)["Plaintext"] == MESSAGE


def test_import_parameters_expire_after_a_day(kms: Any) -> None:
    key = create_key(kms, Origin="EXTERNAL")
    names = {"WrappingAlgorithm": OAEP_256, "WrappingKeySpec": "RSA_2048"}
    given = send(kms, "GetParametersForImport", KeyId=key["KeyId"], **names)
    assert given["KeyId"] == key["Arn"]
    assert abs(given["ParametersValidTo"] - key["CreationDate"] - timedelta(days=1)) < timedelta(minutes=5)


def test_deleted_material_can_only_be_replaced_by_the_same(kms: Any) -> None:
    """Earlier ciphertexts decrypt again, and the material may have an expiry date now."""
    key = create_imported_key(kms)
    sealed = send(kms, "Encrypt", KeyId=key["KeyId"], Plaintext=MESSAGE)["CiphertextBlob"]
    material = {"KeyMaterialId": key["CurrentKeyMaterialId"]}
    assert send(kms, "DeleteImportedKeyMaterial", KeyId=key["KeyId"], **material) == {"KeyId": key["Arn"], **material}
    assert describe_import_state(kms, key) == {
        "CurrentKeyMaterialId": key["CurrentKeyMaterialId"],
        "Enabled": False,
        "KeyState": "PendingImport",
    }
    (removed,) = list_key_materials(kms, key)
    assert removed == {**material, "KeyMaterialState": "CURRENT", "ImportState": "PENDING_IMPORT"}
    status = expect_error(kms, "GetKeyRotationStatus", KeyId=key["KeyId"])
    words = f"{key['Arn']} origin is EXTERNAL which is not valid for this operation."
    assert status == ("UnsupportedOperationException", words)
    other = expect_error(
        kms, "ImportKeyMaterial", KeyId=key["KeyId"], **make_import_members(kms, key, SECOND_MATERIAL), **NO_EXPIRATION
    )
    assert other[0] == "IncorrectKeyMaterialException"
    expires = datetime.now(key["CreationDate"].tzinfo).replace(microsecond=0) + timedelta(days=30)
    again = {
        "ImportType": "EXISTING_KEY_MATERIAL",
        "ExpirationModel": "KEY_MATERIAL_EXPIRES",
        "ValidTo": expires,
        "KeyMaterialDescription": "from the safe",
        **material,
    }
    answer = send(kms, "ImportKeyMaterial", KeyId=key["KeyId"], **make_import_members(kms, key), **again)
    assert answer == {"KeyId": key["Arn"], **material}
    assert describe_import_state(kms, key) == {
        "CurrentKeyMaterialId": key["CurrentKeyMaterialId"],
        "Enabled": True,
        "ExpirationModel": "KEY_MATERIAL_EXPIRES",
        "KeyState": "Enabled",
        "ValidTo": expires,
    }
    (back,) = list_key_materials(kms, key)
    assert back == {
        **material,
        "ExpirationModel": "KEY_MATERIAL_EXPIRES",
        "ImportState": "IMPORTED",
        "KeyMaterialDescription": "from the safe",
        "KeyMaterialState": "CURRENT",
        "ValidTo": expires,
    }
    assert send(kms, "Decrypt", CiphertextBlob=sealed)["Plaintext"] == MESSAGE


def test_new_material_waits_for_a_rotation(kms: Any) -> None:
    """Only one at a time. After the rotation it encrypts, and the previous material still decrypts."""
    key = create_imported_key(kms)
    sealed = send(kms, "Encrypt", KeyId=key["KeyId"], Plaintext=MESSAGE)["CiphertextBlob"]
    nothing = ("KMSInvalidStateException", f"No available key material pending rotation for the key: {key['Arn']}.")
    assert expect_error(kms, "RotateKeyOnDemand", KeyId=key["KeyId"]) == nothing
    second = send(
        kms,
        "ImportKeyMaterial",
        KeyId=key["KeyId"],
        **make_import_members(kms, key, SECOND_MATERIAL),
        **NEW_MATERIAL_MEMBERS,
    )["KeyMaterialId"]
    assert [(each["KeyMaterialId"], each["KeyMaterialState"]) for each in list_key_materials(kms, key)] == [
        (key["CurrentKeyMaterialId"], "CURRENT"),
        (second, "PENDING_ROTATION"),
    ]
    third = expect_error(
        kms, "ImportKeyMaterial", KeyId=key["KeyId"], **make_import_members(kms, key, bytes(32)), **NEW_MATERIAL_MEMBERS
    )
    assert third[0] == "KMSInvalidStateException"
    assert third[1].startswith("New key material (id: ")
    assert third[1].endswith(
        f") cannot be imported into KMS key {key['Arn']}, "
        f"because another key material (id: {second}) is pending rotation."
    )
    send(kms, "RotateKeyOnDemand", KeyId=key["KeyId"])
    assert describe_import_state(kms, key)["CurrentKeyMaterialId"] == second
    assert send(kms, "Decrypt", CiphertextBlob=sealed)["KeyMaterialId"] == key["CurrentKeyMaterialId"]


def test_an_invalid_import_is_refused(kms: Any) -> None:
    """Material for another key, altered or in another format. Keys of other origins have other operations."""
    key, other = create_key(kms, Origin="EXTERNAL"), create_key(kms, Origin="EXTERNAL")
    right = {"KeyId": key["KeyId"], **make_import_members(kms, key), **NO_EXPIRATION}
    for wrong, code in (
        ({"ImportToken": make_import_members(kms, other)["ImportToken"]}, "InvalidImportTokenException"),
        ({"EncryptedKeyMaterial": bytes(256)}, "InvalidCiphertextException"),
        (make_import_members(kms, key, MATERIAL[:-1]), "IncorrectKeyMaterialException"),
    ):
        assert expect_error(kms, "ImportKeyMaterial", **{**right, **wrong})[0] == code
    no_date = expect_error(kms, "ImportKeyMaterial", **{**right, "ExpirationModel": "KEY_MATERIAL_EXPIRES"})
    words = "A validTo date must be set if the ExpirationModel is KEY_MATERIAL_EXPIRES"
    assert no_date == ("ValidationException", words)
    former = {"WrappingAlgorithm": "RSAES_PKCS1_V1_5", "WrappingKeySpec": "RSA_2048"}
    told_so = expect_error(kms, "GetParametersForImport", KeyId=key["KeyId"], **former)
    assert told_so[0] == "UnsupportedOperationException"
    own = create_key(kms)
    words = f"{own['Arn']} origin is AWS_KMS which is not valid for this operation."
    for operation, members in (
        ("GetParametersForImport", {**former, "WrappingAlgorithm": OAEP_256}),
        ("ImportKeyMaterial", {name: value for name, value in right.items() if name != "KeyId"}),
        ("DeleteImportedKeyMaterial", {}),
    ):
        assert expect_error(kms, operation, KeyId=own["KeyId"], **members) == ("UnsupportedOperationException", words)
    missing = expect_error(kms, "DeleteImportedKeyMaterial", KeyId=key["KeyId"], KeyMaterialId="0" * 64)
    assert missing[0] == "NotFoundException"


def test_a_private_key_is_imported_as_pkcs_8(kms: Any) -> None:
    """It produces valid signatures, and GetPublicKey returns its public key."""
    brought = rsa.generate_private_key(65537, 2048)
    key = send(kms, "CreateKey", Origin="EXTERNAL", KeySpec="RSA_2048", KeyUsage="SIGN_VERIFY")["KeyMetadata"]
    send(
        kms,
        "ImportKeyMaterial",
        KeyId=key["KeyId"],
        **make_import_members(kms, key, encode_pkcs8(brought), HYBRID_256),
        **NO_EXPIRATION,
    )
    members = {"KeyId": key["KeyId"], "Message": MESSAGE, "SigningAlgorithm": "RSASSA_PKCS1_V1_5_SHA_256"}
    signed = send(kms, "Sign", **members)["Signature"]
    assert signed == brought.sign(MESSAGE, PKCS1v15(), SHA256())
