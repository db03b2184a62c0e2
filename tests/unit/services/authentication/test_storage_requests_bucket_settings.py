"""The settings in a bucket record: default encryption, public access block, ownership controls and new policies."""

import json

import msgspec
import pytest

from keystead.core.objects.documents import encode_document
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.sealing import NONCE_BYTES, seal, unseal
from tests.unit.services.authentication.storage_authentication import OWNER, STRANGER, Service

PUBLIC_LIST_STATEMENT = {
    "Effect": "Allow",
    "Principal": "*",
    "Action": "s3:ListBucket",
    "Resource": "arn:aws:s3:::bucket",
}
STRANGER_LIST_STATEMENT = PUBLIC_LIST_STATEMENT | {"Principal": {"AWS": STRANGER}}


@pytest.fixture
def service():
    return Service()


def format_policy(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": statements}).encode()


def format_block(**settings):
    return encode_document("PublicAccessBlockConfiguration", settings)


def format_encryption(**by_default):
    return encode_document(
        "ServerSideEncryptionConfiguration", {"Rule": {"ApplyServerSideEncryptionByDefault": by_default}}
    )


def change(service, method, setting, body=b""):
    service.record = service.expect_allowed(method, f"/bucket?{setting}=", body=body).record


@pytest.mark.parametrize(
    ("condition", "is_public"),
    [
        ({}, True),
        ({"Bool": {"aws:SecureTransport": "true"}}, True),
        ({"StringEquals": {"aws:PrincipalTag/team": "red"}}, True),
        ({"StringEquals": {"aws:PrincipalAccount": OWNER}}, False),
        ({"StringEqualsIfExists": {"aws:SourceVpc": "vpc-1"}}, True),
        ({"ForAllValues:StringEquals": {"aws:SourceVpc": "vpc-1"}}, True),
        ({"StringEquals": {"aws:SourceVpc": "vpc-1"}}, False),
        ({"StringNotEquals": {"aws:PrincipalAccount": OWNER}}, True),
        ({"StringLike": {"aws:PrincipalAccount": [OWNER, "2*"]}}, True),
        ({"StringEquals": {"aws:PrincipalAccount": "${aws:PrincipalAccount}"}}, True),
        ({"ArnLike": {"aws:PrincipalArn": f"arn:aws:iam::{OWNER}:role/*"}}, False),
        ({"ArnLike": {"aws:PrincipalArn": "arn:aws:iam::*:role/app"}}, True),
        ({"StringLike": {"aws:userid": "AROAEXAMPLE:*"}}, False),
        ({"StringLike": {"aws:userid": "AROA*"}}, True),
        ({"IpAddress": {"aws:SourceIp": ["10.0.0.0/8", "2001:db8::/32"]}}, False),
        ({"IpAddress": {"aws:SourceIp": ["10.0.0.0/8", "0.0.0.0/1"]}}, True),
    ],
)
def test_block_public_policy_rejects_policies_that_admit_unnamed_accounts(service, condition, is_public):
    change(service, "PUT", "publicAccessBlock", format_block(BlockPublicPolicy="true"))
    policy = format_policy(
        STRANGER_LIST_STATEMENT,
        PUBLIC_LIST_STATEMENT | {"Effect": "Deny"},
        PUBLIC_LIST_STATEMENT | {"Condition": condition},
    )
    verdict = service.authorize("PUT", "/bucket?policy=", body=policy)
    assert getattr(verdict, "message", "").startswith("Statement 3 allows every principal") is is_public
    assert bool(getattr(verdict, "record", b"")) is not is_public


def test_restrict_public_buckets_keeps_other_accounts_out_while_the_policy_is_public(service):
    everyone_else = {name: value for name, value in PUBLIC_LIST_STATEMENT.items() if name != "Principal"}
    change(service, "DELETE", "publicAccessBlock")
    change(
        service,
        "PUT",
        "policy",
        format_policy(STRANGER_LIST_STATEMENT, everyone_else | {"NotPrincipal": {"AWS": STRANGER}}),
    )
    service.expect_allowed("GET", "/bucket", STRANGER)
    change(service, "PUT", "publicAccessBlock", format_block(RestrictPublicBuckets="true"))
    assert service.expect_denied("GET", "/bucket", STRANGER) == "AccessDenied"
    service.expect_allowed("GET", "/bucket", service.create_user("colleague"))
    change(service, "PUT", "policy", format_policy(STRANGER_LIST_STATEMENT))
    service.expect_allowed("GET", "/bucket", STRANGER)


@pytest.mark.parametrize(
    ("setting", "body", "code"),
    [
        ("publicAccessBlock", format_block(BlockPublicPolicies="true"), "MalformedXML"),
        ("publicAccessBlock", format_block(BlockPublicPolicy="yes"), "MalformedXML"),
        ("ownershipControls", b"<O><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></O>", "NotImplemented"),
        ("ownershipControls", b"<O><Rule><ObjectOwnership>Mine</ObjectOwnership></Rule></O>", "MalformedXML"),
        ("encryption", format_encryption(SSEAlgorithm="AES256", KMSMasterKeyID="alias/mine"), "InvalidArgument"),
        ("encryption", format_encryption(SSEAlgorithm="aws:kms:dsse"), "NotImplemented"),
        ("encryption", format_encryption(SSEAlgorithm="rot13"), "MalformedXML"),
        ("encryption", b"<ServerSideEncryptionConfiguration/>", "MalformedXML"),
    ],
)
def test_invalid_and_unsupported_settings_are_rejected(service, setting, body, code):
    assert service.expect_denied("PUT", f"/bucket?{setting}=", body=body) == code


@pytest.mark.parametrize(
    ("elements", "problem"),
    [
        ({"Action": "s3:GetObject"}, 'Action does not apply to any resource(s) in statement: "s3:GetObject"'),
        ({"Action": ["s3:ListBucket", "kms:Decrypt"]}, 'Policy has invalid action: "kms:Decrypt"'),
        ({"Action": None}, "Missing required field Action"),
        ({"Resource": "arn:aws:s3:::other"}, 'Policy has invalid resource: "arn:aws:s3:::other"'),
        ({"Condition": {"Null": {"aws:Typo": "true"}}}, 'condition key "aws:typo"'),
    ],
)
def test_an_error_in_a_bucket_policy_names_the_statement_and_the_value(service, elements, problem):
    statement = {name: value for name, value in (PUBLIC_LIST_STATEMENT | elements).items() if value is not None}
    verdict = service.authorize("PUT", "/bucket?policy=", body=format_policy(PUBLIC_LIST_STATEMENT, statement))
    assert (verdict.code, verdict.message[:13]) == ("MalformedPolicy", "Statement 2: ")
    assert problem in verdict.message


@pytest.mark.parametrize(
    ("action", "resource"),
    [("s3:PutObjectAcl", "bucket"), ("s3:PutBucketAcl", "bucket/*"), ("s3:GetBucketWebsite", "bucket/*")],
)
def test_a_bucket_policy_may_name_an_idle_action_with_any_resource(service, action, resource):
    statement = PUBLIC_LIST_STATEMENT | {"Effect": "Deny", "Action": action, "Resource": f"arn:aws:s3:::{resource}"}
    change(service, "PUT", "policy", format_policy(statement))


def test_a_record_with_the_six_fields_of_version_0_3_is_read(service):
    """It has no public access block, and its default key applies without an encryption rule."""
    key, sealed = service.credentials.keys_and_settings.bucket_keys[0].secret, service.record[1:]
    fields = msgspec.msgpack.decode(
        unseal(key, DomainSeparationLabel.BUCKET, sealed[:NONCE_BYTES], sealed[NONCE_BYTES:], b"\x01bucket")
    )
    default_key, nonce = f"arn:aws:kms:us-east-1:{OWNER}:alias/mine", bytes(NONCE_BYTES)
    old = msgspec.msgpack.encode([*fields[:5], default_key])
    service.record = b"\x01" + nonce + seal(key, DomainSeparationLabel.BUCKET, nonce, old, b"\x01bucket")
    assert json.loads(service.expect_allowed("PUT", "/bucket/a").key_requests[0].body)["KeyId"] == default_key
    assert service.expect_denied("GET", "/bucket?publicAccessBlock=") == "NoSuchPublicAccessBlockConfiguration"
