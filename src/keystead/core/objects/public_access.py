"""Decides whether a bucket policy is public (``spec/storage-service.md``, Public access block).

Every request is signed, so "public" means that the policy admits accounts that it does not name.
"""

import re
from collections.abc import Iterable
from typing import Final

from keystead.core.objects.conditions import CONDITION_KEY_SOURCES, ConditionValueSource
from keystead.core.policy.condition_keys import fold_case
from keystead.core.policy.conditions import Condition
from keystead.core.policy.document import Effect, Statement
from keystead.core.policy.literals import parse_ip_range

_ACCOUNT_PATTERN: Final = re.compile(r"[0-9]{12}")
_NON_PUBLIC_VALUE_PATTERNS: Final = {
    "aws:principalaccount": _ACCOUNT_PATTERN,
    "kms:calleraccount": _ACCOUNT_PATTERN,
    "aws:principalarn": re.compile(r"arn:aws:(?:iam|sts)::[0-9]{12}:.*"),
    "aws:userid": re.compile(r"[A-Z0-9]+(?::.*)?"),
}
"""The condition keys that identify a caller, each with the values that cannot match a caller of any other account."""
_MATCHING_OPERATORS: Final = ("StringEquals", "StringEqualsIgnoreCase", "StringLike", "ArnEquals", "ArnLike")
_MAX_HOST_BITS_BY_IP_VERSION: Final = {4: 24, 6: 96}
"""As in Amazon S3, ranges wider than /8 and /32 are public."""


def find_public_statement(statements: Iterable[Statement]) -> int | None:
    """Return the number, counted from 1, of the first statement that makes a policy public; None if there is none."""
    for number, statement in enumerate(statements, 1):
        is_open = statement.all_but_principals or (statement.principals is not None and statement.principals.everyone)
        if (
            statement.effect is Effect.ALLOW
            and is_open
            and not any(map(_restricts_to_known_callers, statement.conditions))
        ):
            return number
    return None


def _restricts_to_known_callers(condition: Condition) -> bool:
    if condition.if_exists or condition.qualifier == "ForAllValues":  # both hold for requests without the key
        return False
    key = fold_case(condition.key)
    if (condition.operator, key) == ("IpAddress", "aws:sourceip"):
        ranges = map(parse_ip_range, condition.values)
        return all(each is not None and each.shift <= _MAX_HOST_BITS_BY_IP_VERSION[each.family] for each in ranges)
    if condition.operator not in _MATCHING_OPERATORS:
        return False
    if CONDITION_KEY_SOURCES.get(key) is ConditionValueSource.NOBODY:  # such as aws:SourceVpc, which no request has
        return True
    return key in _NON_PUBLIC_VALUE_PATTERNS and all(map(_NON_PUBLIC_VALUE_PATTERNS[key].fullmatch, condition.values))
