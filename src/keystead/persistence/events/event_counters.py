"""The counters of the event index, which are updated together with its events.

Each counter covers one *slot*, a quarter of an hour. A query reads counters instead of events. Its cost therefore
depends on how many different callers and keys were active in each slot, and not on the number of requests.
"""

import sqlite3
from collections import Counter
from collections.abc import Mapping
from functools import lru_cache
from itertools import groupby
from operator import itemgetter
from typing import Final

import msgspec

from keystead.core.audit.event_counts import (
    CounterKey,
    list_counted_operations,
    qualify_caller,
    rank_names_by_event_count,
)
from keystead.core.protocols.event_counts import MAX_RANKING_ENTRIES, TIME_SLOT_DURATION_MS, CountQuery, Ranking
from keystead.primitives.digest import sha256

COUNTER_SCHEMA: Final = """
    CREATE TABLE counters (
        account INTEGER, slot INTEGER, key INTEGER, caller TEXT, operation TEXT, has_error INTEGER, session TEXT,
        events INTEGER, PRIMARY KEY (account, slot, key, caller, operation, has_error, session)
    ) WITHOUT ROWID;
    CREATE TABLE counted_keys (
        account INTEGER, key INTEGER, arn TEXT, events INTEGER, PRIMARY KEY (account, key)
    ) WITHOUT ROWID;
"""
MAX_COUNTERS_PER_QUERY: Final = 60_000
"""The counters that a query may read for its periods, and again for its keys, at all modules of a host together.

One thread serves all accounts, so an account that uses its whole request quota must leave most of the time to others.
A query that reaches the limit omits its oldest periods.
"""
_PLACEHOLDER_FOR_ALL_KEYS: Final = 0
"""Takes the place of a key's hash in the counters that are not specific to one key."""
_FILTER_CONDITION_SQL: Final = """
    (:has_error IS NULL OR has_error = :has_error) AND (
        :user_name = '' OR :user_name IN (caller, session) OR CASE session
            WHEN '' THEN :user_name = 'user/' || caller
            ELSE :user_name IN ('role/' || caller, 'assumed-role/' || caller || '/' || session)
        END
    )
"""
_SELECT_TIME_SLOT_COUNTS: Final = f"""
    WITH RECURSIVE used (used_slot) AS (
        SELECT max(slot) FROM counters WHERE account = :account AND slot BETWEEN :first AND :last
        UNION ALL
        SELECT (SELECT max(slot) FROM counters WHERE account = :account AND slot >= :first AND slot < used_slot)
        FROM used WHERE used_slot IS NOT NULL
    )
    SELECT slot, caller, session <> '', operation, has_error, sum(events * ({_FILTER_CONDITION_SQL})), count(*) FROM (
        SELECT counters.* FROM used CROSS JOIN counters ON account = :account AND slot = used_slot AND key = :key
        LIMIT :limit
    )
    GROUP BY slot, caller, session <> '', operation, has_error ORDER BY slot DESC
"""  # noqa: S608 - only constants
"""Steps from each used slot to the one before it, so that the counters of other keys are never read."""
_SELECT_FIRST_TIME_SLOT_OVER_LIMIT: Final = """
    SELECT slot FROM counters WHERE account = :account AND slot BETWEEN :first AND :last
    ORDER BY slot DESC LIMIT 1 OFFSET :limit
"""
_SELECT_BUSIEST_KEYS: Final = f"""
    SELECT arn, total FROM (
        SELECT key, sum(events) AS total FROM counters
        WHERE account = :account AND slot BETWEEN :first AND :last AND key <> {_PLACEHOLDER_FOR_ALL_KEYS}
            AND {_FILTER_CONDITION_SQL}
            AND (:operations IS NULL OR operation IN (SELECT value FROM json_each(:operations)))
        GROUP BY key HAVING total > 0 ORDER BY total DESC LIMIT {MAX_RANKING_ENTRIES}
    ) AS busiest CROSS JOIN counted_keys ON account = :account AND counted_keys.key = busiest.key ORDER BY total DESC
"""  # noqa: S608 - only constants


class EventTotals(msgspec.Struct, frozen=True):
    """One account's event counts at one security module. The fields mean the same as in AuditTrailCounts."""

    since: int
    periods: tuple[tuple[int, int], ...]
    callers: Ranking
    operations: Ranking
    keys: Ranking
    keys_since: int


