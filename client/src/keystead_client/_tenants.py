"""``Tenants``: creates, uses and erases the keys whose names have a common prefix."""

import re
import secrets
import time
from collections.abc import Callable, Iterable, Mapping
from functools import cache
from typing import Any, Final, TypeAlias

import boto3
from botocore.exceptions import BotoCoreError, ClientError

from keystead_client import _formats
from keystead_client._batches import Value, speed_up_batches, split_into_batches
from keystead_client._clients import create_clients, get_error_code
from keystead_client._errors import BatchError, DecryptionError, NoKeyError

_Item: TypeAlias = tuple[str, bytes] | tuple[str, bytes, Mapping[str, str]]
_Outcomes: TypeAlias = dict[int, bytes | Exception]

_NAME: Final = re.compile(r"[A-Za-z0-9/_-]{1,250}")
_TENANT_PAIR: Final = "tenant"
_RESERVED_PAIR_PREFIX: Final = "aws-crypto-"
_WRONG_VALUE_CODES: Final = ("IncorrectKeyException", "InvalidCiphertextException")
_TOMBSTONE_STATUSES: Final = ("SHRED_PENDING", "SHRED_COMPLETE")
_MAX_STALE_SECONDS: Final = 1
"""For so long after a change, Keystead may still answer from the key's earlier record."""


