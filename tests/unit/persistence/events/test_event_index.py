"""What the event index writes, and how it changes its layout."""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from keystead.core.audit import blocks
from keystead.core.request_ids import derive_event_id
from keystead.identifiers import key_arn
from keystead.persistence.events import event_index
from keystead.persistence.events.event_index import EventIndex, TrailPosition
from tests.simulators.audit_trails import make_user_claims

FIRST, SECOND = b"1" * 16, b"2" * 16
POSITION = TrailPosition(1, 0, b"")
CLAIMS = make_user_claims("ada")


@pytest.fixture
def index(tmp_path):
    with closing(EventIndex(tmp_path / "index.sqlite")) as index:
        for module in (FIRST, SECOND):
            index.restart_indexing_for_module(module, POSITION)
        yield index


def record(index, module, requests, keys=1):
    """Index a group for each of these numbers. Its time is the number."""
    groups, claims = [], blocks.encode_audited_claims(CLAIMS)
    for before, request in enumerate(requests, index.get_last_record_number(module, CLAIMS.account)):
        arn = key_arn(CLAIMS.region, CLAIMS.account, f"key-{request * 7_919 % keys}")
        use = blocks.AuditRecord(request.to_bytes(16), 0, (0,), ({},), "")
        head = blocks.HashChainHead(before, bytes(32))
        groups.append(blocks.AuditRecordsForAccount(request, CLAIMS.account, head, (claims,), (arn,), (use,)))
    index.add(module, map(blocks.ACCOUNT_RECORDS_CODEC.encode, groups), POSITION)


def find(index, module, attribute="Username", value="ada", last=10**9):
    return [time for time, _ in index.iter_records(module, CLAIMS.account, last, attribute, value)]


def read_version_and_hashes(tmp_path):
    with closing(sqlite3.connect(tmp_path / "index.sqlite")) as database:
        return database.execute(
            "SELECT user_version, (SELECT count(*) FROM attributes) FROM pragma_user_version"
        ).fetchone()


def count_written_bytes():
    """Count only this thread. The process's figure includes other tests' threads, and each child that has ended."""
    counters = dict(line.split(": ") for line in Path("/proc/thread-self/io").read_text().splitlines())
    return int(counters["wchar"])


@pytest.mark.slow
def test_a_full_index_of_many_keys_writes_less_than_4000_bytes_for_a_request(index):
    """At 50 requests per second, while as many events expire."""
    index.upgrade(13)
    record(index, FIRST, range(1, 8_001), keys=5_000)
    before = count_written_bytes()
    for first in range(8_001, 11_001, 50):
        index.commit_if_due()
        record(index, FIRST, range(first, first + 50), keys=5_000)
        index.remove_oldest(has_expired=(first - 7_950).__gt__)
    index.commit_if_due()
    assert 0 < (count_written_bytes() - before) / 3_000 < 4_000
    assert find(index, FIRST) == list(range(11_000, 3_000, -1))


def test_the_layout_stays_that_of_the_last_release_below_level_13(index, tmp_path):
    record(index, FIRST, [1])
    assert not index.upgrade(12)
    version, hashes = read_version_and_hashes(tmp_path)
    assert (version, hashes > 0) == (2, True)


def test_every_event_is_found_at_every_step_of_the_conversion(index, tmp_path, monkeypatch):
    """Meanwhile, events arrive and expire, a trail is replaced, and the event reader restarts."""
    monkeypatch.setattr(event_index, "_CONVERTED_ROWS", 3)
    monkeypatch.setattr(event_index, "_BATCH_ROWS", 1)
    record(index, FIRST, [1, 2])
    record(index, SECOND, range(3, 9))
    assert index.upgrade(13)
    index.restart_indexing_for_module(SECOND, POSITION)  # the next group gets a row that counts as converted
    record(index, FIRST, range(10, 20))
    expected, has_more = [1, 2, *range(10, 20)], True
    while has_more:
        with closing(EventIndex(tmp_path / "index.sqlite")) as restarted:
            has_more = restarted.upgrade(13)
            if expected[0] < 10:
                restarted.remove_oldest()
                del expected[0]
            expected.append(expected[-1] + 1)
            record(restarted, FIRST, expected[-1:])
            assert find(restarted, FIRST) == expected[::-1]
            assert find(restarted, FIRST, last=4) == [time for time in expected[::-1] if time <= 11]
            for time in expected:
                event_id = derive_event_id(time.to_bytes(16))
                assert [find(restarted, module, "EventId", event_id) for module in (FIRST, SECOND)] == [[time], []]
    assert read_version_and_hashes(tmp_path) == (3, 0)


def test_changes_are_committed_once_they_pause_or_reach_a_new_audit_file(index, tmp_path):
    def count_committed():
        with closing(sqlite3.connect(tmp_path / "index.sqlite")) as database:
            return database.execute("SELECT count(*) FROM uses").fetchone()[0]

    index.commit_if_due()
    record(index, FIRST, [1])
    index.commit_if_due()
    assert count_committed() == 0
    index.commit_if_due()
    index.commit_if_due()
    assert count_committed() == 1
    record(index, FIRST, [2])
    index.add(FIRST, [], TrailPosition(2, 0, b""))
    assert count_committed() == 2
