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
    shape = MODEL.operation_model(operation).input_shape
    assert shape is not None
    for members, expected in generate_cases(shape):
        told = fetch_violated_constraints(
            kms_without_retries, operation, MEMBERS_REQUIRED_WITHOUT_DRY_RUN.get(operation, {}) | members
        )
        assert sorted(map(sort_enum_values, told)) == sorted(map(sort_enum_values, expected)), members
