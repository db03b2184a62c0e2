"""What accounts learn about the use of their keys, and how they ask."""

import asyncio
import json
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from keystead.admin.status.event_reach import describe_event_reach, find_start_of_events
from keystead.core.audit.archiving import RetentionPolicy
from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL
from keystead.core.protocols.aws_json.extension import LOOKUP_EVENTS_OPERATION
from keystead.core.protocols.module_session.messages import UseFormatLevel
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.core.protocols.proof import IdentityPolicyClaims
from keystead.errors import FormatError, ServiceError
from keystead.host.system import HostLog
from keystead.identifiers import AliasName, KeyId, alias_arn, key_arn
from keystead.services.event_reader import server
from keystead.services.event_reader.server import POLL_INTERVAL_SECONDS
from keystead.services.security_module.vault import vault
from tests.simulators.audit_trails import ROOT_CLAIMS, make_audit_block, make_user_claims
from tests.simulators.event_lookup import ACCOUNT, READER_ADDRESS, SECOND_ACCOUNT, EventLookupHost
from tests.simulators.loop import simulate
from tests.simulators.modules import REGION
from tests.simulators.simulated_host import MemoryLog

pytestmark = pytest.mark.slow

DAY_MS = 86_400_000


@pytest.fixture
def lookup(tmp_path: Path) -> EventLookupHost:
    """Return a host with two modules that nobody has used."""
    return EventLookupHost(tmp_path)


def encrypt(lookup: EventLookupHost, key: KeyId, **more: Any) -> str:
    """Encrypt something, and return the ciphertext."""
    return str(lookup.use("Encrypt", {"KeyId": key, "Plaintext": "QQ=="}, key, **more)["CiphertextBlob"])


def test_an_account_sees_who_used_its_keys(lookup: EventLookupHost) -> None:
    """At every module, and newest first. Others see nothing of that."""
    key = lookup.create_key()
    encrypt(lookup, key, module=1)
    lookup.use("DescribeKey", {"KeyId": key}, key)
    assert lookup.list_event_names() == ["DescribeKey", "Encrypt", "CreateKey"]
    assert lookup.list_event_names(SECOND_ACCOUNT) == []


def test_an_event_has_the_cloudtrail_format(lookup: EventLookupHost) -> None:
    """As auditors' tools read it. It does not have the number of all uses, which would tell how much others do."""
    key = lookup.create_key()
    before = lookup.domain.clock.time
    lookup.use("Encrypt", {"KeyId": key, "Plaintext": "QQ==", "EncryptionContext": {"a": "b"}}, key, module=1)
    answer = lookup.look_up(MaxResults=2)
    event = next(one for one in answer["Events"] if one["EventName"] == "Encrypt")
    described = json.loads(event.pop("CloudTrailEvent"))
    arn = key_arn(REGION, ACCOUNT, key)
    assert event == {
        "EventId": described["eventID"],
        "EventName": "Encrypt",
        "ReadOnly": "true",
        "EventTime": (before + 1000) // 1000,
        "EventSource": "kms.amazonaws.com",
        "Username": "root",
        "Resources": [{"ResourceType": "AWS::KMS::Key", "ResourceName": arn}],
    }
    assert described["requestParameters"] == {"encryptionContext": {"a": "b"}}
    module = lookup.hosts["module-2"].module.identity.id.hex()
    assert described["additionalEventData"] == {"module": module, "accountNumber": 1}
    assert (described["managementEvent"], described["eventCategory"]) == (True, "Management")