class Tenants:
    """The keys named ``prefix`` plus a tenant's name. Threads can share an instance.

    No key is cached, so every value needs Keystead. Denials and outages raise the errors of boto3, and unusable
    arguments raise ValueError or TypeError before any request.
    """

    def __init__(self, prefix: str, *, session: boto3.Session | None = None) -> None:
        """Use the credentials and the KMS endpoint of ``session``, or else those of the environment."""
        if not _NAME.fullmatch(prefix) or prefix.startswith(("alias/", "aws/")):
            raise ValueError(f"{prefix!r} cannot begin the name of a key: write it like 'tenant/'")
        self._prefix = prefix
        self._kms, self._keystead = create_clients(session or boto3.Session())
        speed_up_batches(self._keystead)

    def create(self, tenant: str, *, tags: Mapping[str, str] | None = None) -> str:
        """Create the tenant's key, unless it has a usable one, and return the key's ARN. Only a new key gets tags."""
        alias = self._build_alias(tenant)
        try:
            response = self._keystead.create_key(
                NewKeyName=self._prefix + tenant,
                KeyMaterialId=secrets.token_hex(16),  # by which the service knows a request that boto3 has repeated
                Tags=[{"TagKey": name, "TagValue": value} for name, value in (tags or {}).items()],
            )
        except ClientError as error:
            if get_error_code(error) != "AlreadyExistsException":
                raise
            existing = self._describe_key(tenant, alias)
            if (existing["KeyState"], existing["KeySpec"]) != ("Enabled", "SYMMETRIC_DEFAULT"):
                raise
            return str(existing["Arn"])
        return str(response["KeyId"])

    def erase(self, tenant: str) -> str:
        """Destroy the tenant's key for good, and return its ARN; raises NoKeyError."""
        arn = str(self._describe_key(tenant, self._build_alias(tenant))["Arn"])
        try:
            self._keystead.shred_key(KeyId=arn)
        except (ClientError, BotoCoreError) as error:
            # After a lost response, boto3 repeats the request. The job erase no longer covers the key by then.
            if not self._was_just_erased(arn):
                error.add_note(f"The key is {arn}. Keep this ARN, because an erased key cannot be found by its name.")
                raise
        return arn

    def encrypt(self, tenant: str, plaintext: bytes, *, context: Mapping[str, str] | None = None) -> bytes:
        """Encrypt a value of any size; raises NoKeyError. The tenant and the context appear in the audit trail."""
        value = self._build_value(tenant, plaintext, context)
        try:
            return self._encrypt(value)
        except ClientError as error:
            raise _translate_error(error, value, is_erased=_is_never_erased) from None

    def decrypt(self, tenant: str, ciphertext: bytes, *, context: Mapping[str, str] | None = None) -> bytes:
        """Decrypt a value of this tenant with exactly this context; raises NoKeyError and DecryptionError."""
        return self._decrypt(self._build_value(tenant, ciphertext, context), self._has_tombstone)

    def encrypt_many(self, items: Iterable[_Item], *, context: Mapping[str, str] | None = None) -> list[bytes]:
        """Encrypt ``(tenant, plaintext)`` items, and return their ciphertexts in order; raises BatchError.

        A third element of an item has further pairs for its context.
        """
        values = self._build_values(items, context)
        small = {position: value for position, value in values.items() if _formats.fits_kms(value.content)}
        outcomes = self._send_batches(
            self._keystead.encrypt_batch, small, "Plaintext", "CiphertextBlob", _is_never_erased
        )
        for position in values.keys() - small.keys():
            try:
                outcomes[position] = self._encrypt(values[position])
            except ClientError as error:
                outcomes[position] = _translate_error(error, values[position], _is_never_erased)
        return _require_all_results(outcomes)

    def decrypt_many(self, items: Iterable[_Item], *, context: Mapping[str, str] | None = None) -> list[bytes]:
        """Decrypt ``(tenant, ciphertext)`` items, like ``encrypt_many``; raises BatchError."""
        values = self._build_values(items, context)
        small = {position: value for position, value in values.items() if _formats.fits_kms_decrypt(value.content)}
        is_erased = cache(self._has_tombstone)
        outcomes = self._send_batches(self._keystead.decrypt_batch, small, "CiphertextBlob", "Plaintext", is_erased)
        for position in values.keys() - small.keys():
            try:
                outcomes[position] = self._decrypt(values[position], is_erased)
            except (ClientError, NoKeyError, DecryptionError) as error:
                outcomes[position] = error
        return _require_all_results(outcomes)

    def _build_alias(self, tenant: str) -> str:
        if not isinstance(tenant, str):
            raise TypeError(f"a tenant's name must be a string, not {type(tenant).__name__}")
        if not tenant or not _NAME.fullmatch(self._prefix + tenant):
            raise ValueError(
                f"{tenant!r} cannot be the name of a tenant: use letters, digits, '/', '_' and '-', "
                "up to 250 with the prefix"
            )
        return f"alias/{self._prefix}{tenant}"

    def _build_value(self, tenant: str, content: bytes, context: Mapping[str, str] | None) -> Value:
        # boto3 would encode a string, and its own error would show the value.
        if not isinstance(content, bytes | bytearray | memoryview):
            raise TypeError(f"a value must be bytes, not {type(content).__name__}")
        for name, text in (context or {}).items():
            if not all(isinstance(part, str) for part in (name, text)):
                raise TypeError(f"the context's name {name!r} and its value must be strings")
            if name.lower() == _TENANT_PAIR or name.startswith(_RESERVED_PAIR_PREFIX):
                raise ValueError(f"the context cannot have {name!r}, which the library sets: choose another name")
        # The pair separates tenants even if their names point to the same key.
        return Value(tenant, self._build_alias(tenant), bytes(content), {**(context or {}), _TENANT_PAIR: tenant})

    def _build_values(self, items: Iterable[_Item], context: Mapping[str, str] | None) -> dict[int, Value]:
        values = {}
        for position, item in enumerate(items):
            match item:
                case (tenant, content):
                    values[position] = self._build_value(tenant, content, context)
                case (tenant, content, pairs):
                    values[position] = self._build_value(tenant, content, {**(context or {}), **pairs})
                case _:
                    raise TypeError(f"item {position} must be (tenant, value) or (tenant, value, context)")
        return values

    def _describe_key(self, tenant: str, alias: str) -> dict[str, Any]:
        try:
            return dict(self._kms.describe_key(KeyId=alias)["KeyMetadata"])
        except ClientError as error:
            raise _translate_error(error, Value(tenant, alias, b"", {}), _is_never_erased) from None

    def _encrypt(self, value: Value) -> bytes:
        if _formats.fits_kms(value.content):
            response = self._kms.encrypt(KeyId=value.alias, Plaintext=value.content, EncryptionContext=value.context)
            return bytes(response["CiphertextBlob"])
        from keystead_client._messages import encrypt_message  # noqa: PLC0415 - slow to import

        return encrypt_message(self._kms, value.alias, value.content, value.context)

    def _decrypt(self, value: Value, is_erased: Callable[[str], bool]) -> bytes:
        if not _formats.is_message(value.content):
            return self._decrypt_with_kms(value, is_erased)
        from keystead_client._messages import decrypt_message  # noqa: PLC0415 - slow to import

        def decrypt_data_key(blob: bytes, added_pairs: Mapping[str, str]) -> bytes:
            data_key = value._replace(content=blob, context={**added_pairs, **value.context})
            return self._decrypt_with_kms(data_key, is_erased)

        plaintext = decrypt_message(value.content, decrypt_data_key)
        if plaintext is None:
            raise _build_decryption_error(value)
        return plaintext

    def _decrypt_with_kms(self, value: Value, is_erased: Callable[[str], bool]) -> bytes:
        if not _formats.fits_kms_decrypt(value.content):
            raise _build_decryption_error(value)
        try:
            response = self._kms.decrypt(
                KeyId=value.alias, CiphertextBlob=value.content, EncryptionContext=value.context
            )
        except ClientError as error:
            raise _translate_error(error, value, is_erased) from None
        return bytes(response["Plaintext"])

    def _send_batches(
        self,
        send: Callable[..., Any],
        values: Mapping[int, Value],
        input_member: str,
        output_member: str,
        is_erased: Callable[[str], bool],
    ) -> _Outcomes:
        outcomes: _Outcomes = {}
        for positions in split_into_batches(values):
            batch = [values[position] for position in positions]
            items = [{"KeyId": one.alias, input_member: one.content, "EncryptionContext": one.context} for one in batch]
            for position, value, result in zip(positions, batch, send(Items=items)["Items"], strict=True):
                if "ErrorCode" in result:
                    outcomes[position] = _translate_error(self._build_item_error(result), value, is_erased)
                else:
                    outcomes[position] = result[output_member]
        return outcomes

    def _build_item_error(self, result: Mapping[str, str]) -> ClientError:
        """Return the error that boto3 would raise for a separate request."""
        details = {"Code": result["ErrorCode"], "Message": result.get("ErrorMessage", "")}
        return self._kms.exceptions.from_code(result["ErrorCode"])({"Error": details}, "Batch")

    def _has_tombstone(self, key: str) -> bool:
        """Return whether Keystead shows that this key is destroyed. A denial or an outage is no evidence."""
        return self._fetch_shredding_status(key) in _TOMBSTONE_STATUSES

    def _was_just_erased(self, arn: str) -> bool:
        """Return whether a key that the caller could describe a moment ago is destroyed now.

        A caller with a prefix may not see the tombstone. But only the destruction both hides a key from DescribeKey and
        takes its name, on which that right rests. A key that is merely past its end date keeps its name.
        """
        time.sleep(_MAX_STALE_SECONDS)
        status = self._fetch_shredding_status(arn)
        if status != "AccessDeniedException":
            return status in _TOMBSTONE_STATUSES
        try:
            self._kms.describe_key(KeyId=arn)
        except (ClientError, BotoCoreError) as error:
            return get_error_code(error) == "NotFoundException"
        return False

    def _fetch_shredding_status(self, key: str) -> str:
        """Return the key's status, or else the code of the refusal; empty after an outage."""
        try:
            return str(self._keystead.describe_shredding(KeyId=key)["ShreddingStatus"])
        except (ClientError, BotoCoreError) as error:
            return get_error_code(error)


