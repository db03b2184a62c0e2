"""Pagination of each list: page size, markers, and every entry exactly once."""

import json
from collections.abc import Callable
from typing import Any

import pytest

from tests.conformance.requests import (
    CONTEXT,
    create_alias,
    create_grant,
    create_key,
    expect_error,
    make_principal_arn,
    send,
)

pytestmark = pytest.mark.slow

MIN_ENTRY_COUNT = 5
"""Each list has at least so many; of pages of two the last one is shorter."""


def _make_key_list_setup(fill: Callable[[Any, dict[str, Any], int], Any]) -> Callable[[Any], dict[str, Any]]:
    """Return a function that creates a key with entries, and returns the members of the list request."""

    def made(client: Any) -> dict[str, Any]:
        key = create_key(client)
        for number in range(MIN_ENTRY_COUNT):
            fill(client, key, number)
        return {"KeyId": key["KeyId"]}

    return made


def _create_keys(client: Any) -> dict[str, Any]:
    for _ in range(MIN_ENTRY_COUNT):
        create_key(client)
    return {}


def _create_aliases(client: Any) -> dict[str, Any]:
    for _ in range(MIN_ENTRY_COUNT):
        create_alias(client, create_key(client))
    return {}


def _create_retirable_grants(client: Any) -> dict[str, Any]:
    """Return a principal with grants on several keys."""
    keys = [create_key(client) for _ in range(2)]
    principal = make_principal_arn(keys[0], keys[0]["KeyId"])
    for number in range(MIN_ENTRY_COUNT):
        create_grant(client, keys[number % 2], RetiringPrincipal=principal)
    return {"RetiringPrincipal": principal}


LISTS: dict[str, tuple[str, Callable[[Any], dict[str, Any]]]] = {
    "ListAliases": ("Aliases", _create_aliases),
    "ListGrants": ("Grants", _make_key_list_setup(lambda client, key, _: create_grant(client, key))),
    "ListKeyRotations": (
        "Rotations",
        _make_key_list_setup(lambda client, key, _: send(client, "RotateKeyOnDemand", KeyId=key["KeyId"])),
    ),
    "ListKeys": ("Keys", _create_keys),
    "ListResourceTags": (
        "Tags",
        _make_key_list_setup(
            lambda client, key, number: send(
                client, "TagResource", KeyId=key["KeyId"], Tags=[{"TagKey": f"tag {number}", "TagValue": ""}]
            )
        ),
    ),
    "ListRetirableGrants": ("Grants", _create_retirable_grants),
}
"""The member that holds the entries, and what makes some."""


def fetch_all_pages(client: Any, operation: str, limit: int, members: dict[str, Any]) -> list[dict[str, Any]]:
    """Return all pages; every page except the last has a marker."""
    found = [send(client, operation, Limit=limit, **members)]
    while found[-1]["Truncated"]:
        found.append(send(client, operation, Limit=limit, Marker=found[-1]["NextMarker"], **members))
    assert "NextMarker" not in found[-1]
    return found


@pytest.mark.parametrize("operation", LISTS)
def test_pages_of_any_size_contain_each_entry_once(kms: Any, operation: str) -> None:
    """In the same order."""
    member, fill = LISTS[operation]
    members = fill(kms)
    whole = [entry for page in fetch_all_pages(kms, operation, 50, members) for entry in page[member]]
    texts = [json.dumps(entry, default=str, sort_keys=True) for entry in whole]
    assert len(set(texts)) == len(texts) >= MIN_ENTRY_COUNT
    for limit in (1, 2):
        found = fetch_all_pages(kms, operation, limit, members)
        assert [entry for page in found for entry in page[member]] == whole
        assert all(len(page[member]) <= limit for page in found)


@pytest.mark.parametrize("operation", LISTS)
def test_an_invalid_marker_is_refused(kms: Any, operation: str) -> None:
    """Random text, an altered marker, and one of another list."""
    _, fill = LISTS[operation]
    members = fill(kms)
    other = "ListKeys" if operation == "ListAliases" else "ListAliases"
    LISTS[other][1](kms)
    own = send(kms, operation, Limit=1, **members)["NextMarker"]
    for marker in ("x", own[1:], f"{own}AAAA", send(kms, other, Limit=1)["NextMarker"]):
        assert expect_error(kms, operation, Marker=marker, **members)[0] == "InvalidMarkerException"


def test_the_list_of_key_policies_has_one_page(kms: Any) -> None:
    """Every key has one policy."""
    listed = send(kms, "ListKeyPolicies", KeyId=create_key(kms)["KeyId"], Limit=1)
    assert listed == {"PolicyNames": ["default"], "Truncated": False}


def test_the_aliases_of_one_key_are_paginated(kms: Any) -> None:
    key, other = create_key(kms), create_key(kms)
    names = [create_alias(kms, key), f"alias/conformance/a/{key['KeyId']}", f"alias/conformance/z/{key['KeyId']}"]
    for name in names[1:]:
        send(kms, "CreateAlias", AliasName=name, TargetKeyId=key["KeyId"])
    create_alias(kms, other)
    found = fetch_all_pages(kms, "ListAliases", 1, {"KeyId": key["Arn"]})
    assert sorted(entry["AliasName"] for page in found for entry in page["Aliases"]) == sorted(names)
    assert {entry["TargetKeyId"] for page in found for entry in page["Aliases"]} == {key["KeyId"]}


def test_grants_can_be_listed_by_id_and_by_grantee(kms: Any) -> None:
    """With all members of their requests."""
    key = create_key(kms)
    account = key["AWSAccountId"]
    named = {
        "GranteePrincipal": make_principal_arn(key, "bob"),
        "RetiringPrincipal": f"arn:aws:iam::{account}:root",
    }
    constraints = {"EncryptionContextSubset": CONTEXT}
    asked = {**named, "Name": "backup", "Operations": ["Decrypt", "Encrypt"], "Constraints": constraints}
    made, other = create_grant(kms, key, **asked)["GrantId"], create_grant(kms, key)["GrantId"]
    (listed,) = send(kms, "ListGrants", KeyId=key["KeyId"], GrantId=made)["Grants"]
    assert abs((listed.pop("CreationDate") - key["CreationDate"]).total_seconds()) < 300
    issuer = {"IssuingAccount": f"arn:aws:iam::{account}:root"}
    assert listed == {**asked, **issuer, "KeyId": key["Arn"], "GrantId": made}
    found = send(kms, "ListGrants", KeyId=key["Arn"], GranteePrincipal=make_principal_arn(key))["Grants"]
    assert [(grant["GrantId"], grant["Name"], "Constraints" in grant) for grant in found] == [(other, "", False)]
    assert send(kms, "ListGrants", KeyId=key["KeyId"], GranteeServicePrincipal="s3.amazonaws.com")["Grants"] == []
    assert expect_error(kms, "ListGrants", KeyId=key["KeyId"], GrantId="none")[0] == "InvalidGrantIdException"
