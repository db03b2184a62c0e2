"""Encrypts and decrypts messages of the AWS Encryption SDK, with one request to KMS for each."""

from collections.abc import Callable, Mapping
from io import BytesIO, IOBase
from typing import Any, Final

from aws_encryption_sdk import EncryptionSDKClient
from aws_encryption_sdk.exceptions import DecryptKeyError
from aws_encryption_sdk.key_providers.base import MasterKey, MasterKeyConfig
from aws_encryption_sdk.structures import DataKey, MasterKeyInfo

from keystead_client._clients import Client
from keystead_client._errors import DecryptionError

_PROVIDER_ID: Final = "aws-kms"
_SIGNATURE_KEY_NAME: Final = "aws-crypto-public-key"
"""The SDK adds this pair to the encryption context."""
_SDK: Final = EncryptionSDKClient(max_encrypted_data_keys=16)  # each costs a request, so a forged message gets few


class _Config(MasterKeyConfig):  # type: ignore[misc]
    provider_id = _PROVIDER_ID


class _TenantKey(MasterKey):  # type: ignore[misc]
    """Writes the same data keys as the SDK's own KMS key.

    That one cannot decrypt by an alias, and turns a denial or an outage into the same error as a damaged message.
    """

    provider_id = _PROVIDER_ID
    _config_class = _Config
    generate: Callable[[int, Mapping[str, str]], Mapping[str, Any]]
    decrypt: Callable[[bytes, Mapping[str, str]], bytes]
    failure: Exception | None = None
    """What has kept KMS from judging a data key."""

    def owns_data_key(self, data_key: Any) -> bool:  # noqa: ANN401 - the SDK has no types
        return bool(data_key.key_provider.provider_id == _PROVIDER_ID)

    def _generate_data_key(self, algorithm: Any, encryption_context: Mapping[str, str]) -> DataKey:  # noqa: ANN401
        response = self.generate(algorithm.kdf_input_len, encryption_context)
        provider = MasterKeyInfo(_PROVIDER_ID, response["KeyId"])
        return DataKey(provider, response["Plaintext"], response["CiphertextBlob"])

    def _encrypt_data_key(self, **_: object) -> None:
        raise TypeError("a tenant's key is the only key of a message, so it generates the data key")

    def _decrypt_data_key(
        self,
        encrypted_data_key: Any,  # noqa: ANN401
        encryption_context: Mapping[str, str],
        **_: object,
    ) -> DataKey:
        blob = encrypted_data_key.encrypted_data_key
        added = {name: value for name, value in encryption_context.items() if name == _SIGNATURE_KEY_NAME}
        try:
            return DataKey(encrypted_data_key.key_provider, self.decrypt(blob, added), blob)
        except DecryptionError:
            raise DecryptKeyError from None  # the SDK tries the next data key
        except Exception as error:
            self.failure = error
            raise


def encrypt_message(kms: Client, alias: str, plaintext: bytes, context: Mapping[str, str]) -> bytes:
    """Return a message under a new data key; raises the errors of boto3."""
    key = _TenantKey(key_id=alias)
    key.generate = lambda size, pairs: kms.generate_data_key(KeyId=alias, NumberOfBytes=size, EncryptionContext=pairs)
    message, _ = _SDK.encrypt(source=plaintext, key_provider=key, encryption_context=dict(context))
    return bytes(message)


def decrypt_message(message: bytes, decrypt_data_key: Callable[[bytes, Mapping[str, str]], bytes]) -> bytes | None:
    """Return the verified plaintext; None if the message is damaged or none of its data keys opens.

    ``decrypt_data_key`` gets only the pairs that the SDK has added to the context. It must supply the others itself, so
    that KMS checks the context that the caller expects, not the one that the message claims.
    """
    key = _TenantKey(key_id="any")
    key.decrypt = decrypt_data_key
    source = BytesIO(message)
    stream = _SDK.stream(mode="decrypt", source=source, key_provider=key)
    try:
        plaintext = stream.read()  # to the end, so the signature is verified
    except MemoryError:
        raise
    except Exception:  # for a damaged message, the SDK also raises the errors of struct, codecs and cryptography
        if key.failure is not None:
            raise
        return None
    finally:
        IOBase.close(stream)  # after a failure, the SDK's own close logs one traceback, and prints another
    return None if source.read(1) else bytes(plaintext)  # the SDK ignores what follows a message
