"""``keystead key who``: who has used a key, and whether that answer is complete."""

import json
import math
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

import msgspec

from keystead import errors
from keystead.client.caller_counts import SLOT_SECONDS, CallerCounter, split_period
from keystead.client.connection import connect
from keystead.client.key_names import describe_key, expand_key_name
from keystead.client.key_reports import describe_related_keys, format_timestamp
from keystead.client.kms_client import KmsClient
from keystead.core.audit.event_counts import get_caller_kind, list_counted_operations, strip_caller_kind
from keystead.core.operations.table import OPERATIONS
from keystead.host.client_options import ConnectionOptions
from keystead.host.clock import HostClock
from keystead.identifiers import is_key_id, key_arn, key_id_from_arn
from keystead.output import formatting
from keystead.output.coverage import Coverage, Unread
from keystead.output.result import Remark, Result, Table

_MAX_PAGES_TO_FIND_KEY: Final = 4


class CallersQuery(msgspec.Struct, frozen=True):
    """The question. Times are as on the command line."""

    key: str
    since: str = "30d"
    until: str | None = None
    operations: Sequence[str] = ()


class Period(msgspec.Struct, frozen=True):
    """The time that a query covers. Times are in seconds since the Unix epoch."""

    start: int
    end: int | None
    """None if it lasts until now."""
    operations: Sequence[str]


class Caller(msgspec.Struct):
    """A user, a role, or ``account:ID`` for the callers from another account."""

    name: str
    succeeded: int = 0
    failed: int = 0
    kind: str = ""
    """``user``, ``role``, ``root`` or ``account``; empty while the service does not tell users from roles."""

    @property
    def label(self) -> str:
        """The name as other commands take it, such as ``role/NAME``."""
        return f"{self.kind}/{self.name}" if self.kind in {"user", "role"} else self.name


class _Key(NamedTuple):
    arn: str
    created: float = 0
    """0 if the key has ended, and its metadata with it."""
    is_known: bool = True
    """False if the service has no record of it, as after its deletion."""


class CallersReport(msgspec.Struct, frozen=True):
    """The output of ``keystead key who --json``."""

    key: str
    since: str
    callers: list[Caller]
    gaps: list[str]
    """Why callers may be missing; empty if the list is complete."""
    until: str = ""
    """Empty if the period lasts until now."""
    operations: Sequence[str] = ()
    """Empty for all cryptographic operations."""
    other_uses: dict[str, int] = {}
    """The requests with other cryptographic operations, such as ReEncrypt, which also decrypts."""
    may_include_repeats: bool = False
    """Whether a request that was repeated on another host may be counted twice."""
    coverage: Coverage = Coverage("the key's callers")


def list_callers(options: ConnectionOptions, query: CallersQuery) -> Result:
    """Return the callers of operations with a key. The status is ``WAITING`` if some may be missing."""
    key = query.key
    audit_command = _format_audit_command(key)
    _parse_period(query, HostClock().now())  # a wrong time is reported even without credentials
    with connect(options) as client:
        try:
            report = fetch_callers(client, query)
        except errors.ServiceError as error:
            if error.code != "UnsupportedOperationException":
                raise
            raise errors.ForbiddenError(
                f"cannot tell who used {key}: {error.message}", f"run on each host: {audit_command}"
            ) from None
        related = describe_related_keys(client, report.key)
    result = describe_callers(key, report, audit_command)
    return msgspec.structs.replace(result, remarks=[*result.remarks, *related])


def describe_callers(key: str, report: CallersReport, audit_command: str) -> Result:
    """Return the callers as a table, with what may be missing."""
    advice = f"run on each host, with --archive for former hosts and the time before a restore: {audit_command}"
    coverage = Coverage(f"the callers of {key}", [report.key], [Unread(gap, advice) for gap in report.gaps])
    scope = f"from {report.since} until {report.until}" if report.until else f"since {report.since}"
    if report.operations:
        scope = f"with {' or '.join(report.operations)} {scope}"
    if report.callers:
        verdict = f"uses of {report.key}"
    else:
        verdict = f"no caller was found for {key}" if report.gaps else f"nobody has used {key}"
    remarks = coverage.list_remarks()
    if report.other_uses:
        counts = ", ".join(f"{count} {name}" for name, count in report.other_uses.items())
        remarks.append(Remark(f"the key had other uses, which --operation leaves out: {counts}"))
    if report.may_include_repeats:
        remarks.append(
            Remark("the numbers are sums over several hosts: a request that was repeated on another host counts twice")
        )
    if not all(caller.kind for caller in report.callers):
        remarks.append(Remark("a user and a role of the same name count together until all services are upgraded"))
    rows = [(caller.label, str(caller.succeeded), str(caller.failed)) for caller in report.callers]
    return Result(
        report=msgspec.structs.replace(report, coverage=coverage),
        headlines=[Remark(f"{verdict} {scope}")],
        lines=[Table(("caller", "succeeded", "failed"), rows)] if rows else [],
        remarks=remarks,
        status=coverage.status,
    )


