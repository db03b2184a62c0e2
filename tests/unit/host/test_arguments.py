"""The values that the options of several commands take."""

import shlex
from datetime import UTC

import pytest

from keystead.errors import UsageError
from keystead.host.arguments import format_pair, parse_pairs, parse_time, parse_unique_pairs


def test_a_value_may_be_empty_or_contain_the_sign():
    assert parse_pairs(["a=", "a=b=c"], "--tag") == [("a", ""), ("a", "b=c")]


@pytest.mark.parametrize("text", ["a", "=b", ""])
def test_a_pair_needs_a_name_and_the_sign(text):
    with pytest.raises(UsageError, match="not a valid value for --tag"):
        parse_pairs([text], "--tag")


def test_no_value_of_a_repeated_name_is_dropped():
    assert parse_unique_pairs(["a=1", "a=1"], "--tag") == {"a": "1"}
    with pytest.raises(UsageError, match="'a' appears twice in --tag"):
        parse_unique_pairs(["a=1", "a=2"], "--tag")


@pytest.mark.parametrize("text", ["1970-01-01T00:00:01.001Z", "1970-01-01 01:00:01.0019+01:00"])
def test_a_time_is_rounded_down_to_exact_milliseconds(text):
    assert parse_time(text) == parse_time(text, UTC) == 1001


def test_a_time_without_a_zone_needs_a_default():
    assert parse_time("1970-01-02", UTC) == 86_400_000
    with pytest.raises(UsageError, match="has no time zone"):
        parse_time("1970-01-02")


@pytest.mark.parametrize("value", ["sales,level=secret", "a, b=c,d=", r"a\b,c=d", "a,b,c=d"])
def test_pairs_as_the_aws_cli_joins_them_are_refused_and_the_advice_gives_one_value(value):
    with pytest.raises(UsageError, match="looks like several pairs") as refusal:
        parse_pairs([f"team={value}"], "--context")
    advised = shlex.split(refusal.value.next_step.rpartition("write ")[2])
    assert parse_pairs(advised, "--context") == [("team", value)]


@pytest.mark.parametrize(
    ("text", "option", "advised"),
    [
        ("team=sales, level=top secret", "--context", "--context team=sales --context 'level=top secret'"),
        ("team=sales,level=secret", "the tags", "team=sales level=secret"),
        ("TagKey=team,TagValue=sales", "--tag", "--tag team=sales"),
        ("Key=team,Value=sales", "the tags", "team=sales"),
    ],
)
def test_the_advice_for_joined_pairs_means_what_they_mean_to_the_aws_cli(text, option, advised):
    with pytest.raises(UsageError) as refusal:
        parse_pairs([text], option)
    assert refusal.value.next_step.startswith(f"write {advised};")


@pytest.mark.parametrize("value", ["a,b", "a=b,c", r"a\,b", r"a\,b=c"])
def test_every_value_can_be_written(value):
    assert parse_pairs(shlex.split(format_pair("team", value)), "--context") == [("team", value)]
