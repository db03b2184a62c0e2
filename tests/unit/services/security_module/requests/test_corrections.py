"""The audit trail does not show a failed change as done, and a front end's report hides nothing."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from keystead import errors
from keystead.admin.audit.trails import AuditSearch, StoredTrail
from keystead.core.audit.corrections import apply_corrections
from keystead.core.audit.reading import AuditEntry, AuditFilter, TrailReader
from keystead.core.audit.unstored_changes import (
    CORRECTION_WINDOW_MS,
    UNCONFIRMED_CODE,
)
from keystead.core.operations.table import OPERATIONS_THAT_NEED_CONFIRMATION
from keystead.core.protocols.module_session import messages
from keystead.identifiers import Region
from keystead.services.security_module.requests import corrections
from tests.simulators.event_lookup import SECOND_ACCOUNT, EventLookupHost
from tests.simulators.modules import FrontEnd, ModuleDomain, ModuleHost
from tests.simulators.regions import Regions

CONFLICT = "NotStored:ConflictException"
RECORDED, IGNORED = (messages.ChangeResultResponse(is_recorded) for is_recorded in (True, False))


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


def test_a_reported_failure_adds_one_correction_with_the_modules_own_data(front_end: FrontEnd) -> None:
    ticket = front_end.submit_one("CreateKey", b"{}").message
    assert ticket
    assert front_end.report_change_result("0" * 64, CONFLICT) == IGNORED
    assert [front_end.report_change_result(ticket, CONFLICT) for _ in range(2)] == [RECORDED, IGNORED]
    change, correction = read_entries(front_end.domain.hosts[0], "CreateKey")
    assert (change.use.code, correction.use) == ("", replace(change.use, code=CONFLICT))
    assert (correction.keys, correction.standing) == (change.keys, change.standing)
    assert list(apply_corrections([change, correction])) == [replace(change, use=correction.use)]


def read_outcomes(host: ModuleHost, directory: Path) -> list[str]:
    """Return the outcomes of CreateKey as ``keystead audit show`` reads them from the module's disk."""
    for number in host.log.files:
        (directory / f"{number}.log").write_bytes(host.log.read(number))
    search = AuditSearch([StoredTrail("module", directory)], AuditFilter(operation="CreateKey"))
    return [entry.use.code for entry in search.iter_entries()]


def create_key(front_end: FrontEnd) -> str:
    """Have the module approve a new key, and return the ticket."""
    return front_end.submit_one("CreateKey", b"{}").message or ""


def test_a_change_is_ok_only_once_it_is_confirmed(front_end: FrontEnd, tmp_path: Path) -> None:
    host = front_end.domain.hosts[0]
    ticket = create_key(front_end)
    assert read_outcomes(host, tmp_path) == [UNCONFIRMED_CODE]
    assert front_end.report_change_result(ticket, "") == RECORDED
    assert front_end.report_change_result(ticket, CONFLICT) == IGNORED
    assert read_outcomes(host, tmp_path) == [""]
    assert len(read_entries(host, "CreateKey")) == 1


@pytest.mark.parametrize("direction", [1, -1])
def test_the_module_corrects_a_change_whose_report_is_late(front_end: FrontEnd, tmp_path: Path, direction: int) -> None:
    host = front_end.domain.hosts[0]
    late, confirmed = create_key(front_end), create_key(front_end)
    front_end.report_change_result(confirmed, "")
    host.module.settle_changes()
    assert read_outcomes(host, tmp_path) == [UNCONFIRMED_CODE, ""]
    front_end.domain.clock.time += direction * (corrections.CONFIRMATION_TIMEOUT_MS + 1)
    host.module.settle_changes()
    assert host.call(messages.ReportChangeResult(late, "")) == IGNORED
    assert [entry.use.code for entry in read_entries(host, "CreateKey")] == ["", "", UNCONFIRMED_CODE]
    assert read_outcomes(host, tmp_path) == [UNCONFIRMED_CODE, ""]


