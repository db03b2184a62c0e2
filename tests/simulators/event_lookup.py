"""Two modules, their host's event reader and a front end in one thread, to test LookupEvents and CountEvents."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from msgspec import json

from keystead.core.audit.archiving import RetentionPolicy
from keystead.core.operations.operation import Operation
from keystead.core.operations.table import OPERATIONS
from keystead.core.ports import Channel, ChannelHandler
from keystead.core.protocols.authentication import AuthenticatedRequest
from keystead.core.protocols.aws_json.decoding import decode_request
from keystead.core.protocols.aws_json.extension import COUNT_EVENTS_OPERATION, LOOKUP_EVENTS_OPERATION
from keystead.core.protocols.event_counts import (
    AUDIT_EVENT_COUNTS_CODEC,
    AuditTrailCounts,
)
from keystead.core.protocols.event_lookup import RESPONSE_CODEC, AuditTrailEvents
from keystead.errors import FormatError, PeerUnavailable
from keystead.identifiers import AccountId, KeyId, root_arn
from keystead.key_requests.admission import AdmittedRequest
from keystead.key_requests.execution import ExecutedRequest
from keystead.persistence.events.event_index import EventIndex
from keystead.services.event_reader.server import EventReader
from keystead.services.frontend.stages.count_events import CountEventsStage
from keystead.services.frontend.stages.lookup_events import LookupEventsStage
from keystead.services.security_module.audit_export import AuditExportConnection
from keystead.transport.audit_trail_server import AuditFileRemovalPolicy
from keystead.transport.clients.event_reader_client import EventReaderClient
from keystead.transport.exchange import RequestConnection
from tests.simulators.archived_module import DirectChannel
from tests.simulators.modules import ACCOUNT, REGION, FrontEnd, ModuleDomain

SECOND_ACCOUNT = AccountId("444455556666")
READER_ADDRESS = "events"
_AUDITOR = {"access-key": "AKIA" + "A" * 16}
_UNLIMITED_RETENTION = RetentionPolicy(36_500, 1.0)


class EventLookupHost:
    """A host with two modules, on which customers use keys and look up the resulting events."""

    def __init__(self, folder: Path, seed: int = 0) -> None:
        self.folder = folder
        self.domain = ModuleDomain(2, seed).install_domain_key()
        self.hosts = {host.name: host for host in self.domain.hosts}
        self.front_ends = self.make_front_ends()
        self.down: set[str] = set()
        """Addresses that refuse connections."""
        self.retention = _UNLIMITED_RETENTION
        self.tamper: Callable[[AuditTrailEvents], AuditTrailEvents] = lambda answer: answer
        """Alters the responses, as a compromised event reader would."""
        self.tamper_with_counts: Callable[[AuditTrailCounts], AuditTrailCounts] = lambda counts: counts
        self.reports: list[tuple[str, dict[str, Any]]] = []
        self.refused: list[str] = []
        self.upgrades_index = True
        """Whether the event reader upgrades a batch of its index before each query."""
        self.start_reader()

    def make_front_ends(self) -> list[FrontEnd]:
        """Return a front end for each module, which share the keys."""
        found = [FrontEnd(self.domain, index) for index in range(2)]
        records = self.front_ends[0].records if hasattr(self, "front_ends") else {}
        for front_end in found:
            front_end.records = records
        return found

    def start_reader(self) -> None:
        """Start the event reader on its files."""
        self.index = EventIndex(self.folder / "events.sqlite")
        self.reader = EventReader(
            self,
            lambda: self.hosts,
            self.index,
            self.retention,
            lambda: self.domain.state,
            self.domain.clock,
            lambda event, **fields: self.reports.append((event, fields)),
        )
        readers = EventReaderClient(self)
        readers.set_addresses([READER_ADDRESS])
        self.lookup = LookupEventsStage(readers, self.domain, self.domain.clock, self.refused.append)
        self.counting = CountEventsStage(readers, self.domain, self.domain.clock, self.refused.append)

    async def connect(self, address: str, handler: ChannelHandler) -> Channel:
        """Connect to a module's trail or to the event reader."""
        if address in self.down or address not in {READER_ADDRESS, *self.hosts}:
            raise PeerUnavailable("connection refused")
        accepted: ChannelHandler
        if address == READER_ADDRESS:
            accepted = RequestConnection(
                self.reader.handle_request,
                lambda error: self.reports.append(("lookup_refused", {"kind": type(error).__name__})),
            )
        else:
            module, terms = self.hosts[address].module, AuditFileRemovalPolicy(None, self.retention)
            accepted = AuditExportConnection(module, module.trail, module.clock, terms, lambda _: None, lambda _: None)
        accepted.on_channel_open(
            _TamperingChannel(handler, self) if address == READER_ADDRESS else DirectChannel(handler)
        )
        channel = DirectChannel(accepted)
        handler.on_channel_open(channel)
        return channel

    async def listen(self, address: str, accept: Callable[[], ChannelHandler]) -> Any:
        """Fail, because nothing listens through this network."""
        raise AssertionError(address, accept)

    def create_key(self, account: AccountId = ACCOUNT, **members: Any) -> KeyId:
        """Create a key at the first module."""
        created = self.use("CreateKey", members, account=account)
        return KeyId(created["KeyMetadata"]["KeyId"])

    def use(
        self,
        action: str,
        members: dict[str, Any],
        *keys: KeyId,
        account: AccountId = ACCOUNT,
        module: int = 0,
        after: int = 1000,
    ) -> dict[str, Any]:
        """Advance the clock by ``after`` milliseconds, send a request, and return the response or the error."""
        self.domain.clock.time += after
        front_end = self.front_ends[module]
        records = [front_end.records[key] for key in keys]
        body = json.encode(members)
        outcome = front_end.submit_one(action, body, *records, account=account, principal=root_arn(account))
        return {"error": outcome.code} if outcome.code else json.decode(bytes(outcome.body) or b"{}")

    def authorize_event_request(
        self, account: AccountId = ACCOUNT, action: str = LOOKUP_EVENTS_OPERATION, **members: Any
    ) -> tuple[AdmittedRequest, ExecutedRequest]:
        """Have a module authorize a customer's request for events."""
        body, front_end = json.encode(members), self.front_ends[0]
        operation: Operation = OPERATIONS[action]
        outcome = front_end.submit_one(action, body, account=account, principal=root_arn(account), context=_AUDITOR)
        authenticated = AuthenticatedRequest(b"", b"", account, REGION)
        return AdmittedRequest(operation, body, decode_request(action, body), authenticated), ExecutedRequest(outcome)

    async def request_events(
        self, account: AccountId = ACCOUNT, action: str = LOOKUP_EVENTS_OPERATION, **members: Any
    ) -> dict[str, Any]:
        """Return the response that the customer receives."""
        admitted, executed = self.authorize_event_request(account, action, **members)
        for address in self.reader.add_new_modules():
            await self.reader.catch_up(address)
        if self.upgrades_index:
            self.reader.upgrade_index()
        stage = self.lookup if action == LOOKUP_EVENTS_OPERATION else self.counting
        outcome = (await stage.complete(admitted, executed)).outcome
        assert not outcome.code, outcome.code
        answer: dict[str, Any] = json.decode(outcome.body)
        return answer

    def look_up(self, account: AccountId = ACCOUNT, **members: Any) -> dict[str, Any]:
        """Call LookupEvents from outside an event loop."""
        return asyncio.run(self.request_events(account, **members))

    def count(self, account: AccountId = ACCOUNT, **members: Any) -> dict[str, Any]:
        """Call CountEvents from outside an event loop."""
        return asyncio.run(self.request_events(account, COUNT_EVENTS_OPERATION, **members))

    def list_event_names(self, account: AccountId = ACCOUNT, **members: Any) -> list[str]:
        """Return the event names, newest first, except those of LookupEvents itself."""
        found = [event["EventName"] for event in self.look_up(account, **members)["Events"]]
        return [name for name in found if name != LOOKUP_EVENTS_OPERATION]

    @contextmanager
    def block_addresses(self, *addresses: str) -> Iterator[None]:
        """Refuse connections to these addresses within the block."""
        self.down |= {*addresses}
        yield
        self.down -= {*addresses}


class _TamperingChannel(DirectChannel):
    """The channel of a compromised event reader, which alters its responses."""

    def __init__(self, other: ChannelHandler, lookup: EventLookupHost) -> None:
        super().__init__(other)
        self._lookup = lookup

    def send(self, message: Any) -> None:
        """Deliver an altered response."""
        try:
            altered = RESPONSE_CODEC.encode(tuple(map(self._lookup.tamper, RESPONSE_CODEC.decode(message))))
        except FormatError:
            altered = AUDIT_EVENT_COUNTS_CODEC.encode(
                tuple(map(self._lookup.tamper_with_counts, AUDIT_EVENT_COUNTS_CODEC.decode(message)))
            )
        super().send(altered)
