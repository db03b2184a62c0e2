"""Counts the requests for a key by caller, for any period and any operations (``spec/event-lookup.md``)."""

import json
from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final

from keystead.core.audit.event_counts import CORRECTED_OPERATIONS, list_counted_operations, qualify_caller

if TYPE_CHECKING:
    from keystead.client.kms_client import KmsClient

SLOT_SECONDS: Final = 900
"""The service counts events by the quarter of an hour."""
_DAY_SECONDS: Final = 86_400
_MAX_WINDOW_SECONDS: Final = 99 * _DAY_SECONDS
"""CountEvents accepts 100 days."""
_MAX_LISTED_PAGES: Final = 100
"""These take about a minute at the default request quota."""
_MAX_RECOUNTED_PAGES: Final = 6
"""These take a few seconds, which every query on several hosts may have to spend."""
_EVENTS_PER_PAGE: Final = 50


def split_period(start: int, end: int | None, now: float) -> Iterator[dict[str, int]]:
    """Yield the times for CountEvents that cover exactly a period of whole slots, which may have no end."""
    this_slot = int(now - now % SLOT_SECONDS)
    closed_until = this_slot - _MAX_WINDOW_SECONDS if end is None else end
    while start < closed_until:
        length = min(closed_until - start, _MAX_WINDOW_SECONDS)
        period = min(length, _DAY_SECONDS)
        length -= length % period  # the service counts the last period in full
        yield {"StartTime": start, "EndTime": start + length - 1, "PeriodInMinutes": period // 60}
        start += length
    if end is None:  # this computer's clock may be behind
        yield {"StartTime": start, "PeriodInMinutes": _DAY_SECONDS // 60}


def _read_callers(response: Mapping[str, Any]) -> Counter[str]:
    return Counter({entry["Name"]: entry["Count"] for entry in response.get("Principals", response["Callers"])})


class CallerCounter:
    """Adds up the answers to several queries, with what they lack."""

    def __init__(self, client: KmsClient, operations: Collection[str]) -> None:
        """Without ``operations``, all that a query covers are counted."""
        self._client = client
        self._operations = operations
        self.counts: Counter[tuple[str, bool]] = Counter()
        """By caller, such as ``user/NAME``, and whether the requests failed. Version 0.12 names no kind.

        Ends with 0.14.
        """
        self.other_operations: Counter[str] = Counter()
        self.unattributed = 0
        """At most this many requests came from callers who are not counted."""
        self.may_include_repeats = False
        """Whether a request that was repeated on another host may be counted twice."""
        self.complete_since = 0.0
        self.modules_away: set[str] = set()

    def add(self, query: Mapping[str, Any]) -> None:
        """Count the requests that a query for CountEvents selects; raises ServiceError and OperatorError."""
        response = self._request("Keystead.CountEvents", **query)
        total = sum(period["Succeeded"] + period["Failed"] for period in response["Periods"])
        others = {
            entry["Name"]: entry["Count"] for entry in response["Operations"] if not self._is_wanted(entry["Name"])
        }
        self.other_operations.update(others)
        unwanted = sum(others.values())
        if unwanted == total:
            return
        callers = self._recount(query, response, total) if response.get("MayIncludeRepeats") else None
        if callers is None:
            self.may_include_repeats |= response.get("MayIncludeRepeats", False)
            callers = self._attribute(query, response, total, unwanted)
        self.counts += Counter({(name, query["HasError"]): count for name, count in callers.items()})

    def skip_unused_time(self, arn: str, start: int, now: float) -> int:
        """Return a later slot to begin with, if a key has no events before it. That saves two queries per window."""
        attribute = {"AttributeKey": "ResourceName", "AttributeValue": arn}
        for slot in range(int(now - now % SLOT_SECONDS) - _MAX_WINDOW_SECONDS, start, -_MAX_WINDOW_SECONDS):
            times = {"StartTime": start, "EndTime": slot - 1}
            page = self._request("Keystead.LookupEvents", LookupAttributes=[attribute], **times, MaxResults=1)
            if not (page["Events"] or page.get("NextToken")):
                return slot
        return start

    def _recount(self, query: Mapping[str, Any], response: Mapping[str, Any], total: int) -> Counter[str] | None:
        """Count single events, whose IDs reveal repeats on any host; None if there are too many.

        Changes are left to the service, which subtracts those that were not stored.
        """
        found = filter(self._is_wanted, (entry["Name"] for entry in response["Operations"]))
        if total > _MAX_RECOUNTED_PAGES * _EVENTS_PER_PAGE or not CORRECTED_OPERATIONS.isdisjoint(found):
            return None
        callers, is_complete = self._list_callers(query, _MAX_RECOUNTED_PAGES, has_kinds="Principals" in response)
        return callers if is_complete else None

    def _attribute(
        self, query: Mapping[str, Any], response: Mapping[str, Any], total: int, unwanted: int
    ) -> Counter[str]:
        """Return the callers of the wanted requests in a response of CountEvents."""
        callers = _read_callers(response)
        if self._operations and self._count_wanted(response) < total:
            callers = Counter({name: self._count_for_caller(query, name) for name in callers})
        is_complete = callers.total() >= total - unwanted
        # A rare caller is the most interesting one, but the service names only the ten most frequent ones.
        if self._operations and not is_complete:
            listed, is_complete = self._list_callers(query, _MAX_LISTED_PAGES, has_kinds="Principals" in response)
            callers |= listed
        if not is_complete:
            self.unattributed += max(total - unwanted - callers.total(), 0)
        return callers

    def _is_wanted(self, operation: str) -> bool:
        return not self._operations or operation in self._operations

    def _count_wanted(self, response: Mapping[str, Any]) -> int:
        return sum(entry["Count"] for entry in response["Operations"] if self._is_wanted(entry["Name"]))

    def _count_for_caller(self, query: Mapping[str, Any], name: str) -> int:
        response = self._request("Keystead.CountEvents", **query, Username=name)
        # A bare name also matches that of a session, with which a role could put its requests on someone else.
        is_unambiguous = _read_callers(response).keys() <= {name}
        return self._count_wanted(response) if is_unambiguous else 0

    def _list_callers(self, query: Mapping[str, Any], pages: int, *, has_kinds: bool) -> tuple[Counter[str], bool]:
        """Count single events, and return whether these were all."""
        attribute = {"AttributeKey": "ResourceName", "AttributeValue": query["ResourceName"]}
        request = {"LookupAttributes": [attribute], "StartTime": query["StartTime"], "EndTime": query.get("EndTime")}
        counted = list_counted_operations([effect.lower() for effect in query["Effects"]])
        wanted = set(filter(self._is_wanted, counted))
        callers, token = dict[str, str](), None  # by event ID, which a repeated request has twice
        for _ in range(pages):
            page = self._request("Keystead.LookupEvents", **request, NextToken=token)
            for event in page["Events"]:
                details = json.loads(event["CloudTrailEvent"])
                if event["EventName"] in wanted and ("errorCode" in details) == query["HasError"]:
                    identity = details["userIdentity"]
                    role = identity.get("sessionContext", {}).get("sessionIssuer", {}).get("userName")
                    name = role or event.get("Username") or f"account:{identity['accountId']}"
                    callers[event["EventId"]] = qualify_caller(name, is_role=bool(role)) if has_kinds else name
            if not (token := page.get("NextToken")):
                break
        return Counter(callers.values()), not token

    def _request(self, operation: str, **members: object) -> dict[str, Any]:
        response = self._client.request(operation, **members)
        self.complete_since = max(self.complete_since, response.get("CompleteSince", 0))
        self.modules_away.update(module["ModuleId"] for module in response["ModulesAway"])
        return response
