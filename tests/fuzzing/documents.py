"""Documents that customers send: XML for objects, policies in JSON."""

from functools import partial
from xml.etree import ElementTree as ET

from keystead.core.objects.bucket_creation import parse_bucket_configuration
from keystead.core.objects.bucket_settings import SETTING_UPDATER_BY_OPERATION
from keystead.core.objects.buckets import Bucket
from keystead.core.objects.cors import build_cors_headers, check_cors_rules
from keystead.core.objects.data_keys import parse_tagging_document
from keystead.core.objects.document_schemas import SCHEMA_BY_OPERATION, rebuild_document
from keystead.core.objects.documents import encode_document, parse_document
from keystead.core.objects.key_encoding import decode_object_key
from keystead.core.objects.lifecycle import (
    check_lifecycle_rules,
    translate_rules_for_client,
    translate_rules_for_object_store,
)
from keystead.core.policy.compiled import compile_policy
from keystead.core.policy.document import parse_policy
from keystead.core.policy.evaluation import evaluate
from keystead.core.policy.named_principals import find_policy_principals, rename_principals_in_policy
from keystead.errors import ServiceError
from keystead.services.storage.handlers.deletions import format_deletions, parse_deletions
from keystead.services.storage.handlers.uploads import parse_listed_parts
from tests.unit.core.policy import world

_TAG = {"Key": "a", "Value": "b"}
XML_SEEDS = (
    encode_document(
        "Delete", [("Quiet", "true"), ("Object", {"Key": "a/b", "VersionId": "1"}), ("Object", {"Key": "c & d"})]
    ),
    encode_document("CompleteMultipartUpload", [("Part", {"PartNumber": n, "ETag": f'"{n}"'}) for n in (1, 2)]),
    encode_document("LifecycleConfiguration", {"Rule": {"Filter": {"Prefix": "a/", "ObjectSizeLessThan": 9}}}, ""),
    encode_document("CreateBucketConfiguration", [("LocationConstraint", "eu-west-1"), ("Tags", {"Tag": _TAG})]),
    encode_document("Tagging", {"TagSet": {"Tag": _TAG}}),
    encode_document("CORSConfiguration", {"CORSRule": {"AllowedOrigin": "https://*.example", "AllowedMethod": "PUT"}}),
    b"<a>" * 1_000 + b"</a>" * 1_000,
    b'<?xml version="1.0" encoding="iso-8859-1"?><!--a--><a b="\xe9">&#233;<![CDATA[<]]><c/></a>',
)


def _parse_deletions(body):
    return parse_deletions("bucket", body)[0]


_REBUILDERS = [partial(rebuild_document, operation) for operation in SCHEMA_BY_OPERATION]
_READERS = (
    _parse_deletions,
    parse_listed_parts,
    translate_rules_for_object_store,
    parse_bucket_configuration,
    parse_tagging_document,
    lambda rules: build_cors_headers(rules, "https://a.example", "PUT", ["x-amz-date"]),
    check_cors_rules,
    check_lifecycle_rules,
    *_REBUILDERS,
    *[
        partial(change, Bucket(name="b", account="1" * 12, region="r", created=1))
        for change in SETTING_UPDATER_BY_OPERATION.values()
    ],
)


def check_xml(data):
    """Check that the XML sent to the object store means the same as the XML that was authorized."""
    try:
        root = parse_document(data)
    except ServiceError:
        return
    assert ET.tostring(parse_document(ET.tostring(root))) == ET.tostring(root)
    for read in _READERS:
        try:
            found = read(data)
        except ServiceError:
            continue
        if read is _parse_deletions:
            stored = parse_document(format_deletions(found, is_quiet=False)).iterfind("{*}Object")
            assert list(map(_read_object_name, stored)) == [
                (deletion.name.key, deletion.name.version) for deletion in found
            ]
        if read in _REBUILDERS:
            assert read(found) == found
        if read is translate_rules_for_object_store:
            assert translate_rules_for_object_store(translate_rules_for_client(found)) == found


def _read_object_name(element):
    return decode_object_key(element.findtext("{*}Key")), element.findtext("{*}VersionId", "")


POLICY_SEEDS = tuple(
    policy.encode()
    for policy in (
        world.format_policy(
            world.make_statement(Sid="one", Principal={"AWS": [world.ALICE_ARN, world.OTHER_ROOT_ARN]})
        ),
        world.format_policy(
            world.make_statement("Deny", NotAction=["kms:D*", "kms:?ncrypt"], NotPrincipal={"AWS": world.BOB_ARN}),
            world.make_statement(Condition={"StringLike": {"aws:PrincipalTag/team": ["r*", "${aws:username, 'a'}"]}}),
        ),
        world.format_policy(
            world.make_statement(
                Condition={
                    "IpAddress": {"aws:SourceIp": "192.0.2.0/24"},
                    "DateLessThanIfExists": {"aws:CurrentTime": "2026-03-01T00:00:00Z"},
                    "ForAllValues:NumericEquals": {"aws:TagKeys": [5, "1e3"]},
                    "Null": {"kms:ViaService": "true"},
                    "BinaryEquals": {"a": "AAEC"},
                    "ArnLike": {"aws:PrincipalArn": "arn:aws:iam::*:user/*"},
                }
            ),
            version="2008-10-17",
        ),
    )
)


def check_policy(data):
    """A policy that parses can be evaluated within its budget, and names the same principals to every reader."""
    try:
        parsed = parse_policy(data)
    except ServiceError:
        return
    listed = [statement.principals for statement in parsed.statements if statement.principals]
    assert find_policy_principals(data.decode()) == frozenset().union(*[one.identities for one in listed])
    assert parse_policy(rename_principals_in_policy(data.decode(), lambda name: name)) == parsed
    try:
        evaluate(world.make_policy_request(), compile_policy(parsed), ())
    except ServiceError as error:
        if error.code != "LimitExceededException":
            raise
