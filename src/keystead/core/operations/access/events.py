"""LookupEvents: lists who used the keys of the caller's account (``spec/event-lookup.md``).

A module only authorizes the request and issues a permit. The front end presents the permit to the event readers.
"""

from math import ceil, floor
from typing import Final

from keystead.core.keys.record import OpenedKey
from keystead.core.operations.context import OperationContext, OperationResult
from keystead.core.protocols.aws_json.extension import LookupEventsRequest
from keystead.core.protocols.aws_json.model import Shape
from keystead.core.protocols.event_lookup import MAX_EVENTS_PER_PAGE, UNBOUNDED_END_MS, EventPage, EventQuery
from keystead.errors import ServiceError

_SECOND_MS: Final = 1_000


class EventsPermitResponse(Shape, frozen=True, kw_only=True):
    """The response that a module gives the front end in place of the events."""

    permit: bytes


def build_event_page(request: LookupEventsRequest, account: str) -> EventPage:
    """Return the page of events that a request asks for; raises InvalidTimeRangeException for a reversed range.

    Event times are reported in whole seconds, so they are compared in whole seconds too.
    """
    start = 0 if request.start_time is None else max(ceil(request.start_time), 0) * _SECOND_MS
    end = (
        UNBOUNDED_END_MS
        if request.end_time is None
        else min(floor(request.end_time) * _SECOND_MS + _SECOND_MS - 1, UNBOUNDED_END_MS)
    )
    if end < start:
        raise ServiceError("InvalidTimeRangeException", "The end time is before the start time.")
    filters = [(item.attribute_key, item.attribute_value) for item in request.lookup_attributes or ()]
    attribute, value = filters[0] if filters else ("", "")
    query = EventQuery(account, start, end, attribute, value)
    return EventPage(query, request.next_token or "", request.max_results or MAX_EVENTS_PER_PAGE)


def issue_event_lookup_permit(
    context: OperationContext, request: LookupEventsRequest, _keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Issue a permit that lets its holder read the requested page of events until the request's proof expires."""
    permit = context.permit_events(build_event_page(request, context.account), context.claims.expires)
    return OperationResult(EventsPermitResponse(permit=permit))
