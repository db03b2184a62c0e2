"""Rules of Amazon S3 about policies that do not follow from the policy language."""

import json

import pytest
from msgspec.structs import replace

from keystead.core.identities.principals import Identity, put_identity
from keystead.core.objects.missing_objects import CALLER_MAY_NOT_LIST_BUCKET
from keystead.core.protocols.authentication import RequestDenial, S3AuthorizationSuccess
from tests.unit.services.authentication.test_storage_requests import OWNER, STRANGER, Service, allow

BUCKET_AND_OBJECTS = ["arn:aws:s3:::bucket", "arn:aws:s3:::bucket/*"]
DENY_ALL = json.dumps(allow("s3:*", BUCKET_AND_OBJECTS, "Deny", Principal="*")).encode()


@pytest.fixture
def service() -> Service:
    """A service in which the owner has made a bucket."""
    return Service()


@pytest.mark.parametrize("method", ["GET", "PUT", "DELETE"])
def test_a_bucket_policy_cannot_keep_the_owners_root_user_from_that_policy(service: Service, method: str) -> None:
    administrator = service.user("administrator", allow("*", "*"))
    locked = {"record": service.permitted("PUT", "/bucket?policy=", body=DENY_ALL).record, "body": DENY_ALL}
    service.permitted(method, "/bucket?policy=", OWNER, **locked)
    assert service.refused(method, "/bucket?tagging=", OWNER, **locked) == "AccessDenied"
    for other in (administrator, STRANGER):
        assert service.refused(method, "/bucket?policy=", other, **locked) == "AccessDenied"


@pytest.mark.parametrize("method", ["GET", "PUT", "DELETE"])
def test_a_service_control_policy_can_keep_root_from_the_bucket_policy(service: Service, method: str) -> None:
    record = service.permitted("PUT", "/bucket?policy=", body=DENY_ALL).record
    limits = (json.dumps(allow("*", "*")), json.dumps(allow("s3:*BucketPolicy", "*", "Deny")))
    register = service.credentials.identities
    service.credentials.replace_identities(put_identity(register, replace(register[0], policies=limits)))
    assert service.refused(method, "/bucket?policy=", OWNER, record=record, body=DENY_ALL) == "AccessDenied"


def put_policy(service: Service, **statement: object) -> S3AuthorizationSuccess | RequestDenial:
    """Return the verdict on a new bucket policy of one statement."""
    body = {"Version": "2012-10-17", "Statement": {"Effect": "Deny", "Principal": "*"} | statement}
    return service.ask("PUT", "/bucket?policy=", body=json.dumps(body).encode())


@pytest.mark.parametrize(
    ("action", "resource", "verdict"),
    [
        ("s3:DeleteObject", "arn:aws:s3:::bucket", RequestDenial),
        (["s3:DeleteBucket", "s3:PutBucket*"], "arn:aws:s3:::bucket/*", RequestDenial),
        (["s3:DeleteBucket", "s3:DeleteObject"], "arn:aws:s3:::bucket/*", S3AuthorizationSuccess),
        ("s3:DeleteObject", "arn:aws:s3:::bucket*", S3AuthorizationSuccess),
        ("s3:PutBucketWebsite", "arn:aws:s3:::bucket", S3AuthorizationSuccess),
    ],
)
def test_a_deny_that_no_request_can_match_is_refused(
    service: Service, action: object, resource: str, verdict: type
) -> None:
    assert isinstance(put_policy(service, Action=action, Resource=resource), verdict)


def test_a_bucket_policy_cannot_look_up_the_name_behind_a_foreign_unique_id(service: Service) -> None:
    arn, unique_id = f"arn:aws:iam::{STRANGER}:user/carol", "AIDAEXAMPLEEXAMPLE222"
    service.credentials.replace_identities(put_identity(service.credentials.identities, Identity(arn, unique_id)))
    for name in (arn, unique_id):
        record = put_policy(service, Principal={"AWS": name}, Action="s3:*", Resource="*").record
        shown = service.permitted("GET", "/bucket?policy=", record=record).content
        assert json.loads(shown)["Statement"]["Principal"] == {"AWS": name}


@pytest.mark.parametrize(
    ("method", "target", "headers"),
    [
        ("GET", "/bucket/a/key", {}),
        ("HEAD", "/bucket/a/key", {}),
        ("GET", "/bucket/a/key?versionId=7", {}),
        ("GET", "/bucket/a/key?tagging=", {}),
        ("PUT", "/bucket/b/copy", {"x-amz-copy-source": "bucket/a/key"}),
    ],
)
def test_only_callers_who_may_list_learn_that_an_object_is_missing(
    service: Service, method: str, target: str, headers: dict[str, str]
) -> None:
    objects = allow("s3:*", "arn:aws:s3:::bucket/*")

    def listing(prefix: str) -> object:
        return allow("s3:ListBucket", "arn:aws:s3:::bucket", Condition={"StringLike": {"s3:prefix": prefix}})

    cases = [((), CALLER_MAY_NOT_LIST_BUCKET), ((listing("b/*"),), CALLER_MAY_NOT_LIST_BUCKET), ((listing("a/*"),), "")]
    for number, (policies, content) in enumerate([*cases, ((allow("s3:ListBucket", "*"),), "")]):
        user = service.user(f"user-{number}", objects, *policies)
        assert service.permitted(method, target, user, headers=headers, source_record=service.record).content == content


@pytest.mark.parametrize("resource", ["*", "arn:aws:s3:::*"])
def test_statements_on_all_buckets_apply_to_their_list(service: Service, resource: str) -> None:
    service.permitted("GET", "/", service.user("allowed", allow("s3:ListAllMyBuckets", resource)), record=b"")
    denied = service.user("denied", allow("*", "*"), allow("s3:ListAllMyBuckets", resource, "Deny"))
    assert service.refused("GET", "/", denied, record=b"") == "AccessDenied"


@pytest.mark.parametrize("action", ["s3:PutBucketObjectLockConfiguration", "s3:PutBucketVersioning"])
def test_a_deny_of_object_lock_or_versioning_applies_to_new_buckets(service: Service, action: str) -> None:
    user = service.user("maker", allow("*", "*"), allow(action, "*", "Deny"))
    service.permitted("PUT", "/new", user, record=b"")
    locked = {"x-amz-bucket-object-lock-enabled": "true"}
    assert service.refused("PUT", "/new", user, headers=locked, record=b"") == "AccessDenied"
