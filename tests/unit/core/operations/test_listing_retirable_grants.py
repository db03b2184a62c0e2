"""ListRetirableGrants."""

from typing import Any

import msgspec
import pytest

from keystead.core.keys.metadata import encode_metadata
from keystead.core.keys.record import GRANTS_ATTACHMENT, KeyRecord
from keystead.core.operations.listing import MAX_KEYS_TO_SCAN_FOR_GRANTS
from keystead.core.operations.paging import encode_marker
from keystead.errors import RecordError
from keystead.identifiers import AccountId, Region
from tests.simulators.operations import ACCOUNT, OTHER_ACCOUNT, SimulatedService, expect_service_error

BOB = f"arn:aws:iam::{ACCOUNT}:user/bob"
ROOT = f"arn:aws:iam::{ACCOUNT}:root"
CAROL = f"arn:aws:iam::{OTHER_ACCOUNT}:user/carol"


@pytest.fixture
def service() -> SimulatedService:
    """A service without keys."""
    return SimulatedService()


def grant(
    service: SimulatedService, key_id: str, retiring: str | None = BOB, account: AccountId = ACCOUNT, **members: Any
) -> str:
    """Create a grant and return its id."""
    answer = service.call(
        "CreateGrant",
        account,
        key_id=key_id,
        grantee_principal=CAROL,
        operations=["Encrypt", "Decrypt"],
        retiring_principal=retiring,
        **members,
    )
    return str(answer.grant_id)


def list_all_pages(service: SimulatedService, **members: Any) -> list[tuple[str, str]]:
    """Return key and grant id of all entries of all pages, in order."""
    asked = {"retiring_principal": BOB} | members
    answers = [service.call("ListRetirableGrants", **asked)]
    while answers[-1].truncated:
        answers.append(service.call("ListRetirableGrants", marker=answers[-1].next_marker, **asked))
    assert answers[-1].next_marker is None
    assert all(len(answer.grants) <= members.get("limit", 50) for answer in answers)
    return [(one.key_id, one.grant_id) for answer in answers for one in answer.grants]


def test_only_grants_of_the_principal_are_listed(service: SimulatedService) -> None:
    """The keys may belong to any account. The entries are those of ListGrants."""
    mine, theirs = service.create(), service.create(OTHER_ACCOUNT)
    wanted = [(mine, grant(service, mine, name="one")), (mine, grant(service, mine))]
    wanted.append((theirs, grant(service, theirs, account=OTHER_ACCOUNT)))
    grant(service, mine, None)
    grant(service, mine, ROOT)
    grant(service, mine, CAROL)
    assert list_all_pages(service) == [(service.read_key_metadata(key).arn, one) for key, one in sorted(wanted)]
    entries = {one.grant_id: one for one in service.call("ListGrants", key_id=mine).grants}
    for one in service.call("ListRetirableGrants", retiring_principal=BOB).grants:
        assert one.retiring_principal == BOB
        assert entries.get(one.grant_id, one) == one


def test_revoked_and_retired_grants_are_not_listed(service: SimulatedService) -> None:
    """Revoked and retired grants, and those of deleted keys. Grants on a key pending deletion are listed."""
    key_id = service.create()
    kept, revoked, retired = (grant(service, key_id) for _ in range(3))
    service.call("RevokeGrant", key_id=key_id, grant_id=revoked)
    service.call("RetireGrant", key_id=service.read_key_metadata(key_id).arn, grant_id=retired)
    service.call("ScheduleKeyDeletion", key_id=key_id, pending_window_in_days=7)
    assert [one for _, one in list_all_pages(service)] == [kept]
    service.clock += 7 * 86_400_000
    assert list_all_pages(service) == []


def test_an_account_must_be_given_as_the_arn_of_its_root_user(service: SimulatedService) -> None:
    """For identity policies the account number would be a different resource."""
    wanted = grant(service, service.create(), ROOT)
    assert [one for _, one in list_all_pages(service, retiring_principal=ROOT)] == [wanted]
    with expect_service_error("InvalidArnException"):
        list_all_pages(service, retiring_principal=ACCOUNT)


