"""Encrypts and decrypts messages of the AWS Encryption SDK as streams (ADR 0082).

The library implements the format and all cryptography. This module only supplies it with data keys.
"""

import io
import re
from base64 import b64decode
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import product
from typing import Any, Final, Protocol, Self
from urllib.parse import quote

import msgspec

from keystead.client.deferred_imports import defer_imports
from keystead.client.kms_client import KmsClient
from keystead.client.state_advice import suggest_explanation
from keystead.core.text import decode_text
from keystead.core.tokens.ciphertext_blob import decode_any_blob
from keystead.errors import ForbiddenError, FormatError, KeysteadError, NotFoundError, ServiceError
from keystead.host.advice import format_command
from keystead.identifiers import parse_arn

with defer_imports("asyncio", "boto3"):  # for locks and key providers that are not used here
    from aws_encryption_sdk import CommitmentPolicy, EncryptionSDKClient, exceptions
    from aws_encryption_sdk.internal.formatting.deserialize import deserialize_header
    from aws_encryption_sdk.internal.utils.streams import InsistentReaderBytesIO
    from aws_encryption_sdk.key_providers.base import MasterKeyProvider, MasterKeyProviderConfig
    from aws_encryption_sdk.materials_managers.default import DefaultCryptoMaterialsManager
    from aws_encryption_sdk.structures import DataKey, EncryptedDataKey, MasterKeyInfo

_FRAME_BYTES: Final = 256 * 1024
"""Frame size. The library's default of 4 KiB is several times slower. With 2^32 frames, a message holds 1 PiB."""
_MAX_FRAME_BYTES: Final = 64 * 1024 * 1024
"""A frame is held in memory, and its size comes from a header that anyone can write."""
_MIN_READ_BYTES: Final = 64 * 1024
MAX_DATA_KEYS: Final = 32
"""Each encrypted data key in a header can cost one request."""
_MISSING_KEY_REASON: Final = "the resource does not exist in this Region"
_BAD_HEADER_REASON: Final = (
    "it is not a message of the AWS Encryption SDK, or its header is damaged or truncated; if it is a result of the "
    "Encrypt operation, call Decrypt at the Keystead or AWS KMS that made it (see docs/how-to/move-from-aws.md)"
)
_TOO_MANY_KEYS_REASON: Final = f"its header has more than {MAX_DATA_KEYS} encrypted data keys, which is the limit"
_MAX_SMALL_CIPHERTEXT_BYTES: Final = 9 * 1024
"""The longest result of Encrypt, in lines of Base64."""
_MAX_PLAUSIBLE_VERSION: Final = 2**16
"""The ciphertexts of AWS KMS can parse as ours, but have random bytes in place of the version."""
_PUBLIC_KEY_CONTEXT_NAME: Final = "aws-crypto-public-key"
_RAW_AES_KEY_SUFFIX_PATTERN: Final = re.compile(rb"\x00\x00\x00\x80\x00\x00\x00\x0c.{12}\Z", re.DOTALL)
"""The tag length, the nonce length and the nonce, which follow the name of a raw AES key."""


class Header(msgspec.Struct, frozen=True):
    """What a message says about itself. Only decrypting it verifies this."""

    keys: list[str]
    other_providers: list[str]
    """The providers of the keys that are not KMS keys."""
    context: dict[str, str]
    other_keys: list[str] = []
    """The keys that are not KMS keys, as ``PROVIDER/NAME``."""
    key_versions: dict[str, int] = {}
    """For each key of a Keystead, the version that encrypts the data key: 1 until the key's first rotation."""


class ByteReader(Protocol):
    """The input of a stream."""

    def read(self, size: int, /) -> bytes:
        """Return up to ``size`` bytes. An empty result means the end of the input."""


class UnnamedKeyError(ForbiddenError):
    """A key of another account decrypts the message, but no option names that key."""


