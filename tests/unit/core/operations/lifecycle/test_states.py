"""UpdateKeyDescription, EnableKey, DisableKey, ScheduleKeyDeletion and CancelKeyDeletion."""

import pytest

from keystead.identifiers import KeyId
from tests.simulators.operations import START_TIME_MS, SimulatedService, expect_service_error

ONE_DAY_SECONDS = 86_400


@pytest.fixture
def service() -> SimulatedService:
    """A service with one key, ``key_id``."""
    return SimulatedService()


@pytest.fixture
def key_id(service: SimulatedService) -> KeyId:
    """A new key."""
    return service.create()


def test_a_disabled_key_cannot_be_used_until_it_is_enabled(service: SimulatedService, key_id: KeyId) -> None:
    """For encryption and decryption."""
    ciphertext = service.encrypt(key_id)
    assert service.call("DisableKey", key_id=key_id) is None
    told = service.call("DescribeKey", key_id=key_id).key_metadata
    assert (told.enabled, told.key_state) == (False, "Disabled")
    message = f"{told.arn} is disabled."
    with expect_service_error("DisabledException", message):
        service.encrypt(key_id)
    with expect_service_error("DisabledException", message):
        service.decrypt(ciphertext)
    assert service.call("EnableKey", key_id=key_id) is None
    assert service.decrypt(ciphertext) == b"attack at dawn"


def test_enabling_an_enabled_key_succeeds_and_records_the_proof(service: SimulatedService, key_id: KeyId) -> None:
    """Even without an effect the proof cannot be used again."""
    service.call("EnableKey", key_id=key_id)
    for operation, state in (("DisableKey", "Disabled"), ("DisableKey", "Disabled"), ("EnableKey", "Enabled")):
        service.call(operation, key_id=key_id)
        assert service.read_key_metadata(key_id).state == state
    assert service.read_key_metadata(key_id).generation == 5
    assert len(service.read_key_metadata(key_id).recent) == 5


@pytest.mark.parametrize(("asked", "days"), [(None, 30), (7, 7), (30, 30)])
def test_deletion_has_a_waiting_period(service: SimulatedService, key_id: KeyId, asked: int | None, days: int) -> None:
    """The response has the date. The key cannot be used from now on."""
    answer = service.call("ScheduleKeyDeletion", key_id=key_id, pending_window_in_days=asked)
    due = START_TIME_MS / 1000 + days * ONE_DAY_SECONDS
    told = service.call("DescribeKey", key_id=key_id).key_metadata
    assert (answer.key_id, answer.deletion_date) == (told.arn, due)
    assert (answer.key_state, answer.pending_window_in_days) == ("PendingDeletion", days)
    assert (told.key_state, told.enabled, told.deletion_date) == ("PendingDeletion", False, due)
    assert told.pending_deletion_window_in_days is None
    pending = f"{told.arn} is pending deletion."
    with expect_service_error("KMSInvalidStateException", pending):
        service.encrypt(key_id)
    with expect_service_error("KMSInvalidStateException", pending):
        service.call("ScheduleKeyDeletion", key_id=key_id)


@pytest.mark.parametrize("days", [1, 6, 31, 365])
def test_waiting_periods_outside_the_limits_are_refused(service: SimulatedService, key_id: KeyId, days: int) -> None:
    """With another message than for constraints of the model."""
    with expect_service_error("ValidationException", "PendingWindowInDays must be between 7 and 30"):
        service.call("ScheduleKeyDeletion", key_id=key_id, pending_window_in_days=days)


def test_cancelling_a_deletion_leaves_the_key_disabled(service: SimulatedService, key_id: KeyId) -> None:
    """Whatever its state was before. Its ciphertexts still decrypt."""
    ciphertext = service.encrypt(key_id)
    service.call("ScheduleKeyDeletion", key_id=key_id)
    assert service.call("CancelKeyDeletion", key_id=key_id).key_id == service.read_key_metadata(key_id).arn
    told = service.call("DescribeKey", key_id=key_id).key_metadata
    assert (told.key_state, told.deletion_date) == ("Disabled", None)
    service.call("EnableKey", key_id=key_id)
    assert service.decrypt(ciphertext) == b"attack at dawn"
    with expect_service_error("KMSInvalidStateException", f"{told.arn} is not pending deletion."):
        service.call("CancelKeyDeletion", key_id=key_id)


def test_a_description_is_replaced(service: SimulatedService, key_id: KeyId) -> None:
    """Also by an empty one."""
    for description in ("first", "second", ""):
        assert service.call("UpdateKeyDescription", key_id=key_id, description=description) is None
        assert service.call("DescribeKey", key_id=key_id).key_metadata.description == description


def test_every_change_increments_the_generation(service: SimulatedService, key_id: KeyId) -> None:
    """Metadata records have a generation from the start."""
    assert service.read_key_metadata(key_id).generation == 1
    for generation in (2, 3, 4):
        service.call("UpdateKeyDescription", key_id=key_id, description=str(generation))
        assert service.read_key_metadata(key_id).generation == generation
