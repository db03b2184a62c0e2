"""Which items an exchange covers."""

import json
from typing import Any

import pytest
from botocore.session import get_session

from tests.walk.items import list_covered_items, list_declared_items

MODEL = get_session().get_service_model("kms")
VALIDATION_ERROR_TEMPLATE = "1 validation error detected: Value '' at '{}' failed to satisfy constraint: {}"
MAX_LENGTH_MESSAGE = "Member must have length less than or equal to 128"
LIST_CONSTRAINT_MESSAGE = (
    f"Member must satisfy constraint: [{MAX_LENGTH_MESSAGE}, Member must have length greater than or equal to 1]"
)
TAG = {"Tags": [{"TagKey": "a"}]}


def list_exchange_items(operation: str, members: dict[str, Any], status: int, **answer: Any) -> set[str]:
    """Return the items that an exchange covers."""
    return list_covered_items(
        MODEL.operation_model(operation), members, status, json.dumps(answer).encode() if answer else b""
    )


@pytest.mark.parametrize(
    ("items", "found"),
    [
        (
            {"TagResource", "TagResource input Tags", "TagResource input Tags.TagKey"},
            list_exchange_items("TagResource", TAG, 200),
        ),
        ({"TagResource error TagException"}, list_exchange_items("TagResource", TAG, 400, __type="x#TagException")),
        (
            {"Encrypt input DryRun", "Encrypt error DryRunOperationException"},
            list_exchange_items("Encrypt", {"DryRun": True}, 400, __type="DryRunOperationException"),
        ),
        (
            {"ListKeys", "ListKeys output Keys", "ListKeys output Keys.KeyId"},
            list_exchange_items("ListKeys", {}, 200, Keys=[{"KeyId": "a"}]),
        ),
        (
            {"ListKeys", "ListKeys input ResourceOwners", "ResourceOwnerType SELF"},
            list_exchange_items("ListKeys", {"ResourceOwners": ["SELF"]}, 200),
        ),
        (
            {"TagResource constraint Tags.TagKey max"},
            list_exchange_items(
                "TagResource",
                TAG,
                400,
                __type="ValidationException",
                message=VALIDATION_ERROR_TEMPLATE.format("tags.1.member.tagKey", MAX_LENGTH_MESSAGE),
            ),
        ),
        (
            {"UntagResource constraint TagKeys[] max", "UntagResource constraint TagKeys[] min"},
            list_exchange_items(
                "UntagResource",
                {},
                400,
                __type="ValidationException",
                message=VALIDATION_ERROR_TEMPLATE.format("tagKeys", LIST_CONSTRAINT_MESSAGE),
            ),
        ),
        (set(), list_exchange_items("ListKeys", {"Limit": 1}, 400, __type="AccessDeniedException", message="no")),
    ],
)
def test_an_exchange_covers_exactly_these_items(items: set[str], found: set[str]) -> None:
    """The model declares all of them."""
    assert found == items
    assert found <= list_declared_items(MODEL)


def test_an_undeclared_member_is_an_error() -> None:
    with pytest.raises(RuntimeError, match="ListKeysResponse has no member Secret"):
        list_exchange_items("ListKeys", {}, 200, Secret=1)


def test_each_kind_of_item_is_declared() -> None:
    assert list_declared_items(MODEL) >= {
        "CreateKey",
        "CreateKey error TagException",
        "CreateKey input Tags.TagKey",
        "CreateKey output KeyMetadata.Arn",
        "CreateKey constraint KeySpec enum",
        "CreateKey constraint Tags.TagKey required",
        "CreateGrant constraint GrantTokens[] max",
        "CreateGrant constraint GrantTokens max",
        "KeySpec RSA_2048",
        "GrantOperation Sign",
    }
    assert "CreateKey constraint Description min" not in list_declared_items(MODEL)