def test_the_owner_of_a_key_sees_what_others_do_with_it(lookup: EventLookupHost) -> None:
    """If he admits them. Both owners see that data went from one of their keys to the other."""
    theirs, mine = lookup.create_key(SECOND_ACCOUNT), lookup.create_key()
    arn = key_arn(REGION, SECOND_ACCOUNT, theirs)
    assert lookup.use("Encrypt", {"KeyId": arn, "Plaintext": "QQ=="}, theirs)["error"] == "AccessDeniedException"
    assert lookup.list_event_names(SECOND_ACCOUNT) == ["CreateKey"]
    assert lookup.list_event_names() == ["Encrypt", "CreateKey"]
    policy = {
        "Version": "2012-10-17",
        "Statement": [
            {"Effect": "Allow", "Principal": {"AWS": [ACCOUNT, SECOND_ACCOUNT]}, "Action": "kms:*", "Resource": "*"}
        ],
    }
    lookup.use("PutKeyPolicy", {"KeyId": theirs, "Policy": json.dumps(policy)}, theirs, account=SECOND_ACCOUNT)
    moved = {"CiphertextBlob": encrypt(lookup, mine), "DestinationKeyId": arn}
    assert lookup.use("ReEncrypt", moved, mine, theirs)["KeyId"] == arn
    assert lookup.list_event_names(SECOND_ACCOUNT)[0] == lookup.list_event_names()[0] == "ReEncrypt"
    (found,) = lookup.look_up(SECOND_ACCOUNT, LookupAttributes=[make_lookup_attribute("EventName", "ReEncrypt")])[
        "Events"
    ]
    event = json.loads(found["CloudTrailEvent"])
    assert event["userIdentity"] == {"type": "AWSAccount", "principalId": ACCOUNT, "accountId": ACCOUNT}
    assert (event["recipientAccountId"], "Username" in found) == (SECOND_ACCOUNT, False)


def test_a_stranger_writes_nothing_into_the_events_of_a_key(lookup: EventLookupHost) -> None:
    """Neither by a batch, whose items fail one by one, nor by a request that fails before the key is asked."""
    theirs, mine = lookup.create_key(SECOND_ACCOUNT), lookup.create_key()
    arn = key_arn(REGION, SECOND_ACCOUNT, theirs)
    batch = {"KeyId": arn, "Items": [{"Plaintext": "QQ=="}] * 2}
    assert lookup.use("Keystead.EncryptBatch", batch, theirs)["Items"][0]["ErrorCode"] == "AccessDeniedException"
    policy = {"Statement": {"Effect": "Allow", "Principal": {"AWS": ACCOUNT}, "Action": "*", "Resource": "*"}}
    lookup.use("PutKeyPolicy", {"KeyId": mine, "Policy": json.dumps(policy)}, mine)
    moved = {"CiphertextBlob": encrypt(lookup, mine), "NewKeyId": arn}
    assert lookup.use("Keystead.ReKey", moved | {"OldKeyId": "none"}, theirs)["error"] == "NotFoundException"
    lookup.use("DisableKey", {"KeyId": mine}, mine)
    assert lookup.use("Keystead.ReKey", moved, mine, theirs)["error"] == "DisabledException"
    assert lookup.list_event_names(SECOND_ACCOUNT) == ["CreateKey"]


def test_an_owner_sees_a_batch_that_is_partly_allowed(lookup: EventLookupHost) -> None:
    allowed = {"Effect": "Allow", "Principal": {"AWS": SECOND_ACCOUNT}, "Action": "kms:*", "Resource": "*"}
    limited = {"Principal": {"AWS": ACCOUNT}, "Condition": {"StringEquals": {"kms:EncryptionContext:team": "red"}}}
    theirs = lookup.create_key(SECOND_ACCOUNT, Policy=json.dumps({"Statement": [allowed, allowed | limited]}))
    items = [{"Plaintext": "QQ==", "EncryptionContext": {"team": team}} for team in ("blue", "red", "green")]
    done = lookup.use(
        "Keystead.EncryptBatch", {"KeyId": key_arn(REGION, SECOND_ACCOUNT, theirs), "Items": items}, theirs
    )
    assert ["CiphertextBlob" in item for item in done["Items"]] == [False, True, False]
    assert lookup.list_event_names(SECOND_ACCOUNT) == ["Keystead.EncryptBatch", "CreateKey"]


