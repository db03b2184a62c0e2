"""Every constraint of the service model with boto3: valid boundary values, and the errors for invalid ones."""

import re
from typing import Any

import pytest
from botocore.exceptions import ClientError
from botocore.model import ServiceModel

from tests.conformance.boundaries import generate_cases
from tools.generate_shapes import load_kms_model

pytestmark = pytest.mark.slow

MODEL = ServiceModel(load_kms_model(), "kms")
DOCUMENTED_MAX_PAGE_SIZES = {"ListAliases": 100, "ListGrants": 100, "ListResourceTags": 50, "ListRetirableGrants": 100}
"""Entries of a page where the documentation allows fewer than the model."""
MEMBERS_REQUIRED_WITHOUT_DRY_RUN = {"Decrypt": {"CiphertextBlob": b"x"}, "ReEncrypt": {"CiphertextBlob": b"x"}}
"""Members that only a dry run may leave out, so that the model does not require them."""


def fetch_violated_constraints(client: Any, operation: str, members: dict[str, Any]) -> list[str]:
    """Return the violated constraints that the service reports for a request."""
    try:
        client._make_api_call(operation, members)  # noqa: SLF001 - the one way to name an operation as the model does
    except ClientError as refused:
        error = refused.response["Error"]
        count, _, told = error["Message"].partition(" detected: ")
        if error["Code"] == "ValidationException" and told:
            found = told.split("; ")
            assert count == f"{len(found)} validation error{'s' if len(found) > 1 else ''}"
            return found
    return []


def sort_enum_values(clause: str) -> str:
    """Return the clause with its enumerated values sorted, because the service lists them in any order."""
    return re.sub(r"(?<=enum value set: \[)[^]]*", lambda found: ", ".join(sorted(found[0].split(", "))), clause)


@pytest.mark.parametrize("operation", MODEL.operation_names)
def test_each_constraint_is_enforced_exactly_at_its_bound(kms_without_retries: Any, operation: str) -> None:
    """With one clause for each violation."""
    most = DOCUMENTED_MAX_PAGE_SIZES.get(operation)
    shape = MODEL.operation_model(operation).input_shape
    assert shape is not None
    for members, expected in generate_cases(shape):
        if most is not None and members.get("Limit", 0) > most and not expected:
            continue
        told = fetch_violated_constraints(
            kms_without_retries, operation, MEMBERS_REQUIRED_WITHOUT_DRY_RUN.get(operation, {}) | members
        )
        assert sorted(map(sort_enum_values, told)) == sorted(map(sort_enum_values, expected)), members


@pytest.mark.parametrize("operation", DOCUMENTED_MAX_PAGE_SIZES)
def test_the_page_size_limit_is_the_documented_one(kms: Any, kms_without_retries: Any, operation: str) -> None:
    most = DOCUMENTED_MAX_PAGE_SIZES[operation]
    key = kms.create_key()["KeyMetadata"]
    members = {
        "ListGrants": {"KeyId": key["KeyId"]},
        "ListResourceTags": {"KeyId": key["KeyId"]},
        "ListRetirableGrants": {"RetiringPrincipal": f"arn:aws:iam::{key['AWSAccountId']}:root"},
    }.get(operation, {})
    assert fetch_violated_constraints(kms_without_retries, operation, {**members, "Limit": most}) == []
    demand = f"Member must have value less than or equal to {most}"
    refused = f"Value '{most + 1}' at 'limit' failed to satisfy constraint: {demand}"
    assert fetch_violated_constraints(kms_without_retries, operation, {**members, "Limit": most + 1}) == [refused]
