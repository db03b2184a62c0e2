"""Automatic rotation with boto3."""

from datetime import timedelta
from typing import Any

import pytest

from tests.conformance.requests import create_key, expect_error

pytestmark = pytest.mark.slow

MAX_CLOCK_SKEW = timedelta(minutes=5)
"""How far clocks may differ."""


@pytest.fixture
def key(kms: Any) -> dict[str, Any]:
    """Return the metadata of a new key."""
    metadata: dict[str, Any] = kms.create_key()["KeyMetadata"]
    return metadata


def test_the_rotation_period_is_reported_until_rotation_is_disabled(kms: Any, key: dict[str, Any]) -> None:
    """The default is 365 days. Enabling rotation again changes the period and the date."""
    name = key["KeyId"]
    assert kms.get_key_rotation_status(KeyId=name)["KeyRotationEnabled"] is False
    for members, days in (({}, 365), ({"RotationPeriodInDays": 90}, 90), ({"RotationPeriodInDays": 2560}, 2560)):
        kms.enable_key_rotation(KeyId=key["Arn"], **members)
        response = kms.get_key_rotation_status(KeyId=name)
        assert (response["KeyId"], response["KeyRotationEnabled"], response["RotationPeriodInDays"]) == (
            key["Arn"],
            True,
            days,
        )
        assert abs(response["NextRotationDate"] - key["CreationDate"] - timedelta(days=days)) < MAX_CLOCK_SKEW
        assert "OnDemandRotationStartDate" not in response
    kms.disable_key_rotation(KeyId=name)
    response = kms.get_key_rotation_status(KeyId=name)
    assert response["KeyRotationEnabled"] is False
    assert "NextRotationDate" not in response
    assert kms.list_key_rotations(KeyId=name)["Rotations"] == []


def test_a_rotation_period_out_of_bounds_is_refused(kms: Any, key: dict[str, Any]) -> None:
    clause = "Value '2561' at 'rotationPeriodInDays' failed to satisfy constraint"
    message = f"1 validation error detected: {clause}: Member must have value less than or equal to 2560"
    response = expect_error(kms, "EnableKeyRotation", KeyId=key["KeyId"], RotationPeriodInDays=2561)
    assert response == ("ValidationException", message)


@pytest.mark.parametrize("operation", ["EnableKeyRotation", "DisableKeyRotation"])
def test_a_key_that_cannot_rotate_is_refused(kms: Any, key: dict[str, Any], operation: str) -> None:
    """Other key types, and keys that are disabled, pending deletion or missing."""
    name, arn = key["KeyId"], key["Arn"]
    other = create_key(kms, "mac")["KeyId"]
    assert expect_error(kms, operation, KeyId=other)[0] == "UnsupportedOperationException"
    kms.disable_key(KeyId=name)
    assert expect_error(kms, operation, KeyId=name) == ("DisabledException", f"{arn} is disabled.")
    kms.schedule_key_deletion(KeyId=name, PendingWindowInDays=7)
    assert expect_error(kms, operation, KeyId=name) == ("KMSInvalidStateException", f"{arn} is pending deletion.")
    assert expect_error(kms, operation, KeyId="867f5ebb-d842-8939-a284-749b636cee34")[0] == "NotFoundException"
    assert expect_error(kms, operation, KeyId="arn:aws:kms")[0] in {"InvalidArnException", "NotFoundException"}


def test_a_rotation_on_demand_keeps_the_date_of_the_next_one(kms: Any, key: dict[str, Any]) -> None:
    """It is listed with its type. A key pending deletion does not rotate automatically."""
    name = key["KeyId"]
    kms.enable_key_rotation(KeyId=name)
    day = kms.get_key_rotation_status(KeyId=name)["NextRotationDate"]
    kms.rotate_key_on_demand(KeyId=name)
    assert kms.get_key_rotation_status(KeyId=name)["NextRotationDate"] == day
    assert [one["RotationType"] for one in kms.list_key_rotations(KeyId=name)["Rotations"]] == ["ON_DEMAND"]
    kms.schedule_key_deletion(KeyId=name, PendingWindowInDays=7)
    assert kms.get_key_rotation_status(KeyId=name)["KeyRotationEnabled"] is False
    kms.cancel_key_deletion(KeyId=name)
    assert kms.get_key_rotation_status(KeyId=name)["KeyRotationEnabled"] is True
