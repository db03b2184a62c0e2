"""Derives the KMS requests that an S3 request needs.

The authentication service builds these requests and issues their proofs. So the storage service can use a key only for
what the customer's signed request asks for.
"""

from collections.abc import Sequence
from typing import Final

import msgspec
from msgspec import json

from keystead.core.objects.attributes import PARTS, wanted_attributes
from keystead.core.objects.buckets import DEFAULT_KEY, Bucket
from keystead.core.objects.data_keys import StoredDataKey
from keystead.core.objects.operations import KeyNeed
from keystead.core.objects.requests import ObjectName, ObjectRequest
from keystead.core.protocols.aws_json.extension import CREATE_KEY
from keystead.errors import ServiceError
from keystead.identifiers import Region, root_arn

DIRECTIVE: Final = "x-amz-metadata-directive"
CONTEXT: Final = "aws:s3:arn"
"""The encryption context entry that holds the object's ARN, as in Amazon S3."""
FIRST_MATERIAL: Final = "first"
"""A fixed ID for the default key's first material, so that a repeated request does not create a second one."""


class KeyRequest(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A request to AWS KMS."""

    action: str
    body: bytes


def via(region: Region) -> str:
    """Return the value of ``kms:ViaService`` for the storage service, which is that of Amazon S3."""
    return f"s3.{region}.amazonaws.com"


def key_requests(
    request: ObjectRequest, bucket: Bucket | None, stored: Sequence[StoredDataKey]
) -> tuple[KeyRequest, ...]:
    """Return the KMS requests that an S3 request needs, in order.

    ``stored`` has the encrypted data keys that it uses: first that of the copy source, then that of the target. If it
    is empty, the object does not exist and only a new data key can be requested. Raises ServiceError InvalidRequest if
    their number is wrong.
    """
    use, target, source = request.operation.key_use, request.target, request.source
    if use is KeyNeed.PARTS:
        use = KeyNeed.READ if _asks_for_parts(request) else KeyNeed.NONE
    if bucket is None or use is KeyNeed.NONE or not (stored or use is KeyNeed.NEW):
        return ()
    opened = [one for one in (source, target) if one is not None] if use is KeyNeed.READ else [source or target]
    if len(stored) != (0 if use is KeyNeed.NEW else len(opened)):
        raise ServiceError("InvalidRequest", "The number of data keys does not match the operation.")
    key = request.key_id or bucket.key
    if use is KeyNeed.NEW:
        return (_request("GenerateDataKey", KeyId=key, KeySpec="AES_256", EncryptionContext=_context(target)),)
    if use is KeyNeed.READ:
        return tuple(data_key_request(one, data_key) for one, data_key in zip(opened, stored, strict=True))
    if source is None:  # the same object, whose key changes only if the request says so
        key = request.key_id or stored[0].key_arn
    encrypted_again = _request(
        "ReEncrypt",
        CiphertextBlob=stored[0].encrypted,
        SourceEncryptionContext=_context(opened[0]),
        DestinationKeyId=key,
        DestinationEncryptionContext=_context(target),
    )
    if source is None or request.headers.get(DIRECTIVE, "").upper() != "REPLACE":
        return (encrypted_again,)
    # The new description is sealed with the data key.
    return (encrypted_again, data_key_request(source, stored[0]))


def data_key_request(name: ObjectName, data_key: StoredDataKey) -> KeyRequest:
    """Return the request to decrypt the data key of an object."""
    return _request("Decrypt", CiphertextBlob=data_key.encrypted, EncryptionContext=_context(name))


def _asks_for_parts(request: ObjectRequest) -> bool:
    """Whether a request that reads no content has to read the manifest, which needs the data key."""
    if request.operation.name == "GetObjectAttributes":
        return PARTS in wanted_attributes(request.headers)
    return "partNumber" in request.parameters


def default_key_policy(bucket: Bucket) -> str:
    """Return the policy of the bucket owner's default key.

    All principals of the account may use the key through the storage service. The account's IAM policies decide who
    manages it.
    """
    through_service = {"kms:ViaService": via(bucket.region), "kms:CallerAccount": bucket.account}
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


def default_key_request(bucket: Bucket) -> KeyRequest:
    """Return the request that creates the bucket owner's default key. Its proof is issued in the owner's name.

    Raises ServiceError NotFoundException if the bucket names its own default key, because then that key is the missing
    one.
    """
    if bucket.default_key:
        raise ServiceError("NotFoundException", f"The default key of the bucket does not exist: {bucket.default_key}")
    return _request(
        CREATE_KEY,
        KeyId=DEFAULT_KEY.removeprefix("alias/"),
        KeyMaterialId=FIRST_MATERIAL,
        Description="Default key that protects objects of the storage service when no other key is named",
        Policy=default_key_policy(bucket),
    )


def _context(name: ObjectName) -> dict[str, str]:
    return {CONTEXT: name.arn}


def _request(action: str, **members: object) -> KeyRequest:
    return KeyRequest(action, json.encode(members))
