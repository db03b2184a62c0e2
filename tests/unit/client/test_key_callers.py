"""``keystead key who`` says when its list of callers may be incomplete."""

import pytest

from keystead.client.key_callers import build_report

COMPLETE = {"Periods": [{"Succeeded": 2, "Failed": 0}], "Callers": [{"Name": "app", "Count": 2}], "ModulesAway": []}


@pytest.mark.parametrize(
    ("change", "gap"),
    [
        ({"Periods": [{"Succeeded": 5, "Failed": 0}]}, "3 more requests"),
        ({"CompleteSince": 101}, "complete only since"),
        ({"ModulesAway": [{"ModuleId": "0a"}]}, "module 0a"),
    ],
)
def test_each_kind_of_gap_is_reported(change, gap):
    assert build_report("key", 100, COMPLETE | {"CompleteSince": 100}, COMPLETE).gaps == []
    (reported,) = build_report("key", 100, COMPLETE | change, COMPLETE).gaps
    assert gap in reported
