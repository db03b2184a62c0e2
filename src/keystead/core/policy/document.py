"""A strict parser for policy documents (``spec/policy.md``, Grammar).

The parser rejects anything that the grammar does not define, so that evaluation cannot differ from what the author
meant. Every document that parses can be evaluated.
"""

import json
import re
from collections import Counter
from collections.abc import Callable, Iterable
from enum import Enum
from typing import Final
from weakref import WeakValueDictionary

import msgspec

from keystead.core.policy.budget import MAX_EVALUATION_STEPS, PolicyEvaluationBudget
from keystead.core.policy.conditions import Condition, parse_conditions
from keystead.core.policy.malformed import (
    JsonNumberText,
    JsonObjectWithDuplicateKey,
    build_invalid_value_error,
    build_malformed_policy_error,
    prefix_errors_with_statement_number,
    quote_value,
)
from keystead.core.policy.operators import compile_resource_pattern
from keystead.core.policy.principals import PrincipalSet, parse_principals
from keystead.errors import ServiceError
from keystead.primitives.digest import sha256

MAX_POLICY_BYTES: Final = 32_768
"""Measured in UTF-8."""
_WILDCARD_AND_VARIABLE_CHARACTERS: Final = "*?$\\"
"""Characters that make a policy expensive to evaluate. A backslash may begin an escaped wildcard."""
_PARSE_STEPS_PER_ITEM: Final = 12
"""Cost of each value and of each expensive character in a policy."""
_DECODE_STEPS_PER_ITEM: Final = 3
"""The part of that cost that remains if the item's statement is already in use."""
_MAX_LIST_DEPTH: Final = 1000
"""Far more than in a valid policy. The cost of lists in lists grows with the square of their depth."""
POLICY_VERSIONS: Final = ("2008-10-17", "2012-10-17")
INVALID_JSON_MESSAGE: Final = "The policy is not valid JSON"
_FORBIDDEN_CHARACTER: Final = re.compile(r"[^\t\n\r\u0020-\u00ff]")
_ASSUME_ROLE_ACTION_PREFIX: Final = "sts:"
_ACTION_PATTERN: Final = re.compile(r"\*|(?:[A-Za-z0-9-]{1,64}|\*):[A-Za-z0-9*?]{1,128}")
_DOCUMENT_ELEMENTS: Final = frozenset({"Version", "Id", "Statement"})
_STATEMENT_ELEMENTS: Final = frozenset(
    {"Sid", "Effect", "Principal", "NotPrincipal", "Action", "NotAction", "Resource", "NotResource", "Condition"}
)


class PolicyKind(Enum):
    """The type of a policy. Each value is the name that AWS uses in error messages."""

    KEY = "resource-based policy"
    IDENTITY = "identity-based policy"
    BOUNDARY = "permissions boundary"
    """Limits the permissions that identity policies can grant to a user or role."""
    SESSION = "session policy"
    """Limits a session to a subset of the permissions of its role or user."""
    ACCOUNT = "service control policy"
    """Limits everyone in an account, including the root user, on keys of any account."""
    TRUST = "role trust policy"
    """Specifies who may assume a role."""


_POLICY_KINDS_WITH_PRINCIPALS: Final = (PolicyKind.KEY, PolicyKind.TRUST)
"""Kinds of policy whose statements name principals. The other kinds are attached to a principal."""


class Effect(Enum):
    """The effect of a statement on requests that it matches."""

    ALLOW = "Allow"
    DENY = "Deny"


class PolicyElementValues(msgspec.Struct, frozen=True, gc=False):
    """The values of an element such as Action or, if negated, NotAction."""

    texts: tuple[str, ...]
    negated: bool = False


class Statement(msgspec.Struct, frozen=True, weakref=True):
    """One policy statement. A statement without actions or without resources matches no request."""

    effect: Effect
    sid: str | None = None
    principals: PrincipalSet | None = None
    """None in policies that are attached to a principal."""
    all_but_principals: bool = False
    """Whether ``principals`` comes from a NotPrincipal element."""
    actions: PolicyElementValues | None = None
    resources: PolicyElementValues | None = None
    conditions: tuple[Condition, ...] = ()


