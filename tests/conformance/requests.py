"""Helpers to send requests by operation name, and a valid request for each operation on a key."""

import json
from collections.abc import Callable
from typing import Any

import pytest
from botocore import xform_name
from botocore.exceptions import ClientError
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from tests.simulators.key_import import OAEP_256, wrap_key_material

MESSAGE = b"pay 100 to Alice"
KEY_KINDS = {
    "symmetric": ("SYMMETRIC_DEFAULT", "ENCRYPT_DECRYPT"),
    "signing": ("ECC_NIST_P256", "SIGN_VERIFY"),
    "mac": ("HMAC_256", "GENERATE_VERIFY_MAC"),
    "agreement": ("ECC_NIST_P256", "KEY_AGREEMENT"),
    "encapsulation": ("ML_KEM_768", "ENCAPSULATE_DECAPSULATE"),
}
"""Spec and usage of a key of each kind."""
KEY_KIND_BY_OPERATION = {
    "Decapsulate": "encapsulation",
    "DeriveSharedSecret": "agreement",
    "Encapsulate": "encapsulation",
    "GenerateMac": "mac",
    "GetPublicKey": "signing",
    "Sign": "signing",
    "Verify": "signing",
    "VerifyMac": "mac",
}
"""The kind of key that an operation is for, if not a symmetric one."""
CRYPTOGRAPHIC_OPERATIONS = (
    "Decapsulate",
    "Decrypt",
    "DeriveSharedSecret",
    "Encapsulate",
    "Encrypt",
    "GenerateDataKey",
    "GenerateDataKeyPair",
    "GenerateDataKeyPairWithoutPlaintext",
    "GenerateDataKeyWithoutPlaintext",
    "GenerateMac",
    "ReEncrypt",
    "Sign",
    "Verify",
    "VerifyMac",
)
"""Operations that use a key's material."""
IMPORT_OPERATIONS = frozenset({"DeleteImportedKeyMaterial", "GetParametersForImport", "ImportKeyMaterial"})
"""Operations on keys with imported material."""
MATERIAL = b"the owner's first material......"
NO_EXPIRATION = {"ExpirationModel": "KEY_MATERIAL_DOES_NOT_EXPIRE"}
OPERATIONS_WITHOUT_KEY_ID = frozenset({"CreateAlias", "DeleteAlias", "ReEncrypt", "UpdateAlias"})
SIGN_MEMBERS = {"Message": MESSAGE, "SigningAlgorithm": "ECDSA_SHA_256"}
MAC_MEMBERS = {"Message": MESSAGE, "MacAlgorithm": "HMAC_SHA_256"}
KEM_MEMBERS = {"EncapsulationAlgorithm": "ML_KEM"}
CONTEXT = {"department": "research"}


def send(client: Any, operation: str, **members: Any) -> dict[str, Any]:
    """Send a request and return the members of the response."""
    answer: dict[str, Any] = getattr(client, xform_name(operation))(**members)
    del answer["ResponseMetadata"]
    return answer


def expect_error(client: Any, operation: str, **members: Any) -> tuple[str, str]:
    """Send a request that must fail, and return its error code and message."""
    with pytest.raises(ClientError) as caught:
        send(client, operation, **members)
    response = caught.value.response
    assert response["ResponseMetadata"]["HTTPStatusCode"] == 400
    return str(response["Error"]["Code"]), str(response["Error"]["Message"])


def create_key(client: Any, kind: str = "symmetric", **members: Any) -> dict[str, Any]:
    """Return the metadata of a new key of a kind."""
    spec, usage = KEY_KINDS[kind]
    metadata: dict[str, Any] = send(client, "CreateKey", KeySpec=spec, KeyUsage=usage, **members)["KeyMetadata"]
    return metadata


def create_imported_key(client: Any) -> dict[str, Any]:
    """Return the metadata of a new symmetric key with imported material that does not expire."""
    key = create_key(client, Origin="EXTERNAL")
    send(client, "ImportKeyMaterial", KeyId=key["KeyId"], **make_import_members(client, key), **NO_EXPIRATION)
    metadata: dict[str, Any] = send(client, "DescribeKey", KeyId=key["KeyId"])["KeyMetadata"]
    return metadata


def make_import_members(
    client: Any, key: dict[str, Any], material: bytes = MATERIAL, algorithm: str = OAEP_256, spec: str = "RSA_2048"
) -> dict[str, Any]:
    """Return the members of a request that imports this material."""
    names = {"WrappingAlgorithm": algorithm, "WrappingKeySpec": spec}
    given = send(client, "GetParametersForImport", KeyId=key["KeyId"], **names)
    sealed = wrap_key_material(given["PublicKey"], algorithm, material)
    return {"ImportToken": given["ImportToken"], "EncryptedKeyMaterial": sealed}


def prepare_request(client: Any, operation: str) -> tuple[dict[str, Any], dict[str, Any]]:
    """Create a key, and return its metadata and the members of a valid request."""
    key = (
        create_imported_key(client)
        if operation in IMPORT_OPERATIONS
        else create_key(client, KEY_KIND_BY_OPERATION.get(operation, "symmetric"))
    )
    more = MEMBER_FACTORIES[operation](client, key) if operation in MEMBER_FACTORIES else {}
    return key, more if operation in OPERATIONS_WITHOUT_KEY_ID else {"KeyId": key["KeyId"], **more}


def make_key_policy(account: str, *statements: dict[str, Any]) -> str:
    """Return a key policy that gives the account full access, with these additional statements."""
    root = {"AWS": f"arn:aws:iam::{account}:root"}
    everything = {"Effect": "Allow", "Principal": root, "Action": "kms:*", "Resource": "*"}
    others = [{"Principal": root, "Resource": "*", **statement} for statement in statements]
    return json.dumps({"Version": "2012-10-17", "Statement": [everything, *others]})


