"""The signers that a key policy names: public keys in its conditions on ``keystead:SignedWith``."""

import re
from typing import Final

from keystead.core.policy.compiled import CompiledPolicy
from keystead.core.policy.condition_keys import ignoring_case
from keystead.core.policy.malformed import malformed

SIGNED_WITH: Final = "keystead:signedwith"
_DIGEST: Final = re.compile(r"[0-9a-f]{64}")


def signers_in(policy: CompiledPolicy) -> tuple[bytes, ...]:
    """Return the sorted public key digests in a policy's ``keystead:SignedWith`` conditions.

    Raises MalformedPolicyDocumentException if a value is not a SHA-256 digest.
    """
    named = {
        value
        for statement in policy.statements
        for condition in statement.source.conditions
        if ignoring_case(condition.key) == SIGNED_WITH
        for value in condition.values
    }
    if not all(map(_DIGEST.fullmatch, named)):
        raise malformed("Each keystead:SignedWith value must be the SHA-256 of a public key: 64 lowercase hex digits.")
    return tuple(sorted(map(bytes.fromhex, named)))