def test_a_stranger_learns_nothing_about_a_key_from_their_own_events(lookup: EventLookupHost) -> None:
    """The refusal did not tell him whether the alias exists, or which key has it."""
    theirs = lookup.create_key(SECOND_ACCOUNT)
    lookup.use("CreateAlias", {"AliasName": "alias/merger", "TargetKeyId": theirs}, theirs, account=SECOND_ACCOUNT)
    guess = {"KeyId": alias_arn(REGION, SECOND_ACCOUNT, AliasName("alias/merger")), "Plaintext": "QQ=="}
    assert lookup.use("Encrypt", guess, theirs)["error"] == "AccessDeniedException"
    assert lookup.list_event_names() == ["Encrypt"]
    assert theirs not in json.dumps(lookup.look_up())
    assert lookup.list_event_names(LookupAttributes=[make_lookup_attribute("ResourceType", "AWS::KMS::Key")]) == []


def test_events_contain_no_terminal_control_characters(lookup: EventLookupHost) -> None:
    """Others write the encryption contexts that he reads."""
    key = lookup.create_key()
    context = {"\u009b2J": "\u202e"}
    lookup.use("Encrypt", {"KeyId": key, "Plaintext": "QQ==", "EncryptionContext": context}, key)
    event = next(one for one in lookup.look_up()["Events"] if one["EventName"] == "Encrypt")
    assert event["CloudTrailEvent"].isprintable()
    assert json.loads(event["CloudTrailEvent"])["requestParameters"]["encryptionContext"] == context


@pytest.mark.parametrize(("action", "code"), [("keystead:LookupEvents", ""), ("kms:*", "AccessDeniedException")])
def test_a_user_needs_a_permission_of_its_own(lookup: EventLookupHost, action: str, code: str) -> None:
    """Whoever may use every key may not see what others do."""
    policy = json.dumps({"Statement": [{"Effect": "Allow", "Action": action, "Resource": "*"}]})
    caller = {
        "principal": make_user_claims("ada").principal,
        "attached": IdentityPolicyClaims("AIDAEXAMPLE", "", (policy,), "", ()),
    }
    assert lookup.front_ends[0].submit_one(LOOKUP_EVENTS_OPERATION, b"{}", **caller).code == code


def make_lookup_attribute(key: str, value: str) -> dict[str, str]:
    """Return what the wanted events have in common."""
    return {"AttributeKey": key, "AttributeValue": value}


def test_events_are_found_by_each_attribute(lookup: EventLookupHost) -> None:
    key, other = lookup.create_key(), lookup.create_key()
    encrypt(lookup, key)
    encrypt(lookup, other, module=1)
    newest = next(one for one in lookup.look_up()["Events"] if one["EventName"] == "Encrypt")
    found = {
        ("EventName", "Encrypt"): ["Encrypt", "Encrypt"],
        ("ReadOnly", "false"): ["CreateKey", "CreateKey"],
        ("ResourceName", key): ["Encrypt", "CreateKey"],
        ("ResourceName", key_arn(REGION, ACCOUNT, other)): ["Encrypt", "CreateKey"],
        ("ResourceType", "AWS::KMS::Key"): ["Encrypt", "Encrypt", "CreateKey", "CreateKey"],
        ("EventId", newest["EventId"]): ["Encrypt"],
        ("Username", "root"): ["Encrypt", "Encrypt", "CreateKey", "CreateKey"],
        ("Username", "ada"): [],
        ("EventSource", "kms.amazonaws.com"): ["Encrypt", "Encrypt", "CreateKey", "CreateKey"],
        ("EventSource", "s3.amazonaws.com"): [],
    }
    assert {one: lookup.list_event_names(LookupAttributes=[make_lookup_attribute(*one)]) for one in found} == found


