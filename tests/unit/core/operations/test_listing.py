"""ListKeys, ListAliases, and pagination."""

from base64 import urlsafe_b64encode
from collections.abc import Iterator
from typing import Any

import pytest

from keystead.core.operations.paging import PAGE_SIZES, decode_marker, encode_marker, get_page_size
from keystead.core.protocols.aws_json.shapes import Tag
from keystead.identifiers import KeyId
from tests.simulators.key_stores import run_simulated_key_stores
from tests.simulators.operations import ACCOUNT, OTHER_ACCOUNT, SimulatedService, expect_service_error

ANOTHER_KEY = "99999999-9999-8999-8999-999999999999"
LISTS = {
    "ListAliases": ("aliases", "alias_name"),
    "ListKeys": ("keys", "key_id"),
}


@pytest.fixture(scope="module")
def service() -> Iterator[SimulatedService]:
    """A service with seven keys with an alias each, and a key of another account."""
    service = SimulatedService()
    for number in range(7):
        key_id = service.create(tags=[Tag(tag_key=str(tag), tag_value="") for tag in range(7)])
        service.call("CreateAlias", alias_name=f"alias/{6 - number}", target_key_id=key_id)
    theirs = service.create(OTHER_ACCOUNT)
    service.call("CreateAlias", OTHER_ACCOUNT, alias_name="alias/theirs", target_key_id=theirs)
    with run_simulated_key_stores(service):
        yield service


def _fetch_all_pages(service: SimulatedService, operation: str, **members: Any) -> list[Any]:
    answers = [service.call(operation, **members)]
    while answers[-1].truncated:
        answers.append(service.call(operation, marker=answers[-1].next_marker, **members))
    return answers


