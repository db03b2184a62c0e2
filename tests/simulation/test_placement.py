"""Where keys may be: key policies ask what a region demands of its modules, and replicas stay among equals."""

import json
from typing import Any

import pytest

from keystead.core.domain.change_request import ReplaceDomainAttributes
from keystead.core.domain.placement import DomainAttributes, ModuleOrOperatorAttributes
from keystead.identifiers import Region
from tests.simulators.regions import FAR, NEAR, Regions

FRANKFURT_ATTRIBUTES = ("place=frankfurt",)
DENY_ELSEWHERE_STATEMENT = {
    "Effect": "Deny",
    "Principal": "*",
    "Action": "kms:*",
    "Resource": "*",
    "Condition": {"ForAllValues:StringNotEquals": {"keystead:ModuleAttributes": FRANKFURT_ATTRIBUTES[0]}},
}
ALLOW_STATEMENT = {"Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*"}
POLICY = json.dumps({"Version": "2012-10-17", "Statement": [ALLOW_STATEMENT, DENY_ELSEWHERE_STATEMENT]})


@pytest.fixture
def regions() -> Regions:
    """Two regions, which demand nothing."""
    return Regions()


def require_module_attributes(
    regions: Regions, region: Region, attributes: tuple[str, ...] = FRANKFURT_ATTRIBUTES
) -> None:
    """Have a region demand the attributes of its modules, which all have them."""
    domain = regions.of[region].domain
    parties = tuple(ModuleOrOperatorAttributes(one.id, FRANKFURT_ATTRIBUTES) for one in domain.state.members)
    domain.change(ReplaceDomainAttributes(DomainAttributes(required_of_modules=attributes, parties=parties)))
    regions.wait(0)  # sessions of the new version


def describe_placement(regions: Regions, region: Region) -> dict[str, Any]:
    """Return where a region's keys are."""
    return regions.call_successfully(region, "Keystead.DescribePlacement")


def test_a_region_reports_where_its_keys_are(regions: Regions) -> None:
    """Before anybody creates one there."""
    require_module_attributes(regions, NEAR)
    assert describe_placement(regions, NEAR) == {
        "Region": NEAR,
        "DomainVersion": regions.of[NEAR].domain.state.version,
        "ModuleAttributes": list(FRANKFURT_ATTRIBUTES),
        "OperatorAttributes": [],
        "IsInHsms": False,
    }
    assert describe_placement(regions, FAR)["ModuleAttributes"] == []


def test_a_key_policy_restricts_a_key_to_an_allowed_location(regions: Regions) -> None:
    """It cannot be created elsewhere, and is refused as soon as the region demands less."""
    refused = regions.call(NEAR, "CreateKey", Policy=POLICY)
    assert refused.error == "MalformedPolicyDocumentException"
    require_module_attributes(regions, NEAR)
    key = regions.call_successfully(NEAR, "CreateKey", Policy=POLICY)["KeyMetadata"]["KeyId"]
    regions.call_successfully(NEAR, "Encrypt", KeyId=key, Plaintext="c2VjcmV0")
    require_module_attributes(regions, NEAR, ())
    assert regions.call(NEAR, "Encrypt", KeyId=key, Plaintext="c2VjcmV0").error == "AccessDeniedException"


def test_replicas_need_a_region_with_equally_strict_placement_requirements(regions: Regions) -> None:
    """Nothing is sent to another one."""
    require_module_attributes(regions, NEAR)
    key = regions.call_successfully(NEAR, "CreateKey", MultiRegion=True)["KeyMetadata"]["KeyId"]
    refused = regions.call(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR)
    assert refused.error == "UnsupportedOperationException"
    assert FRANKFURT_ATTRIBUTES[0] in refused.content["message"]
    require_module_attributes(regions, FAR)
    regions.call_successfully(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR)
