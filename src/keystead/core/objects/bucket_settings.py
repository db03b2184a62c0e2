"""Changes and renders the settings in a bucket record: default encryption, public access block, ownership controls."""

from collections.abc import Callable, Mapping
from typing import Final
from xml.etree.ElementTree import Element

from msgspec.structs import astuple, replace

from keystead.core.objects.buckets import (
    Bucket,
    EncryptionRule,
    PublicAccessBlock,
)
from keystead.core.objects.document_schemas import SCHEMA_BY_OPERATION, rebuild_document
from keystead.core.objects.documents import (
    MAX_BUCKET_RECORD_ELEMENTS,
    XmlContent,
    build_malformed_xml_error,
    encode_document,
    parse_document,
)
from keystead.core.objects.headers import (
    ALL_S3_ENCRYPTION_ALGORITHMS,
    BUCKET_OWNER_ENFORCED,
    OBJECT_OWNERSHIPS,
    check_encryption_algorithm,
    check_object_ownership,
)
from keystead.errors import ServiceError
from keystead.identifiers import alias_arn, is_key_id, key_arn, parse_arn

INITIAL_PUBLIC_ACCESS_BLOCK: Final = PublicAccessBlock(
    block_public_acls=True, ignore_public_acls=True, block_public_policy=True, restrict_public_buckets=True
)
"""A new bucket has all four settings, as in Amazon S3."""
_PUBLIC_ACCESS_ELEMENTS: Final = ("BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets")
"""In the order of the fields of ``PublicAccessBlock``."""
_MAX_KEY_ID_CHARACTERS: Final = 2_048
_BLOCKED_ENCRYPTION_TYPES: Final = frozenset({"NONE", "SSE-C"})


def change_setting(bucket: Bucket, operation: str, body: bytes) -> Bucket:
    """Apply an operation such as PutBucketEncryption to a bucket record, and return the changed record.

    Raises ServiceError if the setting is invalid or unsupported.
    """
    if operation in SCHEMA_BY_OPERATION:
        body = rebuild_document(operation, body, MAX_BUCKET_RECORD_ELEMENTS)
    return SETTING_UPDATER_BY_OPERATION[operation](bucket, body)


def _put_encryption(bucket: Bucket, body: bytes) -> Bucket:
    rule = _parse_single_rule(body)
    algorithm = rule.findtext("{*}ApplyServerSideEncryptionByDefault/{*}SSEAlgorithm", "")
    key = rule.findtext("{*}ApplyServerSideEncryptionByDefault/{*}KMSMasterKeyID", "").strip()
    blocked = {element.text or "" for element in rule.iterfind("{*}BlockedEncryptionTypes/{*}EncryptionType")}
    if algorithm not in ALL_S3_ENCRYPTION_ALGORITHMS or not blocked <= _BLOCKED_ENCRYPTION_TYPES:
        raise build_malformed_xml_error()
    check_encryption_algorithm(algorithm)
    if key and algorithm != "aws:kms":
        raise ServiceError("InvalidArgument", f"KMSMasterKeyID needs the SSEAlgorithm aws:kms, not {algorithm}.")
    if len(key) > _MAX_KEY_ID_CHARACTERS:
        raise ServiceError("InvalidArgument", f"KMSMasterKeyID has more than {_MAX_KEY_ID_CHARACTERS} characters.")
    encryption = EncryptionRule(algorithm, key, _parse_boolean(rule, "BucketKeyEnabled"), tuple(sorted(blocked)))
    return replace(bucket, default_key=_resolve_key_arn(bucket, key), encryption=encryption)


def _resolve_key_arn(bucket: Bucket, key_reference: str) -> str:
    """Return the ARN of a key or alias, which must be in the bucket's account and region."""
    if not key_reference:
        return ""
    arn = parse_arn(key_reference)
    if arn is not None and (arn.account, arn.region) == (bucket.account, bucket.region):
        return key_reference
    if key_reference.startswith("alias/"):
        return alias_arn(bucket.region, bucket.account, key_reference)
    if is_key_id(key_reference):
        return key_arn(bucket.region, bucket.account, key_reference)
    raise ServiceError(
        "InvalidArgument",
        "A bucket's default key must be in the bucket's account and region. Individual requests may name other keys.",
    )


