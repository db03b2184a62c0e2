"""``keystead key who`` says when its list of callers may be incomplete."""

from types import SimpleNamespace

import pytest

from keystead.client.caller_counts import CallerCounter, split_period
from keystead.client.key_callers import CallersReport, build_report, describe_callers
from keystead.host.exit_status import ExitStatus

COMPLETE = {
    "Periods": [{"Succeeded": 2, "Failed": 0}],
    "Callers": [{"Name": "app", "Count": 2}],
    "ModulesAway": [],
    "Operations": [],
}


def find_gaps(response):
    counter = CallerCounter(SimpleNamespace(request=lambda *_, **__: response), ())
    counter.add({"HasError": False})
    return build_report("key", 100, counter).gaps


@pytest.mark.parametrize(
    ("change", "gap"),
    [
        ({"Periods": [{"Succeeded": 5, "Failed": 0}]}, "3 more requests"),
        ({"CompleteSince": 101}, "complete only since"),
        ({"ModulesAway": [{"ModuleId": "0a"}]}, "module 0a"),
    ],
)
def test_each_kind_of_gap_is_reported(change, gap):
    assert find_gaps(COMPLETE | {"CompleteSince": 100}) == []
    (reported,) = find_gaps(COMPLETE | change)
    assert gap in reported


@pytest.mark.parametrize("slots", [1, 95, 96, 97, 99 * 96, 99 * 96 + 1, 3_650 * 96 + 7])
@pytest.mark.parametrize("has_end", [True, False])
def test_windows_cover_a_period_once_within_the_limits_of_the_service(slots, has_end):
    position, end = 900, 900 + slots * 900
    for window in split_period(position, end if has_end else None, end + 17.5):
        assert window["StartTime"] == position
        length = window.get("EndTime", end - 1) + 1 - position
        assert length < 100 * 86_400
        assert window["PeriodInMinutes"] in range(15, 1_441, 15)
        assert "EndTime" not in window or length % (window["PeriodInMinutes"] * 60) == 0
        position += length
    assert position == end


def test_a_gap_is_in_the_coverage_and_nobody_is_not_claimed():
    result = describe_callers("key", CallersReport("arn", "today", [], ["a gap"]), "audit")
    assert [place.what for place in result.report.coverage.unread] == result.report.gaps
    assert result.headlines[0].text.startswith("no caller was found")
    assert result.status == ExitStatus.WAITING


@pytest.mark.parametrize(("next_token", "succeeded"), [(None, 1), ("more", 2)], ids=["few events", "too many events"])
def test_a_request_on_two_hosts_counts_once_or_the_answer_says_so(next_token, succeeded):
    event = {"EventId": "a", "EventName": "Decrypt", "Username": "app", "CloudTrailEvent": '{"userIdentity": {}}'}
    reading = event | {"EventId": "b", "EventName": "DescribeKey"}
    responses = {
        "Keystead.CountEvents": COMPLETE | {"MayIncludeRepeats": True},
        "Keystead.LookupEvents": {"Events": [event, reading, event], "NextToken": next_token, "ModulesAway": []},
    }
    counter = CallerCounter(SimpleNamespace(request=lambda operation, **_: responses[operation]), ())
    counter.add({"HasError": False, "Effects": ["USE"], "ResourceName": "key", "StartTime": 0})
    result = describe_callers("key", build_report("key", 100, counter), "audit")
    assert [caller.succeeded for caller in result.report.callers] == [succeeded]
    assert any("counts twice" in remark.text for remark in result.remarks) == bool(next_token)
    assert result.status == ExitStatus.DONE


@pytest.mark.parametrize(
    ("principals", "rows"),
    [
        ({"Principals": [{"Name": f"{kind}/app", "Count": 1} for kind in ("role", "user")]}, ["role/app", "user/app"]),
        ({}, ["app"]),
    ],
    ids=["this version", "version 0.12"],
)
def test_a_role_is_told_from_a_user_or_the_answer_says_so(principals, rows):
    counter = CallerCounter(SimpleNamespace(request=lambda *_, **__: COMPLETE | principals), ())
    counter.add({"HasError": False})
    result = describe_callers("key", build_report("key", 100, counter), "audit")
    assert [caller.label for caller in result.report.callers] == rows
    assert any("count together" in remark.text for remark in result.remarks) != bool(principals)