class PolicyDocument(msgspec.Struct, frozen=True, gc=False):
    """A parsed policy."""

    kind: PolicyKind
    statements: tuple[Statement, ...]
    id: str | None = None
    version: str = POLICY_VERSIONS[0]

    @property
    def supports_variables(self) -> bool:
        """Whether the policy's version supports policy variables."""
        return self.version != POLICY_VERSIONS[0]


def parse_policy(
    text: str | bytes, kind: PolicyKind = PolicyKind.KEY, budget: PolicyEvaluationBudget | None = None
) -> PolicyDocument:
    """Parse a policy. The cost of compiling it (``core.policy.compiled``) is charged to ``budget`` here too.

    Raises:
        ServiceError: MalformedPolicyDocumentException if the policy is invalid. LimitExceededException if it is longer
            than 32,768 bytes. LimitExceededException or ThrottlingException if it has too many values and wildcards for
            the budget.
    """
    checked_text = _check_size_and_characters(text)
    items = _count_items(checked_text)
    budget = budget or PolicyEvaluationBudget()
    # Whether a policy is valid must not depend on the statements that happen to be in use.
    if _PARSE_STEPS_PER_ITEM * items > MAX_EVALUATION_STEPS:
        budget.spend(_PARSE_STEPS_PER_ITEM * items)
    budget.spend(_DECODE_STEPS_PER_ITEM * items)
    document = _require_known_elements(_decode_json(checked_text), _DOCUMENT_ELEMENTS, "The policy")
    version = document.get("Version", POLICY_VERSIONS[0])
    if version not in POLICY_VERSIONS:
        raise build_invalid_value_error("The policy's Version must be 2012-10-17 or 2008-10-17", version)
    element = document.get("Statement", [])
    statements = element if isinstance(element, list) else [element]
    if not statements:
        raise build_malformed_policy_error("The policy must contain at least one statement.")
    variables = version != POLICY_VERSIONS[0]
    parsed = _parse_statements(statements, kind, budget, items, variables=variables)
    return PolicyDocument(kind, parsed, _get_optional_string(document, "Id"), str(version))


def check_statements(statements: Iterable[Statement], check: Callable[[Statement], None]) -> None:
    """Call ``check`` for each statement of a policy.

    If ``check`` raises MalformedPolicyDocumentException, the statement's number and Sid are added to the message.
    """
    for number, statement in enumerate(statements, 1):
        with prefix_errors_with_statement_number(number, statement.sid):
            check(statement)


def _check_size_and_characters(text: str | bytes) -> str:
    try:
        encoded = text if isinstance(text, bytes) else text.encode()
        characters = encoded.decode()
    except UnicodeError:
        raise build_malformed_policy_error("The policy must be valid UTF-8.") from None
    if len(encoded) > MAX_POLICY_BYTES:
        raise ServiceError(
            "LimitExceededException", f"The policy exceeds the maximum size of {MAX_POLICY_BYTES} bytes."
        )
    if found := _FORBIDDEN_CHARACTER.search(characters):
        line = characters.count("\n", 0, found.start()) + 1
        raise build_malformed_policy_error(
            "The policy may contain only tab, line feed, carriage return and characters U+0020 to U+00FF, "
            f"but line {line} has U+{ord(found[0]):04X}."
        )
    return characters


def _decode_json(text: str) -> object:
    try:
        value: object = _decoder.decode(text)
        if text.count("[") > _MAX_LIST_DEPTH and _measure_depth(value) > _MAX_LIST_DEPTH:
            raise RecursionError  # Python raises it only when the stack is full
        _encoder.encode(value).encode()
    except json.JSONDecodeError as error:
        raise build_malformed_policy_error(
            f"{INVALID_JSON_MESSAGE} at line {error.lineno}, column {error.colno}."
        ) from None
    except UnicodeError:
        raise build_malformed_policy_error(f"{INVALID_JSON_MESSAGE}: it has an unpaired Unicode surrogate.") from None
    except RecursionError:
        raise build_malformed_policy_error(f"{INVALID_JSON_MESSAGE}: it is nested too deeply.") from None
    return value