@pytest.mark.parametrize("operation", LISTS)
@pytest.mark.parametrize("limit", [1, 3, 6, 7, 8, None])
def test_pages_contain_every_entry_once(service: SimulatedService, operation: str, limit: int | None) -> None:
    """In order, for all page sizes. A full last page has no marker."""
    entries, name = LISTS[operation]
    pages = _fetch_all_pages(service, operation, limit=limit)
    assert [len(getattr(page, entries)) for page in pages[:-1]] == [limit] * (len(pages) - 1)
    assert pages[-1].next_marker is None
    shown = [getattr(entry, name) for page in pages for entry in getattr(page, entries)]
    assert shown == sorted(set(shown))
    assert len(shown) == 7
    assert len(pages) == -(-7 // (limit or 7))


def test_keys_are_listed_whatever_their_state(service: SimulatedService) -> None:
    """With id and ARN."""
    entries = service.call("ListKeys").keys
    service.call("ScheduleKeyDeletion", key_id=entries[0].key_id)
    assert service.call("ListKeys").keys == entries
    assert [entry.key_arn for entry in entries] == [service.read_key_metadata(entry.key_id).arn for entry in entries]


def test_there_are_no_shared_keys(service: SimulatedService) -> None:
    """Listing only keys of other owners returns nothing."""
    answer = service.call("ListKeys", resource_owners=["OTHER_ACCOUNTS_VIA_RAM"])
    assert (answer.keys, answer.truncated) == ([], False)
    assert len(service.call("ListKeys", resource_owners=["SELF", "OTHER_ACCOUNTS_VIA_RAM"]).keys) == 7


def test_lists_of_one_key_have_pages(service: SimulatedService) -> None:
    """Tags and policy names."""
    key_id = service.call("ListKeys").keys[1].key_id
    pages = _fetch_all_pages(service, "ListResourceTags", key_id=key_id, limit=3)
    assert [[tag.tag_key for tag in page.tags] for page in pages] == [["0", "1", "2"], ["3", "4", "5"], ["6"]]
    (only,) = _fetch_all_pages(service, "ListKeyPolicies", key_id=key_id, limit=1)
    assert only.policy_names == ["default"]
    (only,) = _fetch_all_pages(service, "ListAliases", key_id=key_id, limit=1)
    assert len(only.aliases) == 1


def _create_key_with_four_of_each(service: SimulatedService) -> KeyId:
    """Return a key with four aliases, tags, grants and rotations."""
    key_id = service.create(tags=[Tag(tag_key=str(number), tag_value="") for number in (3, 1, 2, 0)])
    for number in (3, 1, 2, 0):
        service.call("CreateAlias", alias_name=f"alias/of-four/{number}", target_key_id=key_id)
        who = f"arn:aws:iam::{ACCOUNT}:user/{number}"
        service.call("CreateGrant", key_id=key_id, grantee_principal=who, operations=["Encrypt"])
        service.call("RotateKeyOnDemand", key_id=key_id)
    return key_id


DELETABLE_ENTRY_CASES = {
    "ListAliases": ("aliases", "alias_name", lambda service, _, name: service.call("DeleteAlias", alias_name=name)),
    "ListGrants": (
        "grants",
        "grant_id",
        lambda service, key_id, name: service.call("RevokeGrant", key_id=key_id, grant_id=name),
    ),
    "ListResourceTags": (
        "tags",
        "tag_key",
        lambda service, key_id, name: service.call("UntagResource", key_id=key_id, tag_keys=[name]),
    ),
}
"""What a key has of which a page may have shown some that is gone when the next one is asked for."""


@pytest.mark.parametrize("operation", DELETABLE_ENTRY_CASES)
def test_no_entry_is_skipped_when_those_before_it_are_deleted(operation: str) -> None:
    """A marker names the last listed entry, even if that no longer exists."""
    service = SimulatedService()
    key_id = _create_key_with_four_of_each(service)
    entries, name, end = DELETABLE_ENTRY_CASES[operation]
    whole = [getattr(entry, name) for entry in getattr(service.call(operation, key_id=key_id), entries)]
    shown, marker = [], None
    while True:
        page = service.call(operation, key_id=key_id, limit=1, marker=marker)
        shown += [getattr(entry, name) for entry in getattr(page, entries)]
        if not page.truncated:
            break
        marker = page.next_marker
        end(service, key_id, shown[-1])
    assert shown == whole == sorted(whole)
    assert len(whole) == 4


def test_a_rotation_between_two_pages_is_listed() -> None:
    """After the existing ones, each once."""
    service = SimulatedService()
    key_id = _create_key_with_four_of_each(service)
    first = service.call("ListKeyRotations", key_id=key_id, limit=3)
    service.call("RotateKeyOnDemand", key_id=key_id)
    rest = service.call("ListKeyRotations", key_id=key_id, marker=first.next_marker)
    shown = [entry.key_material_id for entry in (*first.rotations, *rest.rotations)]
    assert shown == [one.material_id.hex() for one in service.read_key_metadata(key_id).versions[1:]]


def _make_request_members(service: SimulatedService, operation: str) -> dict[str, Any]:
    if operation in {*LISTS, "DescribeCustomKeyStores", "Keystead.SearchKeys"}:
        return {}
    if operation == "ListRetirableGrants":
        return {"retiring_principal": f"arn:aws:iam::{ACCOUNT}:user/bob"}
    return {"key_id": service.call("ListKeys").keys[1].key_id}


@pytest.mark.parametrize("operation", PAGE_SIZES)
def test_page_sizes_have_a_maximum(service: SimulatedService, operation: str) -> None:
    """A higher limit gives a smaller page, and no error."""
    service.call(operation, limit=1000, **_make_request_members(service, operation))
    assert get_page_size(operation, 1000) == PAGE_SIZES[operation].maximum


@pytest.mark.parametrize("operation", PAGE_SIZES)
def test_markers_of_other_lists_are_refused(service: SimulatedService, operation: str) -> None:
    """Malformed markers, and those of other operations, encodings, positions and keys."""
    other = "ListKeys" if operation == "ListAliases" else "ListAliases"
    wrong = (
        "garbage",
        "é",
        "====",
        encode_marker(other, "1"),
        encode_marker(operation, "1") + "=",
        encode_marker(operation, "nowhere"),
        encode_marker(operation, "²"),
        encode_marker(operation, "٣"),
        encode_marker(operation, "-1"),
        encode_marker(operation, "alias/a b"),
        encode_marker(operation, f"{ANOTHER_KEY}/1"),
        urlsafe_b64encode(f"1/{operation}/1".encode()).decode().rstrip("="),
    )
    for marker in wrong:
        with expect_service_error("InvalidMarkerException", None):
            service.call(operation, marker=marker, **_make_request_members(service, operation))


def test_lists_of_an_account_accept_markers_of_version_0_1_0(service: SimulatedService) -> None:
    """During an upgrade, pages of one list come from modules of both versions."""
    first, *others = [entry.key_id for entry in service.call("ListKeys").keys]
    marker = urlsafe_b64encode(f"1/ListKeys/{first}".encode()).decode().rstrip("=")
    assert [entry.key_id for entry in service.call("ListKeys", marker=marker).keys] == others
    assert service.call("ListKeys", limit=1).next_marker == marker


def test_markers_differ_for_aliases_of_a_key_and_of_the_account(service: SimulatedService) -> None:
    """Neither works for the other list."""
    of_all = service.call("ListAliases", limit=1).next_marker
    key_id = service.call("ListKeys").keys[1].key_id
    with expect_service_error("InvalidMarkerException", None):
        service.call("ListAliases", key_id=key_id, marker=of_all)
    own = SimulatedService()
    of_one = own.call("ListAliases", key_id=_create_key_with_four_of_each(own), limit=1).next_marker
    with expect_service_error("InvalidMarkerException", None):
        own.call("ListAliases", marker=of_one)


def test_an_altered_marker_is_refused() -> None:
    """Also with additional characters, where any text may be the name of an entry."""
    service = SimulatedService()
    key_id = _create_key_with_four_of_each(service)
    for operation in DELETABLE_ENTRY_CASES:
        marker = service.call(operation, key_id=key_id, limit=1).next_marker
        for wrong in (f"{marker}AAAA", marker[4:], marker.swapcase()):
            with expect_service_error("InvalidMarkerException", None):
                service.call(operation, key_id=key_id, marker=wrong)


def test_the_longest_marker_fits() -> None:
    """The longest alias and tag stay below 1,024 characters."""
    for operation, name in (("ListAliases", "alias/" + "x" * 250), ("ListResourceTags", "\U00020000" * 128)):
        place = f"{ANOTHER_KEY}/{name}"
        marker = encode_marker(operation, place)
        assert decode_marker(operation, marker) == place
        assert len(marker) <= 1024
    assert decode_marker("ListAliases", None) == ""
