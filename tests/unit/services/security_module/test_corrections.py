"""The audit trail does not show a failed change as done, and a front end's report hides nothing."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from keystead import errors
from keystead.core.audit.reading import AuditEntry, TrailReader
from keystead.core.audit.unstored_changes import CORRECTION_WINDOW_MS, apply_corrections
from keystead.core.protocols.module_session import messages
from keystead.identifiers import Region
from tests.simulators.event_lookup import SECOND_ACCOUNT, EventLookupHost
from tests.simulators.modules import FrontEnd, ModuleDomain, ModuleHost
from tests.simulators.regions import Regions

CONFLICT = "NotStored:ConflictException"
RECORDED, IGNORED = (messages.UnstoredChangeResponse(is_recorded) for is_recorded in (True, False))


def read_entries(host: ModuleHost, operation: str) -> list[AuditEntry]:
    reader = TrailReader()
    entries = [entry for number in sorted(host.log.files) for entry in reader.read(host.log.read(number))]
    return [entry for entry in entries if entry.standing.action == operation]


def list_outcomes(regions: Regions, region: Region, operation: str) -> list[str]:
    return [entry.use.code for entry in apply_corrections(read_entries(regions.of[region].domain.hosts[0], operation))]


@pytest.fixture
def front_end() -> FrontEnd:
    return FrontEnd(ModuleDomain().install_domain_key())


@pytest.mark.parametrize(
    ("error", "outcomes"),
    [
        (errors.ConflictError(), [CONFLICT, ""]),
        (errors.QuotaExceeded(), ["NotStored:LimitExceededException"]),
        (errors.DuplicateError(), ["NotStored:AlreadyExistsException"]),
        (errors.ChangesStopped(), ["NotStored:ChangesStopped"]),
        (errors.RepositoryUnavailable(), ["MaybeStored:RepositoryUnavailable"]),
    ],
)
def test_each_attempt_at_a_change_shows_what_the_database_did(error: Exception, outcomes: list[str]) -> None:
    regions = Regions()
    region = regions.names[0]
    key = regions.create_replicated_key()
    repository = regions.of[region].repository

    async def fail_once(*_: object, **_options: object) -> None:
        del repository.apply
        raise error

    repository.apply = fail_once  # type: ignore[method-assign]
    regions.call(region, "DisableKey", KeyId=key)
    assert list_outcomes(regions, region, "DisableKey") == outcomes


def test_a_replica_that_the_other_region_refuses_is_corrected_in_the_first() -> None:
    regions = Regions()
    first, second, *_ = regions.names
    key = regions.create_replicated_key()
    assert regions.call(first, "ReplicateKey", KeyId=key, ReplicaRegion=second, Policy="{}").status == 400
    assert list_outcomes(regions, first, "ReplicateKey") == ["NotStored:MalformedPolicyDocumentException"]


def test_a_report_adds_one_copy_of_the_modules_own_record(front_end: FrontEnd) -> None:
    ticket = front_end.submit_one("CreateKey", b"{}").message
    assert ticket
    assert front_end.report_unstored_change("0" * 64, CONFLICT) == IGNORED
    assert [front_end.report_unstored_change(ticket, CONFLICT) for _ in range(2)] == [RECORDED, IGNORED]
    change, correction = read_entries(front_end.domain.hosts[0], "CreateKey")
    assert (change.use.code, correction.use) == ("", replace(change.use, code=CONFLICT))
    assert (correction.keys, correction.standing) == (change.keys, change.standing)
    assert list(apply_corrections([change, correction])) == [replace(change, use=correction.use)]


def test_a_late_report_is_ignored(front_end: FrontEnd) -> None:
    ticket = front_end.submit_one("CreateKey", b"{}").message
    front_end.domain.clock.time += CORRECTION_WINDOW_MS + 1
    assert front_end.domain.hosts[0].call(messages.ReportUnstoredChange(ticket or "", CONFLICT)) == IGNORED


@pytest.mark.parametrize("code", ["", "AccessDeniedException", "NotStored:a ok", f"{CONFLICT}\n"])
def test_a_report_cannot_pose_as_the_modules_own_verdict(code: str) -> None:
    with pytest.raises(errors.FormatError):
        messages.decode_call(messages.encode_call(1, messages.ReportUnstoredChange("ticket", code)))


def test_a_use_of_a_key_gets_no_ticket(front_end: FrontEnd) -> None:
    key = front_end.create()
    body = json.dumps({"KeyId": key, "Plaintext": "eA=="}).encode()
    for operation in ("Encrypt", "Keystead.Encrypt"):
        outcome = front_end.submit_one(operation, body, front_end.records[key])
        assert (outcome.code, outcome.message) == ("", None)


def test_no_ticket_is_issued_while_older_modules_may_run() -> None:
    domain = ModuleDomain().install_domain_key()
    domain.hosts[0].level = 4
    domain.hosts[0].start()
    assert FrontEnd(domain).submit_one("CreateKey", b"{}").message is None


def test_an_account_finds_and_counts_an_unstored_change_as_one_failure(tmp_path: Path) -> None:
    host = EventLookupHost(tmp_path)
    front_end = host.front_ends[0]
    claims = {"account": SECOND_ACCOUNT, "principal": f"arn:aws:iam::{SECOND_ACCOUNT}:root"}
    front_end.report_unstored_change(front_end.submit_one("CreateKey", b"{}", **claims).message or "", CONFLICT)
    events = [json.loads(event["CloudTrailEvent"]) for event in host.look_up(SECOND_ACCOUNT)["Events"]]
    assert [event["errorCode"] for event in events if event["eventName"] == "CreateKey"] == [CONFLICT]
    last = host.count(SECOND_ACCOUNT, Effects=["CHANGE"])["Periods"][-1]
    assert (last["Succeeded"], last["Failed"]) == (0, 1)
    host.index.close()
