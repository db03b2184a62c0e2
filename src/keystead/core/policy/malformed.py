"""The errors for invalid policies (``spec/policy.md``, Invalid policies).

Their messages quote the policy, so they are only for its author and must not be logged.
"""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import msgspec

from keystead.errors import ServiceError

_ERROR_CODE: Final = "MalformedPolicyDocumentException"
_MAX_QUOTED_CHARACTERS: Final = 200


class JsonNumberText(str):
    """A JSON number, kept as the text that the policy contains."""

    __slots__ = ()

    def __repr__(self) -> str:
        """Omit the quotes. Statements with the same ``repr`` are shared, so a number must not look like a string."""
        return str(self)


class JsonObjectWithDuplicateKey(msgspec.Struct, frozen=True):
    """Stands for a JSON object with a duplicate member. No rule of the grammar accepts a value of this type."""

    duplicate_name: str


def build_malformed_policy_error(problem: str) -> ServiceError:
    """Return a MalformedPolicyDocumentException. Values in ``problem`` must come from ``quote_value``."""
    return ServiceError(_ERROR_CODE, problem)


def build_invalid_value_error(requirement: str, value: object) -> ServiceError:
    """Return the error for a value that violates a requirement, such as ``Sid must be a string``."""
    if isinstance(value, JsonObjectWithDuplicateKey):
        return build_malformed_policy_error(f"A JSON object has the member {quote_value(value.duplicate_name)} twice.")
    return build_malformed_policy_error(f"{requirement}, not {quote_value(value)}.")


def quote_value(value: object) -> str:
    """Format a JSON value from a policy so that an error message can quote it.

    Scalars are shown as ASCII JSON, truncated if they are long. Lists and objects are only described, as in "a list".
    """
    if isinstance(value, list):
        return "a list" if value else "an empty list"
    if isinstance(value, dict | JsonObjectWithDuplicateKey):
        return "an object" if value else "an empty object"
    text = value if isinstance(value, JsonNumberText) else json.dumps(value)
    return text if len(text) <= _MAX_QUOTED_CHARACTERS else f"{text[:_MAX_QUOTED_CHARACTERS]}..."


@contextmanager
def prefix_errors_with_statement_number(number: int, sid: object) -> Iterator[None]:
    """Prefix each MalformedPolicyDocumentException with the statement's number, counted from 1, and its Sid."""
    try:
        yield
    except ServiceError as error:
        if error.code != _ERROR_CODE:
            raise
        label = f" ({quote_value(sid)})" if sid and type(sid) is str else ""
        raise build_malformed_policy_error(f"Statement {number}{label}: {error.message}") from None
