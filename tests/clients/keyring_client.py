"""A client program with the AWS Encryption SDK's keyrings: takes key ARNs as JSON, and prints the results as JSON.

It runs in the environment of the clients; ``keystead env`` sets endpoint and credentials.
"""

import json
import logging
import sys
from collections.abc import Callable
from typing import Any

import boto3
from aws_cryptographic_material_providers.mpl import AwsCryptographicMaterialProviders
from aws_cryptographic_material_providers.mpl.config import MaterialProvidersConfig
from aws_cryptographic_material_providers.mpl.errors import ServiceError
from aws_cryptographic_material_providers.mpl.models import (
    CreateAwsKmsDiscoveryKeyringInput,
    CreateAwsKmsKeyringInput,
    CreateAwsKmsMultiKeyringInput,
    DiscoveryFilter,
)
from aws_cryptographic_material_providers.mpl.references import IKeyring
from aws_encryption_sdk import EncryptionSDKClient
from aws_encryption_sdk.exceptions import AWSEncryptionSDKClientError

MESSAGE = b"attack at dawn"
CONTEXT = {"purpose": "clients"}

providers = AwsCryptographicMaterialProviders(config=MaterialProvidersConfig())
kms = boto3.client("kms")
sdk = EncryptionSDKClient()


def make_keyring(key: str) -> IKeyring:
    """Return the keyring of one key."""
    return providers.create_aws_kms_keyring(CreateAwsKmsKeyringInput(kms_key_id=key, kms_client=kms))


def make_multi_keyring(first: str, second: str) -> IKeyring:
    """Return a multi-keyring; either of its keys decrypts a message."""
    return providers.create_aws_kms_multi_keyring(CreateAwsKmsMultiKeyringInput(generator=first, kms_key_ids=[second]))


def make_discovery_keyring(account: str) -> IKeyring:
    """Return a discovery keyring for the keys of an account."""
    keys = DiscoveryFilter(account_ids=[account], partition="aws")
    return providers.create_aws_kms_discovery_keyring(
        CreateAwsKmsDiscoveryKeyringInput(kms_client=kms, discovery_filter=keys)
    )


def encrypt_message(keyring: IKeyring) -> bytes:
    """Return the encrypted message."""
    sealed: bytes = sdk.encrypt(source=MESSAGE, keyring=keyring, encryption_context=CONTEXT)[0]
    return sealed


def decrypt_message(keyring: IKeyring, sealed: bytes) -> str:
    """Return the decrypted message."""
    return str(sdk.decrypt(source=sealed, keyring=keyring)[0].decode())


def collect_errors(call: Callable[[], object]) -> list[str]:
    """Return the errors of the service during a failed call, and the SDK's own."""
    errors: list[str] = []
    kms.meta.events.register("after-call.kms", lambda parsed, **_: errors.append(parsed["Error"]["Code"]), "refusals")
    try:
        call()
    except (AWSEncryptionSDKClientError, ServiceError) as error:
        errors.append(type(error).__name__)
    finally:
        kms.meta.events.unregister("after-call.kms", unique_id="refusals")
    return errors


def exercise_keys(keys: dict[str, str]) -> dict[str, Any]:
    """Encrypt for two keys, decrypt with either, and send refused requests."""
    first, second = keys["sealing"], keys["second"]
    sealed = encrypt_message(make_multi_keyring(first, second))
    forged = sealed.replace(b"clients", b"friends")
    return {
        "opened": {
            "both": decrypt_message(make_multi_keyring(first, second), sealed),
            "first": decrypt_message(make_keyring(first), sealed),
            "second": decrypt_message(make_keyring(second), sealed),
            "discovered": decrypt_message(make_discovery_keyring(first.split(":")[4]), sealed),
        },
        "another context": collect_errors(lambda: decrypt_message(make_keyring(first), forged)),
        "another account": collect_errors(lambda: decrypt_message(make_discovery_keyring("999999999999"), sealed)),
        "denied": collect_errors(lambda: encrypt_message(make_keyring(keys["denied"]))),
    }


if __name__ == "__main__":
    logging.disable()  # the SDK logs what it also raises
    print(json.dumps(exercise_keys(json.loads(sys.argv[1]))))
