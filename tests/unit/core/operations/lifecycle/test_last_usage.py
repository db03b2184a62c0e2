"""GetKeyLastUsage, and the recording of uses at most once an hour."""

from typing import Any, get_args

import pytest

from keystead.core.keys.metadata import DAY_MS, LAST_USED_RESOLUTION_MS
from keystead.core.operations.lifecycle.last_usage import USAGE_TRACKED_OPERATIONS
from keystead.core.operations.table import OPERATIONS
from keystead.core.policy.condition_keys import ConditionValue
from keystead.core.protocols.aws_json.shapes import KeyLastUsageTrackingOperation
from keystead.core.request_ids import derive_event_id, format_request_id
from keystead.errors import ServiceError
from keystead.identifiers import KeyId
from tests.simulators.operations import (
    ACCOUNT,
    OTHER_ACCOUNT,
    REGION,
    START_TIME_MS,
    SimulatedService,
    expect_service_error,
)


@pytest.fixture
def service() -> SimulatedService:
    """A simulated service."""
    return SimulatedService()


@pytest.fixture
def key_id(service: SimulatedService) -> KeyId:
    """A key."""
    return service.create()


def get_reported_usage(service: SimulatedService, key_id: KeyId) -> tuple[str | None, float | None]:
    """Return the reported operation and time."""
    told = service.call("GetKeyLastUsage", key_id=key_id).key_last_usage
    return told.operation, told.timestamp


def test_an_unused_key_has_an_empty_last_usage(service: SimulatedService, key_id: KeyId) -> None:
    """The element is present, because uses are tracked from the creation on."""
    service.clock += DAY_MS
    answer = service.call("GetKeyLastUsage", key_id=key_id)
    assert answer.key_id == key_id
    assert answer.tracking_start_date == answer.key_creation_date == START_TIME_MS / 1000
    assert get_reported_usage(service, key_id) == (None, None)


def test_the_last_use_is_reported(service: SimulatedService, key_id: KeyId) -> None:
    """With operation and time, whoever the caller was."""
    service.clock += DAY_MS
    ciphertext = service.encrypt(key_id)
    assert get_reported_usage(service, key_id) == ("Encrypt", service.clock / 1000)
    service.clock += DAY_MS
    service.decrypt(ciphertext)
    assert get_reported_usage(service, key_id) == ("Decrypt", service.clock / 1000)


def test_the_last_use_has_request_id_and_event_id(service: SimulatedService, key_id: KeyId) -> None:
    """They match the response to the client and the audit trail."""
    service.encrypt(key_id)
    request = service.proofs.to_bytes(16, "big")
    told = service.call("GetKeyLastUsage", key_id=key_id).key_last_usage
    assert (told.kms_request_id, told.cloud_trail_event_id) == (
        format_request_id(request).decode(),
        derive_event_id(request),
    )


def test_uses_are_recorded_once_an_hour(service: SimulatedService, key_id: KeyId) -> None:
    """So frequent use does not cause frequent writes."""
    service.clock += DAY_MS
    service.encrypt(key_id)
    noted, generation = service.clock, service.read_key_metadata(key_id).generation
    service.clock += LAST_USED_RESOLUTION_MS - 1
    service.call("GenerateDataKey", key_id=key_id, key_spec="AES_256")
    assert get_reported_usage(service, key_id) == ("Encrypt", noted / 1000)
    assert service.read_key_metadata(key_id).generation == generation
    service.clock += 1
    service.call("GenerateDataKey", key_id=key_id, key_spec="AES_256")
    assert get_reported_usage(service, key_id) == ("GenerateDataKey", service.clock / 1000)
    assert service.read_key_metadata(key_id).generation == generation + 1


def test_reencrypt_is_a_use_of_both_keys(service: SimulatedService, key_id: KeyId) -> None:
    """If both are the same key, it is recorded once."""
    other = service.create()
    ciphertext = service.encrypt(key_id)
    service.clock += DAY_MS
    moved = service.call("ReEncrypt", ciphertext_blob=ciphertext, destination_key_id=other).ciphertext_blob
    assert (
        get_reported_usage(service, key_id) == get_reported_usage(service, other) == ("ReEncrypt", service.clock / 1000)
    )
    service.clock += DAY_MS
    service.call("ReEncrypt", ciphertext_blob=moved, destination_key_id=other)
    assert get_reported_usage(service, other) == ("ReEncrypt", service.clock / 1000)


