"""Answers for the page that take several requests, from the same code as those of ``keystead key``."""

import msgspec

from keystead import errors
from keystead.client.key_callers import CallersQuery, fetch_callers
from keystead.client.key_labels import fetch_labeled_key
from keystead.client.kms_client import KmsClient
from keystead.core.access.lockout import find_needed_labels


def build_report(client: KmsClient, name: str, body: bytes) -> object:
    """Return the report ``callers`` or ``lockout`` about a key; raises ServiceError and OperatorError."""
    try:
        query = msgspec.json.decode(body, type=CallersQuery)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        raise errors.ServiceError("BadRequest", "The request has no valid key, operations and times.") from None
    if name == "callers":
        return fetch_callers(client, query)
    key = fetch_labeled_key(client, query.key)
    return {"needed": find_needed_labels(key), "unread": key.unread}