@pytest.mark.parametrize("limit", [1, 2, 3, 50, 100])
def test_pages_contain_every_grant_once(service: SimulatedService, limit: int) -> None:
    """For all page sizes, including pages that end within a key or at the maximum number of keys."""
    keys = sorted(service.create() for _ in range(2 * MAX_KEYS_TO_SCAN_FOR_GRANTS + 3))
    wanted = [
        (service.read_key_metadata(key).arn, one)
        for key in keys
        for one in sorted(grant(service, key) for _ in range(2))
    ]
    assert list_all_pages(service, limit=limit) == wanted


def test_a_full_page_without_further_grants_is_the_last(service: SimulatedService) -> None:
    """It has no marker."""
    wanted = grant(service, service.create())
    answer = service.call("ListRetirableGrants", retiring_principal=BOB, limit=1)
    assert ([one.grant_id for one in answer.grants], answer.truncated) == ([wanted], False)


def test_a_page_ends_when_the_account_is_throttled(service: SimulatedService) -> None:
    """Reading all grants of a page could take a module a tenth of a second."""
    keys = sorted(service.create() for _ in range(4))
    wanted = [grant(service, key) for key in keys]
    before = service.authorizer.step_budget
    service.call("ListRetirableGrants", retiring_principal=BOB)
    taken = before - service.authorizer.step_budget
    service.authorizer.step_budget = taken * 3 // 4
    first = service.call("ListRetirableGrants", retiring_principal=BOB)
    assert [one.grant_id for one in first.grants] == wanted[:3]
    with expect_service_error("ThrottlingException"):
        service.call("ListRetirableGrants", retiring_principal=BOB, marker=first.next_marker)
    service.authorizer.step_budget = taken
    rest = service.call("ListRetirableGrants", retiring_principal=BOB, marker=first.next_marker)
    assert [one.grant_id for one in rest.grants] == wanted[3:]


def test_an_empty_page_can_have_a_marker(service: SimulatedService) -> None:
    """All of its keys may be deleted."""
    keys = sorted(service.create() for _ in range(MAX_KEYS_TO_SCAN_FOR_GRANTS + 1))
    *_, last = [grant(service, key) for key in keys]
    for key in keys[:-1]:
        service.call("ScheduleKeyDeletion", key_id=key, pending_window_in_days=7)
    service.clock += 7 * 86_400_000
    first = service.call("ListRetirableGrants", retiring_principal=BOB)
    assert (first.grants, first.truncated) == ([], True)
    assert [one for _, one in list_all_pages(service)] == [last]


def test_identity_policies_allow_listing_with_the_principal_as_resource(service: SimulatedService) -> None:
    """Key policies do not apply."""
    grant(service, service.create())
    service.authorizer.asked.clear()
    list_all_pages(service)
    assert service.authorizer.permissions == [("kms:ListRetirableGrants", BOB)]
    assert service.authorizer.asked[0].key is None
    service.authorizer.denied.add("kms:ListRetirableGrants")
    with expect_service_error("AccessDeniedException"):
        list_all_pages(service)


@pytest.mark.parametrize("principal", [CAROL, f"arn:aws:iam::{OTHER_ACCOUNT}:root"])
def test_a_principal_of_another_account_is_refused(service: SimulatedService, principal: str) -> None:
    """Even if it may retire grants on the caller's keys."""
    grant(service, service.create(), principal)
    message = f"User: {ROOT} is not authorized to perform: kms:ListRetirableGrants on resource: {principal}"
    with expect_service_error("AccessDeniedException", message):
        list_all_pages(service, retiring_principal=principal)


SERVICE = "logs.amazonaws.com"
INVALID_REQUEST_CASES: dict[str, tuple[dict[str, Any], str]] = {
    "neither": ({"retiring_principal": None}, "ValidationException"),
    "both": ({"retiring_service_principal": SERVICE}, "ValidationException"),
    "a service": ({"retiring_principal": None, "retiring_service_principal": SERVICE}, "ValidationException"),
    "no principal": ({"retiring_principal": "bob"}, "InvalidArnException"),
    "an ARN of something else": ({"retiring_principal": f"arn:aws:iam::{ACCOUNT}:policy/x"}, "InvalidArnException"),
    "garbage for a marker": ({"marker": "garbage"}, "InvalidMarkerException"),
    "an invalid position": ({"marker": encode_marker("ListRetirableGrants", "1/")}, "InvalidMarkerException"),
    "a marker of another list": ({"marker": encode_marker("ListGrants", "1")}, "InvalidMarkerException"),
}


