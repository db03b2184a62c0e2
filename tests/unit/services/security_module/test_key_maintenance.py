"""Scheduled deletion: two real members must agree."""

import json
from typing import Any

import pytest
from msgspec.structs import replace

from keystead.core.domain.change_request import AddDomainKey
from keystead.core.keys.metadata import LAST_USED_RESOLUTION_MS, KeyMetadata, decode_metadata
from keystead.core.keys.record import ALIASES_ATTACHMENT, KeyRecord, KeyTransaction
from keystead.core.keys.scheduled_deletion import DUE_DATE_CONFIRMATION_CODEC
from keystead.core.protocols.aws_json.extension import PUT_SHREDDING_RULE_OPERATION
from keystead.core.protocols.module_session.messages import (
    AttestDue,
    EndDue,
    ErrorResponse,
    ExpiryStatementsResponse,
    ScheduledDeletionResponse,
)
from keystead.errors import EndNotDue, FormatError, NotAgreed, RecordError, Refusal, SignatureError
from keystead.identifiers import KeyId
from tests.simulators.modules import SHREDDABLE_POLICY, FrontEnd, ModuleDomain

WEEK = 7 * 86_400_000


class Scheduled:
    """A domain with a key that has an alias and is to be deleted in a week."""

    def __init__(self, modules: int = 2) -> None:
        self.domain = ModuleDomain(modules).with_key()
        self.front_end = FrontEnd(self.domain)
        self.key: KeyId = self.front_end.create()
        self.do("CreateAlias", AliasName="alias/payroll", TargetKeyId=self.key)
        self.do("ScheduleKeyDeletion", KeyId=self.key, PendingWindowInDays=7)

    def do(self, operation: str, **members: Any) -> None:
        """Perform an operation on the key."""
        body = json.dumps(members).encode()
        assert self.front_end.single(operation, body, self.record).code == ""

    def begin_session(self) -> None:
        """Negotiate new sessions after the clock advanced."""
        records, self.front_end = self.front_end.records, FrontEnd(self.domain)
        self.front_end.records = records

    @property
    def record(self) -> KeyRecord:
        """The key's stored record."""
        return self.front_end.records[self.key]

    def key_metadata(self) -> KeyMetadata:
        """The decrypted metadata record."""
        return decode_metadata(self.domain.hosts[0].module.vault.open_metadata(self.record.head))

    def statement(self, host: int = 0) -> bytes:
        """Return a module's statement on the key."""
        answer = self.domain.hosts[host].call(AttestDue((self.record.head,)))
        assert isinstance(answer, ExpiryStatementsResponse)
        (statement,) = answer.statements
        return statement

    def end(self, statement: bytes, host: int = 1, **changed: Any) -> KeyTransaction | ErrorResponse:
        """Ask a module to end the key."""
        attachments = {ALIASES_ATTACHMENT: self.record.attachments[ALIASES_ATTACHMENT]}
        request = replace(EndDue(self.record.head, attachments, statement), **changed)
        answer = self.domain.hosts[host].call(request)
        if isinstance(answer, ErrorResponse):
            return answer
        assert isinstance(answer, ScheduledDeletionResponse)
        return answer.change

    def refuses(self, error: type[Refusal], statement: bytes, host: int = 1, **changed: Any) -> bool:
        """Whether the module refuses with this error."""
        answer = self.end(statement, host, **changed)
        return isinstance(answer, ErrorResponse) and answer.number == error.number


@pytest.fixture
def due() -> Scheduled:
    """A key whose deletion is due."""
    scheduled = Scheduled()
    scheduled.domain.clock.time += WEEK
    return scheduled


def test_two_members_end_a_key_whose_deletion_is_due(due: Scheduled) -> None:
    """The key is marked for shredding and its alias is free."""
    before = due.key_metadata()
    change = due.end(due.statement())
    assert isinstance(change, KeyTransaction)
    assert [(alias.name, alias.target, alias.replaces) for alias in change.aliases] == [
        ("alias/payroll", None, due.key)
    ]
    assert [one.ends for one in change.keys] == [True]
    due.front_end.apply(change)
    after = due.key_metadata()
    assert (after.shredded, after.deletion, after.generation) == (
        due.domain.clock.time,
        0,
        before.generation + 1,
    )
    assert after.aliases == b"" == due.record.attachments[ALIASES_ATTACHMENT]
    assert (after.versions, after.policy, after.recent) == (before.versions, before.policy, before.recent)
    assert due.statement() == b""
    assert due.refuses(EndNotDue, b"")