def _is_never_erased(_key: str) -> bool:
    """Without a ciphertext there is no key to ask about, because a tombstone has no name."""
    return False


def _translate_error(error: ClientError, value: Value, is_erased: Callable[[str], bool]) -> Exception:
    """Return the library's error for a refusal that concerns the tenant or the value, and any other unchanged."""
    code = get_error_code(error)
    if code in _WRONG_VALUE_CODES:
        return _build_decryption_error(value)
    if code != "NotFoundException":
        return error  # type: ignore[no-any-return]
    message = f"the tenant {value.tenant!r} has no key ({value.alias})"
    key_id = _formats.read_key_id(value.content)
    if key_id is not None and is_erased(key_id):
        return NoKeyError(f"{message}, and the value's key {key_id} was erased", tenant=value.tenant, erased=True)
    return NoKeyError(f"{message}: the name is wrong, or its key is gone or was never created", tenant=value.tenant)


def _build_decryption_error(value: Value) -> DecryptionError:
    return DecryptionError(
        f"the value does not open for the tenant {value.tenant!r} with this context: "
        "it is damaged, or was encrypted with another key or context"
    )


def _require_all_results(outcomes: _Outcomes) -> list[bytes]:
    """Return the results in the order of their positions; raises BatchError if any item has failed."""
    ordered = sorted(outcomes.items())
    results = {position: outcome for position, outcome in ordered if isinstance(outcome, bytes)}
    if errors := {position: outcome for position, outcome in ordered if isinstance(outcome, Exception)}:
        position, first = next(iter(errors.items()))
        message = f"{len(errors)} of {len(ordered)} items have failed, first item {position}: {first}"
        raise BatchError(message, errors=errors, results=results)
    return list(results.values())