class _FurtherKey:
    """A key that gets a copy of the data key which another key has generated."""

    def __init__(self, client: KmsClient, key: str) -> None:
        self._client = client
        self.key_provider = key
        """The library logs this attribute."""
        self.key_arn = ""
        self.encrypted = b""

    def encrypt_data_key(self, data_key: Any, encryption_context: Mapping[str, str], **_: object) -> Any:  # noqa: ANN401
        """Return the data key encrypted with this key; raises ServiceError."""
        response = self._client.request(
            "Encrypt", KeyId=self.key_provider, Plaintext=data_key.data_key, EncryptionContext=encryption_context
        )
        self.key_arn, self.encrypted = response["KeyId"], b64decode(response["CiphertextBlob"])
        return EncryptedDataKey(MasterKeyInfo(DataKeyProvider.provider_id, self.key_arn), self.encrypted)


class DataKeyProvider(MasterKeyProvider):  # type: ignore[misc]  # the library has no types
    """Gets the data key of one message from Keystead, and records it as the library's AWS KMS providers do.

    Those providers would create their own clients, which can reach AWS, and they hide why a request failed.
    """

    provider_id = "aws-kms"
    _config_class = MasterKeyProviderConfig

    def __new__(cls, *_: object) -> Self:
        """Hide the constructor arguments from the base class, which would treat them as its configuration."""
        provider: Self = super().__new__(cls)
        return provider

    def __init__(
        self,
        client: KmsClient,
        keys: Sequence[str],
        context: Mapping[str, str],
        source_keys: Collection[str] | None = None,
    ) -> None:
        """Encrypt to all of ``keys``, and decrypt with one of them, or else with any key of the caller's account.

        A message must be bound to all of ``context``. ``reencrypt`` passes ``source_keys``, the ARNs of further keys
        that may decrypt.
        """
        self._client, self.names, self._source_keys = client, keys, source_keys
        self._encrypted = b""
        self._whole_context: Mapping[str, str] = {}
        """With the pair that the library adds."""
        self.further_keys = [_FurtherKey(client, key) for key in keys[1:]]
        self.context = context
        self.unstored_context: Mapping[str, str] = {}
        """The pairs of ``context`` that the header of the message to decrypt lacks."""
        self._context_option = "--context" if source_keys is None else "--source-context"
        self.key_arn = ""
        """The key that generated or decrypted the data key."""

    @property
    def key_arns(self) -> list[str]:
        """All keys that were used."""
        return [self.key_arn, *(key.key_arn for key in self.further_keys if key.key_arn)]

    def master_keys_for_encryption(self, **_: object) -> tuple[Self, list[object]]:
        """Return the master key that generates the data key, and all master keys."""
        return self, [self, *self.further_keys]

    def generate_data_key(self, algorithm: Any, encryption_context: Mapping[str, str]) -> Any:  # noqa: ANN401
        """Return a new data key; raises ServiceError."""
        response = self._client.request(
            "GenerateDataKey",
            KeyId=self.names[0],
            NumberOfBytes=algorithm.kdf_input_len,
            EncryptionContext=encryption_context,
        )
        self._encrypted, self._whole_context = b64decode(response["CiphertextBlob"]), encryption_context
        return self._build_data_key(response, self._encrypted)

    def verify_new_data_key(self) -> None:
        """After an encryption, raise ServiceError unless one of the keys decrypts the data key for this caller."""
        copies = [(self.key_arn, self._encrypted), *((key.key_arn, key.encrypted) for key in self.further_keys)]
        failures = []
        for arn, encrypted in copies:
            try:
                self._decrypt(arn, encrypted, self._whole_context)
            except ServiceError as error:
                failures.append(error)
            else:
                return
        raise failures[0]

    def decrypt_data_key_from_list(
        self, encrypted_data_keys: Collection[Any], encryption_context: Mapping[str, str], **_: object
    ) -> Any:  # noqa: ANN401
        """Try each of a message's encrypted data keys, and return the first one that Keystead can decrypt.

        Raises ServiceError, OperatorError or FormatError. The AWS Encryption SDK calls this method by name.
        """
        for name, value in self.context.items():
            if encryption_context.get(name) != value:
                raise ForbiddenError(
                    f"the input was not encrypted with the context {name}={value}",
                    f"check the file and {self._context_option}",
                )
        failures: list[KeysteadError] = []
        candidates: list[str | None] = [*self.names] or [None]
        for entry, key in product(sorted(encrypted_data_keys, key=_is_foreign), candidates):
            if entry.key_provider.provider_id != self.provider_id:
                continue
            blob = entry.encrypted_data_key
            try:
                response = self._decrypt_entry(entry, key, encryption_context)
            except ServiceError as error:
                failures.append(self._convert_decrypt_error(error, entry))
            except UnnamedKeyError as error:
                failures.append(error)
            else:
                return self._build_data_key(response, blob)
        # Report "key not found" or "another key" only if there is no other error, because a message can also name
        # keys of other installations, and keys that the user did not choose.
        failures.sort(key=lambda failure: (isinstance(failure, NotFoundError), isinstance(failure, ForbiddenError)))
        raise failures[0] if failures else FormatError("it has no data key that a KMS key encrypts")

    def _decrypt(self, key: str | None, encrypted: bytes, context: Mapping[str, str]) -> dict[str, Any]:
        return self._client.request("Decrypt", KeyId=key, CiphertextBlob=encrypted, EncryptionContext=context)

    def _decrypt_entry(self, entry: Any, key: str | None, context: Mapping[str, str]) -> dict[str, Any]:  # noqa: ANN401
        """Refuse an unnamed key of another account, because anybody can make a key that lets this caller decrypt."""
        response = self._decrypt(key, entry.encrypted_data_key, context)
        arn = response["KeyId"]  # the header could claim any key
        if key is None and arn not in (self._source_keys or ()) and not self._is_own_key(arn, entry, context):
            raise UnnamedKeyError(
                f"the input is encrypted with {arn}, a key of another account, so anybody there may have written it",
                f"if you expect that key, add {'--key' if self._source_keys is None else '--source-key'} {arn}",
            )
        return response

    def _is_own_key(self, arn: str, entry: Any, context: Mapping[str, str]) -> bool:  # noqa: ANN401
        if not _is_foreign(entry):
            return (key := parse_arn(arn)) is not None and key.account == self._client.account
        try:  # in AWS KMS, a bare ID means a key of the caller's account
            self._decrypt(arn.rpartition("/")[2], entry.encrypted_data_key, context)
        except ServiceError as error:
            if error.code not in {"NotFoundException", "IncorrectKeyException"}:
                raise
            return False
        return True

    def _convert_decrypt_error(self, error: ServiceError, entry: Any) -> KeysteadError:  # noqa: ANN401
        arn = entry.key_provider.key_info.decode(errors="replace")
        # The service denies access to a missing key, so that nobody can probe for the keys of other accounts.
        is_missing = error.code == "AccessDeniedException" and _MISSING_KEY_REASON in (error.message or "")
        is_unknown = is_missing or error.code in {"InvalidCiphertextException", "ValidationException"}
        is_other_key = error.code == "IncorrectKeyException"
        move = format_command("reencrypt", "FILE", "--source-profile", "NAME", "--key", "KEY")
        if (is_unknown or is_other_key) and _is_foreign(entry):
            return NotFoundError(
                f"{self._client.endpoint} cannot decrypt the data key, which names {arn}: it is not in Keystead's "
                "format, so it comes from another service, such as AWS KMS, or is damaged",
                f"see docs/how-to/move-from-aws.md; with a profile for that service, move the file: {move}",
            )
        if is_other_key:
            return ForbiddenError(
                f"the input was encrypted with {arn}, not with {' or '.join(self.names)}", "check the file and --key"
            )
        if not is_unknown:
            return error
        advice = (
            f"check --region and --profile; {suggest_explanation(error.message or '')}; "
            f"if the file comes from another installation: {move}; "
            f"if the key was deleted here and not shredded: {format_command('key', 'undelete', arn)}"
        )
        reasons = (
            f"that key does not exist in {self._client.region} at {self._client.endpoint} or lacks the input's key "
            "version, its account denies you access, or the input is damaged"
        )
        if (key := parse_arn(arn)) is not None and key.region != self._client.region:
            advice = f"run this command with --region {key.region}"
        elif error.code == "InvalidCiphertextException":  # also the answer to a wrong context
            if pairs := " and ".join(f"{name}={value}" for name, value in self.unstored_context.items()):
                return ForbiddenError(
                    f"the input was not encrypted with the context {pairs}, needs further pairs, or is damaged",
                    f"check the file and {self._context_option}",
                )
            reasons = f"the input needs an encryption context that it does not store, {reasons}"
            advice = (
                f"if the file's writer requires a context, add {self._context_option} NAME=VALUE; otherwise {advice}"
            )
        return NotFoundError(f"cannot decrypt the data key, which names {arn}: {reasons}", advice)

    def _build_data_key(self, response: Mapping[str, Any], encrypted: bytes) -> Any:  # noqa: ANN401
        self.key_arn = response["KeyId"]
        return DataKey(MasterKeyInfo(self.provider_id, self.key_arn), b64decode(response["Plaintext"]), encrypted)

    def _new_master_key(self, key_id: str) -> None:
        """Raise an error.

        The base class requires this method, but calls it only from methods that are overridden here.
        """
        raise exceptions.InvalidKeyIdError(key_id)