def test_no_member_ends_a_key_by_its_own_clock_alone(due: Scheduled) -> None:
    """It needs the statement of another active member."""
    assert due.refuses(NotAgreed, b"")
    assert due.refuses(NotAgreed, due.statement(1), host=1)
    assert isinstance(due.end(due.statement(1), host=0), KeyTransaction)


def test_a_key_is_not_ended_early() -> None:
    """Not even on the statement of a member whose clock is ahead."""
    scheduled = Scheduled()
    scheduled.domain.clock.time += WEEK - 1
    assert scheduled.statement() == b""
    scheduled.domain.clock.time += 1
    early = scheduled.statement()
    scheduled.domain.clock.time -= 1
    assert scheduled.refuses(EndNotDue, early)
    scheduled.begin_session()
    scheduled.do("CancelKeyDeletion", KeyId=scheduled.key)
    scheduled.domain.clock.time += WEEK
    assert scheduled.statement() == b""
    assert scheduled.refuses(EndNotDue, early)


def test_a_statement_is_valid_for_one_state_of_a_key(due: Scheduled) -> None:
    """It is refused if the key has changed, or the statement was altered."""
    statement = due.statement()
    assert due.refuses(FormatError, statement + b"\x00")
    assert due.refuses(SignatureError, statement[:-1] + bytes((statement[-1] ^ 1,)))
    assert due.refuses(RecordError, statement, attachments={})
    assert due.refuses(RecordError, statement, head=due.record.head[:-1])
    given = DUE_DATE_CONFIRMATION_CODEC.decode(statement)
    for other in (replace(given, head=bytes(32)), replace(given, member=bytes(16)), replace(given, domain=bytes(32))):
        assert due.refuses(NotAgreed, DUE_DATE_CONFIRMATION_CODEC.encode(other))
    assert due.refuses(SignatureError, DUE_DATE_CONFIRMATION_CODEC.encode(replace(given, due=given.due - 1)))


def test_two_members_end_a_key_by_its_rule() -> None:
    """At the age that its rule says. A key that was used meanwhile does not count as unused."""
    scheduled = Scheduled()
    scheduled.do("CancelKeyDeletion", KeyId=scheduled.key)
    scheduled.do("PutKeyPolicy", KeyId=scheduled.key, Policy=SHREDDABLE_POLICY)
    scheduled.do("EnableKey", KeyId=scheduled.key)
    scheduled.do(PUT_SHREDDING_RULE_OPERATION, KeyId=scheduled.key, UnusedInDays=7)
    unused = scheduled.record
    scheduled.domain.clock.time += LAST_USED_RESOLUTION_MS
    scheduled.begin_session()
    scheduled.do("Encrypt", KeyId=scheduled.key, Plaintext="AA==")
    scheduled.domain.clock.time += WEEK
    assert scheduled.statement() == b""
    scheduled.domain.clock.time += LAST_USED_RESOLUTION_MS
    statement = scheduled.statement()
    assert scheduled.refuses(NotAgreed, statement, head=unused.head)
    change = scheduled.end(statement)
    assert isinstance(change, KeyTransaction)
    scheduled.front_end.apply(change)
    metadata = scheduled.key_metadata()
    assert (metadata.shredded, metadata.rule, scheduled.statement()) == (scheduled.domain.clock.time, None, b"")


def test_a_domain_of_one_member_needs_no_other() -> None:
    """There is no second clock."""
    alone = Scheduled(1)
    alone.domain.clock.time += WEEK
    assert isinstance(alone.end(b"", host=0), KeyTransaction)


def test_ending_a_key_seals_it_under_the_newest_domain_key(due: Scheduled) -> None:
    """The write fence of a rotation requires it."""
    due.domain.change(AddDomainKey())
    change = due.end(due.statement())
    assert isinstance(change, KeyTransaction)
    assert change.keys[0].head_domain_key == due.domain.state.newest_key_id
