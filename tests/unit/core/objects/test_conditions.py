"""The condition keys that requests for objects have, and what becomes of policies with others."""

import json
from pathlib import Path

import pytest

from keystead.core.objects.conditions import (
    CONDITION_KEY_SOURCES,
    ConditionValueSource,
    fail_closed_on_unsupported_keys,
    find_unsupported_condition_keys,
    require_supported_condition_keys,
)
from keystead.core.policy.document import PolicyKind, parse_policy
from keystead.errors import ServiceError

REFERENCE = Path(__file__).parents[4] / "docs" / "reference" / "object-storage.md"


def make_policy(**elements):
    """Return a policy of one statement."""
    statement = {"Effect": "Deny", "Action": "*", "Resource": "*"} | elements
    return parse_policy(json.dumps({"Version": "2012-10-17", "Statement": statement}), PolicyKind.IDENTITY)


def test_all_condition_keys_are_documented():
    """Those that a request can have."""
    documented = REFERENCE.read_text().lower()
    for key, source in CONDITION_KEY_SOURCES.items():
        assert source is ConditionValueSource.NOBODY or f"`{key}" in documented, key


@pytest.mark.parametrize(
    "key", ["s3:ExistingObjectTag/a", "s3:RequestObjectTagKeys", "aws:ResourceTag/a", "kms:KeySpec"]
)
def test_a_bucket_policy_with_a_key_that_no_request_has_is_refused(key):
    """It would never apply, or always."""
    with pytest.raises(ServiceError, match=key.lower()):
        require_supported_condition_keys(make_policy(Condition={"StringEquals": {key: "1"}}))
    require_supported_condition_keys(
        make_policy(Condition={"StringEquals": {"aws:PrincipalTag/a": "1", "s3:DataAccessPointArn": "1"}})
    )


def test_condition_keys_of_other_services_are_not_checked():
    """In policies of principals, which are for all services."""
    other = make_policy(Condition={"StringEquals": {"kms:KeySpec": "1", "s3-outposts:authType": "1"}})
    assert fail_closed_on_unsupported_keys(other) == other


def test_variables_depend_on_condition_keys_too():
    """In resources and in values, but not in old policies, which have no variables."""
    limits = {"Resource": "arn:aws:s3:::b/${s3:ExistingObjectTag/a}"}
    assert find_unsupported_condition_keys(make_policy(**limits)) == ("s3:existingobjecttag/a",)
    old = json.dumps({"Statement": {"Effect": "Deny", "Action": "*", **limits}})
    assert find_unsupported_condition_keys(parse_policy(old, PolicyKind.IDENTITY)) == ()
