"""Policy variables, and conditions with missing or multiple values (``spec/policy.md``, Variables).

``${key}`` is the request's value of a condition key, ``${key, 'text'}`` has a default, and ``${*}``, ``${?}`` and
``${$}`` are the characters themselves. Substituted values are literal: they contain no wildcards.
"""

import re
from collections.abc import Callable, Iterable
from itertools import product
from typing import Final, TypeAlias

import msgspec

from keystead.core.policy.budget import Budget
from keystead.core.policy.condition_keys import ConditionValues, ignoring_case
from keystead.core.policy.malformed import malformed
from keystead.core.policy.patterns import Part, Wild

ConditionTest: TypeAlias = Callable[[ConditionValues, Budget], bool]
"""Whether a condition or resource element matches the request."""
_PART: Final = re.compile(
    r"\$\{(?P<itself>[*?$])\}"
    r"|\$\{(?P<key>[^{}$,'*?]+)(?:,\s*'(?P<default>[^']*)'\s*)?\}"
    r"|(?P<wild>[*?])"
    r"|(?P<literal>[^$*?]+|\$(?!\{))"
)
_NAMED: Final = ("kms:encryptioncontext:", "aws:requesttag/", "aws:resourcetag/", "aws:principaltag/")
"""Prefixes of condition keys that end in a case-sensitive name, such as a tag key."""
_READING: Final = 8
"""Cost of evaluating one combination of values, charged once and again for each condition key."""
_WILD: Final = re.compile(r"(?P<wild>[*?])|(?P<literal>[^*?]+)")


class Variable(msgspec.Struct, frozen=True, gc=False):
    """A policy variable."""

    key: str
    """The condition key, case-folded."""
    default: str | None

    def value(self, context: ConditionValues) -> str | None:
        """Return the request's value, or the variable's default (possibly None) if it has no value or several."""
        values = context.get(self.key, ())
        if isinstance(values, str):
            return values
        return values[0] if len(values) == 1 else self.default


Template: TypeAlias = tuple[Part | Variable, ...]


def template(text: str, *, variables: bool, wildcards: bool) -> Template:
    """Parse a policy value into literal strings, wildcards and variables.

    ``variables`` is false for policies of version 2008-10-17, which have no policy variables.

    Raises:
        ServiceError: MalformedPolicyDocumentException for an invalid variable.
    """
    grammar = _PART if variables else _WILD
    parts: list[Part | Variable] = []
    place = 0
    while place < len(text):
        found = grammar.match(text, place)
        if found is None:
            raise malformed("The policy has a malformed variable. Write ${key} or ${key, 'default'}.")
        place = found.end()
        _append(parts, _part(found, wildcards=wildcards))
    return tuple(parts)


def _part(found: re.Match[str], *, wildcards: bool) -> Part | Variable:
    groups = found.groupdict()
    if groups["wild"]:
        return Wild(groups["wild"]) if wildcards else found.group()
    if groups["literal"]:
        return found.group()
    if groups["itself"]:
        return found.group("itself")
    key = ignoring_case(found.group("key").strip())
    if ":" not in key:
        raise malformed("A policy variable must name a condition key, such as ${aws:username}.")
    return Variable(key, groups["default"])


def _append(parts: list[Part | Variable], part: Part | Variable) -> None:
    if isinstance(part, str) and parts and isinstance(parts[-1], str):
        parts[-1] += part
    else:
        parts.append(part)


def is_fixed(parts: Template) -> bool:
    """Whether the template consists only of literal strings and wildcards."""
    return not any(isinstance(part, Variable) for part in parts)


def resolved(parts: Template, context: ConditionValues) -> tuple[Part, ...] | None:
    """Return the template with its variables substituted, or None if a variable has no value."""
    found: list[Part] = []
    for part in parts:
        value = part.value(context) if isinstance(part, Variable) else part
        if value is None:
            return None
        found.append(value)
    return tuple(found)


def variables_of(texts: Iterable[str], *, variables: bool) -> tuple[Variable, ...]:
    """Return the variables in these policy values; raises the same errors as ``parse_template``."""
    parts = (part for text in texts for part in template(text, variables=variables, wildcards=True))
    return tuple(part for part in parts if isinstance(part, Variable))


def safeguard(
    filled: tuple[Variable, ...], key: str | None = None, *, negated: bool, allow: bool
) -> Callable[[ConditionTest], ConditionTest]:
    """Return a decorator that stops missing or multiple values from bypassing a condition or resource test.

    The test uses the variables ``used_variables`` and, if given, the condition key ``key``.

    A policy value whose variable has no value matches nothing. A negated condition in an Allow statement would then
    grant access, so the decorator makes such a condition false.

    Tags and encryption context keys that differ only in case share one condition key, which then has several values;
    and a variable needs a single value of a multivalued key. An Allow statement must match for every one of these
    values, and a Deny statement for any. So a caller cannot gain access by adding a second tag that differs only in
    case.
    """
    needed = filled if negated and allow else ()
    variables = dict.fromkeys(variable.key for variable in filled)
    keys = tuple(variables if key is None else {key: None} | variables)
    single = tuple(name for name in keys if name.startswith(_NAMED) or (name in variables and name != key))

    def guarded(holds: ConditionTest) -> ConditionTest:
        complete = _with_all(needed, holds) if needed else holds
        return _test_each_value(keys, single, complete, allow=allow) if single else complete

    return guarded


def _with_all(needed: tuple[Variable, ...], holds: ConditionTest) -> ConditionTest:
    return lambda context, budget: (
        all(variable.value(context) is not None for variable in needed) and holds(context, budget)
    )


def _test_each_value(
    keys: tuple[str, ...], single: tuple[str, ...], holds: ConditionTest, *, allow: bool
) -> ConditionTest:
    """Wrap a test so that it runs once for each combination of values if a single-valued key has several."""
    strictest = all if allow else any

    def test(context: ConditionValues, budget: Budget) -> bool:
        for key in single:
            if _is_several(context, key):
                return test_each(context, budget)
        return holds(context, budget)

    def test_each(context: ConditionValues, budget: Budget) -> bool:
        several = {key: context.get(key, ()) for key in single if _is_several(context, key)}
        known = {key: context.get(key, ()) for key in keys}

        def holds_for(reading: tuple[str, ...]) -> bool:
            budget.spend(_READING * (1 + len(known)))
            return holds(known | dict(zip(several, reading, strict=True)), budget)

        return strictest(holds_for(reading) for reading in product(*several.values()))

    return test


def _is_several(context: ConditionValues, key: str) -> bool:
    values = context.get(key, ())
    return not isinstance(values, str) and len(values) > 1