def fetch_callers(client: KmsClient, query: CallersQuery) -> CallersReport:
    """Answer a query; raises ServiceError and OperatorError."""
    now_ms = HostClock().now()
    start, end = _parse_period(query, now_ms)
    operations = _expand_operations(query)
    effects = sorted({OPERATIONS[name].effect.upper() for name in operations}) or ["USE"]
    arn, created, is_known = _find_key(client, query.key)
    if not (is_known or _has_events(client, arn)):
        raise errors.NotFoundError(
            f"there is no key {query.key} in {client.region}, and no event of one",
            f"check the ID and --region; for older events, run on each host: {_format_audit_command(query.key)}",
        )
    if end is None or created < end:
        start = max(start, created)
    last_use = {}
    with suppress(errors.ServiceError):  # the caller may lack this permission
        last_use = client.request("GetKeyLastUsage", KeyId=arn)["KeyLastUsage"]
    counter = CallerCounter(client, operations)
    first_slot = int(max(start, created) // SLOT_SECONDS * SLOT_SECONDS)
    if not created:
        first_slot = counter.skip_unused_time(arn, first_slot, end or now_ms / 1000)
    for window in split_period(first_slot, end, now_ms / 1000):
        for has_error in (False, True):
            counter.add({**window, "ResourceName": arn, "Effects": effects, "HasError": has_error})
    used = last_use.get("Timestamp", 0)
    is_selected = (end is None or used < end) and (not operations or last_use.get("Operation") in operations)
    report = build_report(arn, start, counter, used if is_selected else 0)
    return msgspec.structs.replace(report, until="" if end is None else format_timestamp(end), operations=operations)


def _find_key(client: KmsClient, key: str) -> _Key:
    """Return a key that may have been shredded or deleted, because its events outlast it."""
    name = expand_key_name(key)
    try:
        metadata = describe_key(client, name)
        return _Key(metadata["Arn"], metadata["CreationDate"])
    except errors.ServiceError as error:
        if error.code != "NotFoundException":
            raise
    with suppress(errors.ServiceError):
        return _Key(client.request("Keystead.DescribeShredding", KeyId=name)["KeyId"])
    if is_key_id(name):
        return _Key(key_arn(client.region, client.account, name), is_known=False)
    if key_id_from_arn(name):
        return _Key(name, is_known=False)
    raise errors.NotFoundError(
        f"no key in {client.region} has the name {key}",
        f"check the name with {formatting.format_command('key', 'list')}; for a shredded or deleted key, give its ID",
    )


def _has_events(client: KmsClient, arn: str) -> bool:
    """Whether a key has ever been used or changed. Failed requests do not count: they can name any key."""
    request = {"LookupAttributes": [{"AttributeKey": "ResourceName", "AttributeValue": arn}]}
    token = None
    for _ in range(_MAX_PAGES_TO_FIND_KEY):
        page = client.request("Keystead.LookupEvents", **request, NextToken=token)
        if any("errorCode" not in json.loads(event["CloudTrailEvent"]) for event in page["Events"]):
            return True
        if not (token := page.get("NextToken")):
            return False
    return True  # applications still ask for it


def _format_audit_command(key: str) -> str:
    return formatting.format_command("audit", "show", "--key", key)


def resolve_query(query: CallersQuery) -> Period:
    """Return the slots and the operations that an answer to a query covers; raises UsageError."""
    start, end = _parse_period(query, HostClock().now())
    return Period(max(int(start // SLOT_SECONDS * SLOT_SECONDS), 0), end, _expand_operations(query))


def _expand_operations(query: CallersQuery) -> list[str]:
    return sorted({name for typed in query.operations for name in _expand_operation(typed)})


def _parse_period(query: CallersQuery, now_ms: int) -> tuple[float, int | None]:
    """Return the start in seconds, and the end of the last slot unless that is still to come; raises UsageError."""
    start_ms = formatting.parse_time_or_age(query.since, now_ms)
    end_ms = now_ms + 1 if query.until is None else formatting.parse_time_or_age(query.until, now_ms)
    if start_ms >= end_ms or start_ms > now_ms:
        raise errors.UsageError(
            f"the period from {query.since} until {query.until or 'now'} is empty, or has not begun",
            "for one day, let the period begin with its date, and end with the next date",
        )
    end = math.ceil(end_ms / 1000 / SLOT_SECONDS) * SLOT_SECONDS
    return start_ms / 1000, end if end * 1000 <= now_ms else None


def _expand_operation(typed: str) -> list[str]:
    """Return an operation with Keystead's own variants of it; raises UsageError, so that no typo finds nobody."""
    name = typed.lower().removeprefix("kms:")
    variants = (name, f"keystead.{name}", f"keystead.{name}batch")
    if found := [operation for operation in OPERATIONS if operation.lower() in variants]:
        return found
    raise errors.UsageError(
        f"{typed!r} is not an operation",
        "name one of docs/reference/operations.md, such as Decrypt",
        details=(", ".join(sorted(OPERATIONS)),),
    )


def build_report(arn: str, start: float, counter: CallerCounter, last_use: float = 0) -> CallersReport:
    """Return the callers since ``start``, in seconds, and what may be missing."""
    names = dict.fromkeys(name for (name, _), _ in counter.counts.most_common())
    callers = [
        Caller(strip_caller_kind(name), counter.counts[name, False], counter.counts[name, True], get_caller_kind(name))
        for name in names
    ]
    gaps = list(_describe_gaps(counter, start))
    # The key's own record also reveals losses that no module knows of, such as a disk that went back to a snapshot.
    if last_use and last_use >= start and not callers:
        gaps.append(f"the key was used at {format_timestamp(last_use)}, but that event is not available")
    uses = list_counted_operations(["use"])
    other_uses = {name: count for name, count in counter.other_operations.most_common() if name in uses}
    return CallersReport(
        arn,
        format_timestamp(start),
        callers,
        gaps,
        other_uses=other_uses,
        may_include_repeats=counter.may_include_repeats,
    )


def _describe_gaps(counter: CallerCounter, start: float) -> Iterator[str]:
    if counter.unattributed:
        yield f"{counter.unattributed} more requests came from less frequent callers"
    if counter.complete_since > max(start, 0):
        yield f"events are complete only since {format_timestamp(counter.complete_since)}"
    for module in sorted(counter.modules_away):
        yield f"the events of module {module} are not available"
