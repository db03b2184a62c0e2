"""Parses the configuration documents of S3 requests strictly, and rebuilds them for the object store.

A store may skip an element that it does not know, or choose one of two that are repeated. A misspelled filter would
then make a lifecycle rule delete every object.
"""

from collections import Counter
from collections.abc import Mapping
from typing import Final
from xml.etree.ElementTree import Element

import msgspec

from keystead.core.objects.documents import MAX_ELEMENTS, XmlContent, encode_document, get_local_name, parse_document
from keystead.errors import ServiceError

_MAX_QUOTED_CHARACTERS: Final = 50


class ElementSchema(msgspec.Struct, frozen=True):
    """The children that an element may have. An element without any contains text."""

    children: Mapping[str, ElementSchema] = {}
    is_repeatable: bool = False
    is_required: bool = False


def _define_one(**children: ElementSchema) -> ElementSchema:
    return ElementSchema(children)


def _define_many(**children: ElementSchema) -> ElementSchema:
    return ElementSchema(children, is_repeatable=True)


_TEXT: Final = ElementSchema()
_TEXTS: Final = ElementSchema(is_repeatable=True)
_TAG: Final = {"Key": ElementSchema(is_required=True), "Value": _TEXT}
_TAGGING: Final = _define_one(TagSet=ElementSchema({"Tag": _define_many(**_TAG)}, is_required=True))
_CONDITIONS: Final = {"Prefix": _TEXT, "ObjectSizeGreaterThan": _TEXT, "ObjectSizeLessThan": _TEXT}
_LIFECYCLE_RULES: Final = _define_many(
    ID=_TEXT,
    Status=_TEXT,
    Prefix=_TEXT,
    Filter=_define_one(
        **_CONDITIONS, Tag=_define_one(**_TAG), And=_define_one(**_CONDITIONS, Tag=_define_many(**_TAG))
    ),
    Expiration=_define_one(Date=_TEXT, Days=_TEXT, ExpiredObjectDeleteMarker=_TEXT),
    Transition=_define_many(Date=_TEXT, Days=_TEXT, StorageClass=_TEXT),
    NoncurrentVersionExpiration=_define_one(NoncurrentDays=_TEXT, NewerNoncurrentVersions=_TEXT),
    NoncurrentVersionTransition=_define_many(NoncurrentDays=_TEXT, NewerNoncurrentVersions=_TEXT, StorageClass=_TEXT),
    AbortIncompleteMultipartUpload=_define_one(DaysAfterInitiation=ElementSchema(is_required=True)),
)
_CORS_RULES: Final = _define_many(
    ID=_TEXT, AllowedHeader=_TEXTS, AllowedMethod=_TEXTS, AllowedOrigin=_TEXTS, ExposeHeader=_TEXTS, MaxAgeSeconds=_TEXT
)
_ENCRYPTION_RULES: Final = _define_many(
    ApplyServerSideEncryptionByDefault=_define_one(SSEAlgorithm=_TEXT, KMSMasterKeyID=_TEXT),
    BucketKeyEnabled=_TEXT,
    BlockedEncryptionTypes=_define_one(EncryptionType=_TEXTS),
)
_OBJECT_LOCK_RULE: Final = _define_one(DefaultRetention=_define_one(Mode=_TEXT, Days=_TEXT, Years=_TEXT))
_PUBLIC_ACCESS_BLOCK: Final = _define_one(
    BlockPublicAcls=_TEXT, IgnorePublicAcls=_TEXT, BlockPublicPolicy=_TEXT, RestrictPublicBuckets=_TEXT
)
SCHEMA_BY_OPERATION: Final[Mapping[str, tuple[str, ElementSchema]]] = {
    "PutBucketCors": ("CORSConfiguration", _define_one(CORSRule=_CORS_RULES)),
    "PutBucketEncryption": ("ServerSideEncryptionConfiguration", _define_one(Rule=_ENCRYPTION_RULES)),
    "PutBucketLifecycleConfiguration": ("LifecycleConfiguration", _define_one(Rule=_LIFECYCLE_RULES)),
    "PutBucketOwnershipControls": ("OwnershipControls", _define_one(Rule=_define_many(ObjectOwnership=_TEXT))),
    "PutBucketTagging": ("Tagging", _TAGGING),
    "PutBucketVersioning": ("VersioningConfiguration", _define_one(Status=_TEXT, MfaDelete=_TEXT)),
    "PutObjectLegalHold": ("LegalHold", _define_one(Status=_TEXT)),
    "PutObjectLockConfiguration": (
        "ObjectLockConfiguration",
        _define_one(ObjectLockEnabled=_TEXT, Rule=_OBJECT_LOCK_RULE),
    ),
    "PutObjectRetention": ("Retention", _define_one(Mode=_TEXT, RetainUntilDate=_TEXT)),
    "PutObjectTagging": ("Tagging", _TAGGING),
    "PutPublicAccessBlock": ("PublicAccessBlockConfiguration", _PUBLIC_ACCESS_BLOCK),
}
"""The name and the schema of the root element. The name in a request is not checked, because it selects nothing."""


def rebuild_document(operation: str, document: bytes, max_elements: int = MAX_ELEMENTS) -> bytes:
    """Return a request's document in UTF-8 and in Amazon S3's namespace, with nothing but its elements and their text.

    Raises ServiceError MalformedXML for an unknown, repeated or missing element, and for text between elements.
    """
    root_name, schema = SCHEMA_BY_OPERATION[operation]
    return encode_document(root_name, _read_element(parse_document(document, max_elements), root_name, schema))


def _read_element(element: Element, name: str, schema: ElementSchema) -> XmlContent:
    names = [get_local_name(child) for child in element]
    _check_children(name, Counter(names), schema)
    if not schema.children:
        return element.text or ""
    texts = [element.text, *(child.tail for child in element)]
    if any(text and text.strip() for text in texts):
        raise ServiceError("MalformedXML", f"{name} cannot contain text. Use {', '.join(schema.children)}.")
    return [
        (child_name, _read_element(child, child_name, schema.children[child_name]))
        for child_name, child in zip(names, element, strict=True)
    ]


def _check_children(parent: str, counts: Counter[str], schema: ElementSchema) -> None:
    for name in counts:
        if name not in schema.children:
            allowed = ", ".join(schema.children) or "text"
            raise ServiceError(
                "MalformedXML", f"{parent} cannot contain {name[:_MAX_QUOTED_CHARACTERS]}. Use {allowed}."
            )
    for name, child in schema.children.items():
        if counts[name] > 1 and not child.is_repeatable:
            raise ServiceError("MalformedXML", f"{parent} can contain only one {name}, not {counts[name]}.")
        if child.is_required and not counts[name]:
            raise ServiceError("MalformedXML", f"{parent} must contain {name}.")