def update_counters(database: sqlite3.Connection, account: int, changes: Mapping[CounterKey, int]) -> None:
    """Add ``changes``, which may be negative, to an account's event counters; delete counters that reach zero."""
    is_removal = sum(changes.values()) < 0
    counters = [
        (account, slot, _hash_key(arn), *properties, change) for (slot, arn, *properties), change in changes.items()
    ]
    keys = Counter[str]()
    for counted, change in changes.items():
        keys[counted.key_arn] += change
    del keys[""]
    database.executemany(
        "INSERT INTO counters VALUES (?, ?, ?, ?, ?, ?, ?, ?) "
        "ON CONFLICT (account, slot, key, caller, operation, has_error, session) "
        "DO UPDATE SET events = events + excluded.events",
        counters,
    )
    database.executemany(
        "INSERT INTO counted_keys VALUES (?, ?, ?, ?) "
        "ON CONFLICT (account, key) DO UPDATE SET events = events + excluded.events",
        [(account, _hash_key(arn), arn, change) for arn, change in keys.items()],
    )
    database.executemany(
        "DELETE FROM counters WHERE (account, slot, key, caller, operation, has_error, session, events) "
        "= (?, ?, ?, ?, ?, ?, ?, 0)",
        [counter[:-1] for counter, change in zip(counters, changes.values(), strict=True) if change <= 0 or is_removal],
    )
    database.executemany(
        "DELETE FROM counted_keys WHERE account = ? AND key = ? AND events = 0",
        [(account, _hash_key(arn)) for arn, change in keys.items() if change < 0],
    )


def read_totals(database: sqlite3.Connection, account: int | None, query: CountQuery, modules: int) -> EventTotals:
    """Count the audit events that match a query.

    ``account`` is the account's row ID in the index, or None if it has no row yet. ``modules`` is the number of
    modules that share the query's limit.
    """
    parameters = {
        "account": account,
        "key": _hash_key(query.key),
        "user_name": query.user_name,
        "has_error": query.has_error,
        "operations": msgspec.json.encode(list_counted_operations(query.effects)).decode() if query.effects else None,
    }
    counted_operations = frozenset(list_counted_operations(query.effects))
    periods = [[0, 0] for _ in range(query.periods)]
    callers, operations = Counter[str](), Counter[str]()
    limit = MAX_COUNTERS_PER_QUERY // modules
    since, remaining = 0, limit
    bounds = {"first": query.time_slots[0], "last": query.time_slots[-1], "limit": limit + 1}
    for slot, rows_of_slot in groupby(database.execute(_SELECT_TIME_SLOT_COUNTS, parameters | bounds), itemgetter(0)):
        rows = list(rows_of_slot)
        remaining -= sum([row[-1] for row in rows])
        if remaining < 0:
            since = (slot + 1) * TIME_SLOT_DURATION_MS
            break
        period = periods[(slot - query.first_slot) // query.slots_per_period]
        for _, caller, is_role, operation, has_error, events, _ in rows:
            # A counter is negative if a change was corrected in the slot after its own.
            if events > 0 and (not query.effects or operation in counted_operations):
                period[has_error] += events
                callers[qualify_caller(caller, is_role=is_role)] += events
                operations[operation] += events
    keys, keys_since = (
        (_report_event_count_for_one_key(database, parameters, callers.total()), 0)
        if query.key
        else _rank_keys_by_event_count(database, parameters, query.time_slots, limit)
    )
    return EventTotals(
        since=since,
        periods=tuple([(succeeded, failed) for succeeded, failed in periods]),
        callers=rank_names_by_event_count(callers.items(), MAX_RANKING_ENTRIES),
        operations=rank_names_by_event_count(operations.items(), MAX_RANKING_ENTRIES),
        keys=keys,
        keys_since=keys_since,
    )


def _report_event_count_for_one_key(
    database: sqlite3.Connection, parameters: Mapping[str, object], events: int
) -> Ranking:
    found = database.execute("SELECT arn FROM counted_keys WHERE account = :account AND key = :key", parameters)
    return tuple([(arn, events) for (arn,) in found if events])


def _rank_keys_by_event_count(
    database: sqlite3.Connection, parameters: Mapping[str, object], slots: range, limit: int
) -> tuple[Ranking, int]:
    """Return the KMS keys with the most audit events, and the time from which events were counted.

    A query reads at most ``limit`` counters, and leaves out the oldest events if it would need more. The
    returned time is 0 if nothing was left out.
    """
    bounded = {**parameters, "first": slots[0], "last": slots[-1], "limit": limit}
    omitted = database.execute(_SELECT_FIRST_TIME_SLOT_OVER_LIMIT, bounded).fetchone()
    first = slots[0] if omitted is None else omitted[0] + 1
    ranking = tuple(database.execute(_SELECT_BUSIEST_KEYS, bounded | {"first": first}))
    return ranking, 0 if omitted is None else first * TIME_SLOT_DURATION_MS


@lru_cache(4096)
def _hash_key(arn_or_id: str) -> int:
    """Return the number that stands for a key in the counters, because numbers are much faster to sort than ARNs."""
    key_id = arn_or_id.rpartition("/")[2]
    return int.from_bytes(sha256(key_id.encode())[:8], "big", signed=True) if arn_or_id else _PLACEHOLDER_FOR_ALL_KEYS
