"""Lifecycle rules are about objects as clients know them."""

import pytest

from keystead.core.objects.documents import encode_document, parse_document
from keystead.core.objects.layout import compute_object_size
from keystead.core.objects.lifecycle import (
    group_filter_conditions,
    translate_rules_for_client,
    translate_rules_for_object_store,
)
from keystead.errors import ServiceError

SIZES = {"ObjectSizeGreaterThan": "500", "ObjectSizeLessThan": "70000"}
RULES = encode_document("LifecycleConfiguration", {"Rule": {"Filter": {"And": {"Prefix": "logs/", **SIZES}}}})


def test_rules_are_translated_to_stored_names_and_sizes():
    """And the client his again."""
    stored = parse_document(translate_rules_for_object_store(RULES)).find("*/*/{*}And")
    assert [member.text for member in stored] == [
        "logs.2",
        str(compute_object_size(500)),
        str(compute_object_size(70_000)),
    ]
    shown = parse_document(translate_rules_for_client(translate_rules_for_object_store(RULES))).find("*/*/{*}And")
    assert [member.text for member in shown] == ["logs/", "500", "70000"]


def test_no_rule_moves_objects_where_nobody_can_read_them():
    transition = {"Days": "30", "StorageClass": "GLACIER"}
    with pytest.raises(ServiceError, match="NotImplemented"):
        translate_rules_for_object_store(
            encode_document("LifecycleConfiguration", {"Rule": {"Transition": transition}})
        )


@pytest.mark.parametrize(
    ("reported", "grouped"),
    [
        ("<Prefix>a</Prefix>", "<Prefix>a</Prefix>"),
        ("<Prefix>a</Prefix><Tag>1</Tag>", "<And><Prefix>a</Prefix><Tag>1</Tag></And>"),
        ("<And><Tag>1</Tag><Tag>2</Tag></And>", "<And><Tag>1</Tag><Tag>2</Tag></And>"),
        (
            "<Prefix>a</Prefix><And><Tag>1</Tag><Tag>2</Tag></And>",
            "<And><Prefix>a</Prefix><Tag>1</Tag><Tag>2</Tag></And>",
        ),
    ],
)
def test_the_conditions_that_ceph_reports_get_one_and(reported, grouped):
    document = "<LifecycleConfiguration><Rule><Filter>{}</Filter></Rule></LifecycleConfiguration>"
    assert group_filter_conditions(document.format(reported).encode()).decode() == document.format(grouped)