class _RequiredContextManager(DefaultCryptoMaterialsManager):  # type: ignore[misc]  # the library has no types
    """Also handles messages with a required encryption context, whose pairs are not stored in the header.

    Both the encrypted data key and the header's tag authenticate these pairs, so a wrong or surplus pair fails. The
    library has such a manager only in its optional package of material providers, which accepts no master key provider.
    """

    unstored_names: Collection[str] = ()
    """The pairs that a new message requires of its readers."""

    def get_encryption_materials(self, request: Any) -> Any:  # noqa: ANN401
        """Have the library authenticate these pairs, but leave them out of the header."""
        materials = super().get_encryption_materials(request)
        if self.unstored_names:
            materials.required_encryption_context_keys = list(self.unstored_names)
        return materials

    def decrypt_materials(self, request: Any) -> Any:  # noqa: ANN401
        """Add the caller's pairs that the header lacks, and have the library verify the header with them."""
        keys, stored = self.master_key_provider, request.encryption_context
        keys.unstored_context = {name: value for name, value in keys.context.items() if name not in stored}
        request.encryption_context = {**stored, **keys.unstored_context}
        materials = super().decrypt_materials(request)
        materials.encryption_context = request.encryption_context
        materials.required_encryption_context_keys = list(keys.unstored_context)
        return materials