@pytest.mark.parametrize(("members", "code"), INVALID_REQUEST_CASES.values(), ids=INVALID_REQUEST_CASES)
def test_invalid_requests_are_refused(service: SimulatedService, members: dict[str, Any], code: str) -> None:
    """The lookup already refuses them."""
    with expect_service_error(code):
        service.call("ListRetirableGrants", **{"retiring_principal": BOB} | members)


def test_markers_contain_a_key_and_optionally_a_grant(service: SimulatedService) -> None:
    """Other positions are refused."""
    key_id = service.create()
    for end in ("", "0", "/0", f"/{'G' * 64}", f"/{'0' * 64}/"):
        with expect_service_error("InvalidMarkerException"):
            service.call(
                "ListRetirableGrants",
                retiring_principal=BOB,
                marker=encode_marker("ListRetirableGrants", f"{key_id}{end}"),
            )


def test_a_repository_cannot_invent_grants(service: SimulatedService) -> None:
    """Records without grants are skipped. Grants that do not match the metadata, and wrong orders, are refused."""
    one, two = sorted(service.create() for _ in range(2))
    wanted = [(service.read_key_metadata(key).arn, grant(service, key)) for key in (one, two)]
    other, crowd = (
        service.create(),
        [service.records[key] for key in sorted(service.create() for _ in range(MAX_KEYS_TO_SCAN_FOR_GRANTS + 2))],
    )
    grant(service, other, CAROL)
    honest = [service.records[key] for key in (one, two)]
    heads = [
        KeyRecord(record.head, {}, {GRANTS_ATTACHMENT: record.attachments[GRANTS_ATTACHMENT]}) for record in honest
    ]
    service.tamper = lambda _: tuple(heads[:1])
    assert list_all_pages(service) == wanted[:1]
    bare = service.records[other]
    service.tamper = lambda _: (KeyRecord(bare.head, {}, {GRANTS_ATTACHMENT: bare.attachments[GRANTS_ATTACHMENT]}),)
    assert list_all_pages(service) == []
    lies: list[tuple[KeyRecord, ...]] = [
        (KeyRecord(heads[0].head, {}, heads[1].attachments),),
        (KeyRecord(heads[0].head, {}, {}),),
        (heads[1], heads[0]),
        (heads[0], heads[0]),
        tuple(crowd),
    ]
    for lie in lies:
        service.tamper = lambda _, lie=lie: lie  # type: ignore[misc]
        with pytest.raises(RecordError):
            service.call("ListRetirableGrants", retiring_principal=BOB)


def test_a_page_covers_one_region_and_begins_at_its_marker(service: SimulatedService) -> None:
    """Other records are refused."""
    one, two = sorted(service.create() for _ in range(2))
    for key in (one, two):
        grant(service, key)
    first = service.call("ListRetirableGrants", retiring_principal=BOB, limit=1)
    record = service.records[two]
    foreign = service.vault.encrypt_metadata(
        encode_metadata(msgspec.structs.replace(service.read_key_metadata(two), region=Region("us-west-2")))
    ).head
    service.tamper = lambda _: (KeyRecord(foreign, {}, {GRANTS_ATTACHMENT: record.attachments[GRANTS_ATTACHMENT]}),)
    with pytest.raises(RecordError):
        list_all_pages(service)
    early = service.records[one]
    marker = encode_marker("ListRetirableGrants", f"{two}/")
    service.tamper = lambda _: (KeyRecord(early.head, {}, {GRANTS_ATTACHMENT: early.attachments[GRANTS_ATTACHMENT]}),)
    with pytest.raises(RecordError):
        service.call("ListRetirableGrants", retiring_principal=BOB, marker=marker)
    service.tamper = lambda records: records
    assert service.call("ListRetirableGrants", retiring_principal=BOB, marker=first.next_marker).grants