def create_alias(client: Any, key: dict[str, Any]) -> str:
    """Create an alias for a key and return its name."""
    name = f"alias/conformance/{key['KeyId']}"
    send(client, "CreateAlias", AliasName=name, TargetKeyId=key["KeyId"])
    return name


def make_principal_arn(key: dict[str, Any], name: str = "alice") -> str:
    """Return a principal of the key's account: a federated user, which needs no registration."""
    return f"arn:aws:sts::{key['AWSAccountId']}:federated-user/{name[:32]}"


def create_grant(client: Any, key: dict[str, Any], **members: Any) -> dict[str, Any]:
    """Grant DescribeKey to a principal of the key's account; ``members`` overrides the request."""
    grant = {
        "KeyId": key["KeyId"],
        "GranteePrincipal": make_principal_arn(key),
        "Operations": ["DescribeKey"],
        **members,
    }
    return send(client, "CreateGrant", **grant)


def generate_peer_key() -> bytes:
    """Return a peer's public key for key agreement."""
    public = ec.generate_private_key(ec.SECP256R1()).public_key()
    return public.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def _make_decrypt_members(client: Any, key: dict[str, Any]) -> dict[str, Any]:
    return {"CiphertextBlob": send(client, "Encrypt", KeyId=key["KeyId"], Plaintext=MESSAGE)["CiphertextBlob"]}


def _make_reencrypt_members(client: Any, key: dict[str, Any]) -> dict[str, Any]:
    names = {"SourceKeyId": key["KeyId"], "DestinationKeyId": key["KeyId"]}
    return {**_make_decrypt_members(client, key), **names}


def _make_verify_members(client: Any, key: dict[str, Any]) -> dict[str, Any]:
    return {**SIGN_MEMBERS, "Signature": send(client, "Sign", KeyId=key["KeyId"], **SIGN_MEMBERS)["Signature"]}


def _make_verify_mac_members(client: Any, key: dict[str, Any]) -> dict[str, Any]:
    return {**MAC_MEMBERS, "Mac": send(client, "GenerateMac", KeyId=key["KeyId"], **MAC_MEMBERS)["Mac"]}


def _make_decapsulate_members(client: Any, key: dict[str, Any]) -> dict[str, Any]:
    made = send(client, "Encapsulate", KeyId=key["KeyId"], **KEM_MEMBERS)
    return {**KEM_MEMBERS, "SharedSecretCiphertextBlob": made["SharedSecretCiphertextBlob"]}


def _make_grant_id_members(client: Any, key: dict[str, Any]) -> dict[str, Any]:
    return {"GrantId": create_grant(client, key)["GrantId"]}


def _make_update_alias_members(client: Any, key: dict[str, Any]) -> dict[str, Any]:
    return {"AliasName": create_alias(client, create_key(client)), "TargetKeyId": key["KeyId"]}


MEMBER_FACTORIES: dict[str, Callable[[Any, dict[str, Any]], dict[str, Any]]] = {
    "CreateAlias": lambda _, key: {"AliasName": f"alias/conformance/{key['KeyId']}", "TargetKeyId": key["KeyId"]},
    "CreateGrant": lambda _, key: {"GranteePrincipal": make_principal_arn(key), "Operations": ["Encrypt"]},
    "Decapsulate": _make_decapsulate_members,
    "Decrypt": _make_decrypt_members,
    "DeleteAlias": lambda client, key: {"AliasName": create_alias(client, key)},
    "DeriveSharedSecret": lambda *_: {"PublicKey": generate_peer_key(), "KeyAgreementAlgorithm": "ECDH"},
    "Encapsulate": lambda *_: KEM_MEMBERS,
    "Encrypt": lambda *_: {"Plaintext": MESSAGE},
    "GenerateDataKey": lambda *_: {"KeySpec": "AES_256"},
    "GenerateDataKeyPair": lambda *_: {"KeyPairSpec": "ECC_NIST_P256"},
    "GenerateDataKeyPairWithoutPlaintext": lambda *_: {"KeyPairSpec": "ECC_NIST_P384"},
    "GenerateDataKeyWithoutPlaintext": lambda *_: {"KeySpec": "AES_128"},
    "GenerateMac": lambda *_: MAC_MEMBERS,
    "GetParametersForImport": lambda *_: {"WrappingAlgorithm": OAEP_256, "WrappingKeySpec": "RSA_2048"},
    "ImportKeyMaterial": lambda client, key: {**make_import_members(client, key), **NO_EXPIRATION},
    "PutKeyPolicy": lambda _, key: {"Policy": make_key_policy(key["AWSAccountId"])},
    "ReEncrypt": _make_reencrypt_members,
    "RetireGrant": _make_grant_id_members,
    "RevokeGrant": _make_grant_id_members,
    "ScheduleKeyDeletion": lambda *_: {"PendingWindowInDays": 7},
    "Sign": lambda *_: SIGN_MEMBERS,
    "TagResource": lambda *_: {"Tags": [{"TagKey": "team", "TagValue": "red"}]},
    "UntagResource": lambda *_: {"TagKeys": ["team"]},
    "UpdateAlias": _make_update_alias_members,
    "UpdateKeyDescription": lambda *_: {"Description": "for the accounts of the year"},
    "Verify": _make_verify_members,
    "VerifyMac": _make_verify_mac_members,
}
"""For each operation, a function that returns the request's members other than the key ID."""
