"""LookupEvents and CountEvents: show who used the keys of the caller's account (``spec/event-lookup.md``).

A module only authorizes the request, and signs a statement (a permit) of which events may be read. The front end
presents the permit to the event readers, the services that index the audit trails.
"""

from math import ceil, floor
from typing import Final

from keystead.core.keys.record import VerifiedKeyRecord
from keystead.core.operations.context import OperationContext, OperationResult
from keystead.core.protocols.aws_json.extension import CountEventsRequest, LookupEventsRequest
from keystead.core.protocols.aws_json.model import Shape
from keystead.core.protocols.event_counts import MAX_PERIODS_PER_QUERY, TIME_SLOT_DURATION_MS, CountQuery
from keystead.core.protocols.event_lookup import (
    HAS_ERROR_ATTRIBUTE,
    MAX_EVENTS_PER_PAGE,
    UNBOUNDED_END_MS,
    EventPageRequest,
    EventQuery,
)
from keystead.errors import ServiceError

_MS_PER_SECOND: Final = 1_000
_MS_PER_MINUTE: Final = 60_000
_MS_PER_DAY: Final = 86_400_000
_DEFAULT_AGGREGATION_PERIOD_MINUTES: Final = 60
_MAX_TIME_RANGE_DAYS: Final = 100


class EventAuthorizationResponse(Shape, frozen=True, kw_only=True):
    """The response that a module gives the front end in place of the events."""

    permit: bytes


def build_event_page_query(request: LookupEventsRequest, account: str) -> EventPageRequest:
    """Convert a LookupEvents request to a query for one page of events.

    Raises InvalidTimeRangeException if the end time is before the start time. Event times are reported in whole
    seconds, so they are compared in whole seconds too.
    """
    start = 0 if request.start_time is None else max(ceil(request.start_time), 0) * _MS_PER_SECOND
    end = (
        UNBOUNDED_END_MS
        if request.end_time is None
        else min(floor(request.end_time) * _MS_PER_SECOND + _MS_PER_SECOND - 1, UNBOUNDED_END_MS)
    )
    if end < start:
        raise ServiceError("InvalidTimeRangeException", "The end time is before the start time.")
    filters = [(item.attribute_key, item.attribute_value) for item in request.lookup_attributes or ()]
    attribute, value = filters[0] if filters else ("", "")
    if attribute == HAS_ERROR_ATTRIBUTE and value != "true":
        raise ServiceError("ValidationException", "The lookup attribute HasError supports only the value true.")
    query = EventQuery(account, start, end, attribute, value)
    return EventPageRequest(query, request.next_token or "", request.max_results or MAX_EVENTS_PER_PAGE)


def authorize_audit_lookup_query(
    context: OperationContext, request: LookupEventsRequest, _keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Return a signed statement that allows the front end to fetch the requested page of audit events.

    The statement expires at the same time as the request's authentication.
    """
    permit = context.permit_events(build_event_page_query(request, context.account), context.claims.expires)
    return OperationResult(EventAuthorizationResponse(permit=permit))


def build_count_query(request: CountEventsRequest, account: str, now: int) -> CountQuery:
    """Convert a CountEvents request to a query; raises ServiceError if its time range or period is invalid."""
    minutes = request.period_in_minutes or _DEFAULT_AGGREGATION_PERIOD_MINUTES
    slots_per_period, rest = divmod(minutes * _MS_PER_MINUTE, TIME_SLOT_DURATION_MS)
    if rest:
        raise ServiceError("ValidationException", f"PeriodInMinutes must be a multiple of 15, not {minutes}.")
    end = now if request.end_time is None else floor(request.end_time) * _MS_PER_SECOND
    start = max(end - _MS_PER_DAY if request.start_time is None else floor(request.start_time) * _MS_PER_SECOND, 0)
    if end < start:
        raise ServiceError("InvalidTimeRangeException", "The end time is before the start time.")
    periods = (end // TIME_SLOT_DURATION_MS - start // TIME_SLOT_DURATION_MS) // slots_per_period + 1
    if periods > MAX_PERIODS_PER_QUERY or end - start > _MAX_TIME_RANGE_DAYS * _MS_PER_DAY:
        raise ServiceError(
            "InvalidTimeRangeException",
            f"A query can cover at most {MAX_PERIODS_PER_QUERY} periods and {_MAX_TIME_RANGE_DAYS} days, "
            f"but this one covers {periods} periods and {ceil((end - start) / _MS_PER_DAY)} days. "
            "Choose a shorter time range or a larger PeriodInMinutes.",
        )
    return CountQuery(
        account,
        start // TIME_SLOT_DURATION_MS,
        slots_per_period,
        periods,
        key=request.resource_name or "",
        user_name=request.username or "",
        effects=tuple([effect.lower() for effect in request.effects or ()]),
        has_error=request.has_error,
    )


def authorize_audit_count_query(
    context: OperationContext, request: CountEventsRequest, _keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Return a signed statement that allows the front end to request the counts of the specified audit events.

    The statement expires at the same time as the request's authentication.
    """
    permit = context.permit_events(build_count_query(request, context.account, context.now), context.claims.expires)
    return OperationResult(EventAuthorizationResponse(permit=permit))
