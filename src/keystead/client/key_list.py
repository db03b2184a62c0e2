"""``keystead key list``: the inventory of an account's keys, as a table, CSV or JSON."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import chain
from typing import Any, Final, Literal

import msgspec

from keystead.client.connection import connect
from keystead.client.key_names import ALIAS_PREFIX, HELD_STATE
from keystead.client.key_reports import KeyReport, build_report, format_timestamp
from keystead.core.keys.metadata import DAY_MS, LAST_USED_RESOLUTION_MS
from keystead.core.printable import escape_values
from keystead.host.advice import format_command
from keystead.host.client_options import ConnectionOptions
from keystead.host.clock import HostClock
from keystead.host.terminal import print_csv
from keystead.output import formatting
from keystead.output.coverage import Coverage, Unread
from keystead.output.progress import show_progress_on_terminal
from keystead.output.result import Remark, Result, Table

_ROLLED_BACK_STATE: Final = "RolledBack"
_SEARCH_PAGE_SIZE: Final = 100
_UNKNOWN_CELL: Final = "(unknown)"
_FREE_TEXT_FIELDS: Final = ("names", "description", "tags", "kmip_client")
_ROTATION_NEEDS: Final = "kms:ListKeyRotations and kms:GetKeyRotationStatus on the key"


class ListedKey(KeyReport, frozen=True):
    """One entry of ``keystead key list --json``. A date is empty if there is none, and None if it cannot be read."""

    kmip_client: str
    """The client whose KMIP object the key protects; empty for other keys."""
    age_days: int
    last_rotation: str | None
    rotation_days: int | None
    """The period of automatic rotation; 0 if that is off."""
    next_rotation: str | None
    expires: str
    """When imported material expires."""
    deletion: str
    last_used: str


class KeyFilter(msgspec.Struct, frozen=True):
    """The options that select keys. All must match."""

    words: Sequence[str]
    unused_days: int | None
    overdue_days: int | None


class _Inventory:
    """Keys in the order of their names. They are kept encoded, which takes a third of the memory."""

    def __init__(self, keys: Iterable[ListedKey], *, by_last_use: bool) -> None:
        self._entries = [msgspec.msgpack.encode(msgspec.structs.astuple(key)) for key in keys]

        def rank(entry: bytes) -> tuple[str, bool, list[str] | None]:
            key = _decode_key(entry)
            return key.last_used if by_last_use else "", not key.names, key.names

        self._entries.sort(key=rank)

    def __len__(self) -> int:
        return len(self._entries)

    def __iter__(self) -> Iterator[ListedKey]:
        return map(_decode_key, self._entries)

    def keep(self, is_wanted: Callable[[ListedKey], bool | None]) -> None:
        """Remove the other keys."""
        self._entries = [entry for entry in self._entries if is_wanted(_decode_key(entry))]


def _decode_key(entry: bytes) -> ListedKey:
    return ListedKey(*msgspec.msgpack.decode(entry))


def list_keys(
    options: ConnectionOptions,
    wanted: KeyFilter,
    output: Literal["table", "csv", "json"],
    *,
    with_byte_order_mark: bool = False,
) -> Result:
    """Return the matching keys of the caller's account, or print them as CSV; raises OperatorError."""
    now = HostClock().now()
    found = _search_keys(options, wanted.words, with_rotation=output != "table" or wanted.overdue_days is not None)
    unjudged: list[Unread] = []
    if wanted.unused_days is not None:
        found = select_unused(found, now - wanted.unused_days * DAY_MS, unjudged)
    keys = _Inventory((_build_listed_key(key, now) for key in found), by_last_use=wanted.unused_days is not None)
    if (days := wanted.overdue_days) is not None:
        unjudged += [_describe_unjudged_key(key) for key in keys if is_overdue(key, days, now) is None]
        keys.keep(lambda key: is_overdue(key, days, now))
    elif output != "table":
        unjudged += [_describe_unjudged_key(key) for key in keys if None in {key.last_rotation, key.next_rotation}]
    if output == "csv":
        rows = chain([ListedKey.__struct_fields__], map(_list_cells, keys))
        print_csv(map(formatting.format_csv_line, rows), with_byte_order_mark=with_byte_order_mark)
    coverage = Coverage("these keys", unread=unjudged)
    return Result(
        report=list(keys) if output == "json" else None,
        lines=[_build_table(keys, wanted)] if keys and output == "table" else [],
        remarks=[*_explain_list(keys, wanted, is_table=output == "table"), *coverage.list_remarks()],
        status=coverage.status,
    )