def _is_foreign(entry: Any) -> bool:  # noqa: ANN401
    """Return whether an encrypted data key is anything but a Keystead ciphertext of the key that it names."""
    try:
        key_id = decode_any_blob(entry.encrypted_data_key).key_id
    except FormatError:
        return True
    return not entry.key_provider.key_info.endswith(key_id.encode())  # another format can parse by chance


def read_header(source: ByteReader) -> Header:
    """Read the start of a message, without any request; raises FormatError, and the errors of ``source``."""
    try:
        # The library's public interface returns a header only after it has decrypted the data key.
        header, _ = deserialize_header(InsistentReaderBytesIO(source), MAX_DATA_KEYS)
    except KeysteadError:
        raise
    except exceptions.MaxEncryptedDataKeysExceeded:
        raise FormatError(_TOO_MANY_KEYS_REASON) from None
    except Exception:  # noqa: BLE001 - the library passes on errors of many types from its parsers
        raise FormatError(_BAD_HEADER_REASON) from None
    providers = [entry.key_provider for entry in header.encrypted_data_keys]
    arns = {
        key.key_info.decode(errors="replace") for key in providers if key.provider_id == DataKeyProvider.provider_id
    }
    others = {
        _name_other_key(key): key.provider_id for key in providers if key.provider_id != DataKeyProvider.provider_id
    }
    context = {name: value for name, value in header.encryption_context.items() if name != _PUBLIC_KEY_CONTEXT_NAME}
    versions = {
        entry.key_provider.key_info.decode(errors="replace"): decode_any_blob(entry.encrypted_data_key).version
        for entry in header.encrypted_data_keys
        if entry.key_provider.provider_id == DataKeyProvider.provider_id and not _is_foreign(entry)
    }
    return Header(sorted(arns), sorted(set(others.values())), context, sorted(others), dict(sorted(versions.items())))


