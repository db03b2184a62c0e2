"""Policy variables, and conditions with missing or multiple values (``spec/policy.md``, Variables).

``${key}`` is the request's value of a condition key, ``${key, 'text'}`` has a default, and ``${*}``, ``${?}`` and
``${$}`` are the characters themselves. Substituted values are literal: they contain no wildcards.
"""

import re
from collections.abc import Callable, Iterable
from itertools import product
from typing import Final, TypeAlias

import msgspec

from keystead.core.policy.budget import PolicyEvaluationBudget
from keystead.core.policy.condition_keys import ConditionValues, fold_case
from keystead.core.policy.malformed import build_invalid_value_error
from keystead.core.policy.patterns import PatternPart, Wildcard

ConditionTest: TypeAlias = Callable[[ConditionValues, PolicyEvaluationBudget], bool]
"""Whether a condition or resource element matches the request."""
_VARIABLE_TOKENIZER_PATTERN: Final = re.compile(
    r"\$\{(?P<itself>[*?$])\}"
    r"|\$\{(?P<key>[^{}$,'*?]+)(?:,\s*'(?P<default>[^']*)'\s*)?\}"
    r"|(?P<wild>[*?])"
    r"|(?P<literal>[^$*?]+|\$(?!\{))"
)
_TAG_AND_CONTEXT_KEY_PREFIXES: Final = (
    "kms:encryptioncontext:",
    "aws:requesttag/",
    "aws:resourcetag/",
    "aws:principaltag/",
)
"""Prefixes of condition keys that end in a case-sensitive name, such as a tag key."""
_CPU_COST_PER_COMBINATION_OF_VALUES: Final = 8
"""Cost of evaluating one combination of values, charged once and again for each condition key."""
_SPECIAL_CHARACTERS: Final = frozenset("$*?")
_WILDCARD_TOKENIZER_PATTERN: Final = re.compile(r"(?P<wild>[*?])|(?P<literal>[^*?]+)")


class Variable(msgspec.Struct, frozen=True, gc=False):
    """A policy variable."""

    key: str
    """The condition key, case-folded."""
    default: str | None

    def resolve(self, context: ConditionValues) -> str | None:
        """Return the request's value, or the variable's default (possibly None) if it has no value or several."""
        values = context.get(self.key, ())
        if isinstance(values, str):
            return values
        return values[0] if len(values) == 1 else self.default


Template: TypeAlias = tuple[PatternPart | Variable, ...]


def parse_template(text: str, *, variables: bool, wildcards: bool) -> Template:
    """Parse a policy value into literal strings, wildcards and variables.

    ``variables`` is false for policies of version 2008-10-17, which have no policy variables.

    Raises:
        ServiceError: MalformedPolicyDocumentException for an invalid variable.
    """
    if text and _SPECIAL_CHARACTERS.isdisjoint(text):
        return (text,)
    grammar = _VARIABLE_TOKENIZER_PATTERN if variables else _WILDCARD_TOKENIZER_PATTERN
    parts: list[PatternPart | Variable] = []
    position = 0
    while position < len(text):
        found = grammar.match(text, position)
        if found is None:
            raise build_invalid_value_error("A policy variable must be ${key} or ${key, 'default'}", text[position:])
        position = found.end()
        _append_part(parts, _parse_part(found, wildcards=wildcards))
    return tuple(parts)


def _parse_part(found: re.Match[str], *, wildcards: bool) -> PatternPart | Variable:
    groups = found.groupdict()
    if groups["wild"]:
        return Wildcard(groups["wild"]) if wildcards else found.group()
    if groups["literal"]:
        return found.group()
    if groups["itself"]:
        return found.group("itself")
    key = fold_case(found.group("key").strip())
    if ":" not in key:
        raise build_invalid_value_error("A policy variable must name a condition key, as in ${aws:username}", found[0])
    return Variable(key, groups["default"])


def _append_part(parts: list[PatternPart | Variable], part: PatternPart | Variable) -> None:
    if isinstance(part, str) and parts and isinstance(parts[-1], str):
        parts[-1] += part
    else:
        parts.append(part)


