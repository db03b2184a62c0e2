"""Principals named in key policies. Those in a new policy must exist (``spec/policy.md``, Principals).

Only the authentication service knows who exists. The front end asks it about the principals in a policy, and the
security module refuses the policy unless the proof confirms all of them.
"""

import re
from collections.abc import Callable, Mapping
from typing import Final, TypeAlias

import msgspec
from msgspec import json

from keystead.core.policy.compiled import CompiledPolicy
from keystead.core.policy.document import MAX_SIZE, PolicyKind, parse
from keystead.core.policy.principals import invalid_principals, principals
from keystead.errors import ServiceError

Rename: TypeAlias = Callable[[str], str]
"""Returns another name for a principal, or the same."""

_name: Final = json.Decoder(str)
_STRING: Final = re.compile(r'("[^"\\]*(?:\\.[^"\\]*)*")(\s*:)?')
_MARKED_ID_START: Final = '"\\u0041'
"""The letter A, with which each unique id begins, as a JSON escape. Every parser reads the same id."""
_NOBODY: Final[frozenset[str]] = frozenset()
_Element: TypeAlias = str | dict[str, str | list[str]] | None


def rename_in_policy(policy: str, rename: Rename) -> str:
    """Return the text of a valid key policy with principals renamed and everything else unchanged.

    Unique ids that ``replace_arns_by_ids`` has marked keep their form.
    """

    def rewrite(written: str, name: str) -> str:
        other = name if written.startswith(_MARKED_ID_START) else rename(name)
        return written if other == name else json.encode(other).decode()

    return _rewrite_principals(policy, rewrite)


def replace_arns_by_ids(policy: str, kind: PolicyKind, existing: Mapping[str, str], author: str | None) -> str:
    """Return a valid new policy as it is stored; ``existing`` has the unique ids of its principals, by ARN.

    Responses show stored policies with ARNs. So that the account ``author`` cannot translate the ids in its events into
    names, ids that it wrote for principals of other accounts are marked, and shown as ids. None stands for an operator.

    Raises ServiceError LimitExceededException if the marks make the policy too long.
    """
    foreign_ids = {
        unique_id for arn, unique_id in existing.items() if arn != unique_id and arn.split(":")[4:5] != [author]
    }
    marked = policy
    if author is not None:
        marked = _rewrite_principals(
            policy, lambda written, name: f'{_MARKED_ID_START}{name[1:]}"' if name in foreign_ids else written
        )
    stored = rename_in_policy(marked, lambda name: existing.get(name, name))
    if marked != policy:
        parse(stored, kind)  # a stored policy that does not parse would lock everybody out
    return stored


def _rewrite_principals(policy: str, rewrite: Callable[[str, str], str]) -> str:
    """Replace each principal's JSON string by what ``rewrite`` returns for that string and its value."""
    member = ""

    def replaced(string: re.Match[str]) -> str:
        nonlocal member
        written: str = string[1]
        if string[2]:
            member = _name.decode(written)
        elif member == "AWS":  # "AWS" occurs only in Principal and NotPrincipal
            return rewrite(written, _name.decode(written))
        return string[0]

    return _STRING.sub(replaced, policy)


class _Statement(msgspec.Struct, rename="pascal"):
    principal: _Element = None
    not_principal: _Element = None


class _Policy(msgspec.Struct, rename="pascal"):
    statement: _Statement | list[_Statement]


_decoder: Final = msgspec.json.Decoder(_Policy)


def principals_in(text: str) -> frozenset[str]:
    """Return the ``Principals.identities`` of a policy. May be empty if the policy does not parse."""
    if len(text) > MAX_SIZE:
        return _NOBODY
    try:
        written = _decoder.decode(text).statement
        statements = written if isinstance(written, list) else [written]
        elements = [element for statement in statements for element in (statement.principal, statement.not_principal)]
        return _NOBODY.union(*[principals(element).identities for element in elements if element is not None])
    except (msgspec.DecodeError, UnicodeError, RecursionError, ServiceError):
        return _NOBODY


def require_existing_principals(policy: CompiledPolicy, existing: Mapping[str, str]) -> None:
    """Raise MalformedPolicyDocumentException unless all principals in the policy exist, by either name."""
    names = frozenset([*existing, *existing.values()])
    for statement in policy.statements:
        listed = statement.source.principals
        if listed is not None and not listed.identities <= names:
            raise invalid_principals()