def select_unused(found: Iterable[dict[str, Any]], since_ms: int, unjudged: list[Unread]) -> Iterator[dict[str, Any]]:
    """Yield the keys without a recorded use, and add to ``unjudged`` if a restore may have lost some of their uses."""
    for key in found:
        if is_unused(key, since_ms):
            if key.get("RestoreDate", 0) * 1000 > since_ms and not unjudged:
                what = f"the restore at {format_timestamp(key['RestoreDate'])} has lost the uses since its backup"
                unjudged.append(Unread(what, "choose a shorter period, or search the audit archive"))
            yield key


def is_unused(found: Mapping[str, Any], since_ms: int) -> bool:
    """Return whether a result of SearchKeys is older than ``since_ms``, and has not been used since."""
    if found.get("IsRolledBack"):  # its last use may be among the lost changes
        return False
    # Uses within an hour after a recorded one are not recorded.
    latest_use = (found.get("LastUsedDate") or 0) * 1000 + LAST_USED_RESOLUTION_MS
    return bool(max(found["KeyMetadata"]["CreationDate"] * 1000, latest_use) <= since_ms)


def is_overdue(key: ListedKey, days: int, now: int) -> bool | None:
    """Return whether a key has had its material for ``days`` days, or has missed its schedule; None if unknown."""
    if key.state in {"PendingDeletion", "PendingReplicaDeletion", HELD_STATE}:
        return False
    # All dates are in UTC and have one format, so they can be compared as text.
    oldest_allowed = formatting.format_time(now - days * DAY_MS)
    is_old = key.last_rotation <= oldest_allowed if key.last_rotation else key.age_days >= days
    if key.last_rotation is not None and is_old:
        return True
    if key.next_rotation and key.next_rotation < formatting.format_time(now):
        return True
    return None if key.last_rotation is None or key.next_rotation is None else False


def _search_keys(options: ConnectionOptions, words: Sequence[str], *, with_rotation: bool) -> Iterator[dict[str, Any]]:
    text = " ".join(word.removeprefix(ALIAS_PREFIX) for word in words)
    with connect(options) as client:
        found = client.iter_all(
            "Keystead.SearchKeys",
            "Keys",
            Text=text or None,
            IncludeHeld=True,
            IncludeRotation=with_rotation,
            Limit=_SEARCH_PAGE_SIZE,
        )
        yield from show_progress_on_terminal(found, "found {} keys so far".format)


def _build_listed_key(found: Mapping[str, Any], now: int) -> ListedKey:
    metadata, rotation = found["KeyMetadata"], found.get("Rotation", {})
    report = build_report(metadata, found["Aliases"], found["Tags"], is_suspended=bool(found.get("IsSuspended")))
    if found.get("IsRolledBack"):
        report = msgspec.structs.replace(report, state=_ROLLED_BACK_STATE)
    elif found.get("IsHeld"):
        report = msgspec.structs.replace(report, state=HELD_STATE)
    # A replica is younger than its material.
    origin_date = min(metadata["CreationDate"], rotation.get("FirstDate", metadata["CreationDate"]))
    if report.spec != "SYMMETRIC_DEFAULT":  # such a key never rotates, which takes no permission to know
        rotation = {"Count": 0, "PeriodInDays": 0}
    return ListedKey(
        **msgspec.structs.asdict(report),
        kmip_client=found.get("KmipClient", ""),
        age_days=max(now - int(origin_date * 1000), 0) // DAY_MS,
        last_rotation=_format_date(rotation.get("LastDate")) if "Count" in rotation else None,
        rotation_days=rotation.get("PeriodInDays"),
        next_rotation=_format_date(rotation.get("NextDate")) if "PeriodInDays" in rotation else None,
        expires=_format_date(metadata.get("ValidTo")),
        deletion=_format_date(metadata.get("DeletionDate")),
        last_used=_format_date(found.get("LastUsedDate")),
    )


