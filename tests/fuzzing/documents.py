"""Documents that customers send: XML for objects, policies in JSON."""

from xml.etree import ElementTree as ET

from keystead.core.objects.cross_origin import shared
from keystead.core.objects.data_keys import read_tagging
from keystead.core.objects.documents import document, parse_document
from keystead.core.objects.lifecycle import shown_rules, stored_rules
from keystead.core.objects.names import key_of
from keystead.core.objects.new_buckets import parse_new_bucket
from keystead.core.policy.compiled import compile_policy
from keystead.core.policy.document import parse
from keystead.core.policy.evaluation import evaluate
from keystead.core.policy.named_principals import principals_in, rename_in_policy
from keystead.errors import ServiceError
from keystead.services.storage.deletions import format_deletions, parse_deletions
from keystead.services.storage.uploads import listed_parts
from tests.unit.core.policy import world

_TAG = {"Key": "a", "Value": "b"}
XML_SEEDS = (
    document("Delete", [("Quiet", "true"), ("Object", {"Key": "a/b", "VersionId": "1"}), ("Object", {"Key": "c & d"})]),
    document("CompleteMultipartUpload", [("Part", {"PartNumber": n, "ETag": f'"{n}"'}) for n in (1, 2)]),
    document("LifecycleConfiguration", {"Rule": {"Filter": {"Prefix": "a/", "ObjectSizeLessThan": 9}}}, ""),
    document("CreateBucketConfiguration", [("LocationConstraint", "eu-west-1"), ("Tags", {"Tag": _TAG})]),
    document("Tagging", {"TagSet": {"Tag": _TAG}}),
    document("CORSConfiguration", {"CORSRule": {"AllowedOrigin": "https://*.example", "AllowedMethod": "PUT"}}),
    b"<a>" * 1_000 + b"</a>" * 1_000,
    b'<?xml version="1.0" encoding="iso-8859-1"?><!--a--><a b="\xe9">&#233;<![CDATA[<]]><c/></a>',
)


def _parse_deletions(body):
    return parse_deletions("bucket", body)[0]


_READERS = (
    _parse_deletions,
    listed_parts,
    stored_rules,
    parse_new_bucket,
    read_tagging,
    lambda rules: shared(rules, "https://a.example", "PUT", ["x-amz-date"]),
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
            assert list(map(_named, stored)) == [(deletion.name.key, deletion.name.version) for deletion in found]
        if read is stored_rules:
            assert stored_rules(shown_rules(found)) == found


def _named(element):
    return key_of(element.findtext("{*}Key")), element.findtext("{*}VersionId", "")


POLICY_SEEDS = tuple(
    policy.encode()
    for policy in (
        world.text(world.statement(Sid="one", Principal={"AWS": [world.ALICE_ARN, world.OTHER_ROOT_ARN]})),
        world.text(
            world.statement("Deny", NotAction=["kms:D*", "kms:?ncrypt"], NotPrincipal={"AWS": world.BOB_ARN}),
            world.statement(Condition={"StringLike": {"aws:PrincipalTag/team": ["r*", "${aws:username, 'a'}"]}}),
        ),
        world.text(
            world.statement(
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
        parsed = parse(data)
    except ServiceError:
        return
    listed = [statement.principals for statement in parsed.statements if statement.principals]
    assert principals_in(data.decode()) == frozenset().union(*[one.identities for one in listed])
    assert parse(rename_in_policy(data.decode(), lambda name: name)) == parsed
    try:
        evaluate(world.request(), compile_policy(parsed), ())
    except ServiceError as error:
        if error.code != "LimitExceededException":
            raise
