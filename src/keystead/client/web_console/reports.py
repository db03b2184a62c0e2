"""Answers for the page that take several requests, from the same code as those of ``keystead key``."""

from collections.abc import Sequence

import msgspec

from keystead import errors
from keystead.client.key_callers import CallersQuery, fetch_callers
from keystead.client.key_labels import describe_risk, fetch_labeled_key, plan_names, plan_tags
from keystead.client.kms_client import KmsClient
from keystead.core.access.lockout import find_needed_labels


class _LockoutQuery(msgspec.Struct, frozen=True):
    """A key, and the tags or names that the user is about to give it."""

    key: str
    tags: dict[str, str] = {}
    names: Sequence[str] = ()


def build_report(client: KmsClient, name: str, body: bytes) -> object:
    """Return the report ``callers`` or ``lockout`` about a key; raises ServiceError and OperatorError."""
    try:
        query = msgspec.json.decode(body, type=CallersQuery if name == "callers" else _LockoutQuery)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        raise errors.ServiceError("BadRequest", "The request has no valid key, operations and times.") from None
    if isinstance(query, CallersQuery):
        return fetch_callers(client, query)
    key = fetch_labeled_key(client, query.key)
    steps = [] if key.unread else [*plan_tags(query.tags, (), key), *plan_names(query.names, (), key)]
    return {"needed": find_needed_labels(key), "unread": key.unread, "risky": bool(describe_risk(key, steps))}