def _measure_depth(value: object) -> int:
    depth, level = 0, [value]
    while containers := [item for item in level if isinstance(item, list | dict)]:
        level = [child for item in containers for child in (item.values() if isinstance(item, dict) else item)]
        depth += 1
    return depth


def _build_json_object(pairs: list[tuple[str, object]]) -> dict[str, object] | JsonObjectWithDuplicateKey:
    members = dict(pairs)
    # JSON parsers disagree on which duplicate wins, so a reviewer and the module could see different policies.
    # Such an object is rejected when the grammar reaches it, so that the error can name the statement.
    if len(members) != len(pairs):
        return JsonObjectWithDuplicateKey(Counter(name for name, _ in pairs).most_common(1)[0][0])
    return members


_encoder: Final = json.JSONEncoder(ensure_ascii=False, check_circular=False, default=lambda _: None)
_decoder: Final = json.JSONDecoder(
    object_pairs_hook=_build_json_object, parse_int=JsonNumberText, parse_float=JsonNumberText
)


def _require_known_elements(value: object, known: frozenset[str], subject: str) -> dict[str, object]:
    if not isinstance(value, dict):
        raise build_invalid_value_error(f"{subject} must be a JSON object", value)
    # If unknown elements were ignored, a misspelled Condition would silently widen an Allow statement.
    if unknown := value.keys() - known:
        raise build_malformed_policy_error(
            f"{subject} has the unknown element {quote_value(min(unknown))}. Use only {', '.join(sorted(known))}."
        )
    return value


_statements_in_use: Final[WeakValueDictionary[bytes, Statement]] = WeakValueDictionary()
"""By the digest of all inputs to the parser. The policies of tenants usually differ in only one statement."""


def _parse_statements(
    statements: list[object], kind: PolicyKind, budget: PolicyEvaluationBudget, items: int, *, variables: bool
) -> tuple[Statement, ...]:
    """Reuse the statements that are in use. Parse the others, and charge for their part of the policy's ``items``."""
    try:
        # A statement's number is an input to the compiler, whose cost is charged here.
        digests = [sha256(f"{kind.name} {variables} {numbered!r}".encode()) for numbered in enumerate(statements)]
        in_use = [_statements_in_use.get(digest) for digest in digests]
        new = [element for element, found in zip(statements, in_use, strict=True) if found is None]
        new_items = min(items, _count_items(_encoder.encode(new))) if any(in_use) else items
    except RecursionError:
        raise build_malformed_policy_error(f"{INVALID_JSON_MESSAGE}: it is nested too deeply.") from None
    budget.spend((_PARSE_STEPS_PER_ITEM - _DECODE_STEPS_PER_ITEM) * new_items)
    parsed = []
    for index, element in enumerate(statements):
        statement = in_use[index]
        if statement is None:
            with prefix_errors_with_statement_number(
                index + 1, element.get("Sid") if isinstance(element, dict) else None
            ):
                statement = _statements_in_use[digests[index]] = _parse_statement(element, kind, variables)
        parsed.append(statement)
    return tuple(parsed)


def _count_items(text: str) -> int:
    # An upper bound: a string has two quotes, and other values in a list have a comma each.
    values = max(text.count('"'), 2 * text.count(","))
    return values + sum(map(text.count, _WILDCARD_AND_VARIABLE_CHARACTERS))


