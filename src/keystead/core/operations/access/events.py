"""LookupEvents: lists who used the keys of the caller's account (``spec/event-lookup.md``).

A module only authorizes the request and issues a permit. The front end presents the permit to the event readers.
"""

from math import ceil, floor
from typing import Final

from keystead.core.keys.record import OpenedKey
from keystead.core.operations.context import OperationContext, OperationResult
from keystead.core.protocols.aws_json.extension import LookupEventsRequest
from keystead.core.protocols.aws_json.model import Shape
from keystead.core.protocols.event_lookup import FOREVER, MOST_EVENTS, EventPage, EventQuery
from keystead.errors import ServiceError

_SECOND: Final = 1_000


class EventsPermitted(Shape, frozen=True, kw_only=True):
    """The response that a module gives the front end in place of the events."""

    permit: bytes


def page_of(request: LookupEventsRequest, account: str) -> EventPage:
    """Return the page of events that a request asks for; raises InvalidTimeRangeException for a reversed range.

    Event times are reported in whole seconds, so they are compared in whole seconds too.
    """
    start = 0 if request.start_time is None else max(ceil(request.start_time), 0) * _SECOND
    end = FOREVER if request.end_time is None else min(floor(request.end_time) * _SECOND + _SECOND - 1, FOREVER)
    if end < start:
        raise ServiceError("InvalidTimeRangeException", "The end time is before the start time.")
    common = [(one.attribute_key, one.attribute_value) for one in request.lookup_attributes or ()]
    attribute, value = common[0] if common else ("", "")
    query = EventQuery(account, start, end, attribute, value)
    return EventPage(query, request.next_token or "", request.max_results or MOST_EVENTS)


def permit_lookup(
    context: OperationContext, request: LookupEventsRequest, _keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Issue a permit that lets its holder read the requested page of events until the request's proof expires."""
    permit = context.permit_events(page_of(request, context.account), context.claims.expires)
    return OperationResult(EventsPermitted(permit=permit))
