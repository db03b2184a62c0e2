"""Derives the KMS requests that an S3 request needs.

The authentication service, not the storage service, builds these KMS requests and vouches for them to the security
modules. The storage service therefore cannot make up KMS requests: it can use a key only for what the customer's signed
S3 request asks for.
"""

from collections.abc import Sequence
from typing import Final

import msgspec
from msgspec import json

from keystead.core.objects.attributes import PARTS_ATTRIBUTE, parse_requested_attributes
from keystead.core.objects.buckets import DEFAULT_KEY_ALIAS, Bucket
from keystead.core.objects.data_keys import StoredDataKey
from keystead.core.objects.headers import ENCRYPTION_CONTEXT_KEY, is_default_key_requested
from keystead.core.objects.operations import KmsKeyRequirement
from keystead.core.objects.requests import ObjectName, ObjectRequest
from keystead.core.protocols.aws_json.extension import CREATE_KEY_OPERATION
from keystead.errors import ServiceError
from keystead.identifiers import AccountId, Region, alias_arn, root_arn

DEFAULT_KEY_MATERIAL_ID: Final = "first"
"""A fixed ID for the default key's first material, so that a repeated request does not create a second one."""


class KmsApiRequest(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A request to AWS KMS."""

    action: str
    body: bytes


def format_via_service_name(region: Region) -> str:
    """Return the storage service's ``kms:ViaService`` value, which is the same as Amazon S3's."""
    return f"s3.{region}.amazonaws.com"


def build_key_requests(
    request: ObjectRequest, bucket: Bucket | None, stored: Sequence[StoredDataKey]
) -> tuple[KmsApiRequest, ...]:
    """Return the KMS requests that an S3 request needs, in order.

    ``stored`` lists the encrypted data keys that the request uses: first the copy source's, then the target's. An empty
    list means that the object does not exist, so only a new data key can be requested. Raises ServiceError
    InvalidRequest if the list has the wrong length for the operation. CopyObject lists its source's data key twice.
    """
    use, target, source = request.operation.key_use, request.target, request.source
    if use is KmsKeyRequirement.PARTS:
        use = KmsKeyRequirement.READ if _needs_part_sizes(request) else KmsKeyRequirement.NONE
    if bucket is None or use is KmsKeyRequirement.NONE or not (stored or use is KmsKeyRequirement.NEW):
        return ()
    objects = [name for name in (source, target) if name is not None]
    if len(stored) != (0 if use is KmsKeyRequirement.NEW else len(objects)):
        raise ServiceError("InvalidRequest", "The number of data keys does not match the operation.")
    if use is KmsKeyRequirement.READ:
        # The request may repeat the key of its upload. Only a module can compare the two, because it resolves aliases.
        repeated_key = bucket.key if is_default_key_requested(request.headers) else request.key_id
        decrypt = build_decrypt_request(target, stored[-1], repeated_key)
        return (decrypt,) if source is None else (build_decrypt_request(source, stored[0]), decrypt)
    context = _build_encryption_context(target)
    if use is KmsKeyRequirement.REWRAP:
        reencrypt = _build_request(
            "ReEncrypt",
            CiphertextBlob=stored[0].encrypted,
            SourceEncryptionContext=context,
            DestinationKeyId=request.key_id or stored[0].key_arn,
            DestinationEncryptionContext=context,
        )
        return (reencrypt,)
    key = request.key_id or bucket.key
    generate = _build_request("GenerateDataKey", KeyId=key, KeySpec="AES_256", EncryptionContext=context)
    return (generate,) if source is None else (generate, build_decrypt_request(source, stored[0]))


def build_decrypt_request(name: ObjectName, data_key: StoredDataKey, expected_key: str | None = None) -> KmsApiRequest:
    """Return the request to decrypt the data key of an object. It fails unless ``expected_key`` protects it."""
    expectation = {} if expected_key is None else {"KeyId": expected_key}
    context = _build_encryption_context(name)
    return _build_request("Decrypt", CiphertextBlob=data_key.encrypted, EncryptionContext=context, **expectation)


def _needs_part_sizes(request: ObjectRequest) -> bool:
    """Whether a HeadObject or GetObjectAttributes request asks about the parts of a multipart object.

    The list of parts is encrypted, so such a request needs the object's data key.
    """
    if request.operation.name == "GetObjectAttributes":
        return PARTS_ATTRIBUTE in parse_requested_attributes(request.headers)
    return "partNumber" in request.parameters


def build_default_key_policy(bucket: Bucket) -> str:
    """Return the policy of the bucket owner's default key.

    All principals of the account may use the key through the storage service. The account's IAM policies decide who
    manages it.
    """
    through_service = {"kms:ViaService": format_via_service_name(bucket.region), "kms:CallerAccount": bucket.account}
    statements = [
        {
            "Sid": "Allow access through the storage service for all principals in the account",
            "Effect": "Allow",
            "Principal": {"AWS": "*"},
            "Action": ["kms:Encrypt", "kms:Decrypt", "kms:ReEncrypt*", "kms:GenerateDataKey*", "kms:DescribeKey"],
            "Resource": "*",
            "Condition": {"StringEquals": through_service},
        },
        {
            "Sid": "Let the account's policies decide who manages the key",
            "Effect": "Allow",
            "Principal": {"AWS": root_arn(bucket.account)},
            "Action": "kms:*",
            "Resource": "*",
        },
    ]
    return json.encode({"Version": "2012-10-17", "Statement": statements}).decode()


def build_default_key_request(request: ObjectRequest, caller: AccountId, bucket: Bucket) -> KmsApiRequest:
    """Return the KMS request that creates an account's default storage key, on behalf of the bucket's owner.

    Call this after a request failed because its KMS key does not exist. If the request or the bucket names a different
    key, creating the owner's would not help, so this raises ServiceError NotFoundException.
    """
    key = request.key_id or bucket.key
    if key == DEFAULT_KEY_ALIAS:
        key = alias_arn(bucket.region, caller, DEFAULT_KEY_ALIAS)
    if key != alias_arn(bucket.region, bucket.account, DEFAULT_KEY_ALIAS):
        description = "The requested key" if request.key_id else "The default key of the bucket"
        raise ServiceError("NotFoundException", f"{description} does not exist: {key}")
    return _build_request(
        CREATE_KEY_OPERATION,
        KeyId=DEFAULT_KEY_ALIAS.removeprefix("alias/"),
        KeyMaterialId=DEFAULT_KEY_MATERIAL_ID,
        Description="Default key that protects objects of the storage service when no other key is named",
        Policy=build_default_key_policy(bucket),
    )


def _build_encryption_context(name: ObjectName) -> dict[str, str]:
    return {ENCRYPTION_CONTEXT_KEY: name.arn}


def _build_request(action: str, **members: object) -> KmsApiRequest:
    return KmsApiRequest(action, json.encode(members))
