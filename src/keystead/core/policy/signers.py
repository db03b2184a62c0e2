"""The signers that a key policy names: public keys in its conditions on ``keystead:SignedWith``."""

import re
from typing import Final

from keystead.core.policy.compiled import CompiledPolicy
from keystead.core.policy.condition_keys import fold_case
from keystead.core.policy.malformed import build_malformed_policy_error

SIGNED_WITH_CONDITION_KEY: Final = "keystead:signedwith"
_SHA256_HEX_PATTERN: Final = re.compile(r"[0-9a-f]{64}")


def find_policy_signers(policy: CompiledPolicy) -> tuple[bytes, ...]:
    """Return the sorted public key digests in a policy's ``keystead:SignedWith`` conditions.

    Raises MalformedPolicyDocumentException if a value is not a SHA-256 digest.
    """
    digests = {
        value
        for statement in policy.statements
        for condition in statement.source.conditions
        if fold_case(condition.key) == SIGNED_WITH_CONDITION_KEY
        for value in condition.values
    }
    if not all(map(_SHA256_HEX_PATTERN.fullmatch, digests)):
        raise build_malformed_policy_error(
            "Each keystead:SignedWith value must be the SHA-256 of a public key: 64 lowercase hex digits."
        )
    return tuple(sorted(map(bytes.fromhex, digests)))