def _format_date(seconds: float | None) -> str:
    return format_timestamp(seconds) if seconds else ""


def _describe_unjudged_key(key: ListedKey) -> Unread:
    what = f"the rotations of {key.names[0] if key.names else key.id} could not be read"
    if key.state == _ROLLED_BACK_STATE:
        return Unread(what, f"the database has lost changes to it: run {format_command('status')} on the host")
    return Unread(what, f"that needs {_ROTATION_NEEDS}")


def _list_cells(key: ListedKey) -> list[str | int]:
    cells = msgspec.structs.asdict(key)
    cells["names"] = " ".join(key.names or ())
    cells["tags"] = "; ".join(map("=".join, (key.tags or {}).items()))
    for field in _FREE_TEXT_FIELDS:
        cells[field] = escape_values(cells[field])
    return [_UNKNOWN_CELL if cell is None else cell for cell in cells.values()]


def _build_table(keys: _Inventory, wanted: KeyFilter) -> Table:
    dates = {"last_used": "not recorded"} if wanted.unused_days is not None else {"created": ""}
    if wanted.overdue_days is not None:
        dates |= {"last_rotation": "never", "next_rotation": "off"}
    rows: list[list[str | list[str]]] = []
    for key in keys:
        client_label = [f"(KMIP client {key.kmip_client})"] if key.kmip_client else []
        days = [_format_day(getattr(key, field)) or if_absent for field, if_absent in dates.items()]
        rows.append([[*(key.names or ()), *client_label], key.state, key.spec, *days, key.id])
    return Table(["name", "state", "spec", *(field.replace("_", " ") for field in dates), "ID"], rows)


def _format_day(date: str | None) -> str:
    return _UNKNOWN_CELL if date is None else date.partition("T")[0]


def _explain_list(keys: _Inventory, wanted: KeyFilter, *, is_table: bool) -> Iterator[Remark]:
    if wanted.overdue_days is not None:
        yield Remark(f"overdue keys found: {len(keys)}")
    elif is_table and not keys and wanted.unused_days is None:
        no_keys = f"there are no keys yet; create one with {format_command('key', 'create', 'NAME')}"
        yield Remark("no key matches" if wanted.words else no_keys)
    if wanted.unused_days is not None:
        period = "1 day" if wanted.unused_days == 1 else f"{wanted.unused_days} days"
        yield Remark(
            f"unused keys: {len(keys)} (older than {period}, and without a recorded use in that time)",
            [
                "the record lacks the uses while the database accepted no writes",
                f"to check a key against the audit events: {format_command('key', 'who', 'KEY')}",
                "stored data may still need an unused key, as may a running program that has cached its data key",
                f"to retire a key, with time to undo it: {format_command('key', 'delete', 'KEY')}",
            ],
        )
    if any(key.state == HELD_STATE for key in keys):
        yield Remark(
            f"{HELD_STATE}: the key is past its end date and refused, but not destroyed yet",
            [
                f"next: {format_command('key', 'show', 'KEY')}",
            ],
        )
    if any(key.state == _ROLLED_BACK_STATE for key in keys):
        yield Remark(
            f"{_ROLLED_BACK_STATE}: the key cannot be used, because the database has lost changes to it",
            [
                f"next: run {format_command('status')} on the host",
            ],
        )
