"""An index by account of the audit events of one host's modules. The event reader service answers lookups from it.

The index is a SQLite file that one process owns. It only holds copies of audit records, so it can be deleted and
rebuilt from the audit trails. It is therefore not synced, and is recreated if it is damaged or has an unknown format.
An older index is upgraded instead, because it may have events whose audit files exist only in an archive.
"""

import sqlite3
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import pairwise
from os import statvfs
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from keystead.core.audit.access_keys import is_access_key_missing
from keystead.core.audit.blocks import (
    ACCOUNT_RECORDS_CODEC,
    AuditRecordsForAccount,
    HashChainHead,
    compute_account_digest,
)
from keystead.core.audit.event_counts import CounterKey, count_records
from keystead.core.journal import compute_next_batch_length
from keystead.core.ports import LogDiskUsage
from keystead.core.protocols.event_counts import CountQuery
from keystead.core.protocols.proof import decode_caller_claims
from keystead.identifiers import ModuleId
from keystead.persistence.events import attribute_index
from keystead.persistence.events.attribute_index import hash_attributes
from keystead.persistence.events.event_counters import COUNTER_SCHEMA, EventTotals, read_totals, update_counters
from keystead.persistence.events.grouped_commits import GroupedCommits
from keystead.persistence.events.repeats import REPEATS_SCHEMA, forget_repeats, note_repeats
from keystead.primitives import presence

_SCHEMA_VERSIONS: Final = (2, attribute_index.SCHEMA_VERSION_WITH_TERMS)
_SCHEMA_V1: Final = """
    PRAGMA user_version = 1;
    CREATE TABLE trails (
        id INTEGER PRIMARY KEY, module BLOB UNIQUE, part INTEGER, end INTEGER, digest BLOB, since INTEGER, until INTEGER
    );
    CREATE TABLE accounts (id INTEGER PRIMARY KEY, trail INTEGER, account TEXT, UNIQUE (trail, account));
    CREATE TABLE uses (
        id INTEGER PRIMARY KEY, account INTEGER, before INTEGER, last INTEGER, time INTEGER, content BLOB
    );
    CREATE UNIQUE INDEX uses_by_number ON uses (account, before, last, time);
    CREATE TABLE attributes (
        account INTEGER, attribute INTEGER, before INTEGER, PRIMARY KEY (account, attribute, before)
    ) WITHOUT ROWID;
"""
# An account's records up to the sequence number `uncounted` were indexed by version 1, and are not in the counters yet.
_UPGRADE_TO_VERSION_2: Final = f"""
    BEGIN;
    {COUNTER_SCHEMA}
    ALTER TABLE accounts ADD COLUMN uncounted INTEGER NOT NULL DEFAULT 0;
    UPDATE accounts SET uncounted = coalesce(
        (SELECT last FROM uses WHERE uses.account = accounts.id ORDER BY before DESC LIMIT 1), 0
    );
    PRAGMA user_version = 2;
    COMMIT;
"""  # noqa: S608 - only constants
# An account's records from the time `since` up to the sequence number `last` are all indexed by access key. Version 0.5
# ignores this table, whereas a new schema version would make it delete the index after a downgrade.
_ACCESS_KEY_COVERAGE_SCHEMA: Final = """
    CREATE TABLE IF NOT EXISTS access_key_coverage (account INTEGER PRIMARY KEY, since INTEGER, last INTEGER)
"""
# The clock was set back from `high` after an account's record `before`. Between two such steps, times do not decrease.
# Events before `time` may have been recorded with a wrong time. Version 0.6 ignores this table.
_CLOCK_STEP_SCHEMA: Final = """
    CREATE TABLE IF NOT EXISTS clock_steps (
        account INTEGER, before INTEGER, time INTEGER, high INTEGER, PRIMARY KEY (account, before)
    )
"""
_TABLES_BY_ACCOUNT: Final = (
    *("access_key_coverage", "attributes", "clock_steps", "counted_keys", "counters", "repeats", "uses"),
)
_MIN_CLOCK_STEP_MS: Final = 60_000
_CORRUPTION_ERRORS: Final = ("SQLITE_CORRUPT", "SQLITE_NOTADB")
_BATCH_ROWS: Final = 1_000
_CONVERTED_ROWS: Final = 250
_KEPT_WAL_BYTES: Final = 4 * 1024 * 1024
_MAX_INTEGER: Final = 2**53 - 1


