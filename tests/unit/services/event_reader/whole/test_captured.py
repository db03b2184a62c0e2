"""What a captured front end gets from event readers, and what a captured event reader can hide from customers."""

import asyncio
from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec import json
from msgspec.structs import replace

from keystead.core.audit.blocks import ACCOUNT_RECORDS_CODEC, HEAD_OF_EMPTY_HASH_CHAIN, AuditRecordsForAccount
from keystead.core.audit.event_pages import MAX_MODULE_SIGNATURE_AGE_MS, verify_signed_chain_head
from keystead.core.operations.access.events import EventAuthorizationResponse
from keystead.core.protocols.event_lookup import (
    LOOKUP_AUTHORIZATION_CODEC,
    RESPONSE_CODEC,
    SIGNED_CHAIN_HEAD_CODEC,
    UNBOUNDED_END_MS,
    AuditTrailEvents,
    EventPageRequest,
    EventQuery,
    LookupPermit,
    SignedAuditChainHead,
)
from keystead.core.protocols.proof import PROOF_LIFETIME_MS
from keystead.core.request_ids import derive_event_id
from keystead.errors import FormatError, NotAMember, ProofExpired, Refusal, SignatureError, TrailBroken
from keystead.identifiers import ModuleId
from keystead.key_requests.execution import ExecutedRequest
from keystead.services.frontend.stages.lookup_events import LookupEventsStage
from keystead.transport.clients.event_reader_client import EventReaderClient
from tests.simulators.event_lookup import ACCOUNT, READER_ADDRESS, SECOND_ACCOUNT, EventLookupHost
from tests.simulators.parties import make_module_identity

Tamper = Callable[[AuditTrailEvents], AuditTrailEvents]


@pytest.fixture
def lookup(tmp_path: Path) -> EventLookupHost:
    """Return a host on which two accounts have used keys."""
    lookup = EventLookupHost(tmp_path)
    for account in (ACCOUNT, SECOND_ACCOUNT):
        key = lookup.create_key(account)
        for _ in range(4):
            lookup.use("Encrypt", {"KeyId": key, "Plaintext": "QQ=="}, key, account=account)
    lookup.look_up()
    return lookup


def obtain_permit(lookup: EventLookupHost) -> bytes:
    """Return the permit that a front end gets for a customer's request."""
    _, executed = lookup.authorize_event_request()
    return extract_permit(executed)


def extract_permit(executed: ExecutedRequest) -> bytes:
    """Return the permit in a module's answer."""
    return json.decode(executed.outcome.body, type=EventAuthorizationResponse).permit


def read(lookup: EventLookupHost, permit: bytes) -> tuple[AuditTrailEvents, ...]:
    """Return what the event reader answers to whoever has a permit."""
    return RESPONSE_CODEC.decode(asyncio.run(lookup.reader.handle_request(permit)))


def decode_records(found: tuple[AuditTrailEvents, ...]) -> list[AuditRecordsForAccount]:
    """Return everything that an answer has."""
    return [ACCOUNT_RECORDS_CODEC.decode(encoded) for trail in found for encoded in trail.uses]


def test_a_permit_gives_access_to_one_account(lookup: EventLookupHost) -> None:
    """Nothing in the answer is about another one."""
    found = read(lookup, obtain_permit(lookup))
    assert {one.account for one in decode_records(found)} == {ACCOUNT}
    assert SECOND_ACCOUNT.encode() not in RESPONSE_CODEC.encode(found)


def forge_permits(lookup: EventLookupHost) -> dict[str, tuple[type[Refusal], bytes]]:
    """Return what a captured front end could show in place of a permit for another account."""
    own, host = obtain_permit(lookup), lookup.hosts["module-1"].module.identity
    now = lookup.domain.clock.now()
    page, stranger = (
        EventPageRequest(EventQuery(SECOND_ACCOUNT, 0, UNBOUNDED_END_MS), "", 50),
        make_module_identity("stranger"),
    )
    statement = SIGNED_CHAIN_HEAD_CODEC.encode(
        SignedAuditChainHead(host.id, now + 1000, SECOND_ACCOUNT, HEAD_OF_EMPTY_HASH_CHAIN, 0),
        host.signing.sign_ed25519,
    )
    return {
        "altered": (SignatureError, own.replace(ACCOUNT.encode(), SECOND_ACCOUNT.encode())),
        "signed by a stranger": (
            NotAMember,
            LOOKUP_AUTHORIZATION_CODEC.encode(
                LookupPermit(stranger.id, now + 1000, page), stranger.signing.sign_ed25519
            ),
        ),
        "signed by a stranger in the name of a module": (
            SignatureError,
            LOOKUP_AUTHORIZATION_CODEC.encode(LookupPermit(host.id, now + 1000, page), stranger.signing.sign_ed25519),
        ),
        "a module's signature of something else": (FormatError, statement),
        "nothing": (FormatError, b""),
    }


