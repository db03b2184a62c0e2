"""A strict parser for policy documents (``spec/policy.md``, Grammar).

The parser rejects anything that the grammar does not define, so that evaluation cannot differ from what the author
meant. Every document that parses can be evaluated.
"""

import json
import re
from enum import Enum
from typing import Final

import msgspec

from keystead.core.policy.budget import Budget
from keystead.core.policy.conditions import Condition, Number, conditions
from keystead.core.policy.malformed import malformed
from keystead.core.policy.operators import resource
from keystead.core.policy.principals import Principals, principals
from keystead.errors import ServiceError

MAX_SIZE: Final = 32_768
"""Measured in UTF-8."""
_COSTLY: Final = "*?$\\"
"""Characters that make a policy expensive to evaluate. A backslash may begin an escaped wildcard."""
_READING: Final = 12
"""Cost of each value and of each expensive character in a policy."""
VERSIONS: Final = ("2008-10-17", "2012-10-17")
_FOREIGN: Final = re.compile(r"[^\t\n\r\u0020-\u00ff]")
_TAKING: Final = "sts:"
_ACTION: Final = re.compile(r"\*|(?:[A-Za-z0-9-]{1,64}|\*):[A-Za-z0-9*?]{1,128}")
_DOCUMENT: Final = frozenset({"Version", "Id", "Statement"})
_STATEMENT: Final = frozenset(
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


_NAMING: Final = (PolicyKind.KEY, PolicyKind.TRUST)
"""Kinds of policy whose statements name principals. The other kinds are attached to a principal."""


class Effect(Enum):
    """The effect of a statement on requests that it matches."""

    ALLOW = "Allow"
    DENY = "Deny"


class ElementValues(msgspec.Struct, frozen=True, gc=False):
    """The values of an element such as Action or, if negated, NotAction."""

    texts: tuple[str, ...]
    negated: bool = False


class Statement(msgspec.Struct, frozen=True, gc=False):
    """One policy statement. A statement without actions or without resources matches no request."""

    effect: Effect
    sid: str | None = None
    principals: Principals | None = None
    """None in policies that are attached to a principal."""
    all_but_principals: bool = False
    """Whether ``principals`` comes from a NotPrincipal element."""
    actions: ElementValues | None = None
    resources: ElementValues | None = None
    conditions: tuple[Condition, ...] = ()


class PolicyDocument(msgspec.Struct, frozen=True, gc=False):
    """A parsed policy."""

    kind: PolicyKind
    statements: tuple[Statement, ...]
    id: str | None = None
    version: str = VERSIONS[0]

    @property
    def variables(self) -> bool:
        """Whether the policy's version supports policy variables."""
        return self.version != VERSIONS[0]


def parse(text: str | bytes, kind: PolicyKind = PolicyKind.KEY, budget: Budget | None = None) -> PolicyDocument:
    """Parse a policy. The cost of compiling it (``core.policy.compiled``) is charged to ``budget`` here too.

    Raises:
        ServiceError: LimitExceededException for more than 32,768 bytes; an error of ``Budget.spend`` for too many
            values and wildcards; otherwise MalformedPolicyDocumentException.
    """
    admitted = _admitted(text)
    # An upper bound: a string has two quotes, and other values in a list have a comma each.
    values = max(admitted.count('"'), 2 * admitted.count(","))
    (budget or Budget()).spend(_READING * (values + sum(map(admitted.count, _COSTLY))))
    document = _only(_json(admitted), _DOCUMENT, "The policy")
    version = document.get("Version", VERSIONS[0])
    if version not in VERSIONS:
        raise malformed("The policy's Version must be 2012-10-17 or 2008-10-17.")
    written = document.get("Statement")
    statements = written if isinstance(written, list) else [written]
    if not statements:
        raise malformed("The policy must contain at least one statement.")
    variables = version != VERSIONS[0]
    return PolicyDocument(
        kind,
        tuple(_statement(statement, kind, variables) for statement in statements),
        _text(document, "Id"),
        str(version),
    )


def _admitted(text: str | bytes) -> str:
    try:
        octets = text if isinstance(text, bytes) else text.encode()
        characters = octets.decode()
    except UnicodeError:
        raise malformed("The policy must be valid UTF-8.") from None
    if len(octets) > MAX_SIZE:
        raise ServiceError("LimitExceededException", f"The policy exceeds the maximum size of {MAX_SIZE} bytes.")
    if _FOREIGN.search(characters):
        raise malformed("The policy may contain only tab, line feed, carriage return and characters U+0020 to U+00FF.")
    return characters


def _json(text: str) -> object:
    try:
        value: object = _decoder.decode(text)
        json.dumps(value, ensure_ascii=False).encode()
    except (ValueError, RecursionError):
        raise malformed("The policy is not valid JSON.") from None
    return value


def _members(pairs: list[tuple[str, object]]) -> dict[str, object]:
    members = dict(pairs)
    # JSON parsers disagree on which duplicate wins, so a reviewer and the module could see different policies.
    if len(members) != len(pairs):
        raise malformed("The policy has a JSON object with a duplicate member name.")
    return members


_decoder: Final = json.JSONDecoder(object_pairs_hook=_members, parse_int=Number, parse_float=Number)


def _only(value: object, known: frozenset[str], where: str) -> dict[str, object]:
    if not isinstance(value, dict):
        raise malformed(f"{where} must be a JSON object.")
    # If unknown elements were ignored, a misspelled Condition would silently widen an Allow statement.
    if not value.keys() <= known:
        raise malformed(f"{where} has an unknown element.")
    return value


def _statement(written: object, kind: PolicyKind, variables: bool) -> Statement:  # noqa: FBT001, passed by position
    members = _only(written, _STATEMENT, "A statement")
    effect = members.get("Effect")
    if effect not in ("Allow", "Deny"):
        raise malformed("Each statement must have an Effect of Allow or Deny.")
    listed, all_but = _principals(members, kind)
    actions, resources = _listed(members, "Action"), _listed(members, "Resource")
    if kind is PolicyKind.TRUST:
        resources = _of_role(members, actions)
    if kind is not PolicyKind.KEY and (actions is None or resources is None):
        raise malformed("Each statement must have an Action or NotAction, and a Resource or NotResource.")
    for action in actions.texts if actions else ():
        if not _ACTION.fullmatch(action):
            raise malformed("Each action must be * or have the form service:Name, such as kms:Encrypt.")
    for text in resources.texts if resources else ():
        resource(text, variables=variables)
    return Statement(
        Effect(effect),
        _text(members, "Sid"),
        listed,
        all_but,
        actions,
        resources,
        conditions(members.get("Condition", {}), variables=variables, of_providers=kind is PolicyKind.TRUST),
    )


def _of_role(members: dict[str, object], actions: ElementValues | None) -> ElementValues:
    """Validate a trust policy statement, and return its resource: always the role that the policy belongs to."""
    for name in ("Resource", "NotResource", "NotPrincipal", "NotAction"):
        if name in members:
            raise malformed(f"Has prohibited field {name}")
    if actions is None or not all(text.lower().startswith(_TAKING) for text in actions.texts):
        raise malformed("AssumeRole policy may only specify STS AssumeRole actions.")
    return ElementValues(("*",))


def _principals(members: dict[str, object], kind: PolicyKind) -> tuple[Principals | None, bool]:
    written = [name for name in ("Principal", "NotPrincipal") if name in members]
    if kind not in _NAMING:
        if written:
            raise malformed("Policy document should not specify a principal.")
        return None, False
    if len(written) != 1:
        raise malformed("Each statement must have exactly one of Principal and NotPrincipal.")
    listed, all_but = principals(members[written[0]]), written == ["NotPrincipal"]
    if all_but and listed.everyone:
        raise malformed("NotPrincipal cannot be the wildcard *.")
    return listed, all_but


def _listed(members: dict[str, object], name: str) -> ElementValues | None:
    opposite = f"Not{name}"
    if name in members and opposite in members:
        raise malformed(f"A statement cannot have both {name} and {opposite}.")
    negated = opposite in members
    if not negated and name not in members:
        return None
    written = members[opposite if negated else name]
    return ElementValues(_texts(written, name), negated)


def _texts(written: object, name: str) -> tuple[str, ...]:
    texts = written if isinstance(written, list) else [written]
    known = tuple(text for text in texts if type(text) is str)
    if not known or len(known) != len(texts):
        raise malformed(f"{name} must be a string or a non-empty list of strings.")
    return known


def _text(members: dict[str, object], name: str) -> str | None:
    value = members.get(name)
    if name in members and type(value) is not str:
        raise malformed(f"{name} must be a string.")
    return value if isinstance(value, str) else None
