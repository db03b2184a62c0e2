"""Example requests for the operations on a key with signers."""

import base64
from typing import Any

from tests.simulators.modules import ACCOUNT

TEXT = base64.b64encode(b"attack at dawn").decode()
GRANT_MEMBERS = {"GranteePrincipal": f"arn:aws:iam::{ACCOUNT}:root", "Operations": ["Decrypt"]}
MAC_MEMBERS = {"MacAlgorithm": "HMAC_SHA_256"}
SIGNATURE_MEMBERS = {"SigningAlgorithm": "ECDSA_SHA_256"}
REQUESTS: dict[str, dict[str, Any]] = {
    "CancelKeyDeletion": {},
    "CreateAlias": {"AliasName": "alias/mine", "TargetKeyId": ""},
    "CreateGrant": GRANT_MEMBERS,
    "Decapsulate": {"EncapsulationAlgorithm": "ML_KEM", "SharedSecretCiphertextBlob": TEXT},
    "Decrypt": {"CiphertextBlob": ""},
    "DeleteAlias": {"AliasName": "alias/owned"},
    "DeleteImportedKeyMaterial": {},
    "DeriveSharedSecret": {"KeyAgreementAlgorithm": "ECDH", "PublicKey": TEXT},
    "DisableKey": {},
    "DisableKeyRotation": {},
    "EnableKey": {},
    "EnableKeyRotation": {},
    "Encapsulate": {"EncapsulationAlgorithm": "ML_KEM"},
    "Encrypt": {"Plaintext": TEXT},
    "GenerateDataKey": {"KeySpec": "AES_256"},
    "GenerateDataKeyPair": {"KeyPairSpec": "ECC_NIST_P256"},
    "GenerateDataKeyPairWithoutPlaintext": {"KeyPairSpec": "ECC_NIST_P256"},
    "GenerateDataKeyWithoutPlaintext": {"KeySpec": "AES_256"},
    "GenerateMac": {"Message": TEXT} | MAC_MEMBERS,
    "ImportKeyMaterial": {"ImportToken": TEXT, "EncryptedKeyMaterial": TEXT},
    "Keystead.ConfirmHandover": {"SealedKeyDigest": "0" * 64},
    "Keystead.CreateKey": {"KeyId": "owned"},
    "Keystead.DecryptBatch": {"Items": [{"CiphertextBlob": ""}]},
    "Keystead.DeleteShreddingRule": {},
    "Keystead.Encrypt": {"Plaintext": TEXT},
    "Keystead.EncryptBatch": {"Items": [{"Plaintext": TEXT}]},
    "Keystead.EndKeyMaterial": {"KeyMaterialId": "0" * 64},
    "Keystead.GenerateDataKeyBatch": {"KeySpec": "AES_256", "Items": [{}]},
    "Keystead.HandOverKey": {},
    "Keystead.PutShreddingRule": {"DaysAfterCreation": 7},
    "Keystead.ReKey": {"CiphertextBlob": "", "NewKeyId": "taken"},
    "Keystead.ReKeyBatch": {"Items": [{"CiphertextBlob": ""}], "NewKeyId": "taken"},
    "Keystead.ReinstateKey": {"LockKey": base64.b64encode(bytes(32)).decode()},
    "Keystead.ShredKey": {},
    "Keystead.SuspendKey": {"PublicKey": TEXT},
    "PutKeyPolicy": {"Policy": ""},
    "ReEncrypt": {"CiphertextBlob": "", "DestinationKeyId": ""},
    "ReplicateKey": {"ReplicaRegion": "eu-west-1"},
    "RetireGrant": {"GrantId": "0" * 64},
    "RevokeGrant": {"GrantId": "0" * 64},
    "RotateKeyOnDemand": {},
    "ScheduleKeyDeletion": {},
    "Sign": {"Message": TEXT} | SIGNATURE_MEMBERS,
    "TagResource": {"Tags": [{"TagKey": "team", "TagValue": "red"}]},
    "UntagResource": {"TagKeys": ["team"]},
    "UpdateAlias": {"AliasName": "alias/owned", "TargetKeyId": ""},
    "UpdateKeyDescription": {"Description": "mine"},
    "UpdatePrimaryRegion": {"PrimaryRegion": "eu-west-1"},
    "Verify": {"Message": TEXT, "Signature": TEXT} | SIGNATURE_MEMBERS,
    "VerifyMac": {"Message": TEXT, "Mac": TEXT} | MAC_MEMBERS,
}
"""A request for each operation that uses or changes a key. Empty texts stand for key, policy and ciphertext."""
OPERATIONS_WITHOUT_KEY_ID = {
    "CreateAlias",
    "DeleteAlias",
    "UpdateAlias",
    "ReEncrypt",
    "Keystead.ReKey",
    "Keystead.ReKeyBatch",
}
"""Operations without the member ``KeyId``."""
