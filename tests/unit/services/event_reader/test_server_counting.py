"""CountEvents returns the numbers of the events that LookupEvents lists."""

import asyncio
import json
import sqlite3
from collections import Counter
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from keystead.core.operations.access.events import EventAuthorizationResponse
from keystead.core.protocols.aws_json.extension import COUNT_EVENTS_OPERATION
from keystead.core.protocols.event_counts import AUDIT_EVENT_COUNTS_CODEC
from keystead.core.protocols.proof import PROOF_LIFETIME_MS, IdentityPolicyClaims
from keystead.errors import ProofExpired, SignatureError
from keystead.identifiers import AliasName, KeyId, alias_arn, key_arn
from keystead.persistence.events import attribute_index, event_counters, event_index
from keystead.services.event_reader.server import POLL_INTERVAL_SECONDS
from tests.simulators.audit_trails import make_session_claims, make_user_claims
from tests.simulators.event_lookup import ACCOUNT, SECOND_ACCOUNT, EventLookupHost
from tests.simulators.loop import simulate
from tests.simulators.modules import REGION

pytestmark = pytest.mark.slow

HOUR_MS = 3_600_000
USES_AND_CHANGES = ["USE", "CHANGE"]
FAILURES = [{"AttributeKey": "HasError", "AttributeValue": "true"}]


@pytest.fixture
def host(tmp_path: Path) -> EventLookupHost:
    """Return a host with two modules, whose clock is at a full hour."""
    host = EventLookupHost(tmp_path)
    host.domain.clock.time += -host.domain.clock.time % HOUR_MS
    host.front_ends = host.make_front_ends()
    host.start = host.domain.clock.time // 1000
    return host


def encrypt(host: EventLookupHost, key: KeyId, **more: Any) -> dict[str, Any]:
    return host.use("Encrypt", {"KeyId": key, "Plaintext": "QQ=="}, key, **more)


def count(host: EventLookupHost, account: str = ACCOUNT, **members: Any) -> dict[str, Any]:
    """Count the uses and changes since the start, which leaves out the requests for counts."""
    return host.count(account, **{"StartTime": host.start, "Effects": USES_AND_CHANGES} | members)


def list_periods(response: dict[str, Any]) -> list[tuple[int, int]]:
    return [(period["Succeeded"], period["Failed"]) for period in response["Periods"]]


def get_ranking(response: dict[str, Any], name: str) -> dict[str, int]:
    return {entry["Name"]: entry["Count"] for entry in response[name]}


def wait_for_next_hour(host: EventLookupHost) -> None:
    host.domain.clock.time += -host.domain.clock.time % HOUR_MS
    host.front_ends = host.make_front_ends()


def use_keys_for_two_hours(host: EventLookupHost) -> tuple[KeyId, KeyId]:
    """Make three successful requests in the first hour, and two successful ones and a failing one in the second."""
    busy, quiet = host.create_key(), host.create_key()
    encrypt(host, busy, module=1)
    wait_for_next_hour(host)
    encrypt(host, busy, after=0)
    host.use("DisableKey", {"KeyId": quiet}, quiet)
    assert encrypt(host, quiet) == {"error": "DisabledException"}
    host.use("DescribeKey", {"KeyId": busy}, busy)
    return busy, quiet


def test_events_of_all_modules_are_counted_by_period_caller_key_and_operation(host: EventLookupHost) -> None:
    busy, quiet = use_keys_for_two_hours(host)
    encrypt(host, busy, module=1)
    assert count(host) == {
        "Periods": [
            {"StartTime": host.start, "Succeeded": 3, "Failed": 0},
            {"StartTime": host.start + 3600, "Succeeded": 3, "Failed": 1},
        ],
        "Callers": [{"Name": "root", "Count": 7}],
        "Principals": [{"Name": "root", "Count": 7}],
        "CallerCount": 1,
        "KeyCount": 2,
        "OperationCount": 3,
        "Keys": [
            {"Name": key_arn(REGION, ACCOUNT, busy), "Count": 4},
            {"Name": key_arn(REGION, ACCOUNT, quiet), "Count": 3},
        ],
        "Operations": [
            {"Name": "Encrypt", "Count": 4},
            {"Name": "CreateKey", "Count": 2},
            {"Name": "DisableKey", "Count": 1},
        ],
        "CompleteUntil": host.domain.clock.time / 1000,
        "ModulesAway": [],
    }
    assert list_periods(count(host, SECOND_ACCOUNT)) == [(0, 0), (0, 0)]


