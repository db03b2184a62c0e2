"""Finds and renames the principals in key policies (``spec/policy.md``, Principals).

Every principal in a new policy must exist, and only the authentication service knows which ones do. The front end
queries it for the principals in the policy, and the security module rejects the policy unless the authentication
service has confirmed that all of them exist.
"""

import re
from collections.abc import Callable, Mapping
from typing import Final, TypeAlias

import msgspec
from msgspec import json

from keystead.core.policy.compiled import CompiledPolicy
from keystead.core.policy.document import MAX_POLICY_BYTES, PolicyKind, Statement, check_statements, parse_policy
from keystead.core.policy.principals import build_invalid_principals_error, parse_principals
from keystead.errors import ServiceError

PrincipalRenamer: TypeAlias = Callable[[str], str]
"""Maps a principal's ARN to its unique id or the reverse; returns other names unchanged."""

_string_decoder: Final = json.Decoder(str)
_JSON_STRING_PATTERN: Final = re.compile(r'("[^"\\]*(?:\\.[^"\\]*)*")(\s*:)?')
_ESCAPED_UNIQUE_ID_PREFIX: Final = '"\\u0041'
"""The letter A, which starts every unique id, written as a JSON escape. This marks an id without changing its value."""
_NO_PRINCIPALS: Final[frozenset[str]] = frozenset()
_PrincipalElement: TypeAlias = str | dict[str, str | list[str]] | None


def rename_principals_in_policy(policy: str, rename: PrincipalRenamer) -> str:
    """Return the text of a valid key policy with its principals renamed and everything else unchanged.

    Unique IDs that ``replace_arns_by_ids`` has escaped are not renamed. They belong to principals in other accounts,
    whose names must not be revealed.
    """

    def rewrite(literal: str, name: str) -> str:
        new_name = name if literal.startswith(_ESCAPED_UNIQUE_ID_PREFIX) else rename(name)
        return literal if new_name == name else json.encode(new_name).decode()

    return _rewrite_principals(policy, rewrite)


def replace_arns_by_ids(policy: str, kind: PolicyKind, existing: Mapping[str, str], author: str | None) -> str:
    """Return the stored form of a valid new policy, in which the ARNs of principals are replaced by unique IDs.

    ``existing`` maps the ARNs to the IDs. ``author`` is the account that wrote the policy, or None for an operator.

    When a policy is read, the IDs are translated back to ARNs. An author could abuse this to learn the name behind
    another account's ID, such as one seen in an audit event. So if the submitted policy contains such an ID, its first
    letter is stored as a JSON escape sequence. The value stays the same, but escaped IDs are never translated.

    Raises LimitExceededException if the escape sequences make the policy too long.
    """
    foreign_ids = {
        unique_id for arn, unique_id in existing.items() if arn != unique_id and arn.split(":")[4:5] != [author]
    }
    marked = policy
    if author is not None:
        marked = _rewrite_principals(
            policy, lambda literal, name: f'{_ESCAPED_UNIQUE_ID_PREFIX}{name[1:]}"' if name in foreign_ids else literal
        )
    stored = rename_principals_in_policy(marked, lambda name: existing.get(name, name))
    if marked != policy:
        parse_policy(stored, kind)  # a stored policy that does not parse would lock everybody out
    return stored


def _rewrite_principals(policy: str, rewrite: Callable[[str, str], str]) -> str:
    """Replace the JSON string of each principal with the result of ``rewrite(literal, decoded_value)``."""
    member = ""

    def replace_string(string: re.Match[str]) -> str:
        nonlocal member
        literal: str = string[1]
        if string[2]:
            member = _string_decoder.decode(literal)
        elif member == "AWS":  # "AWS" occurs only in Principal and NotPrincipal
            return rewrite(literal, _string_decoder.decode(literal))
        return string[0]

    return _JSON_STRING_PATTERN.sub(replace_string, policy)


class _Statement(msgspec.Struct, rename="pascal"):
    principal: _PrincipalElement = None
    not_principal: _PrincipalElement = None


class _Policy(msgspec.Struct, rename="pascal"):
    statement: _Statement | list[_Statement]


_decoder: Final = msgspec.json.Decoder(_Policy)


def find_policy_principals(text: str) -> frozenset[str]:
    """Return the principals in a policy that must exist. The result may be empty if the policy is malformed."""
    if len(text) > MAX_POLICY_BYTES:
        return _NO_PRINCIPALS
    try:
        statement_element = _decoder.decode(text).statement
        statements = statement_element if isinstance(statement_element, list) else [statement_element]
        elements = [element for statement in statements for element in (statement.principal, statement.not_principal)]
        return _NO_PRINCIPALS.union(
            *[parse_principals(element).identities for element in elements if element is not None]
        )
    except msgspec.DecodeError, UnicodeError, RecursionError, ServiceError:
        return _NO_PRINCIPALS


def require_existing_principals(policy: CompiledPolicy, existing: Mapping[str, str]) -> None:
    """Raise MalformedPolicyDocumentException unless every principal in the policy exists, by ARN or unique id."""
    names = frozenset([*existing, *existing.values()])

    def check(statement: Statement) -> None:
        if statement.principals is not None and (unknown := statement.principals.identities - names):
            raise build_invalid_principals_error(min(unknown), "does not exist")

    check_statements([statement.source for statement in policy.statements], check)
