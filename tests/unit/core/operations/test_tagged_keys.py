"""GetResources, through a front end, the authentication service and a module."""

import pytest

from keystead.core.operations.lookup import TaggedKeysPage
from keystead.core.operations.paging import encode_marker
from keystead.key_requests import location
from tests.simulators.modules import ACCOUNT, SHREDDABLE_POLICY
from tests.simulators.quick_signatures import with_quick_signatures
from tests.simulators.regions import FAR, NEAR
from tests.unit.access.effects import ALLOW_ALL, create_caller, format_policy
from tests.unit.access.installation import Installation

__all__ = ["with_quick_signatures"]
GET_RESOURCES = "Tagging.GetResources"
TAGS = {
    "east": {"server": "east", "active": "true"},
    "inactive": {"server": "east", "active": "false"},
    "west": {"server": "west", "active": "true"},
    "capital value": {"server": "East"},
    "capital key": {"Server": "east"},
    "longer": {"server": "east-2"},
    "swapped": {"east": "server"},
    "empty": {"server": ""},
    "sharp s": {"server": "straße"},
    "untagged": {},
}
TAGGED = TAGS.keys() - {"untagged"}


def create_key(installation, tags, **members):
    listed = [{"TagKey": key, "TagValue": value} for key, value in tags.items()]
    return installation.run("CreateKey", Tags=listed, **members)["KeyMetadata"]["Arn"]


@pytest.fixture(scope="module")
def installation():
    """Has the keys in ``TAGS``, whose ARNs are in ``arns``. Tests do not change them."""
    installation = Installation()
    installation.arns = {name: create_key(installation, tags) for name, tags in TAGS.items()}
    return installation


def list_pages(installation, **members):
    pages, token = [], ""
    while token or not pages:
        response = installation.run(GET_RESOURCES, PaginationToken=token, **members)
        pages.append([entry["ResourceARN"] for entry in response["ResourceTagMappingList"]])
        token = response["PaginationToken"]
    return pages


def find_names(installation, **members):
    names = {arn: name for name, arn in installation.arns.items()}
    found = [names[arn] for page in list_pages(installation, **members) for arn in page]
    assert len(found) == len(set(found))
    return set(found)


@pytest.mark.parametrize("page_size", [1, 2, 100])
@pytest.mark.parametrize(
    ("filters", "names"),
    [
        ({}, TAGGED),
        ({"server": ["east"]}, {"east", "inactive"}),
        ({"server": ["east", "west"], "active": ["true"]}, {"east", "west"}),
        ({"server": []}, TAGGED - {"capital key", "swapped"}),
        ({"server": [""]}, {"empty"}),
        ({"server": ["straße"]}, {"sharp s"}),
        ({"server": ["strasse", "eas", "east*"]}, set()),
    ],
)
def test_tags_match_exactly_and_every_page_is_returned(installation, filters, names, page_size):
    listed = [{"Key": key, "Values": values} for key, values in filters.items()]
    assert find_names(installation, TagFilters=listed, ResourcesPerPage=page_size) == names


def test_a_scan_that_stops_early_goes_on_in_the_next_page(installation, monkeypatch):
    monkeypatch.setattr(location, "_KEY_SEARCH_PAGE_SIZE", 1)
    monkeypatch.setattr(location, "_MAX_PAGES_PER_KEY_SEARCH", 2)
    filters = [{"Key": "active"}]
    assert [] in list_pages(installation, TagFilters=filters)
    assert find_names(installation, TagFilters=filters) == {"east", "inactive", "west"}


def test_the_module_does_not_trust_the_front_ends_choice(installation, monkeypatch):
    monkeypatch.setattr(TaggedKeysPage, "may_match", lambda *_: True)
    assert find_names(installation, TagFilters=[{"Key": "server", "Values": ["west"]}], ResourcesPerPage=2) == {"west"}


@pytest.mark.parametrize(
    ("types", "names"),
    [([], TAGGED), (["kms"], TAGGED), (["s3", "kms:key"], TAGGED), (["kms:alias", "ec2:instance"], set())],
)
def test_only_keys_are_resources(installation, types, names):
    assert find_names(installation, ResourceTypeFilters=types) == names


def test_a_list_of_arns_gives_the_tags_of_the_callers_own_keys(installation):
    arns = installation.arns
    others = [
        arns["untagged"],
        arns["west"].replace(NEAR, FAR),
        arns["west"].replace(ACCOUNT, "9" * 12),
        arns["west"].replace("key/", "alias/"),
        f"{arns['west'].rpartition('/')[0]}/01234567-0123-4567-89ab-0123456789ab",
        "arn:aws:s3:::bucket",
    ]
    response = installation.run(GET_RESOURCES, ResourceARNList=[arns["east"], *others, arns["east"]])
    tags = [{"Key": "server", "Value": "east"}, {"Key": "active", "Value": "true"}]
    assert response == {"PaginationToken": "", "ResourceTagMappingList": [{"ResourceARN": arns["east"], "Tags": tags}]}


def test_every_key_complies_because_there_is_no_tag_policy(installation):
    first = installation.run(GET_RESOURCES, IncludeComplianceDetails=True)["ResourceTagMappingList"][0]
    assert first["ComplianceDetails"]["ComplianceStatus"]
    assert not find_names(installation, IncludeComplianceDetails=True, ExcludeCompliantResources=True)