def test_filters_combine(host: EventLookupHost) -> None:
    busy, quiet = use_keys_for_two_hours(host)
    for members, periods in (
        ({"ResourceName": busy}, [(2, 0), (1, 0)]),
        ({"ResourceName": busy, "Effects": None}, [(2, 0), (2, 0)]),
        ({"ResourceName": key_arn(REGION, ACCOUNT, quiet), "Effects": ["CHANGE"]}, [(1, 0), (1, 0)]),
        ({"ResourceName": "key/"}, [(0, 0), (0, 0)]),
        ({"HasError": True, "Username": "root"}, [(0, 0), (0, 1)]),
        ({"HasError": False}, [(3, 0), (2, 0)]),
        ({"Username": "ada"}, [(0, 0), (0, 0)]),
    ):
        response = count(host, **members)
        assert list_periods(response) == periods, members
        total = sum(map(sum, periods))
        assert [sum(get_ranking(response, name).values()) for name in ("Callers", "Keys", "Operations")] == [total] * 3


def test_periods_start_at_a_quarter_of_an_hour_and_include_the_end_time(host: EventLookupHost) -> None:
    use_keys_for_two_hours(host)
    response = count(host, StartTime=host.start + 2701, PeriodInMinutes=15)
    assert [period["StartTime"] - host.start for period in response["Periods"]] == [2700, 3600]
    assert list_periods(count(host, StartTime=host.start - 1800)) == [(3, 0), (2, 1)]
    assert list_periods(count(host, EndTime=host.start + 3599)) == [(3, 0)]
    assert list_periods(count(host, StartTime=None)) == [*[(0, 0)] * 23, (3, 0), (2, 1)]
    assert list_periods(count(host, PeriodInMinutes=1440)) == [(5, 1)]


@pytest.mark.parametrize(
    ("members", "code"),
    [
        ({"StartTime": 10, "EndTime": 9}, "InvalidTimeRangeException"),
        ({"StartTime": 0, "EndTime": 1000 * 3600}, "InvalidTimeRangeException"),
        ({"StartTime": 0, "EndTime": 1000 * 3600 - 1}, ""),
        ({"StartTime": 0, "EndTime": 101 * 86400, "PeriodInMinutes": 1440}, "InvalidTimeRangeException"),
        ({"StartTime": -5, "EndTime": 0}, ""),
        ({"StartTime": 0, "EndTime": 0, "PeriodInMinutes": 20}, "ValidationException"),
    ],
)
def test_periods_are_limited(host: EventLookupHost, members: dict[str, int], code: str) -> None:
    assert host.authorize_event_request(ACCOUNT, COUNT_EVENTS_OPERATION, **members)[1].outcome.code == code


def test_sessions_count_for_their_role_and_are_found_by_either_name(host: EventLookupHost) -> None:
    for session in ("first", "second", "second"):
        claims = make_session_claims("billing", session)
        host.front_ends[0].submit_one("CreateKey", b"{}", principal=claims.principal, attached=claims.attached)
    found = [get_ranking(count(host, Username=name), "Callers") for name in (None, "billing", "second")]
    assert found == [{"billing": 3}, {"billing": 3}, {"billing": 2}]


def test_counts_hide_what_events_hide(host: EventLookupHost) -> None:
    """The names of another account's callers, and the keys that denied the caller. An event counts for each key."""
    policy = {"Statement": {"Effect": "Allow", "Principal": {"AWS": [ACCOUNT, SECOND_ACCOUNT]}, "Action": "kms:*"}}
    policy["Statement"]["Resource"] = "*"
    shared, secret, mine = (
        host.create_key(SECOND_ACCOUNT, Policy=json.dumps(policy)),
        host.create_key(SECOND_ACCOUNT),
        host.create_key(),
    )
    host.use("CreateAlias", {"AliasName": "alias/merger", "TargetKeyId": secret}, secret, account=SECOND_ACCOUNT)
    guess = {"KeyId": alias_arn(REGION, SECOND_ACCOUNT, AliasName("alias/merger")), "Plaintext": "QQ=="}
    assert host.use("Encrypt", guess, secret) == {"error": "AccessDeniedException"}
    arn = key_arn(REGION, SECOND_ACCOUNT, shared)
    moved = {"CiphertextBlob": encrypt(host, mine)["CiphertextBlob"], "DestinationKeyId": arn}
    host.use("ReEncrypt", moved, mine, shared)
    response = count(host)
    assert list_periods(response) == [(3, 1)]
    assert get_ranking(response, "Keys") == {key_arn(REGION, ACCOUNT, mine): 3, arn: 1}
    assert list_periods(count(host, ResourceName=secret)) == [(0, 0)]
    assert get_ranking(count(host, SECOND_ACCOUNT), "Callers") == {"root": 3, f"account:{ACCOUNT}": 1}