def test_no_other_permit_is_accepted(lookup: EventLookupHost) -> None:
    for error, shown in forge_permits(lookup).values():
        with pytest.raises(error):
            read(lookup, shown)


def test_a_permit_expires_with_the_proof_of_its_request(lookup: EventLookupHost) -> None:
    own = obtain_permit(lookup)
    lookup.domain.clock.time += PROOF_LIFETIME_MS - 1
    read(lookup, own)
    lookup.domain.clock.time += 1
    with pytest.raises(ProofExpired):
        read(lookup, own)


def test_a_permit_is_as_narrow_as_the_request(lookup: EventLookupHost) -> None:
    """It is for one page. With an attribute, not even other events of the same frame are shown."""
    first = lookup.look_up(MaxResults=2)
    _, executed = lookup.authorize_event_request(MaxResults=2, NextToken=first["NextToken"])
    shown = [
        derive_event_id(use.id) for one in decode_records(read(lookup, extract_permit(executed))) for use in one.uses
    ]
    assert len(shown) == 2
    assert not {*shown} & {event["EventId"] for event in first["Events"]}
    _, executed = lookup.authorize_event_request(
        LookupAttributes=[{"AttributeKey": "EventName", "AttributeValue": "CreateKey"}]
    )
    found = read(lookup, extract_permit(executed))
    assert [len(one.uses) for one in decode_records(found)] == [1]
    now = lookup.domain.clock.time // 1000
    _, executed = lookup.authorize_event_request(StartTime=now - 1)
    times = [one.time // 1000 for one in decode_records(read(lookup, extract_permit(executed)))]
    # The last one proves that no other is missing.
    assert [time < now - 1 for time in times] == [False] * (len(times) - 1) + [True]


def omit_frame(place: int) -> Tamper:
    """Leave out a frame, counted from the newest."""
    return lambda one: replace(one, uses=one.uses[:place] + one.uses[place + 1 :])


def replace_newest_caller(one: AuditTrailEvents) -> AuditTrailEvents:
    """Replace who used a key in the newest event."""
    if not one.uses:
        return one
    first = ACCOUNT_RECORDS_CODEC.decode(one.uses[0])
    denied = replace(first, uses=(replace(first.uses[0], code="AccessDeniedException"), *first.uses[1:]))
    return replace(one, uses=(ACCOUNT_RECORDS_CODEC.encode(denied), *one.uses[1:]))


TAMPERINGS: dict[str, Tamper] = {
    "the newest event is left out": omit_frame(0),
    "an event in between is left out": omit_frame(2),
    "the oldest event is left out": lambda one: replace(one, uses=one.uses[:-1]),
    "all events are left out": lambda one: replace(one, uses=()),
    "an event is changed": replace_newest_caller,
    "an event is shown twice": lambda one: replace(one, uses=one.uses[:1] + one.uses),
    "there are always more": lambda one: replace(one, uses=(), has_more=True),
    "the module is away": lambda one: replace(one, statement=b"", uses=one.uses[1:]),
}


@pytest.mark.parametrize("lie", TAMPERINGS)
@pytest.mark.slow
def test_a_reader_that_leaves_events_out_is_noticed(lookup: EventLookupHost, lie: str) -> None:
    """The answer names the module, as if it were away."""
    assert not lookup.look_up()["ModulesAway"]
    lookup.tamper = TAMPERINGS[lie]
    away = [one["ModuleId"] for one in lookup.look_up()["ModulesAway"]]
    assert lookup.hosts["module-1"].module.identity.id.hex() in away
    assert lookup.refused or lie == "the module is away"


def test_a_reader_cannot_fake_the_end_of_an_audit_trail(lookup: EventLookupHost) -> None:
    """To hide the newest events, he would have to sign for the module."""

    def shortened(one: AuditTrailEvents) -> AuditTrailEvents:
        if not one.uses:
            return one
        said = replace(
            SIGNED_CHAIN_HEAD_CODEC.decode(one.statement), end=ACCOUNT_RECORDS_CODEC.decode(one.uses[0]).before
        )
        return replace(
            one,
            statement=SIGNED_CHAIN_HEAD_CODEC.encode(said, make_module_identity("reader").signing.sign_ed25519),
            uses=one.uses[1:],
        )

    lookup.tamper = shortened
    away = [one["ModuleId"] for one in lookup.look_up()["ModulesAway"]]
    assert away == [lookup.hosts["module-1"].module.identity.id.hex()]


class ForgingReaders(EventReaderClient):
    """The event readers of two hosts, of which the first is captured."""

    async def fetch_events(self, permit: bytes) -> list[AuditTrailEvents]:
        """Return events of the other host that never happened, too."""
        found = await super().fetch_events(permit)
        return [*[replace(replace_newest_caller(one), statement=b"", until=UNBOUNDED_END_MS) for one in found], *found]


def test_a_reader_cannot_invent_events_of_another_host(lookup: EventLookupHost) -> None:
    """As long as the module there says itself what it did."""
    before = [event["EventId"] for event in lookup.look_up()["Events"]]
    readers = ForgingReaders(lookup)
    readers.set_addresses([READER_ADDRESS])
    lookup.lookup = LookupEventsStage(readers, lookup.domain, lookup.domain.clock, lookup.refused.append)
    answer = lookup.look_up()
    assert not answer["ModulesAway"]
    assert [event["EventId"] for event in answer["Events"][1:]] == before
    assert "AccessDenied" not in str(answer)


def test_a_reader_cannot_make_pagination_endless(lookup: EventLookupHost) -> None:
    """Each page with an attribute goes back, too, although nothing proves that it has all events."""
    asked = {"LookupAttributes": [{"AttributeKey": "EventName", "AttributeValue": "Encrypt"}], "MaxResults": 2}
    pages: list[AuditTrailEvents] = []

    def repeat(one: AuditTrailEvents) -> AuditTrailEvents:
        pages.append(one)
        return next(page for page in pages if page.module == one.module)

    lookup.tamper = repeat
    token = lookup.look_up(**asked)["NextToken"]
    second = lookup.look_up(**asked, NextToken=token)
    assert (second["Events"], len(second["ModulesAway"])) == ([], 1)
    assert not lookup.refused  # the client could have made the token himself


def test_an_old_statement_shows_its_age(lookup: EventLookupHost) -> None:
    """A reader that hides what came since can only pretend that the answer is old."""
    statements: dict[ModuleId, bytes] = {}

    def note(one: AuditTrailEvents) -> AuditTrailEvents:
        statements[one.module] = one.statement
        return one

    lookup.tamper = note
    before = lookup.look_up()
    lookup.create_key()
    lookup.tamper = lambda one: replace(one, statement=statements[one.module], uses=one.uses[2:])
    answer = lookup.look_up()
    assert answer["CompleteUntil"] == before["CompleteUntil"] < lookup.domain.clock.time / 1000
    lookup.domain.clock.time += MAX_MODULE_SIGNATURE_AGE_MS
    assert len(lookup.look_up()["ModulesAway"]) == 2


def test_a_statement_about_another_account_is_refused() -> None:
    module = make_module_identity("module-1")
    head = SignedAuditChainHead(module.id, 1, SECOND_ACCOUNT, HEAD_OF_EMPTY_HASH_CHAIN, 0)
    statement = SIGNED_CHAIN_HEAD_CODEC.encode(head, module.signing.sign_ed25519)
    with pytest.raises(TrailBroken):
        verify_signed_chain_head(statement, module.id, ACCOUNT, module.signing.public_key.ed25519)


def test_a_reader_cannot_fill_a_search_with_empty_records(lookup: EventLookupHost) -> None:
    def empty_records(trail: AuditTrailEvents) -> AuditTrailEvents:
        emptied = [replace(records, uses=()) for records in decode_records([trail])]
        return replace(trail, uses=tuple(map(ACCOUNT_RECORDS_CODEC.encode, emptied)))

    lookup.tamper = empty_records
    lookup.look_up(LookupAttributes=[{"AttributeKey": "EventName", "AttributeValue": "Encrypt"}])
    assert "out-of-order" in lookup.refused[0]