ANY_ARN = {"ResourceARNList": ["arn:aws:s3:::bucket"]}


@pytest.mark.parametrize(
    "members",
    [
        {"ResourcesPerPage": 0},
        {"ResourcesPerPage": 101},
        {"TagsPerPage": 99},
        {"TagsPerPage": 501},
        {"TagFilters": [{"Values": ["east"]}]},
        {"ExcludeCompliantResources": True},
        {"PaginationToken": "?"},
        {"PaginationToken": encode_marker(GET_RESOURCES, "no key")},
        {"PaginationToken": encode_marker("ListKeys", "01234567-0123-4567-89ab-0123456789ab")},
        {"ResourceARNList": ["01234567-0123-4567-89ab-0123456789ab"]},
        {"ResourceARNList": ["arn:aws-cn:s3:::bucket"]},
        ANY_ARN | {"TagFilters": [{"Key": "server"}]},
        ANY_ARN | {"ResourceTypeFilters": ["kms"]},
        ANY_ARN | {"ResourcesPerPage": 1},
    ],
)
def test_invalid_parameters_are_refused(installation, members):
    response = installation.send_with_access_key(GET_RESOURCES, members, installation.access_key)
    assert response["__type"] == "InvalidParameterException"


def test_a_page_ends_before_the_key_that_exceeds_its_tags():
    installation = Installation()
    for _ in range(5):
        create_key(installation, {f"tag{number}": "" for number in range(50)})
    assert list(map(len, list_pages(installation, TagsPerPage=100))) == [2, 2, 1]


def test_only_ended_keys_and_other_accounts_keys_are_left_out():
    installation = Installation()
    tags = {"server": "east"}
    closed = format_policy({**ALLOW_ALL, "Effect": "Deny", "Principal": "*"})
    denied = create_key(installation, tags, Policy=closed, BypassPolicyLockoutSafetyCheck=True)
    pending, shredded = (create_key(installation, tags, Policy=SHREDDABLE_POLICY) for _ in range(2))
    installation.run("ScheduleKeyDeletion", KeyId=pending)
    installation.run("Keystead.ShredKey", KeyId=shredded)
    assert list_pages(installation) == [sorted([denied, pending])]

    installation.credentials.create_root_user("9" * 12)
    stranger = create_caller(installation.credentials, "9" * 12, 0, format_policy(ALLOW_ALL))
    for members in ({}, {"ResourceARNList": [pending]}):
        assert installation.send_with_access_key(GET_RESOURCES, members, stranger)["ResourceTagMappingList"] == []


@pytest.mark.parametrize(
    ("allowed", "denied", "error"),
    [
        ("tag:GetResources", "kms:DescribeKey", None),
        (["kms:*", "keystead:*"], "s3:*", "AccessDeniedException"),
        ("*", "tag:GetResources", "AccessDeniedException"),
        ("*", "kms:ListKeys", "AccessDeniedException"),
    ],
)
def test_it_needs_its_own_permission_and_obeys_a_deny_of_listing(installation, allowed, denied, error):
    policy = format_policy(ALLOW_ALL | {"Action": allowed}, ALLOW_ALL | {"Effect": "Deny", "Action": denied})
    caller = create_caller(installation.credentials, ACCOUNT, 0, policy)
    for members in ({}, ANY_ARN, {"ResourceTypeFilters": ["s3"]}):
        assert installation.send_with_access_key(GET_RESOURCES, members, caller).get("__type") == error


def test_it_fails_while_the_database_lacks_changes(installation, monkeypatch):
    async def has_lost_changes(_account, _region):
        return True

    monkeypatch.setattr(installation.of[NEAR].repository, "has_lost_changes", has_lost_changes)
    for members in ({}, {"ResourceARNList": [installation.arns["east"]]}):
        response = installation.send_with_access_key(GET_RESOURCES, members, installation.access_key)
        assert (response["__type"], "lost changes" in response["message"]) == ("KMSInternalException", True)


@pytest.mark.parametrize(
    ("operation", "service", "other_operation"),
    [(GET_RESOURCES, "tagging", "ListKeys"), ("ListKeys", "kms", GET_RESOURCES)],
)
def test_a_signature_for_one_api_is_not_valid_for_the_other(installation, operation, service, other_operation):
    """The first request puts the same credential scope and header names into the cache of templates."""
    assert "__type" not in installation.send_with_access_key(operation, {}, installation.access_key, service)
    response = installation.send_with_access_key(other_operation, {}, installation.access_key, service)
    assert response["__type"] == "InvalidSignatureException"


def test_no_key_store_is_deleted_while_the_database_lacks_changes(installation, monkeypatch):
    """Like the list of keys, a key store can look empty only because its keys are among the lost changes."""

    async def has_lost_changes(_account, _region):
        return True

    def delete() -> str:
        members = {"CustomKeyStoreId": f"cks-{17 * '0'}"}
        return installation.send_with_access_key("DeleteCustomKeyStore", members, installation.access_key)["message"]

    assert "has lost data" not in delete()
    monkeypatch.setattr(installation.of[NEAR].repository, "has_lost_changes", has_lost_changes)
    assert "has lost data" in delete()
