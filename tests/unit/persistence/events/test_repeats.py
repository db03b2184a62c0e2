"""A request that two modules have recorded is counted once."""

from contextlib import closing

import pytest
from msgspec.structs import replace

from keystead.core.audit import blocks
from keystead.core.protocols.event_counts import CountQuery
from keystead.persistence.events import event_index
from keystead.persistence.events.event_index import EventIndex, TrailPosition
from tests.simulators.audit_trails import make_user_claims

FIRST, SECOND = b"1" * 16, b"2" * 16
POSITION = TrailPosition(1, 0, b"")
CLAIMS = make_user_claims("ada")


@pytest.fixture(params=[12, 13], ids="level {}".format)
def index(tmp_path, request):
    with closing(EventIndex(tmp_path / "index.sqlite")) as index:
        index.upgrade(request.param)
        for module in (FIRST, SECOND):
            index.restart_indexing_for_module(module, POSITION)
        yield index


def record(index, module, *requests, operation="Decrypt", code=""):
    before = blocks.HashChainHead(index.get_last_record_number(module, CLAIMS.account), bytes(32))
    claims = blocks.encode_audited_claims(replace(CLAIMS, action=operation))
    uses = tuple(blocks.AuditRecord(bytes([request]) * 16, 0, (), (), code) for request in requests)
    group = blocks.AuditRecordsForAccount(1000, CLAIMS.account, before, (claims,), (), uses)
    index.add(module, [blocks.ACCOUNT_RECORDS_CODEC.encode(group)], POSITION)


def count(index):
    """Return the requests that have succeeded and failed, at each module."""
    return [index.count_events(module, CountQuery(CLAIMS.account, 0, 1, 1), 2).periods[0] for module in (FIRST, SECOND)]


def test_a_repeat_is_neither_counted_nor_subtracted_when_it_expires(index, monkeypatch):
    record(index, FIRST, 1, 2)
    record(index, SECOND, 3, 2, 4)
    record(index, SECOND, 2, 5)
    assert count(index) == [(2, 0), (3, 0)]
    monkeypatch.setattr(event_index, "_BATCH_ROWS", 1)
    for remaining in ([(0, 0), (3, 0)], [(0, 0), (1, 0)], [(0, 0), (0, 0)]):
        index.remove_oldest()
        assert count(index) == remaining


def test_a_trail_that_is_indexed_again_does_not_take_itself_for_the_repeat(index):
    record(index, FIRST, 1)
    record(index, SECOND, 1)
    index.restart_indexing_for_module(FIRST, POSITION)
    record(index, FIRST, 1)
    assert count(index) == [(1, 0), (0, 0)]


def test_a_failed_attempt_does_not_hide_the_use_that_followed(index):
    record(index, FIRST, 1, code="DisabledException")
    record(index, SECOND, 1)
    assert count(index) == [(0, 1), (1, 0)]


def test_a_change_that_was_stored_only_at_the_second_attempt_counts_as_a_success(index):
    record(index, FIRST, 1, operation="DisableKey")
    record(index, SECOND, 1, operation="DisableKey")
    record(index, FIRST, 1, operation="DisableKey", code="NotStored:KMSInternalException")
    assert count(index) == [(0, 1), (1, 0)]


@pytest.mark.parametrize("operation", ["Keystead.Encrypt", "Keystead.ReKey", "Keystead.ReKeyBatch"])
def test_an_encryption_that_may_change_its_key_counts_once_and_as_a_use(index, operation):
    record(index, FIRST, 1, operation=operation)
    record(index, SECOND, 1, operation=operation)
    assert count(index) == [(1, 0), (0, 0)]
    assert index.count_events(FIRST, CountQuery(CLAIMS.account, 0, 1, 1, effects=("use",)), 2).periods == ((1, 0),)
