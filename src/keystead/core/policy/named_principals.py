"""Finds and renames the principals in key policies (``spec/policy.md``, Principals).

Every principal in a new policy must exist, and only the authentication service knows which ones do. The front end
queries it for the principals in the policy, and the security module rejects the policy unless the proof confirms all of
them.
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
"""Maps a principal's ARN to its unique id or the reverse; returns other names unchanged."""

_name: Final = json.Decoder(str)
_STRING: Final = re.compile(r'("[^"\\]*(?:\\.[^"\\]*)*")(\s*:)?')
_MARKED_ID_START: Final = '"\\u0041'
"""The letter A, which starts every unique id, written as a JSON escape. This marks an id without changing its value."""
_NOBODY: Final[frozenset[str]] = frozenset()
_Element: TypeAlias = str | dict[str, str | list[str]] | None


def rename_in_policy(policy: str, rename: Rename) -> str:
    """Return the text of a valid key policy with its principals renamed and everything else unchanged.

    Unique ids that ``replace_arns_by_ids`` has marked are not renamed.
    """

    def rewrite(written: str, name: str) -> str:
        other = name if written.startswith(_MARKED_ID_START) else rename(name)
        return written if other == name else json.encode(other).decode()

    return _rewrite_principals(policy, rewrite)


def replace_arns_by_ids(policy: str, kind: PolicyKind, existing: Mapping[str, str], author: str | None) -> str:
    """Return the stored form of a valid new policy. ``existing`` maps its principals' ARNs to their unique ids.

    Responses show stored policies with ARNs. The account ``author`` could use that to translate the unique ids in its
    audit events into the names of other accounts' principals. So ids that the author wrote for such principals are
    marked, and are shown as ids. ``author`` is None for an operator.

    Raises LimitExceededException if the marks make the policy too long.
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
    """Replace the JSON string of each principal with the result of ``rewrite(literal, decoded_value)``."""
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
    """Return the principals in a policy that must exist. The result may be empty if the policy is malformed."""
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
    """Raise MalformedPolicyDocumentException unless every principal in the policy exists, by ARN or unique id."""
    names = frozenset([*existing, *existing.values()])
    for statement in policy.statements:
        listed = statement.source.principals
        if listed is not None and not listed.identities <= names:
            raise invalid_principals()