@pytest.mark.parametrize("starts_new_file", [False, True])
def test_a_module_that_crashed_corrects_its_unconfirmed_changes_once(
    front_end: FrontEnd, tmp_path: Path, *, starts_new_file: bool
) -> None:
    host = front_end.domain.hosts[0]
    front_end.report_change_result(create_key(front_end), "")
    create_key(front_end)
    if starts_new_file:
        host.module.trail.rotate_file_if_old(2**53)
        front_end.submit_one("ListKeys", b"{}")
    front_end.domain.clock.time += 10 * CORRECTION_WINDOW_MS
    host.start()
    host.start()
    _, change, correction = read_entries(host, "CreateKey")
    assert (correction.keys, correction.standing) == (change.keys, change.standing)
    assert correction.use == replace(change.use, code=UNCONFIRMED_CODE)
    assert read_outcomes(host, tmp_path) == ["", UNCONFIRMED_CODE]


def test_an_unconfirmed_change_is_marked_when_newer_changes_evict_it(
    front_end: FrontEnd, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(corrections, "MAX_UNCONFIRMED_CHANGES", 1)
    create_key(front_end)
    create_key(front_end)
    entries = apply_corrections(read_entries(front_end.domain.hosts[0], "CreateKey"))
    assert [entry.use.code for entry in entries] == [UNCONFIRMED_CODE, ""]


def test_changes_in_two_regions_and_changes_with_nothing_to_store_are_confirmed() -> None:
    regions = Regions()
    first, second, *_ = regions.names
    key = regions.create_replicated_key()
    for operation, parameters in [
        ("ReplicateKey", {"ReplicaRegion": second}),
        ("UpdatePrimaryRegion", {"PrimaryRegion": second}),
        ("UntagResource", {"TagKeys": ["absent"]}),
    ]:
        assert regions.call(first, operation, KeyId=key, **parameters).status == 200
        assert regions.settle()
        for region in (first, second):
            host = regions.of[region].domain.hosts[0]
            reader = TrailReader(changes=OPERATIONS_THAT_NEED_CONFIRMATION)
            codes = {
                entry.use.code for number in sorted(host.log.files) for entry in reader.read(host.log.read(number))
            }
            assert (codes, reader.unconfirmed) == ({""}, {})


@pytest.mark.parametrize("code", ["\n", "AccessDeniedException", "NotStored:a ok", f"{CONFLICT}\n"])
def test_a_front_end_cannot_report_a_result_code_that_is_reserved_for_the_module(code: str) -> None:
    with pytest.raises(errors.FormatError):
        messages.decode_call(messages.encode_call(1, messages.ReportChangeResult("ticket", code)))


def test_a_request_that_changes_nothing_gets_no_ticket_for_a_report(front_end: FrontEnd) -> None:
    key = front_end.create()
    body = json.dumps({"KeyId": key, "Plaintext": "eA=="}).encode()
    for operation in ("Encrypt", "Keystead.Encrypt"):
        outcome = front_end.submit_one(operation, body, front_end.records[key])
        assert (outcome.code, outcome.message) == ("", None)


def test_a_first_change_gets_a_ticket_before_a_coordinator_reports_the_level() -> None:
    domain = ModuleDomain().install_domain_key()
    host = domain.hosts[0]
    host.level = None
    host.start()
    assert create_key(FrontEnd(domain))


def test_an_account_finds_and_counts_an_unstored_change_as_one_failure(tmp_path: Path) -> None:
    host = EventLookupHost(tmp_path)
    front_end = host.front_ends[0]
    claims = {"account": SECOND_ACCOUNT, "principal": f"arn:aws:iam::{SECOND_ACCOUNT}:root"}
    front_end.report_change_result(front_end.submit_one("CreateKey", b"{}", **claims).message or "", CONFLICT)
    events = [json.loads(event["CloudTrailEvent"]) for event in host.look_up(SECOND_ACCOUNT)["Events"]]
    assert [event["errorCode"] for event in events if event["eventName"] == "CreateKey"] == [CONFLICT]
    last = host.count(SECOND_ACCOUNT, Effects=["CHANGE"])["Periods"][-1]
    assert (last["Succeeded"], last["Failed"]) == (0, 1)
    host.index.close()
