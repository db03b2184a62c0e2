"""Helpers to send requests by operation name, and a valid request for each operation on a key."""

import json
from collections.abc import Callable
from typing import Any

import pytest
from botocore import xform_name
from botocore.exceptions import ClientError
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from tests.simulators.importing import OAEP_256, wrap

MESSAGE = b"pay 100 to Alice"
KINDS = {
    "symmetric": ("SYMMETRIC_DEFAULT", "ENCRYPT_DECRYPT"),
    "signing": ("ECC_NIST_P256", "SIGN_VERIFY"),
    "mac": ("HMAC_256", "GENERATE_VERIFY_MAC"),
    "agreement": ("ECC_NIST_P256", "KEY_AGREEMENT"),
    "encapsulation": ("ML_KEM_768", "ENCAPSULATE_DECAPSULATE"),
}
"""Spec and usage of a key of each kind."""
KIND_OF = {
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
CRYPTOGRAPHIC = (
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
OF_IMPORTED = frozenset({"DeleteImportedKeyMaterial", "GetParametersForImport", "ImportKeyMaterial"})
"""Operations on keys with imported material."""
MATERIAL = b"the owner's first material......"
FOREVER = {"ExpirationModel": "KEY_MATERIAL_DOES_NOT_EXPIRE"}
NAMED_OTHERWISE = frozenset({"CreateAlias", "DeleteAlias", "ReEncrypt", "UpdateAlias"})
SIGNING = {"Message": MESSAGE, "SigningAlgorithm": "ECDSA_SHA_256"}
MAC = {"Message": MESSAGE, "MacAlgorithm": "HMAC_SHA_256"}
KEM = {"EncapsulationAlgorithm": "ML_KEM"}
CONTEXT = {"department": "research"}


def send(client: Any, operation: str, **members: Any) -> dict[str, Any]:
    """Send a request and return the members of the response."""
    answer: dict[str, Any] = getattr(client, xform_name(operation))(**members)
    del answer["ResponseMetadata"]
    return answer


def refusal(client: Any, operation: str, **members: Any) -> tuple[str, str]:
    """Send a request that must fail, and return its error code and message."""
    with pytest.raises(ClientError) as caught:
        send(client, operation, **members)
    response = caught.value.response
    assert response["ResponseMetadata"]["HTTPStatusCode"] == 400
    return str(response["Error"]["Code"]), str(response["Error"]["Message"])


def new_key(client: Any, kind: str = "symmetric", **members: Any) -> dict[str, Any]:
    """Return the metadata of a new key of a kind."""
    spec, usage = KINDS[kind]
    metadata: dict[str, Any] = send(client, "CreateKey", KeySpec=spec, KeyUsage=usage, **members)["KeyMetadata"]
    return metadata


def imported_key(client: Any) -> dict[str, Any]:
    """Return the metadata of a new symmetric key with imported material that does not expire."""
    key = new_key(client, Origin="EXTERNAL")
    send(client, "ImportKeyMaterial", KeyId=key["KeyId"], **wrapped(client, key), **FOREVER)
    metadata: dict[str, Any] = send(client, "DescribeKey", KeyId=key["KeyId"])["KeyMetadata"]
    return metadata


def wrapped(
    client: Any, key: dict[str, Any], material: bytes = MATERIAL, algorithm: str = OAEP_256, spec: str = "RSA_2048"
) -> dict[str, Any]:
    """Return the members of a request that imports this material."""
    names = {"WrappingAlgorithm": algorithm, "WrappingKeySpec": spec}
    given = send(client, "GetParametersForImport", KeyId=key["KeyId"], **names)
    sealed = wrap(given["PublicKey"], algorithm, material)
    return {"ImportToken": given["ImportToken"], "EncryptedKeyMaterial": sealed}


def prepared(client: Any, operation: str) -> tuple[dict[str, Any], dict[str, Any]]:
    """Create a key, and return its metadata and the members of a valid request."""
    key = imported_key(client) if operation in OF_IMPORTED else new_key(client, KIND_OF.get(operation, "symmetric"))
    more = MEMBERS[operation](client, key) if operation in MEMBERS else {}
    return key, more if operation in NAMED_OTHERWISE else {"KeyId": key["KeyId"], **more}


def policy(account: str, *statements: dict[str, Any]) -> str:
    """Return a key policy that gives the account full access, with these additional statements."""
    root = {"AWS": f"arn:aws:iam::{account}:root"}
    everything = {"Effect": "Allow", "Principal": root, "Action": "kms:*", "Resource": "*"}
    others = [{"Principal": root, "Resource": "*", **statement} for statement in statements]
    return json.dumps({"Version": "2012-10-17", "Statement": [everything, *others]})


def new_alias(client: Any, key: dict[str, Any]) -> str:
    """Create an alias for a key and return its name."""
    name = f"alias/conformance/{key['KeyId']}"
    send(client, "CreateAlias", AliasName=name, TargetKeyId=key["KeyId"])
    return name


def principal_of(key: dict[str, Any], name: str = "alice") -> str:
    """Return a principal of the key's account: a federated user, which needs no registration."""
    return f"arn:aws:sts::{key['AWSAccountId']}:federated-user/{name[:32]}"


def new_grant(client: Any, key: dict[str, Any], **members: Any) -> dict[str, Any]:
    """Grant DescribeKey to a principal of the key's account; ``members`` overrides the request."""
    grant = {"KeyId": key["KeyId"], "GranteePrincipal": principal_of(key), "Operations": ["DescribeKey"], **members}
    return send(client, "CreateGrant", **grant)


def peer() -> bytes:
    """Return a peer's public key for key agreement."""
    public = ec.generate_private_key(ec.SECP256R1()).public_key()
    return public.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def _decrypt(client: Any, key: dict[str, Any]) -> dict[str, Any]:
    return {"CiphertextBlob": send(client, "Encrypt", KeyId=key["KeyId"], Plaintext=MESSAGE)["CiphertextBlob"]}


def _reencrypt(client: Any, key: dict[str, Any]) -> dict[str, Any]:
    names = {"SourceKeyId": key["KeyId"], "DestinationKeyId": key["KeyId"]}
    return {**_decrypt(client, key), **names}


def _verify(client: Any, key: dict[str, Any]) -> dict[str, Any]:
    return {**SIGNING, "Signature": send(client, "Sign", KeyId=key["KeyId"], **SIGNING)["Signature"]}


def _verify_mac(client: Any, key: dict[str, Any]) -> dict[str, Any]:
    return {**MAC, "Mac": send(client, "GenerateMac", KeyId=key["KeyId"], **MAC)["Mac"]}


def _decapsulate(client: Any, key: dict[str, Any]) -> dict[str, Any]:
    made = send(client, "Encapsulate", KeyId=key["KeyId"], **KEM)
    return {**KEM, "SharedSecretCiphertextBlob": made["SharedSecretCiphertextBlob"]}


def _grant(client: Any, key: dict[str, Any]) -> dict[str, Any]:
    return {"GrantId": new_grant(client, key)["GrantId"]}


def _update_alias(client: Any, key: dict[str, Any]) -> dict[str, Any]:
    return {"AliasName": new_alias(client, new_key(client)), "TargetKeyId": key["KeyId"]}


MEMBERS: dict[str, Callable[[Any, dict[str, Any]], dict[str, Any]]] = {
    "CreateAlias": lambda _, key: {"AliasName": f"alias/conformance/{key['KeyId']}", "TargetKeyId": key["KeyId"]},
    "CreateGrant": lambda _, key: {"GranteePrincipal": principal_of(key), "Operations": ["Encrypt"]},
    "Decapsulate": _decapsulate,
    "Decrypt": _decrypt,
    "DeleteAlias": lambda client, key: {"AliasName": new_alias(client, key)},
    "DeriveSharedSecret": lambda *_: {"PublicKey": peer(), "KeyAgreementAlgorithm": "ECDH"},
    "Encapsulate": lambda *_: KEM,
    "Encrypt": lambda *_: {"Plaintext": MESSAGE},
    "GenerateDataKey": lambda *_: {"KeySpec": "AES_256"},
    "GenerateDataKeyPair": lambda *_: {"KeyPairSpec": "ECC_NIST_P256"},
    "GenerateDataKeyPairWithoutPlaintext": lambda *_: {"KeyPairSpec": "ECC_NIST_P384"},
    "GenerateDataKeyWithoutPlaintext": lambda *_: {"KeySpec": "AES_128"},
    "GenerateMac": lambda *_: MAC,
    "GetParametersForImport": lambda *_: {"WrappingAlgorithm": OAEP_256, "WrappingKeySpec": "RSA_2048"},
    "ImportKeyMaterial": lambda client, key: {**wrapped(client, key), **FOREVER},
    "PutKeyPolicy": lambda _, key: {"Policy": policy(key["AWSAccountId"])},
    "ReEncrypt": _reencrypt,
    "RetireGrant": _grant,
    "RevokeGrant": _grant,
    "ScheduleKeyDeletion": lambda *_: {"PendingWindowInDays": 7},
    "Sign": lambda *_: SIGNING,
    "TagResource": lambda *_: {"Tags": [{"TagKey": "team", "TagValue": "red"}]},
    "UntagResource": lambda *_: {"TagKeys": ["team"]},
    "UpdateAlias": _update_alias,
    "UpdateKeyDescription": lambda *_: {"Description": "for the accounts of the year"},
    "Verify": _verify,
    "VerifyMac": _verify_mac,
}
"""For each operation, a function that returns the request's members other than the key ID."""