class TrailPosition(msgspec.Struct, frozen=True):
    """The position up to which a module's audit trail has been read."""

    part: int
    end: int
    """Offset of the end of the last complete block in this audit file."""
    digest: bytes
    """The digest of that block; at the start of a file, the last digest of the previous file."""


class _StoredGroup(NamedTuple):
    number: int
    account: int
    trail: int
    module: ModuleId
    before: int
    uncounted: int
    time: int
    content: bytes


class EventIndex:
    """The audit records of each account, newest first. Used by one thread; raises sqlite3.Error if the disk fails.

    Records that the audit trail stores as a group stay together, because only whole groups can be verified.
    """

    def __init__(self, file: Path) -> None:
        """Open the index file, or create a new one."""
        self._file = file
        try:
            self._database = self._open_file()
        except sqlite3.DatabaseError as error:
            if getattr(error, "sqlite_errorname", "") == "SQLITE_FULL":  # an upgrade can succeed later
                raise
            self._database = self._recreate_file()
        self._commits = GroupedCommits(self._database)

    def _open_file(self) -> sqlite3.Connection:
        database = sqlite3.connect(self._file, isolation_level=None)
        # Some builds overwrite deleted pages, so that deleting events would need as much space as they take.
        database.execute("PRAGMA secure_delete = FAST")
        database.execute(f"PRAGMA journal_size_limit = {_KEPT_WAL_BYTES}")
        database.execute("PRAGMA journal_mode = WAL")
        database.execute("PRAGMA synchronous = NORMAL")
        if database.execute("PRAGMA user_version").fetchone() == (1,):
            database.executescript(_UPGRADE_TO_VERSION_2)
        if database.execute("PRAGMA user_version").fetchone()[0] not in _SCHEMA_VERSIONS:
            database.close()
            raise sqlite3.DatabaseError("the event index has an unsupported schema version")
        database.execute(_ACCESS_KEY_COVERAGE_SCHEMA)
        database.execute(_CLOCK_STEP_SCHEMA)
        database.execute(REPEATS_SCHEMA)
        database.execute(attribute_index.CONVERSION_SCHEMA)
        return database

    def _recreate_file(self) -> sqlite3.Connection:
        for path in presence.glob(self._file.parent, f"{self._file.name}*"):
            path.unlink()
        with sqlite3.connect(self._file) as database:
            database.execute("PRAGMA auto_vacuum = FULL")  # gives the space of deleted events to the audit trails
            database.executescript(_SCHEMA_V1)
        database.close()
        return self._open_file()

    def recreate_if_damaged(self, error: sqlite3.Error) -> None:
        """Recreate the file if this error indicates corruption. Indexing must then start from the beginning."""
        if error.sqlite_errorname.startswith(_CORRUPTION_ERRORS):
            self._database.close()
            self._database = self._recreate_file()
            self._commits = GroupedCommits(self._database)

    def commit_if_due(self) -> None:
        """Call this once a second to have changes committed in groups.

        Any error can then undo earlier changes too, which shows in ``get_position``.
        """
        self._commits.tick()

    def close(self) -> None:
        """Commit, and close the file."""
        with suppress(sqlite3.Error):  # those events are indexed again
            self._commits.commit()
        self._database.close()

    def list_modules(self, account: str) -> set[ModuleId]:
        """Return the security modules that have indexed audit events of this account."""
        found = self._database.execute(
            "SELECT module FROM trails JOIN accounts ON trails.id = trail WHERE account = ?", (account,)
        )
        return {ModuleId(module) for (module,) in found}

    def get_position(self, module: ModuleId) -> TrailPosition | None:
        """Return how far a module's audit trail has been read; None if it has never been read."""
        row = self._database.execute("SELECT part, end, digest FROM trails WHERE module = ?", (module,)).fetchone()
        return None if row is None else TrailPosition(*row)

    def get_time_range(self, module: ModuleId, account: str) -> tuple[int, int]:
        """Return the start and end of the period that the index covers for one module and account.

        The start is 0 if the index has all of the account's events. The end is the time of the module's last indexed
        event.
        """
        _, since, until = self._get_trail(module)
        first, last_step = self._database.execute(
            "SELECT (SELECT min(before) FROM uses WHERE account = ?1), max(time) FROM clock_steps WHERE account = ?1",
            (self._find_account_id(module, account),),
        ).fetchone()
        return max(0 if first == 0 else since, last_step or 0), until

    def get_start_of_complete_events(self, module: ModuleId) -> int:
        """Return the time from which lookups find all events of a module; 0 if they reach its first event."""
        trail, since, _ = self._get_trail(module)
        (last_step,) = self._database.execute(
            "SELECT max(time) FROM clock_steps JOIN accounts ON accounts.id = clock_steps.account WHERE trail = ?",
            (trail,),
        ).fetchone()
        return max(since, int(last_step or 0))

    def mark_up_to_date(self, module: ModuleId, now: int) -> None:
        """Note that all records of a module are indexed. This also notices a corrected clock while it is idle."""
        with self._commits.change():
            trail, since, until = self._get_trail(module)
            self._close_clock_steps(trail, now)
            if until - now > _MIN_CLOCK_STEP_MS:
                self._add_clock_step(trail, until, now)
                self._database.execute("UPDATE trails SET until = ? WHERE id = ?", (now, trail))
            if since - now > _MIN_CLOCK_STEP_MS:
                self._database.execute("UPDATE trails SET since = ? WHERE id = ?", (now, trail))

    def _add_clock_step(self, trail: int, high: int, time: int) -> None:
        self._database.execute(
            "REPLACE INTO clock_steps SELECT id, "
            "coalesce((SELECT last FROM uses WHERE uses.account = accounts.id ORDER BY before DESC LIMIT 1), 0), "
            "?, ? FROM accounts WHERE trail = ?",
            (time, high, trail),
        )

    def _close_clock_steps(self, trail: int, now: int) -> None:
        """Once the clock is back where it was, doubt the times in between: the step may have been the mistake."""
        self._database.execute(
            "UPDATE clock_steps SET time = ?1, high = NULL "
            "WHERE high <= ?1 AND (SELECT trail FROM accounts WHERE id = clock_steps.account) = ?2",
            (now, trail),
        )

    def get_start_of_access_keys(self, module: ModuleId, account: str) -> int:
        """Return the time from which the account's events can be found by access key; 0 if all of them can."""
        return self._read_start_of_access_keys(self._find_account_id(module, account))

    def _read_start_of_access_keys(self, account: int | None) -> int:
        # If the coverage does not reach the newest record, Keystead 0.5 has indexed that record.
        found = self._database.execute(
            "SELECT coalesce(since, time + 1) FROM uses LEFT JOIN access_key_coverage USING (account, last) "
            "WHERE uses.account = ? ORDER BY before DESC LIMIT 1",
            (account,),
        ).fetchone()
        return 0 if found is None else int(found[0])

    def _extend_access_key_coverage(self, account: int, uses: AuditRecordsForAccount, time: int) -> None:
        """Cover the records that are about to be indexed, or start after them if one lacks its access key."""
        if any(map(is_access_key_missing, map(decode_caller_claims, uses.standings))):
            since = time + 1
        else:
            since = self._read_start_of_access_keys(account)
        self._database.execute(
            "REPLACE INTO access_key_coverage VALUES (?, ?, ?)", (account, since, uses.last_sequence_number)
        )

    def restart_indexing_for_module(self, module: ModuleId, position: TrailPosition) -> None:
        """Delete a module's indexed events, and restart indexing at this position."""
        with self._commits.change():
            for table in _TABLES_BY_ACCOUNT:
                self._database.execute(
                    f"DELETE FROM {table} WHERE account IN "  # noqa: S608 - a constant
                    "(SELECT accounts.id FROM accounts JOIN trails ON trails.id = trail WHERE module = ?)",
                    (module,),
                )
            self._database.execute(
                "DELETE FROM accounts WHERE trail = (SELECT id FROM trails WHERE module = ?)", (module,)
            )
            self._database.execute(
                "INSERT INTO trails (module, part, end, digest, since, until) VALUES (?, ?, ?, ?, 0, 0) "
                "ON CONFLICT (module) DO UPDATE SET "
                "part = excluded.part, end = excluded.end, digest = excluded.digest, since = 0, until = 0",
                (module, position.part, position.end, position.digest),
            )
            attribute_index.free_terms_if_no_group_is_left(self._database)

    def add(
        self,
        module: ModuleId,
        added: Iterable[bytes],
        position: TrailPosition,
        *,
        has_earlier: bool = False,
    ) -> None:
        """Index the next records of a module's audit trail, and save the read position; raises FormatError.

        ``added`` contains encoded AuditRecordsForAccount. ``has_earlier`` means that the trail has earlier audit files
        than the one being indexed.
        """
        previous = self.get_position(module)
        with self._commits.change():
            trail, since, until = self._get_trail(module)
            if has_earlier and not until and not since:
                since = _MAX_INTEGER  # until the first record is indexed
            counted = defaultdict[int, Counter[CounterKey]](Counter)
            for encoded in added:
                uses = ACCOUNT_RECORDS_CODEC.decode(encoded)
                if until - uses.time > _MIN_CLOCK_STEP_MS:
                    self._add_clock_step(trail, until, uses.time)
                    until = uses.time
                until = max(until, uses.time)  # times are searched, so smaller steps are smoothed over
                since = min(since, until)
                account, before = self._get_or_create_account_id(trail, uses.account), uses.before.uses
                self._extend_access_key_coverage(account, uses, until)
                attributes = hash_attributes(module, account, uses)
                unrepeated = note_repeats(self._database, account, uses, attributes.event_ids)
                counted[account].update(count_records(unrepeated))
                inserted = self._database.execute(
                    "INSERT INTO uses (account, before, last, time, content) VALUES (?, ?, ?, ?, ?)",
                    (account, before, uses.last_sequence_number, until, encoded),
                )
                attribute_index.add_attributes(self._database, inserted.lastrowid or 0, attributes)
                self._commits.count_record(encoded)
            for account, changes in counted.items():
                update_counters(self._database, account, changes)
            self._close_clock_steps(trail, until)
            self._database.execute(
                "UPDATE trails SET part = ?, end = ?, digest = ?, since = ?, until = ? WHERE id = ?",
                (position.part, position.end, position.digest, since, until, trail),
            )
        if previous is not None and previous.part != position.part:
            self._commits.commit()  # the module may soon delete the previous file

    def _get_trail(self, module: ModuleId) -> tuple[int, int, int]:
        """Return the row ID of an audit trail, and the start and end times of its indexed events."""
        found = self._database.execute("SELECT id, since, until FROM trails WHERE module = ?", (module,)).fetchone()
        if found is None:
            raise sqlite3.IntegrityError(
                "the module's audit trail is missing from the event index, which was recreated"
            )
        return found[0], found[1], found[2]

    def _get_or_create_account_id(self, trail: int, account: str) -> int:
        found = self._database.execute(
            "SELECT id FROM accounts WHERE trail = ? AND account = ?", (trail, account)
        ).fetchone()
        if found is None:
            added = self._database.execute("INSERT INTO accounts (trail, account) VALUES (?, ?)", (trail, account))
            return int(added.lastrowid or 0)
        return int(found[0])

    def _find_account_id(self, module: ModuleId, account: str) -> int | None:
        found = self._database.execute(
            "SELECT accounts.id FROM accounts JOIN trails ON trails.id = trail WHERE module = ? AND account = ?",
            (module, account),
        ).fetchone()
        return None if found is None else int(found[0])

    def get_last_record_of_each_account(self, module: ModuleId) -> dict[str, HashChainHead]:
        """Return, for each account, the sequence number and digest of its last indexed audit record from a module."""
        found = self._database.execute(
            "SELECT accounts.account, max(before), last, content FROM uses JOIN accounts ON accounts.id = uses.account "
            "JOIN trails ON trails.id = trail WHERE module = ? GROUP BY accounts.id",
            (module,),
        )
        return {account: HashChainHead(last, compute_account_digest(content)) for account, _, last, content in found}

    def get_last_record_number(self, module: ModuleId, account: str) -> int:
        """Return the sequence number of the account's last indexed record; 0 if there is none."""
        found = self._database.execute(
            "SELECT last FROM uses WHERE account = ? ORDER BY before DESC LIMIT 1",
            (self._find_account_id(module, account),),
        ).fetchone()
        return 0 if found is None else int(found[0])

    def find_record_number_by_time(self, module: ModuleId, account: str, time: int) -> int:
        """Return the sequence number of the account's last audit record at or before ``time``.

        If the account has no later record, the result is only an upper bound, and may exceed all existing numbers.
        Only the records since the clock was last set back are searched.
        """
        known = self._find_account_id(module, account)
        return self._search_by_time(known, *self._list_ordered_ranges(known)[-1], time)[0]

    def list_ends_of_period(self, module: ModuleId, account: str, start: int, end: int) -> list[int]:
        """Return the sequence number at which a period's records end, for each time that the clock went through it."""
        known = self._find_account_id(module, account)
        found = [self._search_by_time(known, low, high, end) for low, high in self._list_ordered_ranges(known)]
        return [number for number, time in found if time >= start]

    def _list_ordered_ranges(self, account: int | None) -> list[tuple[int, int]]:
        steps = self._database.execute("SELECT before FROM clock_steps WHERE account = ? ORDER BY before", (account,))
        return list(pairwise([0, *(before for (before,) in steps), _MAX_INTEGER]))

    def _search_by_time(self, account: int | None, low: int, high: int, time: int) -> tuple[int, int]:
        """Return where the records up to ``time`` end in a range, and the time of the last one; -1 if there is none."""
        last_time = -1
        while low < high:
            middle = (low + high) // 2
            found = self._database.execute(
                "SELECT before, time FROM uses WHERE account = ? AND before BETWEEN ? AND ? "
                "ORDER BY before DESC LIMIT 1",
                (account, low, middle),
            ).fetchone()
            if found is not None and found[1] > time:
                high = found[0]
            else:
                low = middle + 1
                last_time = last_time if found is None else found[1]
        return low, last_time

    def iter_records(
        self, module: ModuleId, account: str, last: int, attribute: str = "", value: str = ""
    ) -> Iterator[tuple[int, bytes]]:
        """Yield a (time, encoded group) pair for each group of the account's audit records, newest first.

        Groups that start after sequence number ``last`` are skipped. So are groups that cannot match ``attribute`` and
        ``value``, if those are given.
        """
        known = self._find_account_id(module, account)
        if known is None:
            return
        if attribute:
            yield from attribute_index.find_by_attribute(self._database, known, last, attribute, value)
        else:
            yield from self._database.execute(
                "SELECT time, content FROM uses WHERE account = ? AND before < ? ORDER BY before DESC", (known, last)
            )

    def count_events(self, module: ModuleId, query: CountQuery, modules: int) -> EventTotals:
        """Count one module's indexed events that match a query, whose limit ``modules`` modules share."""
        account = self._find_account_id(module, query.account)
        totals = read_totals(self._database, account, query, modules)
        newest_uncounted = self._database.execute(
            "SELECT time FROM uses WHERE account = ?1 AND before < (SELECT uncounted FROM accounts WHERE id = ?1) "
            "ORDER BY before DESC LIMIT 1",
            (account,),
        ).fetchone()
        return totals if newest_uncounted is None else replace(totals, since=max(totals.since, newest_uncounted[0] + 1))

    def upgrade(self, format_level: int) -> bool:
        """Bring one batch of an older index up to date, as far as the level allows; return False if none was left."""
        if self._backfill_event_counters():
            return True
        if format_level >= attribute_index.MIN_FORMAT_LEVEL_FOR_TERMS and not self.has_newest_layout():
            self._convert_attributes()
            return True
        with self._commits.change():
            return attribute_index.delete_converted_hashes(self._database)

    def has_newest_layout(self) -> bool:
        """Return whether a higher format level would change nothing."""
        return attribute_index.is_converted(self._database)

    def _convert_attributes(self) -> None:
        rows = self._read_batch_after(attribute_index.read_last_converted_row(self._database), _CONVERTED_ROWS)
        groups = [
            (row.number, hash_attributes(row.module, row.account, ACCOUNT_RECORDS_CODEC.decode(row.content)))
            for row in rows
        ]
        is_last = not rows or self._database.execute("SELECT max(id) FROM uses").fetchone() == (rows[-1].number,)
        with self._commits.change():
            attribute_index.convert_groups(self._database, groups, is_last=is_last)

    def _read_batch_after(self, number: int, limit: int) -> list[_StoredGroup]:
        sizes = self._database.execute(
            "SELECT length(content) FROM uses WHERE id > ? ORDER BY id LIMIT ?", (number, limit)
        ).fetchall()
        rows = self._database.execute(
            "SELECT uses.id, accounts.id, trails.id, module, before, uncounted, time, content FROM uses "
            "CROSS JOIN accounts ON accounts.id = uses.account CROSS JOIN trails ON trails.id = trail "
            "WHERE uses.id > ? ORDER BY uses.id LIMIT ?",
            (number, compute_next_batch_length(size for (size,) in sizes)),
        )
        return [_StoredGroup(*row) for row in rows]

    def _backfill_event_counters(self) -> bool:
        """Update the event counters with one batch of audit records that have not been counted yet.

        Such records were indexed under schema version 1, which had no counters. Returns False if none were left.
        """
        found = self._database.execute(
            "SELECT accounts.id, module, uncounted FROM accounts JOIN trails ON trails.id = trail "
            "WHERE uncounted > 0 LIMIT 1"
        ).fetchone()
        if found is None:
            return False
        account, module, uncounted = found
        rows = self._database.execute(
            "SELECT before, id, content FROM uses WHERE account = ? AND before < ? ORDER BY before DESC LIMIT ?",
            (account, uncounted, _BATCH_ROWS),
        ).fetchall()
        with self._commits.change():
            changes = Counter[CounterKey]()
            for _, number, content in rows:
                uses = ACCOUNT_RECORDS_CODEC.decode(content)
                changes.update(count_records(uses))
                if any(use.code for use in uses.uses):  # version 1 did not index the attribute HasError
                    attribute_index.add_attributes(self._database, number, hash_attributes(module, account, uses))
            update_counters(self._database, account, changes)
            self._database.execute(
                "UPDATE accounts SET uncounted = ? WHERE id = ?", (rows[-1][0] if rows else 0, account)
            )
        return True

    def get_disk_usage(self, now: int = _MAX_INTEGER) -> LogDiskUsage:
        """Return the index's used and free disk space, and the row ID and time of its oldest records."""
        pages, unused, size = [
            int(self._database.execute(f"PRAGMA {name}").fetchone()[0])
            for name in ("page_count", "freelist_count", "page_size")
        ]
        oldest = self._database.execute("SELECT id, time FROM uses ORDER BY id LIMIT 1").fetchone()
        number, changed = oldest or (0, 0)
        if changed > now:  # a clock was ahead, so these records expire with the next ones
            following = self._database.execute("SELECT time FROM uses WHERE time <= ? ORDER BY id LIMIT 1", (now,))
            (changed,) = following.fetchone() or (now,)
        disk = statvfs(self._file.parent)
        free = disk.f_bavail * disk.f_frsize + unused * size
        return LogDiskUsage(number, changed, (pages - unused) * size, free, disk.f_blocks * disk.f_frsize)

    def remove_oldest(self, now: int = _MAX_INTEGER, has_expired: Callable[[int], bool] = lambda _: True) -> None:
        """Delete one batch of the oldest records, up to the first whose time has not expired."""
        rows = self._read_batch_after(0, _BATCH_ROWS)
        with self._commits.change():
            counted = defaultdict[int, Counter[CounterKey]](Counter)
            for number, account, trail, module, before, uncounted, time, content in rows:
                if time <= now and not has_expired(time):
                    break
                uses = ACCOUNT_RECORDS_CODEC.decode(content)
                attribute_index.remove_attributes(self._database, number, hash_attributes(module, account, uses))
                self._commits.count_record(content)
                self._database.execute("DELETE FROM uses WHERE id = ?", (number,))
                if time - now <= _MIN_CLOCK_STEP_MS:  # otherwise a clock step says since when events are complete
                    self._database.execute("UPDATE trails SET since = max(since, ?) WHERE id = ?", (time + 1, trail))
                if before >= uncounted:
                    counted[account].subtract(count_records(forget_repeats(self._database, account, uses)))
            attribute_index.free_terms_if_no_group_is_left(self._database)
            self._database.execute(
                "DELETE FROM clock_steps WHERE time < "
                "(SELECT since FROM trails JOIN accounts ON trails.id = trail WHERE accounts.id = clock_steps.account) "
                "AND NOT EXISTS "
                "(SELECT 1 FROM uses WHERE account = clock_steps.account AND before < clock_steps.before)"
            )
            for account, changes in counted.items():
                update_counters(self._database, account, changes)