def test_a_time_span_includes_its_seconds(lookup: EventLookupHost) -> None:
    key = lookup.create_key()
    times = []
    for _ in range(4):
        encrypt(lookup, key, after=1500)
        times.append(lookup.domain.clock.time // 1000)
    lookup.domain.clock.time += 5000
    assert len(lookup.list_event_names(StartTime=times[1], EndTime=times[2])) == 2
    assert len(lookup.list_event_names(StartTime=times[1] + 0.5, EndTime=times[2] + 0.5)) == 1
    assert len(lookup.list_event_names(StartTime=times[3])) == 1
    assert lookup.list_event_names(EndTime=times[0] - 2) == []
    with pytest.raises(AssertionError, match="InvalidTimeRangeException"):
        lookup.look_up(StartTime=times[1], EndTime=times[0])


@pytest.mark.parametrize(
    "asked", [{}, {"LookupAttributes": [make_lookup_attribute("EventName", "Encrypt")]}], ids=["all", "some"]
)
def test_pages_have_every_event_once(lookup: EventLookupHost, asked: dict[str, Any]) -> None:
    """Although events come in between, and several are in one block."""
    key = lookup.create_key()
    for number in range(20):
        encrypt(lookup, key, module=number % 2, after=number % 3)
    front_end, body = lookup.front_ends[0], json.dumps({"KeyId": key, "Plaintext": "QQ=="}).encode()
    front_end.submit(*[front_end.make_work_item("Encrypt", body, front_end.records[key]) for _ in range(5)])
    whole = [one["EventId"] for one in lookup.look_up(**asked)["Events"] if one["EventName"] != LOOKUP_EVENTS_OPERATION]
    assert len(set(whole)) == 25 + (not asked)
    found, token = list[str](), None
    while token is not None or not found:
        page = lookup.look_up(MaxResults=4, **asked, **({"NextToken": token} if token else {}))
        assert len(page["Events"]) <= 4
        found += [one["EventId"] for one in page["Events"] if one["EventName"] != LOOKUP_EVENTS_OPERATION]
        token = page.get("NextToken")
        encrypt(lookup, key)
    assert found == whole


def test_a_pagination_token_is_valid_only_for_its_request(lookup: EventLookupHost) -> None:
    key = lookup.create_key()
    encrypt(lookup, key)
    token = lookup.look_up(MaxResults=1)["NextToken"]
    for members in ({"NextToken": token, "StartTime": 1}, {"NextToken": token[:-1]}, {"NextToken": "x"}):
        with pytest.raises(ServiceError, match="InvalidNextTokenException"):
            lookup.look_up(**members)
    with pytest.raises(ServiceError, match="InvalidNextTokenException"):
        lookup.look_up(SECOND_ACCOUNT, NextToken=token)


def test_an_unreachable_module_is_named(lookup: EventLookupHost) -> None:
    """With the time up to which its events are known."""
    key = lookup.create_key()
    encrypt(lookup, key, module=1)
    answer = lookup.look_up()
    now = lookup.domain.clock.time
    assert (answer["ModulesAway"], answer["CompleteUntil"]) == ([], now / 1000)
    assert "CompleteSince" not in answer
    module = lookup.hosts["module-2"].module.identity.id.hex()
    with lookup.block_addresses("module-2"):
        encrypt(lookup, key, module=1)
        answer = lookup.look_up()
        assert answer["ModulesAway"] == [{"ModuleId": module, "CompleteUntil": now / 1000}]
        assert answer["CompleteUntil"] == lookup.domain.clock.time / 1000
    assert lookup.list_event_names() == ["Encrypt", "Encrypt", "CreateKey"]
    with lookup.block_addresses(READER_ADDRESS), pytest.raises(Exception, match="no event reader responded"):
        lookup.look_up()


def test_the_index_is_built_again(lookup: EventLookupHost) -> None:
    """After it was deleted or damaged, and when a module has lost its trail."""
    key = lookup.create_key()
    encrypt(lookup, key)
    lookup.look_up()
    for content in (b"", b"damaged" * 1000, None):
        lookup.index.close()
        if content is not None:
            for path in lookup.folder.iterdir():
                path.write_bytes(content)
        lookup.start_reader()
        assert lookup.list_event_names() == ["Encrypt", "CreateKey"]
    lookup.hosts["module-1"].log.files.clear()
    lookup.hosts["module-1"].start()
    lookup.front_ends = lookup.make_front_ends()
    encrypt(lookup, key)
    assert lookup.list_event_names() == ["Encrypt"]
    assert [event for event, _ in lookup.reports] == ["events_indexed_again"]


def test_the_index_is_kept_when_a_module_begins_a_new_audit_file(lookup, tmp_path, monkeypatch):
    """On a real disk, a finished file ends in preallocated zeros until the next file begins, and then shrinks."""
    host = lookup.hosts["module-2"]
    monkeypatch.setattr("tests.simulators.modules.MemoryLog", lambda _: HostLog(tmp_path / "trail"))
    host.start()
    lookup.front_ends = lookup.make_front_ends()
    key = lookup.create_key()
    for count in (1, 2, 3):
        encrypt(lookup, key, module=1)
        host.module.trail.rotate_file_if_old(2**53)  # as when the archiver polls
        assert lookup.list_event_names() == ["Encrypt"] * count + ["CreateKey"]
    host.log.close()
    assert lookup.reports == []


def test_a_module_is_followed_while_it_runs(lookup: EventLookupHost) -> None:
    """The index is not behind because somebody has removed a module, only if one does not answer."""
    clock = lookup.domain.clock

    async def behind_after_an_hour(hidden: str = "", silent: str = "") -> float:
        module = lookup.hosts.pop(hidden, None)
        clock.time += 3_600_000
        with lookup.block_addresses(silent):
            await asyncio.sleep(2 * POLL_INTERVAL_SECONDS)
            sample, _ = lookup.reader.collect_samples()
        if module is not None:
            lookup.hosts[hidden] = module
        return sample.value

    async def observe() -> list[float]:
        running = asyncio.ensure_future(lookup.reader.run())
        await asyncio.sleep(POLL_INTERVAL_SECONDS)
        found = [await behind_after_an_hour(), await behind_after_an_hour(hidden="module-2")]
        found += [await behind_after_an_hour(), await behind_after_an_hour(silent="module-2")]
        running.cancel()
        return found

    assert simulate(observe) == [0, 0, 0, 3600]


def test_the_response_size_is_limited(lookup: EventLookupHost, monkeypatch: pytest.MonkeyPatch) -> None:
    """Whoever may use a key cannot hide that with long batches: the customer is told what is missing."""
    key = lookup.create_key()
    for number in range(3):
        encrypt(lookup, key, module=number % 2)
    monkeypatch.setattr(server, "MAX_MESSAGE_BYTES", 1500)
    answer = lookup.look_up()
    assert [len(answer["ModulesAway"]), {one["EventName"] for one in answer["Events"]}] == [1, {"Encrypt"}]


def test_a_full_disk_loses_nothing(lookup: EventLookupHost, monkeypatch: pytest.MonkeyPatch) -> None:
    """The index goes on where it ends, although the reader has read further. The module is away meanwhile."""
    key = lookup.create_key()
    assert lookup.list_event_names() == ["CreateKey"]

    def full(*_: object, **__: object) -> None:
        raise sqlite3.OperationalError("database or disk is full")

    with monkeypatch.context() as patched:
        patched.setattr(lookup.index, "add", full)
        encrypt(lookup, key)
        answer = lookup.look_up()
        assert len(answer["ModulesAway"]) == 1
    assert lookup.list_event_names() == ["Encrypt", "CreateKey"]


def test_events_that_another_trail_s_failure_has_undone_are_indexed_again(lookup: EventLookupHost) -> None:
    """Until then, the answer does not claim to have them."""
    key = lookup.create_key()
    encrypt(lookup, key, module=1)
    lookup.look_up()
    lookup.index.commit_if_due()
    encrypt(lookup, key, module=1)
    encrypted = lookup.domain.clock.time
    assert lookup.list_event_names() == ["Encrypt"] * 2 + ["CreateKey"]
    module = lookup.hosts["module-1"].module.identity.id
    with pytest.raises(FormatError):
        lookup.index.add(module, [b"malformed"], lookup.index.get_position(module))
    with lookup.block_addresses("module-2"):
        (away,) = lookup.look_up()["ModulesAway"]
        assert away.get("CompleteUntil", 0) < encrypted / 1000
    encrypt(lookup, key, module=1)
    assert lookup.list_event_names() == ["Encrypt"] * 3 + ["CreateKey"]


@pytest.mark.parametrize("level", [12, 13])
def test_the_index_gets_its_new_layout_at_the_level_that_the_modules_report(lookup: EventLookupHost, level) -> None:
    for host in lookup.hosts.values():
        host.level = level
        host.start()
    lookup.front_ends = lookup.make_front_ends()
    lookup.create_key()
    assert lookup.list_event_names(LookupAttributes=[make_lookup_attribute("EventName", "CreateKey")]) == ["CreateKey"]
    assert lookup.index.has_newest_layout() is (level == 13)


def test_a_damaged_index_is_rebuilt_while_the_reader_runs(lookup: EventLookupHost) -> None:
    """A disk can damage it behind its schema, which says that all is well."""
    key = lookup.create_key()
    for number in range(200):
        encrypt(lookup, key, module=number % 2)
    lookup.look_up()
    lookup.index.close()
    file = lookup.folder / "events.sqlite"
    with closing(sqlite3.connect(file)) as database:
        pages = database.execute("SELECT rootpage FROM sqlite_master WHERE rootpage > 0").fetchall()
    with file.open("r+b") as opened:
        for (page,) in pages:
            opened.seek((page - 1) * 4096)
            opened.write(b"damaged!" * 512)
    lookup.start_reader()
    encrypt(lookup, key)

    async def follow() -> None:
        running = asyncio.ensure_future(lookup.reader.run())
        await asyncio.sleep(3 * POLL_INTERVAL_SECONDS)
        running.cancel()

    simulate(follow)
    assert lookup.reports
    lookup.reports.clear()
    assert lookup.list_event_names(LookupAttributes=[make_lookup_attribute("EventName", "CreateKey")]) == ["CreateKey"]
    assert not lookup.reports


def test_archived_events_stay_in_the_index(lookup: EventLookupHost) -> None:
    """They are missing only if it has to be built again, and then the answer says so."""
    key = lookup.create_key()
    for _ in range(2):
        encrypt(lookup, key)
        lookup.hosts["module-1"].module.trail.rotate_file_if_old(2**53)
    encrypt(lookup, key)
    assert lookup.list_event_names() == ["Encrypt"] * 3 + ["CreateKey"]
    log, last = lookup.hosts["module-1"].log, lookup.domain.clock.time
    log.remove(1)
    log.remove(2)
    assert lookup.list_event_names() == ["Encrypt"] * 3 + ["CreateKey"]
    assert "CompleteSince" not in lookup.look_up()
    lookup.index.close()
    for path in lookup.folder.iterdir():
        path.unlink()
    lookup.start_reader()
    assert lookup.list_event_names() == ["Encrypt"]
    assert lookup.look_up()["CompleteSince"] == last / 1000


def test_a_trail_of_one_file_in_format_1_misses_nothing(lookup: EventLookupHost) -> None:
    begin_trails_in_old_format(lookup)
    encrypt(lookup, lookup.create_key(), module=1)
    finish_upgrade(lookup)
    assert lookup.list_event_names() == ["Encrypt", "CreateKey"]
    lookup.index.close()
    lookup.start_reader()
    encrypt(lookup, lookup.create_key())
    assert lookup.list_event_names() == ["Encrypt", "CreateKey", "Encrypt", "CreateKey"]
    assert not {"CompleteSince"} & lookup.look_up().keys()
    assert not lookup.reports


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_restarted_module_that_serves_before_it_knows_the_format_level_hides_no_event(lookup, is_killed):
    """Adding an event reader restarts the modules, which may have been idle since they first learned the level."""
    begin_trails_in_old_format(lookup)
    key = lookup.create_key()
    finish_upgrade(lookup)
    for host in lookup.hosts.values():
        if not is_killed:
            host.module.close()
        host.start()
    lookup.front_ends = lookup.make_front_ends()
    encrypt(lookup, key)
    finish_upgrade(lookup)
    assert lookup.list_event_names() == ["Encrypt", "CreateKey"]
    assert "CompleteSince" not in lookup.look_up()


def test_the_first_audit_file_stays_in_the_index_if_the_reader_restarts_before_its_module(lookup):
    """As in an upgrade. A module that was idle until it learned the format level begins in the new format."""
    key = lookup.create_key()
    assert lookup.list_event_names() == ["CreateKey"]
    lookup.index.close()
    lookup.start_reader()
    encrypt(lookup, key)
    for host in lookup.hosts.values():
        host.start()
    lookup.front_ends = lookup.make_front_ends()
    encrypt(lookup, key)
    assert lookup.list_event_names() == ["Encrypt", "Encrypt", "CreateKey"]
    assert "CompleteSince" not in lookup.look_up()


def test_an_upgraded_installation_reports_since_when_its_events_are_complete(lookup: EventLookupHost) -> None:
    begin_trails_in_old_format(lookup)
    for _ in range(2):
        key = lookup.create_key()
        restart_in_old_format(lookup)
    before = lookup.domain.clock.time
    finish_upgrade(lookup)
    encrypt(lookup, key)
    answer = lookup.look_up()
    assert [one["EventName"] for one in answer["Events"]] == [LOOKUP_EVENTS_OPERATION, "Encrypt"]
    assert answer["CompleteSince"] == (before + 1) / 1000


def begin_trails_in_old_format(lookup: EventLookupHost) -> None:
    """Have both modules begin a trail in audit format 1, until ``finish_upgrade``."""
    for host in lookup.hosts.values():
        host.log.files.clear()
    restart_in_old_format(lookup)


def restart_in_old_format(lookup: EventLookupHost) -> None:
    """Restart both modules, so that they go on in audit format 1."""
    for host in lookup.hosts.values():
        host.level = None
        with patch.object(vault, "MIN_WRITTEN_FORMAT_LEVEL", 1):
            host.start()
        host.module.trail.enable_per_account_hash_chains = lambda: None  # as the modules of that time
    lookup.front_ends = lookup.make_front_ends()


def finish_upgrade(lookup: EventLookupHost) -> None:
    """Have a coordinator tell the modules the newest format level."""
    for host in lookup.hosts.values():
        vars(host.module.trail).pop("enable_per_account_hash_chains", None)
        host.call(UseFormatLevel(MAX_SUPPORTED_FORMAT_LEVEL))


def test_removing_events_needs_little_space_and_returns_theirs(lookup: EventLookupHost) -> None:
    key = lookup.create_key()
    for _ in range(400):
        lookup.use("Encrypt", {"KeyId": key, "Plaintext": "QQ==", "EncryptionContext": {"text": "x" * 7000}}, key)
    lookup.look_up()
    file = lookup.folder / "events.sqlite"
    with closing(sqlite3.connect(file)) as database:
        database.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
        size = file.stat().st_size
        lookup.index.remove_oldest()
        assert file.with_suffix(".sqlite-wal").stat().st_size < 2_000_000
        database.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
    assert file.stat().st_size < size - 900_000


def test_the_oldest_events_are_removed_first(lookup: EventLookupHost) -> None:
    """The answer says since when it is complete."""
    key = lookup.create_key()
    for _ in range(3):
        encrypt(lookup, key)
    lookup.look_up()
    usage = lookup.index.get_disk_usage()
    assert RetentionPolicy(0, 1.0).has_expired(usage, lookup.domain.clock.time)
    before = lookup.domain.clock.time
    lookup.index.remove_oldest()
    encrypt(lookup, key)
    answer = lookup.look_up()
    assert [one["EventName"] for one in answer["Events"]] == [LOOKUP_EVENTS_OPERATION, "Encrypt"]
    assert answer["CompleteSince"] == (before + 1) / 1000


@pytest.mark.parametrize("state", ["indexed", "not indexed", "stopped"])
def test_lookups_go_on_after_a_break_and_admit_lost_events(lookup, tmp_path, monkeypatch, state):
    host = lookup.hosts["module-2"]
    monkeypatch.setattr("tests.simulators.modules.MemoryLog", lambda _: HostLog(tmp_path / "trail"))
    host.start()
    lookup.front_ends = lookup.make_front_ends()
    key = lookup.create_key()
    encrypt(lookup, key, module=1)
    host.module.trail.rotate_file_if_old(2**53)
    encrypt(lookup, key, module=1)
    lost_at = lookup.domain.clock.time
    if state != "not indexed":
        lookup.look_up()
    (tmp_path / "trail/2.log").unlink()
    if state == "stopped":
        host.log.close()
        host.log = MemoryLog()
        host.start()
        lookup.front_ends = lookup.make_front_ends()

    lookup.use("DescribeKey", {"KeyId": key}, key, module=1)
    answer = lookup.look_up()
    host.log.close()
    names = [event["EventName"] for event in answer["Events"]]
    assert "DescribeKey" in names
    assert not answer["ModulesAway"]
    if state == "indexed":
        assert (names.count("Encrypt"), answer.get("CompleteSince")) == (2, None)
    else:
        assert answer["CompleteSince"] > lost_at / 1000


@pytest.mark.parametrize("is_followed", [True, False])
@pytest.mark.parametrize("wrong_days", [365, -365])
def test_lookups_by_time_work_and_admit_the_gap_after_a_clock_was_wrong(lookup, wrong_days, is_followed):
    clock = lookup.domain.clock
    lookup.look_up()
    start = clock.time // 1000
    key = lookup.create_key()
    for days in (wrong_days, -wrong_days):
        clock.time += days * DAY_MS + 10_000
        lookup.hosts["module-1"].module.trail.record(
            make_audit_block(1, standing=replace(ROOT_CLAIMS, account=ACCOUNT), keys=(), time=clock.time)
        )
        if is_followed:
            asyncio.run(lookup.reader.catch_up("module-1"))
    corrected = clock.time // 1000
    lookup.use("DescribeKey", {"KeyId": key}, key)

    answer = lookup.look_up(StartTime=start, EndTime=clock.time // 1000)
    names = [event["EventName"] for event in answer["Events"] if event["EventName"] != LOOKUP_EVENTS_OPERATION]
    assert names == ["DescribeKey", "Encrypt", "CreateKey"]
    assert corrected <= answer["CompleteSince"] <= clock.time / 1000
    clock.time += 5000
    later = lookup.look_up(StartTime=clock.time // 1000)
    assert (later.get("CompleteSince"), later["ModulesAway"]) == (None, [])


@pytest.mark.parametrize("first_day", [0, 1000])
def test_only_expired_events_are_removed_and_status_shows_the_reach(lookup, first_day, monkeypatch):
    monkeypatch.setattr(lookup.reader, "_retention", RetentionPolicy(90, 1.0))
    clock, module = lookup.domain.clock, lookup.hosts["module-1"].module
    lookup.reader.add_new_modules()
    start = clock.time
    for day in (first_day, 1, 100):
        clock.time = start + day * DAY_MS
        module.trail.record(
            make_audit_block(day, standing=replace(ROOT_CLAIMS, account=ACCOUNT), keys=(), time=clock.time)
        )
    asyncio.run(lookup.reader.catch_up("module-1"))
    assert [lookup.reader.remove_expired_events() for _ in range(2)] == [True, False]
    assert [time for time, _ in lookup.index.iter_records(module.identity.id, ACCOUNT, 9)] == [clock.time]
    since = find_start_of_events([MonitoringReport("", tuple(lookup.reader.collect_samples()))])
    assert "99.0 days" in describe_event_reach(since, clock.time)