def format_template(parts: Template) -> str:
    """Return a template as text for an error message. Variables are shown in lower case and without defaults."""
    return "".join(
        f"${{{part.key}}}" if isinstance(part, Variable) else part.value if isinstance(part, Wildcard) else part
        for part in parts
    )


def has_no_variables(parts: Template) -> bool:
    """Whether the template consists only of literal strings and wildcards."""
    return not any(isinstance(part, Variable) for part in parts)


def substitute_variables(parts: Template, context: ConditionValues) -> tuple[PatternPart, ...] | None:
    """Return the template with its variables substituted, or None if a variable has no value."""
    found: list[PatternPart] = []
    for part in parts:
        value = part.resolve(context) if isinstance(part, Variable) else part
        if value is None:
            return None
        found.append(value)
    return tuple(found)


def find_variables(texts: Iterable[str], *, variables: bool) -> tuple[Variable, ...]:
    """Return the variables in these policy values; raises the same errors as ``parse_template``."""
    parts = (part for text in texts for part in parse_template(text, variables=variables, wildcards=True))
    return tuple(part for part in parts if isinstance(part, Variable))


def handle_missing_or_multiple_values(
    used_variables: tuple[Variable, ...], key: str | None = None, *, negated: bool, allow: bool
) -> Callable[[ConditionTest], ConditionTest]:
    """Return a decorator that makes a condition or resource test safe when an input does not have exactly one value.

    The inputs are the policy variables in ``used_variables`` and, if given, the condition key ``key``.

    If a variable has no value, a string that contains it matches nothing. A negated condition in an Allow statement
    would then grant access, so the decorator makes that condition false.

    An input has several values if tag keys or encryption context keys differ only in case, or if a variable refers to a
    multivalued condition key. An Allow statement must then match every value, and a Deny statement at least
    one. So a caller cannot gain access by adding a tag that differs only in case.
    """
    needed = used_variables if negated and allow else ()
    variables = dict.fromkeys(variable.key for variable in used_variables)
    keys = tuple(variables if key is None else {key: None} | variables)
    single_valued_keys = tuple(
        name for name in keys if name.startswith(_TAG_AND_CONTEXT_KEY_PREFIXES) or (name in variables and name != key)
    )

    def add_safeguards(holds: ConditionTest) -> ConditionTest:
        complete = _require_variable_values(needed, holds) if needed else holds
        return (
            _apply_condition_to_each_value(keys, single_valued_keys, complete, allow=allow)
            if single_valued_keys
            else complete
        )

    return add_safeguards


def _require_variable_values(needed: tuple[Variable, ...], holds: ConditionTest) -> ConditionTest:
    return lambda context, budget: (
        all(variable.resolve(context) is not None for variable in needed) and holds(context, budget)
    )


def _apply_condition_to_each_value(
    keys: tuple[str, ...], single_valued_keys: tuple[str, ...], holds: ConditionTest, *, allow: bool
) -> ConditionTest:
    """Wrap a condition test to try every combination of values when a normally single-valued key has several."""
    combine = all if allow else any

    def test(context: ConditionValues, budget: PolicyEvaluationBudget) -> bool:
        for key in single_valued_keys:
            if _has_multiple_values(context, key):
                return test_each(context, budget)
        return holds(context, budget)

    def test_each(context: ConditionValues, budget: PolicyEvaluationBudget) -> bool:
        several = {key: context.get(key, ()) for key in single_valued_keys if _has_multiple_values(context, key)}
        known = {key: context.get(key, ()) for key in keys}

        def holds_for(combination: tuple[str, ...]) -> bool:
            budget.spend(_CPU_COST_PER_COMBINATION_OF_VALUES * (1 + len(known)))
            return holds(known | dict(zip(several, combination, strict=True)), budget)

        return combine(holds_for(combination) for combination in product(*several.values()))

    return test


def _has_multiple_values(context: ConditionValues, key: str) -> bool:
    values = context.get(key, ())
    return not isinstance(values, str) and len(values) > 1