def _render_encryption(bucket: Bucket) -> bytes:
    rule = bucket.encryption or EncryptionRule("aws:kms", bucket.key)
    by_default = {"SSEAlgorithm": rule.algorithm} | ({"KMSMasterKeyID": rule.key} if rule.key else {})
    members: dict[str, XmlContent] = {
        "ApplyServerSideEncryptionByDefault": by_default,
        "BucketKeyEnabled": str(rule.is_bucket_key_enabled).lower(),
    }
    if rule.blocked_types:
        members["BlockedEncryptionTypes"] = [("EncryptionType", name) for name in rule.blocked_types]
    return encode_document("ServerSideEncryptionConfiguration", {"Rule": members})


def _put_public_access_block(bucket: Bucket, body: bytes) -> Bucket:
    root = parse_document(body)
    if len(root) == 0:
        raise build_malformed_xml_error()
    block = PublicAccessBlock(*[_parse_boolean(root, name) for name in _PUBLIC_ACCESS_ELEMENTS])
    return replace(bucket, public_access_block=block)


def _render_public_access_block(bucket: Bucket) -> bytes:
    if bucket.public_access_block is None:
        raise ServiceError(
            "NoSuchPublicAccessBlockConfiguration", "The public access block configuration was not found"
        )
    values = [str(value).lower() for value in astuple(bucket.public_access_block)]
    return encode_document("PublicAccessBlockConfiguration", dict(zip(_PUBLIC_ACCESS_ELEMENTS, values, strict=True)))


def _put_ownership_controls(bucket: Bucket, body: bytes) -> Bucket:
    ownership = _parse_single_rule(body).findtext("{*}ObjectOwnership", "")
    if ownership not in OBJECT_OWNERSHIPS:
        raise build_malformed_xml_error()
    check_object_ownership(ownership)
    return replace(bucket, has_ownership_controls=True)


def _render_ownership_controls(bucket: Bucket) -> bytes:
    if not bucket.has_ownership_controls:
        raise ServiceError("OwnershipControlsNotFoundError", "The bucket ownership controls were not found")
    return encode_document("OwnershipControls", {"Rule": {"ObjectOwnership": BUCKET_OWNER_ENFORCED}})


def _report_missing_website(_bucket: Bucket) -> bytes:
    raise ServiceError("NoSuchWebsiteConfiguration", "The specified bucket does not have a website configuration")


def _report_missing_replication(_bucket: Bucket) -> bytes:
    raise ServiceError("ReplicationConfigurationNotFoundError", "The replication configuration was not found")


def _parse_single_rule(body: bytes) -> Element:
    rules = parse_document(body).findall("{*}Rule")
    if len(rules) != 1:
        raise build_malformed_xml_error()
    return rules[0]


def _parse_boolean(parent: Element, name: str) -> bool:
    text = parent.findtext(f"{{*}}{name}", "false").strip().lower()
    if text not in ("true", "false"):
        raise build_malformed_xml_error()
    return text == "true"


SETTING_UPDATER_BY_OPERATION: Final[Mapping[str, Callable[[Bucket, bytes], Bucket]]] = {
    "DeleteBucketEncryption": lambda bucket, _: replace(bucket, default_key="", encryption=None),
    "DeleteBucketOwnershipControls": lambda bucket, _: replace(bucket, has_ownership_controls=False),
    "DeletePublicAccessBlock": lambda bucket, _: replace(bucket, public_access_block=None),
    "PutBucketEncryption": _put_encryption,
    "PutBucketOwnershipControls": _put_ownership_controls,
    "PutPublicAccessBlock": _put_public_access_block,
}
"""By operation, the function that applies the request's body to a bucket."""
SETTING_RENDERER_BY_OPERATION: Final[Mapping[str, Callable[[Bucket], bytes]]] = {
    "GetBucketEncryption": _render_encryption,
    "GetBucketOwnershipControls": _render_ownership_controls,
    "GetPublicAccessBlock": _render_public_access_block,
    # These features cannot be turned on, so every bucket answers as a new one does in Amazon S3.
    "GetBucketAccelerateConfiguration": lambda _: encode_document("AccelerateConfiguration", {}),
    "GetBucketLogging": lambda _: encode_document("BucketLoggingStatus", {}),
    "GetBucketNotificationConfiguration": lambda _: encode_document("NotificationConfiguration", {}),
    "GetBucketReplication": _report_missing_replication,
    "GetBucketRequestPayment": lambda _: encode_document("RequestPaymentConfiguration", {"Payer": "BucketOwner"}),
    "GetBucketWebsite": _report_missing_website,
}
"""By operation, the function that returns the response's body, or raises ServiceError if the setting is missing."""