@pytest.mark.parametrize(("action", "code"), [("keystead:LookupEvents", ""), ("kms:*", "AccessDeniedException")])
def test_counting_needs_the_permission_to_look_up_events(host: EventLookupHost, action: str, code: str) -> None:
    policy = json.dumps({"Statement": [{"Effect": "Allow", "Action": action, "Resource": "*"}]})
    attached = IdentityPolicyClaims("AIDAEXAMPLE", "", (policy,), "", ())
    body, principal = json.dumps({"StartTime": host.start}).encode(), make_user_claims("ada").principal
    assert (
        host.front_ends[0].submit_one(COUNT_EVENTS_OPERATION, body, principal=principal, attached=attached).code == code
    )


def test_a_reader_counts_only_with_a_valid_permit(host: EventLookupHost) -> None:
    count(host)
    _, executed = host.authorize_event_request(ACCOUNT, COUNT_EVENTS_OPERATION, StartTime=host.start)
    permit = msgspec.json.decode(executed.outcome.body, type=EventAuthorizationResponse).permit
    assert len(AUDIT_EVENT_COUNTS_CODEC.decode(asyncio.run(host.reader.handle_request(permit)))) == 2
    with pytest.raises(SignatureError):
        asyncio.run(host.reader.handle_request(permit.replace(ACCOUNT.encode(), SECOND_ACCOUNT.encode())))
    host.domain.clock.time += PROOF_LIFETIME_MS
    with pytest.raises(ProofExpired):
        asyncio.run(host.reader.handle_request(permit))


def test_a_module_is_named_if_it_is_unreachable_or_its_counts_are_malformed(host: EventLookupHost) -> None:
    encrypt(host, host.create_key(), module=1)
    count(host)
    with host.block_addresses("module-2"):
        response = count(host)
    assert (list_periods(response), len(response["ModulesAway"])) == ([(2, 0)], 1)
    for tamper in (
        lambda counts: replace(counts, periods=()),
        lambda counts: replace(counts, statement=counts.statement[:-64] + bytes(64)),
    ):
        host.tamper_with_counts = tamper
        response = count(host)
        assert (list_periods(response), len(response["ModulesAway"])) == ([(0, 0)], 2)
    assert len(host.refused) == 4


def test_failed_requests_are_found_among_successful_ones_of_the_same_frame(host: EventLookupHost) -> None:
    key, front_end = host.create_key(), host.front_ends[0]
    bodies = [
        {"KeyId": key, "Plaintext": "QQ==", "EncryptionAlgorithm": algorithm}
        for algorithm in ("RSAES_OAEP_SHA_1", "SYMMETRIC_DEFAULT")
    ]
    front_end.submit(
        *[front_end.make_work_item("Encrypt", json.dumps(body).encode(), front_end.records[key]) for body in bodies]
    )
    (event,) = host.look_up(LookupAttributes=FAILURES)["Events"]
    assert json.loads(event["CloudTrailEvent"])["errorCode"] == "InvalidKeyUsageException"
    with pytest.raises(AssertionError, match="ValidationException"):
        host.look_up(LookupAttributes=[{"AttributeKey": "HasError", "AttributeValue": "false"}])


def read_counters(host: EventLookupHost) -> list[Any]:
    with closing(sqlite3.connect(host.folder / "events.sqlite")) as database:
        return [*database.execute("SELECT * FROM counters"), *database.execute("SELECT * FROM counted_keys")]


def test_removed_events_leave_the_counters(host: EventLookupHost, monkeypatch: pytest.MonkeyPatch) -> None:
    use_keys_for_two_hours(host)
    count(host)
    with monkeypatch.context() as patched:
        patched.setattr(event_index, "_BATCH_ROWS", 1)
        host.index.remove_oldest()
    response = count(host)
    assert (list_periods(response), response["CompleteSince"]) == ([(2, 0), (2, 1)], host.start + 1.001)
    host.index.remove_oldest()
    assert read_counters(host) == []


