"""Which items an exchange covers."""

import json
from typing import Any

import pytest
from botocore.session import get_session

from tests.walk.items import list_covered_items, list_declared_items

MODEL = get_session().get_service_model("kms")
REFUSED = "1 validation error detected: Value '' at '{}' failed to satisfy constraint: {}"
LONG = "Member must have length less than or equal to 128"
EACH = f"Member must satisfy constraint: [{LONG}, Member must have length greater than or equal to 1]"
TAG = {"Tags": [{"TagKey": "a"}]}


def exchange(operation: str, members: dict[str, Any], status: int, **answer: Any) -> set[str]:
    """Return the items that an exchange covers."""
    return list_covered_items(
        MODEL.operation_model(operation), members, status, json.dumps(answer).encode() if answer else b""
    )


@pytest.mark.parametrize(
    ("items", "found"),
    [
        ({"TagResource", "TagResource input Tags", "TagResource input Tags.TagKey"}, exchange("TagResource", TAG, 200)),
        ({"TagResource error TagException"}, exchange("TagResource", TAG, 400, __type="x#TagException")),
        (
            {"Encrypt input DryRun", "Encrypt error DryRunOperationException"},
            exchange("Encrypt", {"DryRun": True}, 400, __type="DryRunOperationException"),
        ),
        (
            {"ListKeys", "ListKeys output Keys", "ListKeys output Keys.KeyId"},
            exchange("ListKeys", {}, 200, Keys=[{"KeyId": "a"}]),
        ),
        (
            {"ListKeys", "ListKeys input ResourceOwners", "ResourceOwnerType SELF"},
            exchange("ListKeys", {"ResourceOwners": ["SELF"]}, 200),
        ),
        (
            {"TagResource constraint Tags.TagKey max"},
            exchange(
                "TagResource",
                TAG,
                400,
                __type="ValidationException",
                message=REFUSED.format("tags.1.member.tagKey", LONG),
            ),
        ),
        (
            {"UntagResource constraint TagKeys[] max", "UntagResource constraint TagKeys[] min"},
            exchange("UntagResource", {}, 400, __type="ValidationException", message=REFUSED.format("tagKeys", EACH)),
        ),
        (set(), exchange("ListKeys", {"Limit": 1}, 400, __type="AccessDeniedException", message="no")),
    ],
)
def test_an_exchange_covers_exactly_these_items(items: set[str], found: set[str]) -> None:
    """The model declares all of them."""
    assert found == items
    assert found <= list_declared_items(MODEL)


def test_an_undeclared_member_is_an_error() -> None:
    with pytest.raises(RuntimeError, match="ListKeysResponse has no member Secret"):
        exchange("ListKeys", {}, 200, Secret=1)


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
