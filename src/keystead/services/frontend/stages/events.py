"""Completes LookupEvents: sends a module's permit to the event readers, and builds a page from their responses."""

from collections.abc import Callable, Iterator, Sequence
from typing import Final, Protocol

import msgspec
from msgspec.structs import replace

from keystead.core.audit.accounts import keys_told
from keystead.core.audit.event_pages import FoundEvents, away, best, take_newest, verified_events
from keystead.core.audit.events import event_of
from keystead.core.audit.lookup import user_name
from keystead.core.audit.reading import AuditEntry
from keystead.core.domain.state import DomainState
from keystead.core.operations.access.events import EventsPermitted, page_of
from keystead.core.ports import Clock
from keystead.core.printable import printable_json
from keystead.core.protocols.aws_json import extension
from keystead.core.protocols.aws_json.rendering import encode
from keystead.core.protocols.event_lookup import EventPage, PageToken, TrailEvents, read_token, write_token
from keystead.core.protocols.signed import active_members
from keystead.errors import FormatError, Refusal, ServiceError
from keystead.key_requests.admission import Admitted
from keystead.key_requests.execution import Executed
from keystead.transport.event_readers import EventReaders
from keystead.transport.replies import in_task

_SECOND: Final = 1_000
_LONGEST: Final = 100 * 1024
"""Above this size, CloudTrail omits an event's request parameters."""
_permits: Final = msgspec.json.Decoder(EventsPermitted)


class Domain(Protocol):
    """Provides the state of a region's domain."""

    @property
    def state(self) -> DomainState:
        """The newest domain state."""


class EventLookup:
    """Looks up events in one region. Owned by the event loop."""

    def __init__(self, readers: EventReaders, domain: Domain, clock: Clock, report: Callable[[str], object]) -> None:
        """``domain`` lists the modules whose signatures count; ``report`` logs why a reader's events were dropped."""
        self._readers = readers
        self._domain = domain
        self._clock = clock
        self._report = report

    async def complete(self, admitted: Admitted, executed: Executed) -> Executed:
        """Return the outcome with the events, if a module authorized the request.

        Raises PeerUnavailable if no event reader responds, and ServiceError for an invalid pagination token.
        """
        request, outcome = admitted.request, executed.outcome
        if outcome.code or not isinstance(request, extension.LookupEventsRequest):
            return executed
        await in_task()
        page = page_of(request, admitted.authenticated.account)
        try:
            token = read_token(page)
        except FormatError:
            raise ServiceError(
                "InvalidNextTokenException", "NextToken is not the token from the previous page of this query."
            ) from None
        answers = await self._readers.ask(_permits.decode(outcome.body).permit)
        found = best(self._verified(answers, page, token))
        return Executed(replace(outcome, body=encode(self._answer(found, page, token.latest))))

    def _verified(self, answers: Sequence[TrailEvents], page: EventPage, token: PageToken) -> Iterator[FoundEvents]:
        """Yield each module's events, skipping any module whose events fail verification."""
        members, now = active_members(self._domain.state), self._clock.now()
        ends, is_first = {place.module: place.end for place in token.places}, not page.token
        for answer in answers:
            module = answer.module
            try:
                yield verified_events(answer, page.query, ends.get(module), members.get(module), now, is_first=is_first)
            except Refusal as refusal:
                if is_first:  # on later pages the cause may be a pagination token that the client forged
                    self._report(f"module {module.hex()}: {refusal}")

    def _answer(self, found: Sequence[FoundEvents], page: EventPage, latest: int) -> extension.LookupEventsResponse:
        query, shown = page.query, take_newest(found, page.limit)
        missing = away(found, active_members(self._domain.state))
        present = [trail.until for trail in found if trail.module not in missing and trail.until]
        since = max((trail.since for trail in found), default=0)
        next_token = None
        if any(trail.entries or trail.has_more for trail in found):
            latest = shown[-1].time if shown else latest
            next_token = write_token(query, latest, tuple([trail.place for trail in found]))
        return extension.LookupEventsResponse(
            events=[_event(entry, query.account) for entry in shown],
            next_token=next_token,
            complete_since=since / _SECOND if since else None,
            complete_until=min([*present, query.end]) / _SECOND if present else None,
            modules_away=[
                extension.ModuleAway(module_id=module.hex(), complete_until=until / _SECOND if until else None)
                for module, until in missing.items()
            ],
        )


def _event(entry: AuditEntry, account: str) -> extension.LookedUpEvent:
    told = replace(entry, keys=keys_told(entry.use, entry.keys, entry.standing.account))
    event = replace(event_of(told), recipient_account_id=account)
    described = printable_json(msgspec.json.encode(event))
    if len(described) > _LONGEST:
        described = printable_json(msgspec.json.encode(replace(event, request_parameters=msgspec.UNSET)))
    return extension.LookedUpEvent(
        event_id=event.event_id,
        event_name=event.event_name,
        read_only=None if event.read_only is msgspec.UNSET else str(event.read_only).lower(),
        event_time=entry.time // _SECOND,
        event_source=event.event_source,
        username=user_name(entry.standing.principal) or None,
        resources=[
            extension.EventResource(resource_type=one.type, resource_name=one.arn) for one in event.resources or ()
        ],
        cloud_trail_event=described.decode(),
    )