def test_a_trail_that_is_indexed_again_is_counted_once(host: EventLookupHost) -> None:
    key = host.create_key()
    count(host)
    host.hosts["module-1"].log.files.clear()
    host.hosts["module-1"].start()
    host.front_ends = host.make_front_ends()
    for _ in range(2):
        encrypt(host, key)
    assert get_ranking(count(host), "Operations") == {"Encrypt": 2}


def test_a_query_that_reads_too_much_says_what_it_omits(host: EventLookupHost, monkeypatch: pytest.MonkeyPatch) -> None:
    use_keys_for_two_hours(host)
    monkeypatch.setattr(event_counters, "MAX_COUNTERS_PER_QUERY", 10 * len(host.hosts))
    response = count(host)
    assert (list_periods(response), "CompleteSince" in response) == ([(3, 0), (2, 1)], False)
    assert (response["KeysCompleteSince"], sum(get_ranking(response, "Keys").values())) == (host.start + 900, 4)
    monkeypatch.setattr(event_counters, "MAX_COUNTERS_PER_QUERY", 5 * len(host.hosts))
    response = count(host)
    assert (list_periods(response), response["CompleteSince"]) == ([(1, 0), (2, 1)], host.start + 900)


def downgrade_index(host: EventLookupHost) -> None:
    """Restart the event reader on an index as version 0.3 leaves it."""
    host.index.close()
    with closing(sqlite3.connect(host.folder / "events.sqlite")) as database:
        database.executescript(f"""
            DROP TABLE counters; DROP TABLE counted_keys; ALTER TABLE accounts DROP COLUMN uncounted;
            DELETE FROM attributes WHERE attribute = {attribute_index._hash_attribute("HasError", "true")};
            PRAGMA user_version = 1;
        """)  # noqa: S608, SLF001
    host.start_reader()


def test_an_index_of_version_1_keeps_its_events_and_gets_counters(
    host: EventLookupHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Meanwhile, new events are counted and old ones removed."""
    host.upgrades_index = False
    busy, _ = use_keys_for_two_hours(host)
    count(host)
    upgraded_at = host.domain.clock.time
    downgrade_index(host)
    monkeypatch.setattr(event_index, "_BATCH_ROWS", 1)
    encrypt(host, busy)
    response = count(host)
    assert (list_periods(response), response["CompleteSince"]) == ([(0, 0), (1, 0)], (upgraded_at + 1) / 1000)
    host.index.remove_oldest()

    async def run_reader() -> None:
        running = asyncio.ensure_future(host.reader.run())
        await asyncio.sleep(POLL_INTERVAL_SECONDS)
        running.cancel()

    simulate(run_reader)
    response = count(host)
    assert (list_periods(response), response["CompleteSince"]) == ([(2, 0), (3, 1)], host.start + 1.001)
    listed = Counter(name for name in host.list_event_names() if name not in {COUNT_EVENTS_OPERATION, "DescribeKey"})
    assert get_ranking(response, "Operations") == listed
    assert host.list_event_names(LookupAttributes=FAILURES) == ["Encrypt"]


def test_a_name_with_its_kind_counts_only_that_caller(host: EventLookupHost) -> None:
    callers = [make_user_claims("bob"), *[make_session_claims("payments", "bob")] * 2]
    for claims in [*callers, *[make_session_claims("bob", "job")] * 4]:
        host.front_ends[0].submit_one("CreateKey", b"{}", principal=claims.principal, attached=claims.attached)
    totals = {"bob": 7, "user/bob": 1, "assumed-role/payments/bob": 2, "role/bob": 4, "user/payments": 0}
    assert {name: sum(get_ranking(count(host, Username=name), "Callers").values()) for name in totals} == totals


def test_a_user_and_a_role_of_one_name_are_counted_apart_unless_the_reader_is_of_the_last_release(host, monkeypatch):
    for claims in [make_user_claims("bob"), *[make_session_claims("bob", "job")] * 2]:
        host.front_ends[0].submit_one("CreateKey", b"{}", principal=claims.principal, attached=claims.attached)
    response = count(host)
    assert (get_ranking(response, "Principals"), response["CallerCount"]) == ({"role/bob": 2, "user/bob": 1}, 2)
    assert get_ranking(response, "Callers") == {"bob": 3}
    monkeypatch.setattr("keystead.persistence.events.event_counters.qualify_caller", lambda name, **_: name)
    response = count(host)
    assert (get_ranking(response, "Callers"), response["CallerCount"]) == ({"bob": 3}, 1)
    assert "Principals" not in response