def read_small_ciphertext(source: ByteReader) -> tuple[str, int] | None:
    """Return the key ID and version if a file holds a result of Keystead's Encrypt operation, binary or in Base64."""
    content = source.read(_MAX_SMALL_CIPHERTEXT_BYTES)
    with suppress(FormatError, ValueError):
        content = b64decode("".join(decode_text(content).split()), validate=True)
    try:
        blob = decode_any_blob(content)
    except FormatError:
        return None
    return (blob.key_id, blob.version) if blob.version < _MAX_PLAUSIBLE_VERSION else None


def _name_other_key(key: Any) -> str:  # noqa: ANN401
    """Return a name that is the same in every message, and needs no quotes in a shell."""
    name = _RAW_AES_KEY_SUFFIX_PATTERN.sub(b"", key.key_info)
    return f"{quote(key.provider_id, safe='')}/{quote(name, safe='/:@')}"


def encrypt_stream(source: ByteReader, keys: DataKeyProvider, unstored_names: Collection[str] = ()) -> Iterator[bytes]:
    """Encrypt the input in chunks, in the AWS Encryption SDK's message format and with its default algorithms.

    Readers must supply the pairs that have ``unstored_names``. Raises FormatError for an invalid context.
    """
    manager = _RequiredContextManager(keys)
    manager.unstored_names = unstored_names
    try:
        yield from _read_stream(
            mode="e",
            source=source,
            materials_manager=manager,
            encryption_context=dict(keys.context),
            frame_length=_FRAME_BYTES,
        )
    except exceptions.SerializationError as error:
        raise FormatError(str(error)) from None


def try_keys(client: KmsClient, names: Sequence[str], context: Mapping[str, str]) -> list[str]:
    """Return the ARNs of some keys, with no permissions but those to encrypt; raises the errors of an encryption."""
    keys = DataKeyProvider(client, names, context)
    next(encrypt_stream(io.BytesIO(), keys))
    return keys.key_arns


def decrypt_stream(source: ByteReader, keys: DataKeyProvider) -> Iterator[bytes]:
    """Decrypt an AWS Encryption SDK message, and yield the plaintext in chunks.

    The signature is verified last, so the plaintext can be trusted only once the iteration ends without an error.
    Raises FormatError if the message is damaged, and the errors of ``DataKeyProvider``.
    """
    manager = _RequiredContextManager(keys)
    try:
        yield from _read_stream(mode="d", source=source, materials_manager=manager, max_body_length=_MAX_FRAME_BYTES)
    except KeysteadError, MemoryError:
        raise
    except exceptions.ActionNotAllowedError:
        raise FormatError(
            "the input was rejected because it uses the AWS Encryption SDK's older format, without key commitment"
        ) from None
    except exceptions.MaxEncryptedDataKeysExceeded:
        raise FormatError(_TOO_MANY_KEYS_REASON) from None
    except exceptions.CustomMaximumValueExceeded:
        raise FormatError(f"the input is damaged, or has frames of more than {_MAX_FRAME_BYTES} bytes") from None
    except Exception:  # noqa: BLE001 - the library passes on errors of many types from its parsers and ciphers
        raise FormatError("it is damaged or truncated" if keys.key_arn else _BAD_HEADER_REASON) from None
    if source.read(1):
        raise FormatError("other data follows the end of the message")


def _read_stream(**options: object) -> Iterator[bytes]:
    sdk = EncryptionSDKClient(
        commitment_policy=CommitmentPolicy.REQUIRE_ENCRYPT_REQUIRE_DECRYPT, max_encrypted_data_keys=MAX_DATA_KEYS
    )
    stream = sdk.stream(**options)
    try:
        # The library copies all that it has buffered at each read, so a read must take a whole frame.
        size = max(stream.header.frame_length, _MIN_READ_BYTES)
        while chunk := stream.read(size):
            yield chunk
    finally:
        io.IOBase.close(stream)  # the stream's own method would log or raise a second error after a failure
