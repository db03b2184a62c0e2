"""Where keys may be: key policies ask what a region demands of its modules, and replicas stay among equals."""

import json
from typing import Any

import pytest

from keystead.core.domain.change_request import ReplaceDomainAttributes
from keystead.core.domain.placement import DomainAttributes, ModuleOrOperatorAttributes
from keystead.identifiers import Region
from tests.simulators.regions import FAR, NEAR, Regions

HERE = ("place=frankfurt",)
ONLY_HERE = {
    "Effect": "Deny",
    "Principal": "*",
    "Action": "kms:*",
    "Resource": "*",
    "Condition": {"ForAllValues:StringNotEquals": {"keystead:ModuleAttributes": HERE[0]}},
}
ALLOWED = {"Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*"}
POLICY = json.dumps({"Version": "2012-10-17", "Statement": [ALLOWED, ONLY_HERE]})


@pytest.fixture
def regions() -> Regions:
    """Two regions, which demand nothing."""
    return Regions()


def demand(regions: Regions, region: Region, attributes: tuple[str, ...] = HERE) -> None:
    """Have a region demand the attributes of its modules, which all have them."""
    domain = regions.of[region].domain
    parties = tuple(ModuleOrOperatorAttributes(one.id, HERE) for one in domain.state.members)
    domain.change(ReplaceDomainAttributes(DomainAttributes(required_of_modules=attributes, parties=parties)))
    regions.wait(0)  # sessions of the new version


def described(regions: Regions, region: Region) -> dict[str, Any]:
    """Return where a region's keys are."""
    return regions.done(region, "Keystead.DescribePlacement")


def test_a_region_tells_where_its_keys_are(regions: Regions) -> None:
    """Before anybody creates one there."""
    demand(regions, NEAR)
    assert described(regions, NEAR) == {
        "Region": NEAR,
        "DomainVersion": regions.of[NEAR].domain.state.version,
        "ModuleAttributes": list(HERE),
        "OperatorAttributes": [],
        "IsInHsms": False,
    }
    assert described(regions, FAR)["ModuleAttributes"] == []


def test_a_key_policy_keeps_a_key_where_it_may_be(regions: Regions) -> None:
    """It cannot be created elsewhere, and is refused as soon as the region demands less."""
    refused = regions.call(NEAR, "CreateKey", Policy=POLICY)
    assert refused.error == "MalformedPolicyDocumentException"
    demand(regions, NEAR)
    key = regions.done(NEAR, "CreateKey", Policy=POLICY)["KeyMetadata"]["KeyId"]
    regions.done(NEAR, "Encrypt", KeyId=key, Plaintext="c2VjcmV0")
    demand(regions, NEAR, ())
    assert regions.call(NEAR, "Encrypt", KeyId=key, Plaintext="c2VjcmV0").error == "AccessDeniedException"


def test_replicas_need_a_region_that_demands_as_much(regions: Regions) -> None:
    """Nothing is sent to another one."""
    demand(regions, NEAR)
    key = regions.done(NEAR, "CreateKey", MultiRegion=True)["KeyMetadata"]["KeyId"]
    refused = regions.call(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR)
    assert refused.error == "UnsupportedOperationException"
    assert HERE[0] in refused.content["message"]
    demand(regions, FAR)
    regions.done(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR)
