"""What the page gets from the code of the commands, so that both decide alike."""

from collections.abc import Mapping, Sequence

import msgspec

from keystead import errors
from keystead.client.key_callers import CallersQuery, fetch_callers, resolve_query
from keystead.client.key_changes import (
    CreateKeyOptions,
    add_named_key,
    build_name_taken_error,
    complete_key_options,
    find_key,
)
from keystead.client.key_labels import describe_risk, fetch_labeled_key, plan_names, plan_tags
from keystead.client.key_names import build_new_alias
from keystead.client.key_reports import KeyReport
from keystead.client.kms_client import KmsClient
from keystead.client.web_console.denials import DeniedEvent, explain_denial
from keystead.client.web_console.identities import AccountCache
from keystead.client.web_console.key_access import fetch_access_report
from keystead.core.access.lockout import find_needed_labels


class _AccessQuery(msgspec.Struct, frozen=True, rename="camel"):
    key: str
    must_be_new: bool = False


class _LabelChange(msgspec.Struct, frozen=True, rename="camel"):
    """A key, and the tags and names that the user is about to give it or take from it."""

    key: str
    tags: Mapping[str, str] = {}
    names: Sequence[str] = ()
    removed_tags: Sequence[str] = ()
    removed_names: Sequence[str] = ()


class _NewKey(msgspec.Struct, frozen=True):
    name: str
    spec: str
    usage: str
    description: str = ""
    tags: Mapping[str, str] = {}
    policy: str | None = None


def build_report(client: KmsClient, account: AccountCache, name: str, body: bytes) -> object:
    """Return a report, for which only reading operations are called; raises ServiceError and OperatorError."""
    match name:
        case "access":
            query = _decode(body, _AccessQuery)
            return fetch_access_report(client, account, query.key, must_be_new=query.must_be_new)
        case "callers":
            return fetch_callers(client, _decode(body, CallersQuery))
        case "period":
            return resolve_query(_decode(body, CallersQuery))
        case "denial":
            return explain_denial(_decode(body, DeniedEvent))
        case "lockout":
            return _judge_label_change(client, _decode(body, _LabelChange))
        case _:
            raise errors.ServiceError("Forbidden", "The console has no such report.")


def create_key(client: KmsClient, body: bytes) -> KeyReport:
    """Create a key with a name; raises ServiceError and OperatorError."""
    key = _decode(body, _NewKey)
    options = CreateKeyOptions(
        name=key.name, description=key.description, spec=key.spec, usage=key.usage, tags=key.tags, policy=key.policy
    )
    options = complete_key_options(options)
    if existing := find_key(client, build_new_alias(key.name)):
        raise build_name_taken_error(key.name, existing["KeyState"])
    outcome: list[str] = []
    try:
        return add_named_key(client, options, lambda *lines: outcome.extend(lines))
    except (errors.ServiceError, errors.OperatorError) as error:
        if not outcome:
            raise
        raise errors.OperatorError(f"the key could not be named: {error}", "; ".join(outcome)) from None


def _judge_label_change(client: KmsClient, change: _LabelChange) -> Mapping[str, object]:
    """Refuse what ``key tag`` and ``key name`` refuse, and return the risk about which they would ask."""
    key = fetch_labeled_key(client, change.key)
    steps = list(plan_tags(change.tags, change.removed_tags, key))
    if change.names or change.removed_names:
        steps += plan_names(change.names, change.removed_names, key)
    risk = [line.removeprefix("warning: ") for line in describe_risk(key, steps)]
    return {"needed": find_needed_labels(key), "risk": risk}


def _decode[T](body: bytes, shape: type[T]) -> T:
    try:
        return msgspec.json.decode(body, type=shape)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        raise errors.ServiceError("BadRequest", "The request lacks a member, or has one of a wrong type.") from None
