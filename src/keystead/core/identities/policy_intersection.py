"""Combines two versions of a policy into one that permits nothing which either of them forbids."""

from collections.abc import Iterable
from typing import Final

import msgspec

DENY_ALL_POLICY: Final = '{"Statement":{"Effect":"Deny","Action":"*","Resource":"*"}}'


class _RawPolicyDocument(msgspec.Struct, rename="pascal"):
    statement: dict[str, msgspec.Raw] | list[dict[str, msgspec.Raw]]
    version: str = "2008-10-17"


def intersect_policies(first: Iterable[str], second: Iterable[str]) -> str:
    """Combine two sets of JSON policies into one policy that allows only what both sets allow.

    The result has the Allow statements that occur in both ``first`` and ``second``, and all of their Deny statements.
    Empty strings in the input are skipped. If no statement is left, the result is an empty string.
    """
    (first_allows, first_denies), (second_allows, second_denies) = _split_statements(first), _split_statements(second)
    statements = (first_allows & second_allows) | first_denies | second_denies
    if not statements:
        return ""
    # Use the newer policy language version. The older one treats policy variables as plain text, so a Deny statement
    # with a variable would stop matching.
    version = max(version for version, _ in statements)
    # Conversely, an Allow statement with a variable from an older-version policy would begin to match, so it is
    # dropped.
    retained = {
        text
        for own_version, text in statements
        if own_version == version or b"${" not in text or (own_version, text) in first_denies | second_denies
    }
    return msgspec.json.encode(
        {"Version": version, "Statement": [msgspec.Raw(text) for text in sorted(retained)]}
    ).decode()


def _split_statements(policies: Iterable[str]) -> tuple[set[tuple[str, bytes]], set[tuple[str, bytes]]]:
    """Split the statements of the policies into a set of Allow statements and a set of Deny statements.

    A statement is returned as a pair: its policy's ``Version`` element, and its JSON without the ``Sid``.
    """
    allows: set[tuple[str, bytes]] = set()
    denies: set[tuple[str, bytes]] = set()
    for policy in filter(None, policies):
        document = msgspec.json.decode(policy, type=_RawPolicyDocument)
        for statement in document.statement if isinstance(document.statement, list) else [document.statement]:
            text = msgspec.json.encode({name: statement[name] for name in sorted(statement) if name != "Sid"})
            is_allow = msgspec.json.decode(statement["Effect"]) == "Allow"
            (allows if is_allow else denies).add((document.version, text))
    return allows, denies
