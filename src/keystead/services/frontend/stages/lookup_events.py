"""Completes LookupEvents: sends the query that a module has signed to the event readers, and merges their responses."""

from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple, Protocol

import msgspec
from msgspec.structs import replace

from keystead.core.audit.accounts import list_key_arns_visible_to_caller
from keystead.core.audit.corrections import apply_corrections
from keystead.core.audit.event_pages import (
    QueryResultForModule,
    VerifiedEvents,
    find_modules_with_stale_results,
    pop_newest_entries,
    select_one_result_per_module,
    verify_events,
)
from keystead.core.audit.events import build_cloudtrail_event
from keystead.core.audit.lookup import parse_user_name
from keystead.core.audit.reading import AuditEntry
from keystead.core.domain.state import DomainState
from keystead.core.operations.access.events import EventAuthorizationResponse, build_event_page_query
from keystead.core.ports import Clock
from keystead.core.printable import escape_unprintable_json
from keystead.core.protocols.aws_json import extension
from keystead.core.protocols.aws_json.rendering import encode_response_body
from keystead.core.protocols.event_lookup import (
    AuditTrailEvents,
    EventPageRequest,
    PageToken,
    decode_page_token,
    encode_page_token,
)
from keystead.core.protocols.signed import get_active_member_keys
from keystead.errors import FormatError, Refusal, ServiceError
from keystead.key_requests.admission import AdmittedRequest
from keystead.key_requests.execution import ExecutedRequest
from keystead.transport.clients.event_reader_client import EventReaderClient
from keystead.transport.replies import ensure_task

_MS_PER_SECOND: Final = 1_000
_MAX_EVENT_BYTES: Final = 100 * 1024
"""Above this size, CloudTrail omits an event's request parameters."""
_permit_decoder: Final = msgspec.json.Decoder(EventAuthorizationResponse)


class DomainStateSource(Protocol):
    """Provides the state of a region's domain."""

    @property
    def state(self) -> DomainState:
        """The newest domain state."""


class EventStage:
    """A stage that asks the event readers of one region. Owned by the event loop."""

    def __init__(
        self,
        readers: EventReaderClient,
        domain: DomainStateSource,
        clock: Clock,
        report: Callable[[str], object],
        find_last_departure: Callable[[DomainState, int], int] = lambda _state, _now: 0,
    ) -> None:
        """``domain`` lists the modules whose signatures count; ``report`` logs why a reader's events were dropped."""
        self._readers = readers
        self._domain = domain
        self._clock = clock
        self._report = report
        self._find_last_departure = find_last_departure


class LookupEventsStage(EventStage):
    """Looks up events in one region."""

    async def complete(self, admitted: AdmittedRequest, executed: ExecutedRequest) -> ExecutedRequest:
        """Build the LookupEvents response, if a security module has authorized the request.

        Raises PeerUnavailable if no event reader responds, and ServiceError for an invalid pagination token.
        """
        request, outcome = admitted.request, executed.outcome
        if outcome.code or not isinstance(request, extension.LookupEventsRequest):
            return executed
        await ensure_task()
        page = build_event_page_query(request, admitted.authenticated.account)
        try:
            token = decode_page_token(page)
        except FormatError:
            raise ServiceError(
                "InvalidNextTokenException", "NextToken is not the token from the previous page of this query."
            ) from None
        responses = await self._readers.fetch_events(_permit_decoder.decode(outcome.body).permit)
        found = select_one_result_per_module(self._verify_events(responses, page, token))
        return ExecutedRequest(
            replace(outcome, body=encode_response_body(self._build_response(found, page, token.latest)))
        )

    def _verify_events(
        self, responses: Sequence[AuditTrailEvents], page: EventPageRequest, token: PageToken
    ) -> Iterator[VerifiedEvents]:
        """Yield each module's events, skipping any module whose events fail verification."""
        members, now = get_active_member_keys(self._domain.state), self._clock.now()
        ends, is_first = {position.module: position.end for position in token.places}, not page.token
        for response in responses:
            module = response.module
            try:
                yield verify_events(response, page.query, ends.get(module), members.get(module), now, is_first=is_first)
            except Refusal as refusal:
                if is_first:  # on later pages the cause may be a pagination token that the client forged
                    self._report(f"module {module.hex()}: {refusal}")

    def _build_response(
        self, found: Sequence[VerifiedEvents], page: EventPageRequest, latest: int
    ) -> extension.LookupEventsResponse:
        query, entries = page.query, pop_newest_entries(found, page.limit)
        departure_ms = self._find_last_departure(self._domain.state, self._clock.now())
        completeness = describe_gaps_in_audit_results(found, self._domain.state, query.start, query.end, departure_ms)
        next_token = None
        if any(trail.entries or trail.has_more for trail in found):
            latest = entries[-1].time if entries else latest
            next_token = encode_page_token(query, latest, tuple([trail.next_cursor for trail in found]))
        corrected = list(apply_corrections(reversed(entries)))
        return extension.LookupEventsResponse(
            events=[_format_event(entry, query.account) for entry in reversed(corrected)],
            next_token=next_token,
            complete_since=completeness.since,
            complete_until=completeness.until,
            modules_away=completeness.modules_away,
        )


class GapsInAuditResults(NamedTuple):
    """The fields of a response that say which events may be missing."""

    since: float | None
    until: float | None
    modules_away: list[extension.ModuleAway]


def describe_gaps_in_audit_results(
    found: Sequence[QueryResultForModule], domain: DomainState, start_ms: int, end_ms: int, departure_ms: int
) -> GapsInAuditResults:
    """Return the period for which these results are complete, and the modules whose events may be missing.

    The query asks for ``start_ms`` to ``end_ms``. Modules that left by ``departure_ms`` no longer confirm their events.
    """
    missing = find_modules_with_stale_results(found, get_active_member_keys(domain))
    completion_times = [trail.until for trail in found if trail.module not in missing and trail.until]
    since = max((trail.since for trail in found), default=0)
    if departure_ms > start_ms:
        since = max(since, departure_ms)
    return GapsInAuditResults(
        since / _MS_PER_SECOND if since else None,
        min([*completion_times, end_ms]) / _MS_PER_SECOND if completion_times else None,
        [
            extension.ModuleAway(module_id=module.hex(), complete_until=until / _MS_PER_SECOND if until else None)
            for module, until in missing.items()
        ],
    )


def _format_event(entry: AuditEntry, account: str) -> extension.LookedUpEvent:
    visible_entry = replace(entry, keys=list_key_arns_visible_to_caller(entry.use, entry.keys, entry.standing.account))
    event = replace(build_cloudtrail_event(visible_entry), recipient_account_id=account)
    event_json = escape_unprintable_json(msgspec.json.encode(event))
    if len(event_json) > _MAX_EVENT_BYTES:
        event_json = escape_unprintable_json(msgspec.json.encode(replace(event, request_parameters=msgspec.UNSET)))
    return extension.LookedUpEvent(
        event_id=event.event_id,
        event_name=event.event_name,
        read_only=None if event.read_only is msgspec.UNSET else str(event.read_only).lower(),
        access_key_id=event.user_identity.access_key_id or None,
        event_time=entry.time // _MS_PER_SECOND,
        event_source=event.event_source,
        username=parse_user_name(entry.standing.principal) or None,
        resources=[
            extension.EventResource(resource_type=resource.type, resource_name=resource.arn)
            for resource in event.resources or ()
        ],
        cloud_trail_event=event_json.decode(),
    )