@pytest.mark.parametrize(
    ("operation", "members"),
    [
        ("DescribeKey", {}),
        ("GetKeyPolicy", {}),
        ("ListKeyRotations", {}),
        ("UpdateKeyDescription", {"description": "new"}),
        ("Encrypt", {"plaintext": b"x", "dry_run": True}),
    ],
)
def test_only_successful_uses_are_recorded(
    service: SimulatedService, key_id: KeyId, operation: str, members: dict[str, Any]
) -> None:
    """Reads, changes and dry runs are not."""
    service.clock += DAY_MS
    if members.get("dry_run"):
        with expect_service_error("DryRunOperationException"):
            service.call(operation, key_id=key_id, **members)
    else:
        service.call(operation, key_id=key_id, **members)
    assert get_reported_usage(service, key_id) == (None, None)


def test_a_failed_use_is_not_recorded(service: SimulatedService, key_id: KeyId) -> None:
    """Such as decryption with a wrong encryption context."""
    ciphertext = service.encrypt(key_id)
    noted = get_reported_usage(service, key_id)
    service.clock += DAY_MS
    with pytest.raises(ServiceError, match="InvalidCiphertext"):
        service.decrypt(ciphertext, encryption_context={"other": "context"})
    assert get_reported_usage(service, key_id) == noted


def test_every_tracked_operation_exists() -> None:
    """The service model lists them, and each works on a key."""
    assert set(get_args(KeyLastUsageTrackingOperation)) == USAGE_TRACKED_OPERATIONS
    assert set(OPERATIONS) >= USAGE_TRACKED_OPERATIONS
    assert all(OPERATIONS[name].effect == "use" for name in USAGE_TRACKED_OPERATIONS)


def test_last_usage_needs_a_permission_in_the_keys_account(service: SimulatedService, key_id: KeyId) -> None:
    """Callers of other accounts are refused."""
    service.call("GetKeyLastUsage", key_id=key_id)
    assert service.authorizer.permissions[-1][0] == "kms:GetKeyLastUsage"
    with expect_service_error("AccessDeniedException"):
        service.call("GetKeyLastUsage", OTHER_ACCOUNT, key_id=f"arn:aws:kms:{REGION}:{ACCOUNT}:key/{key_id}")


@pytest.mark.parametrize("operation", ["DisableKey", "ScheduleKeyDeletion"])
def test_policies_can_test_how_long_a_key_was_unused(service: SimulatedService, key_id: KeyId, operation: str) -> None:
    """In whole days since the last use or creation, for DisableKey and ScheduleKeyDeletion."""

    def told() -> ConditionValue | None:
        service.call(operation, key_id=key_id)
        service.call("CancelKeyDeletion" if operation == "ScheduleKeyDeletion" else "EnableKey", key_id=key_id)
        service.call("EnableKey", key_id=key_id)
        asked = next(one for one in reversed(service.authorizer.asked) if one.action == f"kms:{operation}")
        return asked.conditions().get("kms:trailingdayswithoutkeyusage")

    service.clock += 4 * DAY_MS - 1
    assert told() == "3"
    service.encrypt(key_id)
    service.clock += 2 * DAY_MS
    assert told() == "2"


def test_a_use_does_not_stay_in_the_future(service: SimulatedService, key_id: KeyId) -> None:
    service.clock += 365 * DAY_MS
    ciphertext = service.encrypt(key_id)
    service.clock = START_TIME_MS
    assert get_reported_usage(service, key_id) == ("Encrypt", START_TIME_MS / 1000)
    service.decrypt(ciphertext)
    service.clock += DAY_MS
    assert get_reported_usage(service, key_id) == ("Decrypt", START_TIME_MS / 1000)
