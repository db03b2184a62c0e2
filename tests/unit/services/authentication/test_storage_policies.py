"""Rules of Amazon S3 about policies that do not follow from the policy language."""

import json

import pytest
from msgspec.structs import replace

from keystead.core.identities.register import put_identity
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
    register = service.credentials.register
    service.credentials.replace(put_identity(register, replace(register[0], policies=limits)))
    assert service.refused(method, "/bucket?policy=", OWNER, record=record, body=DENY_ALL) == "AccessDenied"
