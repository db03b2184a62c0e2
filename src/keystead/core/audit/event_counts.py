"""Counts audit events by time, key, caller and operation, and validates and sums the counts of event readers."""

from collections import Counter
from collections.abc import Collection, Iterable
from typing import Final, NamedTuple

import msgspec

from keystead.core.audit.accounts import list_key_arns_visible_to_caller
from keystead.core.audit.blocks import AuditRecordsForAccount
from keystead.core.audit.event_pages import MAX_MODULE_SIGNATURE_AGE_MS, verify_signed_chain_head
from keystead.core.audit.lookup import parse_user_name
from keystead.core.audit.unstored_changes import is_correction
from keystead.core.operations.table import OPERATIONS
from keystead.core.protocols.aws_json.extension import ENCRYPTING_WRITE_OPERATIONS
from keystead.core.protocols.event_counts import TIME_SLOT_DURATION_MS, AuditTrailCounts, CountQuery
from keystead.core.protocols.proof import decode_caller_claims
from keystead.errors import FormatError
from keystead.identifiers import ModuleId
from keystead.primitives.cache import cache_results

CORRECTED_OPERATIONS: Final = frozenset(
    name
    for name, operation in OPERATIONS.items()
    if operation.effect == "change" and name not in ENCRYPTING_WRITE_OPERATIONS
)


class CounterKey(NamedTuple):
    """The properties by which events are counted."""

    slot: int
    key_arn: str
    """Empty in the counter that includes every event exactly once, however many keys it has."""
    caller: str
    """The name of the user or role, or ``account:ID`` for a caller from another account."""
    operation: str
    has_error: bool
    session: str
    """The name of the role session; empty for other callers."""


def count_records(records: AuditRecordsForAccount) -> Counter[CounterKey]:
    """Return how these audit records change the counters. A record counts once, and once for each of its KMS keys."""
    changes = Counter[CounterKey]()
    slot = records.time // TIME_SLOT_DURATION_MS
    for use in records.uses:
        account, caller, session, operation = _parse_caller_and_operation(records.standings[use.claims_index])
        # Counts must not reveal a key that the event itself hides.
        keys = list_key_arns_visible_to_caller(use, [records.keys[index] for index in use.keys], account)
        for arn in {"", *keys}:
            counter = CounterKey(slot, arn, caller, operation, bool(use.code), session)
            changes[counter] += 1
            if use.code and is_correction(use.code):  # the change was counted as a success before
                changes[counter._replace(has_error=False)] -= 1
    return changes


def is_change(encoded_claims: bytes) -> bool:
    """Return whether an audit record is that of a change, which gets a correction if it is not stored."""
    return _parse_caller_and_operation(encoded_claims)[-1] in CORRECTED_OPERATIONS


@cache_results("claims", lambda _names, encoded: 700 + len(encoded))
def _parse_caller_and_operation(encoded: bytes) -> tuple[str, str, str, str]:
    """Return the account, caller name, session name and operation from an audit record's encoded request details."""
    claims = decode_caller_claims(encoded)
    name = parse_user_name(claims.principal)
    if claims.attached is not None and claims.attached.role:
        return claims.account, parse_user_name(claims.attached.role), name, claims.action
    return claims.account, name or f"account:{claims.account}", "", claims.action


def qualify_caller(name: str, *, is_role: bool) -> str:
    """Return ``user/NAME`` or ``role/NAME``. The root user and other accounts keep their names."""
    if is_role:
        return f"role/{name}"
    return name if get_caller_kind(name) else f"user/{name}"


def get_caller_kind(caller: str) -> str:
    """Return ``user``, ``role``, ``root`` or ``account``; empty for the bare name of a user or role."""
    kind = caller.replace(":", "/").partition("/")[0]
    return kind if kind != caller or kind == "root" else ""


def strip_caller_kind(caller: str) -> str:
    """Return the name of a caller without ``user/`` or ``role/``."""
    return caller.rpartition("/")[2]


def list_counted_operations(effects: Collection[str]) -> list[str]:
    """Return the operations that use key material, read stored data or change it, as ``effects`` selects."""
    also = ENCRYPTING_WRITE_OPERATIONS if "use" in effects else frozenset()
    return [name for name, operation in OPERATIONS.items() if operation.effect in effects or name in also]


class ValidatedEventCounts(msgspec.Struct, frozen=True):
    """One module's event counts, and the period for which they are complete. VerifiedEvents describes the fields."""

    module: ModuleId
    counts: AuditTrailCounts
    since: int
    until: int
    is_current: bool


def validate_event_counts(
    counts: AuditTrailCounts, query: CountQuery, ed25519: bytes | None, now: int
) -> ValidatedEventCounts:
    """Validate the audit event counts that the event reader service returned for one module; raises Refusal.

    The counts are not signed, so they cannot be verified. This function verifies only the module's signature on the
    head of the account's hash chain, which shows how recent the counts are. ``ed25519`` is the module's public key, or
    None if the module has left the domain.
    """
    if len(counts.periods) != query.periods:
        raise FormatError(f"the event reader counted {len(counts.periods)} periods instead of {query.periods}")
    statement = verify_signed_chain_head(counts.statement, counts.module, query.account, ed25519)
    since = max(counts.since, 0 if statement is None else statement.since)
    return ValidatedEventCounts(
        module=counts.module,
        counts=counts,
        since=since if since > query.first_slot * TIME_SLOT_DURATION_MS else 0,
        until=counts.until if statement is None else statement.time,
        is_current=statement is not None and statement.time > now - MAX_MODULE_SIGNATURE_AGE_MS,
    )


def merge_namesakes(callers: Iterable[tuple[str, int]], limit: int) -> tuple[tuple[str, int], ...]:
    """Rank callers by their names alone, so that a user and a role of one name count together."""
    return rank_names_by_event_count(((strip_caller_kind(caller), events) for caller, events in callers), limit)


def rank_names_by_event_count(counted: Iterable[tuple[str, int]], limit: int) -> tuple[tuple[str, int], ...]:
    """Sum the event counts per name, and return the ``limit`` highest totals. Ties are in alphabetical order."""
    totals = Counter[str]()
    for name, events in counted:
        totals[name] += events
    return tuple(sorted(totals.items(), key=lambda total: (-total[1], total[0]))[:limit])
