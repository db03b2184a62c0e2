"""Completes CountEvents: sends the query that a module has signed to the event readers, and adds up their counts."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.core.audit.event_counts import (
    ValidatedEventCounts,
    get_caller_kind,
    merge_namesakes,
    rank_names_by_event_count,
    validate_event_counts,
)
from keystead.core.audit.event_pages import select_one_result_per_module
from keystead.core.operations.access.events import EventAuthorizationResponse
from keystead.core.protocols.aws_json import extension
from keystead.core.protocols.aws_json.rendering import encode_response_body
from keystead.core.protocols.event_counts import (
    SIGNED_COUNT_QUERY_CODEC,
    TIME_SLOT_DURATION_MS,
    AuditTrailCounts,
    CountQuery,
)
from keystead.core.protocols.signed import get_active_member_keys
from keystead.errors import Refusal
from keystead.key_requests.admission import AdmittedRequest
from keystead.key_requests.execution import ExecutedRequest
from keystead.services.frontend.stages.lookup_events import EventStage, describe_gaps_in_audit_results
from keystead.transport.replies import ensure_task

_MS_PER_SECOND: Final = 1_000
_MAX_ENTRIES_PER_TOP_LIST: Final = 10
_permit_decoder: Final = msgspec.json.Decoder(EventAuthorizationResponse)


class CountEventsStage(EventStage):
    """Counts events in one region."""

    async def complete(self, _admitted: AdmittedRequest, executed: ExecutedRequest) -> ExecutedRequest:
        """Build the CountEvents response, if a security module has authorized the request.

        Raises PeerUnavailable if no event reader responds.
        """
        outcome = executed.outcome
        if outcome.code:
            return executed
        await ensure_task()
        permit = _permit_decoder.decode(outcome.body).permit
        query = SIGNED_COUNT_QUERY_CODEC.decode(permit).query
        by_host = await self._readers.fetch_counts(permit)
        found = select_one_result_per_module(self._iter_valid_event_counts(chain.from_iterable(by_host), query))
        response = self._build_response(found, query)
        # An event reader recognizes a repeated request only if it has both records.
        if sum(any(module.operations for module in modules) for modules in by_host) > 1:
            response = replace(response, may_include_repeats=True)
        return ExecutedRequest(replace(outcome, body=encode_response_body(response)))

    def _iter_valid_event_counts(
        self, responses: Iterable[AuditTrailCounts], query: CountQuery
    ) -> Iterator[ValidatedEventCounts]:
        """Validate the event counts from each security module's audit trail, and yield the valid ones.

        Invalid counts are logged and skipped.
        """
        members, now = get_active_member_keys(self._domain.state), self._clock.now()
        for response in responses:
            try:
                yield validate_event_counts(response, query, members.get(response.module), now)
            except Refusal as refusal:
                self._report(f"module {response.module.hex()}: {refusal}")

    def _build_response(
        self, found: Sequence[ValidatedEventCounts], query: CountQuery
    ) -> extension.CountEventsResponse:
        counts = [checked.counts for checked in found]
        departure_ms = self._find_last_departure(self._domain.state, self._clock.now())
        start_ms, end_ms = query.first_slot * TIME_SLOT_DURATION_MS, query.time_slots.stop * TIME_SLOT_DURATION_MS
        completeness = describe_gaps_in_audit_results(found, self._domain.state, start_ms, end_ms, departure_ms)
        keys_since = max((module.keys_since for module in counts), default=0)
        callers = [entry for module in counts for entry in module.callers]
        keys = [entry for module in counts for entry in module.keys]
        operations = [entry for module in counts for entry in module.operations]
        has_kinds = all(get_caller_kind(caller) for caller, _ in callers)
        names = merge_namesakes(callers, len(callers))
        return extension.CountEventsResponse(
            periods=[
                extension.EventPeriod(
                    start_time=slot * TIME_SLOT_DURATION_MS // _MS_PER_SECOND,
                    succeeded=sum([module.periods[index][0] for module in counts]),
                    failed=sum([module.periods[index][1] for module in counts]),
                )
                for index, slot in enumerate(query.time_slots[:: query.slots_per_period])
            ],
            callers=_list_top_names(names),
            principals=_list_top_names(callers) if has_kinds else None,
            operations=_list_top_names(operations),
            keys=_list_top_names(keys),
            caller_count=len(dict(callers if has_kinds else names)),
            key_count=len(dict(keys)),
            operation_count=len(dict(operations)),
            keys_complete_since=keys_since / _MS_PER_SECOND if keys_since else None,
            complete_since=completeness.since,
            complete_until=completeness.until,
            modules_away=completeness.modules_away,
        )


def _list_top_names(counted: Iterable[tuple[str, int]]) -> list[extension.NamedCount]:
    ranked = rank_names_by_event_count(counted, _MAX_ENTRIES_PER_TOP_LIST)
    return [extension.NamedCount(name=name, count=count) for name, count in ranked]
