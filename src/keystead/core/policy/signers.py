"""Finds a key's signers: the client public keys that its policy names in conditions on ``keystead:SignedWith``."""

import re
from typing import Final

from keystead.core.policy.compiled import CompiledPolicy
from keystead.core.policy.condition_keys import fold_case
from keystead.core.policy.document import Statement, check_statements
from keystead.core.policy.malformed import build_invalid_value_error

CONDITION_KEY_FOR_REQUEST_SIGNER: Final = "keystead:signedwith"
_SHA256_HEX_PATTERN: Final = re.compile(r"[0-9a-f]{64}")


def find_required_request_signers(policy: CompiledPolicy) -> tuple[bytes, ...]:
    """Return the sorted public key digests in a policy's ``keystead:SignedWith`` conditions.

    Raises MalformedPolicyDocumentException if a value is not a SHA-256 digest.
    """
    statements = [statement.source for statement in policy.statements]
    check_statements(statements, _require_signers_are_sha256_digests)
    return tuple(sorted({bytes.fromhex(value) for statement in statements for value in _list_signers(statement)}))


def _list_signers(statement: Statement) -> list[str]:
    return [
        value
        for condition in statement.conditions
        if fold_case(condition.key) == CONDITION_KEY_FOR_REQUEST_SIGNER
        for value in condition.values
    ]


def _require_signers_are_sha256_digests(statement: Statement) -> None:
    for value in _list_signers(statement):
        if not _SHA256_HEX_PATTERN.fullmatch(value):
            raise build_invalid_value_error(
                "A keystead:SignedWith value must be the SHA-256 of a public key in 64 lowercase hex digits", value
            )
