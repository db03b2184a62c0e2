"""Wildcard patterns."""

import re

import pytest

from keystead.core.policy.budget import PolicyEvaluationBudget
from keystead.core.policy.patterns import compile_matcher, match_anything, parse_pattern

MATCHING_CASES = {
    "a text without wildcards matches itself": ("kms:encrypt", "kms:encrypt"),
    "the empty pattern matches the empty text": ("", ""),
    "a star matches the empty text": ("*", ""),
    "a star matches every text": ("*", "any\nthing"),
    "two stars are one": ("a**b", "ab"),
    "a star at the end matches nothing at all": ("kms:re*", "kms:re"),
    "a star at the end matches a rest": ("kms:re*", "kms:reencryptto"),
    "a star at the beginning matches a head": ("*key", "datakey"),
    "a star in the middle matches nothing": ("a*c", "ac"),
    "a star in the middle matches a middle": ("a*c", "abbbc"),
    "pieces are found in their order": ("*b*d*", "abcde"),
    "a piece is found behind a false start": ("*abc*", "ababc"),
    "the last piece stands at the end even if it is found before": ("a*b", "abab"),
    "a question mark matches one character": ("a?c", "abc"),
    "question marks match as many characters as they are": ("???", "abc"),
    "a question mark matches a line feed": ("?", "\n"),
    "a piece with a question mark is found behind a false start": ("*a?c*", "aabxaycz"),
    "a question mark begins a piece": ("*?b*", "ab"),
    "only question marks between stars demand length": ("*??*", "ab"),
    "a question mark ends the text": ("*a?", "xxab"),
    "a bracket is a bracket": ("[ab]", "[ab]"),
    "a dot is a dot": ("a.c", "a.c"),
    "characters beyond ASCII are characters": ("ä?*", "äöü"),
}
NON_MATCHING_CASES = {
    "a longer text does not match": ("abc", "abcd"),
    "a shorter text does not match": ("abc", "ab"),
    "another case does not match": ("abc", "ABC"),
    "the empty pattern matches no text": ("", "a"),
    "a question mark matches no empty text": ("?", ""),
    "a question mark matches no two characters": ("?", "ab"),
    "head and tail may not overlap": ("aba*aba", "ababa"),
    "a middle piece may not reach into the tail": ("*ab*b", "ab"),
    "pieces in another order do not match": ("*d*b*", "abcd"),
    "a dot is not any character": ("a.c", "abc"),
    "a bracket is no set": ("[ab]", "a"),
    "only question marks between stars demand length": ("*??*", "a"),
    "a piece with a question mark that is nowhere does not match": ("*a?c*", "abbcab"),
    "a wrong head does not match": ("kms:re*", "kms:encrypt"),
}


@pytest.mark.parametrize(("written", "text"), MATCHING_CASES.values(), ids=MATCHING_CASES.keys())
def test_patterns_match_the_expected_strings(written: str, text: str) -> None:
    """The pattern matches the text."""
    assert compile_matcher(parse_pattern(written))(text, PolicyEvaluationBudget())


@pytest.mark.parametrize(("written", "text"), NON_MATCHING_CASES.values(), ids=NON_MATCHING_CASES.keys())
def test_patterns_do_not_match_other_strings(written: str, text: str) -> None:
    """The pattern does not match the text."""
    assert not compile_matcher(parse_pattern(written))(text, PolicyEvaluationBudget())


def test_matching_agrees_with_regular_expressions_on_every_short_string() -> None:
    """For all patterns and texts of up to four of the same characters."""

    def words(replication_messages: str, most: int) -> list[str]:
        found = [""]
        for _ in range(most):
            found += [
                word + replication_message
                for word in found
                for replication_message in replication_messages
                if len(word + replication_message) <= most
            ]
        return sorted(set(found))

    texts = words("ab", 4)
    for written in words("ab*?", 4):
        expression = re.compile(re.escape(written).replace(r"\*", ".*").replace(r"\?", "."))
        match = compile_matcher(parse_pattern(written))
        assert [bool(expression.fullmatch(text)) for text in texts] == [
            match(text, PolicyEvaluationBudget()) for text in texts
        ], written


def test_matching_the_largest_patterns_terminates() -> None:
    """A backtracking matcher would take forever on thousands of wildcards."""
    text, budget = "a" * 8_000, PolicyEvaluationBudget(10_000_000)
    assert not compile_matcher(parse_pattern("*a" * 10_000 + "b"))(text, budget)
    assert not compile_matcher(parse_pattern("*" + "a?" * 2_000 + "b*"))(text, budget)
    assert compile_matcher(parse_pattern("*a" * 4_000))(text, budget)


def test_a_single_star_costs_nothing() -> None:
    """It is recognized when the pattern is compiled."""
    assert compile_matcher(parse_pattern("**")) is match_anything
