"""Finds the Denies and the permissions boundary that a change takes from a principal."""

import json
from collections.abc import Iterator, Mapping
from typing import Any, Final

from keystead.core.identities.iam_steps import EMPTY_TRUST_POLICY
from keystead.core.identities.managed_policies import index_default_versions
from keystead.core.identities.principals import Identity
from keystead.core.identities.store import IdentityStore
from keystead.core.policy.enforceability import is_allow_list

_COMPACT_SEPARATORS: Final = (",", ":")


def list_lifted_limits(before: IdentityStore, after: IdentityStore) -> list[str]:
    """Describe each Deny and boundary that a principal of both stores has only in the first.

    A statement that has only moved, or is only written differently, is no loss. Any other change of it counts as one.
    """
    old_texts, new_texts = index_default_versions(before.policies), index_default_versions(after.policies)
    successors = {identity.arn: identity for identity in after.identities}
    lines: list[str] = []
    for old in before.identities:
        new = successors.get(old.arn)
        if new is None or (new == old and old_texts == new_texts):
            continue
        lost = [
            *_list_lost_denies(_index_policies(old, old_texts), _index_policies(new, new_texts)),
            *_list_lost_denies(_index_trust(old), _index_trust(new)),
        ]
        boundaries = old_texts.get(old.boundary, old.boundary), new_texts.get(new.boundary, new.boundary)
        if old.boundary and _summarize_boundary(boundaries[0]) != _summarize_boundary(boundaries[1]):
            lost.append(f"the permissions boundary {old.boundary}")
        if old.kind == "root" and is_allow_list(old.policies) and not _list_allows(old) <= _list_allows(new):
            lost.append("the list of what the account's principals may do")
        lines += (f"{old.arn}: {limit}" for limit in lost)
    return lines


def _index_policies(identity: Identity, managed_texts: Mapping[str, str]) -> dict[str, str]:
    inline = {f"the policy {name}": text for name, text in identity.inline_policies.items()}
    return inline | {arn: managed_texts[arn] for arn in identity.managed if arn in managed_texts}


def _index_trust(identity: Identity) -> dict[str, str]:
    # That Deny only stands for the missing trust policy of a role that IAM has created.
    is_missing = not identity.trust or json.loads(identity.trust) == json.loads(EMPTY_TRUST_POLICY)
    return {} if is_missing else {"the trust policy": identity.trust}


def _list_lost_denies(before: Mapping[str, str], after: Mapping[str, str]) -> Iterator[str]:
    kept = {meaning for text in after.values() for meaning in _index_statements(text)}
    for name, text in before.items():
        for meaning, statement in _index_statements(text).items():
            if statement["Effect"] == "Deny" and meaning not in kept:
                yield f"a Deny of {name}: {json.dumps(statement, separators=_COMPACT_SEPARATORS)}"


def _list_allows(identity: Identity) -> set[str]:
    statements = (entry for text in identity.policies for entry in _index_statements(text).items())
    return {meaning for meaning, statement in statements if statement["Effect"] == "Allow"}


def _summarize_boundary(boundary: str) -> set[str]:
    return set(_index_statements(boundary)) if boundary.startswith("{") else {boundary}


def _index_statements(policy: str) -> dict[str, dict[str, Any]]:
    """Return the statements of a policy, each under a text that does not depend on its Sid or on any order."""
    document = json.loads(policy)
    statements = document["Statement"] if isinstance(document["Statement"], list) else [document["Statement"]]
    indexed = {}
    for statement in statements:
        meaning = json.dumps(_normalize({**statement, "Sid": ""}), sort_keys=True)
        # The version decides whether this is a variable, or a literal.
        version = document.get("Version", "") if "${" in meaning else ""
        indexed[meaning + version] = statement
    return indexed


def _normalize(element: object) -> object:
    if isinstance(element, dict):
        return {name: _normalize(value) for name, value in element.items()}
    return sorted(set(map(str, element))) if isinstance(element, list) else [str(element)]
