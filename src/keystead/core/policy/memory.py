"""Upper estimates of the memory of compiled statements, for the budget of the caches.

A policy's length says little about its memory: the eight characters ``arn:::::`` compile to six patterns.
"""

from collections.abc import Sequence
from sys import getsizeof
from typing import Final

from keystead.core.policy.document import Statement

_STATEMENT_BYTES: Final = 2_200
_CONDITION_BYTES: Final = 3_200
_NAME_BYTES: Final = 100
_VALUE_BYTES: Final = 250
_PATTERN_BYTES: Final = 1_100
_PATTERNS_PER_ARN: Final = 6
_WILDCARD_OR_VARIABLE_BYTES: Final = 750
_COPIES_OF_TEXT: Final = 3
"""A string is kept as written, and up to twice more in case-folded or split form."""
_MASK_OVERHEAD_BYTES: Final = 200
_MASK_BITS_PER_BYTE: Final = 7


def estimate_statement_bytes(statement: Statement) -> int:
    """Estimate the memory of a statement in parsed and compiled form, including what evaluating it adds later."""
    size = _STATEMENT_BYTES + _estimate_strings([statement.sid or ""], 0)
    if statement.principals is not None:
        size += _estimate_strings([*statement.principals.accounts, *statement.principals.names], _VALUE_BYTES)
    if statement.actions is not None:
        size += sum(map(len, statement.actions.texts)) + _NAME_BYTES * len(statement.actions.texts)
    if statement.resources is not None and statement.resources.texts != ("*",):
        size += _CONDITION_BYTES + _estimate_patterns(statement.resources.texts, _PATTERNS_PER_ARN * _PATTERN_BYTES)
    for condition in statement.conditions:
        value_bytes = _VALUE_BYTES
        if condition.operator.startswith("Arn"):
            value_bytes = _PATTERNS_PER_ARN * _PATTERN_BYTES
        elif condition.operator.endswith("Like"):
            value_bytes = _PATTERN_BYTES
        size += _estimate_strings([condition.key], _CONDITION_BYTES) + _estimate_patterns(condition.values, value_bytes)
    return size


def _estimate_strings(texts: Sequence[str], bytes_each: int) -> int:
    return bytes_each * len(texts) + _COPIES_OF_TEXT * getsizeof("".join(texts))


def _estimate_patterns(texts: Sequence[str], bytes_each: int) -> int:
    size = _estimate_strings(texts, bytes_each)
    for text in texts:
        size += _WILDCARD_OR_VARIABLE_BYTES * sum(map(text.count, "*?$"))
        for piece in text.replace("${*}", "$").split("*"):
            if "?" in piece:  # searching for it builds a bit mask for each distinct character
                size += len(set(piece)) * (_MASK_OVERHEAD_BYTES + len(piece) // _MASK_BITS_PER_BYTE)
    return size