def _parse_statement(element: object, kind: PolicyKind, variables: bool) -> Statement:  # noqa: FBT001, passed by position
    members = _require_known_elements(element, _STATEMENT_ELEMENTS, "The statement")
    effect = _parse_effect(members)
    listed, is_not_principal = _parse_principal_element(members, kind)
    actions, resources = _parse_negatable_element(members, "Action"), _parse_negatable_element(members, "Resource")
    if kind is PolicyKind.TRUST:
        resources = _get_trust_policy_resource(members, actions)
    if kind is not PolicyKind.KEY and (actions is None or resources is None):
        missing = "Action" if actions is None else "Resource"
        raise build_malformed_policy_error(f"The statement must have the element {missing} or Not{missing}.")
    for action in actions.texts if actions else ():
        if not _ACTION_PATTERN.fullmatch(action):
            raise build_invalid_value_error("An action must be * or service:Name, such as kms:Encrypt", action)
    for text in resources.texts if resources else ():
        compile_resource_pattern(text, variables=variables)
    return Statement(
        effect,
        _get_optional_string(members, "Sid"),
        listed,
        is_not_principal,
        actions,
        resources,
        parse_conditions(
            members.get("Condition", {}), variables=variables, allow_provider_claims=kind is PolicyKind.TRUST
        ),
    )


def _parse_effect(members: dict[str, object]) -> Effect:
    if "Effect" not in members:
        raise build_malformed_policy_error("The statement must have an Effect of Allow or Deny.")
    if members["Effect"] not in ("Allow", "Deny"):
        raise build_invalid_value_error("Effect must be Allow or Deny", members["Effect"])
    return Effect(members["Effect"])


def _get_trust_policy_resource(members: dict[str, object], actions: PolicyElementValues | None) -> PolicyElementValues:
    """Validate a trust policy statement, and return its resource: always the role that the policy belongs to."""
    for name in ("Resource", "NotResource", "NotPrincipal", "NotAction"):
        if name in members:
            raise build_malformed_policy_error(f"Has prohibited field {name}")
    if actions is None:
        raise build_malformed_policy_error("The statement must have an Action, such as sts:AssumeRole.")
    for text in actions.texts:
        if not text.lower().startswith(_ASSUME_ROLE_ACTION_PREFIX):
            raise build_invalid_value_error("AssumeRole policy may only specify STS AssumeRole actions", text)
    return PolicyElementValues(("*",))


def _parse_principal_element(members: dict[str, object], kind: PolicyKind) -> tuple[PrincipalSet | None, bool]:
    element = [name for name in ("Principal", "NotPrincipal") if name in members]
    if kind not in _POLICY_KINDS_WITH_PRINCIPALS:
        if element:
            raise build_malformed_policy_error("Policy document should not specify a principal.")
        return None, False
    if len(element) != 1:
        raise build_malformed_policy_error("The statement must have exactly one of Principal and NotPrincipal.")
    listed, is_not_principal = parse_principals(members[element[0]]), element == ["NotPrincipal"]
    if is_not_principal and listed.everyone:
        raise build_malformed_policy_error("NotPrincipal cannot be the wildcard *.")
    return listed, is_not_principal


def _parse_negatable_element(members: dict[str, object], name: str) -> PolicyElementValues | None:
    opposite = f"Not{name}"
    if name in members and opposite in members:
        raise build_malformed_policy_error(f"The statement cannot have both {name} and {opposite}.")
    negated = opposite in members
    if not negated and name not in members:
        return None
    element = members[opposite if negated else name]
    return PolicyElementValues(_parse_string_list(element, opposite if negated else name), negated)


def _parse_string_list(element: object, name: str) -> tuple[str, ...]:
    texts = element if isinstance(element, list) and element else [element]
    for text in texts:
        if type(text) is not str:
            raise build_invalid_value_error(f"Each value of {name} must be a string", text)
    return tuple(map(str, texts))


def _get_optional_string(members: dict[str, object], name: str) -> str | None:
    value = members.get(name)
    if name in members and type(value) is not str:
        raise build_invalid_value_error(f"{name} must be a string", value)
    return value if isinstance(value, str) else None
