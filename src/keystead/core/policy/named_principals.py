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
from keystead.core.policy.document import MAX_SIZE
from keystead.core.policy.principals import invalid_principals, principals
from keystead.errors import ServiceError

Rename: TypeAlias = Callable[[str], str]
"""Returns another name for a principal, or the same."""

_name: Final = json.Decoder(str)
_STRING: Final = re.compile(r'("[^"\\]*(?:\\.[^"\\]*)*")(\s*:)?')
_NOBODY: Final[frozenset[str]] = frozenset()
_Element: TypeAlias = str | dict[str, str | list[str]] | None


def rename_in_policy(policy: str, rename: Rename) -> str:
    """Return the text of a valid key policy with principals renamed and everything else unchanged."""
    member = ""

    def replaced(string: re.Match[str]) -> str:
        nonlocal member
        written: str = string[1]
        if string[2]:
            member = _name.decode(written)
        elif member == "AWS":  # "AWS" occurs only in Principal and NotPrincipal
            name = _name.decode(written)
            other = rename(name)
            return written if other == name else json.encode(other).decode()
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


def hide_foreign_ids(policy: str, existing: Mapping[str, str], account: str) -> dict[str, str]:
    """Return ``existing`` without the principals of other accounts that the policy names by unique id.

    Responses show stored policies with ARNs. If a new policy of ``account`` could contain any unique id, that account
    could translate the ids in its events to the names of other accounts' users and roles.
    """
    named = principals_in(policy)
    return {
        arn: unique_id
        for arn, unique_id in existing.items()
        if arn == unique_id or unique_id not in named or arn.split(":")[4:5] == [account]
    }


def require_existing_principals(policy: CompiledPolicy, existing: Mapping[str, str]) -> None:
    """Raise MalformedPolicyDocumentException unless all principals in the policy exist, by either name."""
    names = frozenset([*existing, *existing.values()])
    for statement in policy.statements:
        listed = statement.source.principals
        if listed is not None and not listed.identities <= names:
            raise invalid_principals()
