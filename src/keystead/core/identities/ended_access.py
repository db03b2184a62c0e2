"""Takes everything from a user or role that gives it access, and keeps everything that limits it."""

import json
from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from keystead.core.identities.principals import Identity

_MAX_POLICY_NAME_CHARACTERS: Final = 120
"""Leaves room to make a name unique."""


def end_access(managed_texts: Mapping[str, str], identity: Identity) -> Identity:
    """Return the principal without credentials, and without an Allow in its policies or its trust policy.

    Its Denies and its boundary stay, because a key policy may name it. ``managed_texts`` has the documents of its
    managed policies, by ARN. Any other one stays attached, since it may have a Deny.
    """
    inline = {name: denials for name, text in identity.inline_policies.items() if (denials := keep_denials(text))}
    managed = []
    for arn in identity.managed:
        text = managed_texts.get(arn)
        if text is None or (denials := keep_denials(text)) == text:
            managed.append(arn)
        elif denials:
            name = f"denied-by-{arn.rpartition('/')[2]}"[:_MAX_POLICY_NAME_CHARACTERS]
            while inline.setdefault(name, denials) != denials:
                name += "+"
    return replace(
        identity,
        policies=tuple(inline.values()),
        policy_names=tuple(inline),
        managed=tuple(managed),
        trust=identity.trust and keep_denials(identity.trust),
        keys=(),
        certificates=(),
    )


def keep_denials(policy: str) -> str:
    """Return a policy without its Allow statements: the same text if it has none, and empty if nothing is left."""
    document = json.loads(policy)
    statements = document["Statement"] if isinstance(document["Statement"], list) else [document["Statement"]]
    denials = [statement for statement in statements if statement["Effect"] == "Deny"]
    if denials == statements:
        return policy
    return json.dumps({**document, "Statement": denials}, ensure_ascii=False, separators=(",", ":")) if denials else ""
