"""EnableKeyRotation, DisableKeyRotation, and the effects of automatic rotation."""

from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from keystead.core.keys.metadata import DAY_MS, MultiRegionState, encode_metadata
from keystead.core.keys.record import KeyRecord
from keystead.core.keys.versions import require_rotation_due, rotate_due_key
from keystead.core.operations.lifecycle.rotation import ROTATION_CONFLICT_WINDOW_MS
from keystead.errors import RotationNotDue
from keystead.identifiers import KeyId, Region
from tests.simulators.fixed_rsa_keys import SUSPENSION
from tests.simulators.operations import OTHER_ACCOUNT, REGION, START_TIME_MS, SimulatedService, expect_service_error

ROTATION_PERIOD_DAYS = 90
OPERATIONS = ("EnableKeyRotation", "DisableKeyRotation")


@pytest.fixture
def service() -> SimulatedService:
    """A service without keys."""
    return SimulatedService()


@pytest.fixture
def key_id(service: SimulatedService) -> KeyId:
    """A key that rotates every 90 days."""
    key_id = service.create()
    service.call("EnableKeyRotation", key_id=key_id, rotation_period_in_days=ROTATION_PERIOD_DAYS)
    return key_id


def rotate(service: SimulatedService, key_id: KeyId) -> bool:
    """Rotate the key if it is due, and return whether it was."""
    try:
        service.apply(rotate_due_key(service.vault, service.open(service.records[key_id]), service.clock))
    except RotationNotDue:
        return False
    return True


def rewrite(service: SimulatedService, key_id: KeyId, **fields: Any) -> None:
    """Change the metadata as no operation does."""
    record, metadata = service.records[key_id], msgspec.structs.replace(service.read_key_metadata(key_id), **fields)
    service.records[key_id] = KeyRecord(
        service.vault.encrypt_metadata(encode_metadata(metadata)).head, record.tokens, record.attachments
    )


def test_the_rotation_period_is_365_days_by_default(service: SimulatedService) -> None:
    """It starts at the request, even if rotation was already enabled."""
    key_id = service.create()
    service.clock += 7
    for asked, days in ((None, 365), (90, 90), (2560, 2560), (None, 365)):
        service.clock += DAY_MS
        assert service.call("EnableKeyRotation", key_id=key_id, rotation_period_in_days=asked) is None
        told = service.call("GetKeyRotationStatus", key_id=key_id)
        assert (told.key_rotation_enabled, told.rotation_period_in_days) == (True, days)
        assert told.next_rotation_date == (service.clock + days * DAY_MS) / 1000
        assert told.on_demand_rotation_start_date is None


def test_automatic_rotation_can_be_disabled(service: SimulatedService, key_id: KeyId) -> None:
    """The status has neither period nor date, and the key does not rotate."""
    assert service.call("DisableKeyRotation", key_id=key_id) is None
    assert service.call("GetKeyRotationStatus", key_id=key_id).list_present_members() == (
        "key_rotation_enabled",
        "key_id",
    )
    service.clock += ROTATION_PERIOD_DAYS * DAY_MS
    assert not rotate(service, key_id)
    service.call("DisableKeyRotation", key_id=key_id)


def test_a_key_rotates_on_its_date(service: SimulatedService, key_id: KeyId) -> None:
    """Not a millisecond earlier. The new version encrypts, the old one still decrypts."""
    old = service.encrypt(key_id)
    service.clock += ROTATION_PERIOD_DAYS * DAY_MS - 1
    assert not rotate(service, key_id)
    before = service.read_key_metadata(key_id)
    service.clock += 1
    assert rotate(service, key_id)
    after = service.read_key_metadata(key_id)
    assert after.versions[0] == before.versions[0]
    assert (after.newest_version.number, after.newest_version.kind, after.newest_version.created) == (
        2,
        "AUTOMATIC",
        service.clock,
    )
    assert after.generation == before.generation + 1
    kept = msgspec.structs.replace(
        after, versions=before.versions, generation=before.generation, rotation_due=before.rotation_due
    )
    assert kept == before
    assert service.decrypt(old) == b"attack at dawn"
    new = service.call("Decrypt", ciphertext_blob=service.encrypt(key_id))
    assert new.key_material_id == after.newest_version.material_id.hex()
    (told,) = service.call("ListKeyRotations", key_id=key_id).rotations
    assert (told.rotation_type, told.rotation_date, told.key_material_state) == (
        "AUTOMATIC",
        service.clock / 1000,
        "CURRENT",
    )


def test_a_pending_automatic_rotation_is_not_reported_as_on_demand(service: SimulatedService) -> None:
    """The status has no on-demand start date."""
    key_id = service.create(multi_region=True)
    service.call("EnableKeyRotation", key_id=key_id, rotation_period_in_days=ROTATION_PERIOD_DAYS)
    rewrite(service, key_id, multi_region=MultiRegionState(primary=REGION, replicas=(Region("eu-west-1"),)))
    service.clock += ROTATION_PERIOD_DAYS * DAY_MS
    assert rotate(service, key_id)
    pending = service.read_key_metadata(key_id).pending
    assert pending is not None
    assert pending.kind == "AUTOMATIC"
    assert service.call("GetKeyRotationStatus", key_id=key_id).on_demand_rotation_start_date is None
    service.clock += ROTATION_PERIOD_DAYS * DAY_MS
    assert not rotate(service, key_id)  # one after the other


def test_a_replica_rotates_only_with_its_primary(service: SimulatedService) -> None:
    """Its date is that of the primary key."""
    key_id = service.create(multi_region=True)
    service.call("EnableKeyRotation", key_id=key_id, rotation_period_in_days=ROTATION_PERIOD_DAYS)
    rewrite(service, key_id, multi_region=MultiRegionState(primary=Region("eu-west-1"), replicas=(REGION,)))
    service.clock += ROTATION_PERIOD_DAYS * DAY_MS
    assert not rotate(service, key_id)


def test_a_key_rotates_once_per_date(service: SimulatedService, key_id: KeyId) -> None:
    """Even with repeated requests and clock changes. Changes of an outdated record are refused."""
    service.clock += ROTATION_PERIOD_DAYS * DAY_MS
    again = rotate_due_key(service.vault, service.open(service.records[key_id]), service.clock)
    assert rotate(service, key_id)
    with pytest.raises(Exception, match=key_id):
        service.apply(again)
    for jump in (0, -ROTATION_PERIOD_DAYS * DAY_MS, ROTATION_PERIOD_DAYS * DAY_MS, ROTATION_PERIOD_DAYS * DAY_MS - 1):
        service.clock += jump
        assert not rotate(service, key_id)
    service.clock += 1
    assert rotate(service, key_id)


@pytest.mark.parametrize(
    ("late", "next_day"),
    [
        (0, 2 * ROTATION_PERIOD_DAYS),
        (1, 2 * ROTATION_PERIOD_DAYS),
        (ROTATION_PERIOD_DAYS - 1, 2 * ROTATION_PERIOD_DAYS),
        (ROTATION_PERIOD_DAYS, 3 * ROTATION_PERIOD_DAYS),
        (1000, 2 * ROTATION_PERIOD_DAYS + 1000),
    ],
)
def test_a_late_rotation_keeps_the_schedule(service: SimulatedService, key_id: KeyId, late: int, next_day: int) -> None:
    """If the next date has passed as well, the period starts now, so that there is only one rotation."""
    service.clock += (ROTATION_PERIOD_DAYS + late) * DAY_MS
    assert rotate(service, key_id)
    assert service.read_key_metadata(key_id).rotation_due == START_TIME_MS + next_day * DAY_MS
    assert not rotate(service, key_id)


def test_a_disabled_key_rotates_after_it_is_enabled(service: SimulatedService, key_id: KeyId) -> None:
    """An overdue rotation happens at once."""
    service.call("DisableKey", key_id=key_id)
    service.clock += 2 * ROTATION_PERIOD_DAYS * DAY_MS
    assert not rotate(service, key_id)
    assert service.call("GetKeyRotationStatus", key_id=key_id).key_rotation_enabled is True
    service.call("EnableKey", key_id=key_id)
    assert rotate(service, key_id)
    assert service.read_key_metadata(key_id).rotation_due == service.clock + ROTATION_PERIOD_DAYS * DAY_MS


def test_a_key_pending_deletion_does_not_rotate_until_that_is_cancelled(
    service: SimulatedService, key_id: KeyId
) -> None:
    """Meanwhile the status is false without a date."""
    service.clock += (ROTATION_PERIOD_DAYS - 1) * DAY_MS
    service.call("ScheduleKeyDeletion", key_id=key_id, pending_window_in_days=7)
    service.clock += DAY_MS
    assert not rotate(service, key_id)
    assert service.call("GetKeyRotationStatus", key_id=key_id).list_present_members() == (
        "key_rotation_enabled",
        "key_id",
    )
    service.call("CancelKeyDeletion", key_id=key_id)
    assert service.call("GetKeyRotationStatus", key_id=key_id).key_rotation_enabled is True
    assert not rotate(service, key_id)
    service.call("EnableKey", key_id=key_id)
    assert rotate(service, key_id)


@pytest.mark.parametrize("mark", [{"suspended": SUSPENSION}, {"shredded": START_TIME_MS}])
def test_shredded_and_suspended_keys_do_not_rotate(
    service: SimulatedService, key_id: KeyId, mark: dict[str, Any]
) -> None:
    """Even if rotation is due."""
    service.clock += ROTATION_PERIOD_DAYS * DAY_MS
    rewrite(service, key_id, **mark)
    assert not rotate(service, key_id)


@pytest.mark.parametrize("operation", OPERATIONS)
@pytest.mark.parametrize(
    "members",
    [
        {"key_spec": "HMAC_256", "key_usage": "GENERATE_VERIFY_MAC"},
        {"key_spec": "ECC_NIST_P256", "key_usage": "SIGN_VERIFY"},
    ],
    ids=["HMAC", "ECC"],
)
def test_only_symmetric_encryption_keys_rotate(
    service: SimulatedService, operation: str, members: dict[str, Any]
) -> None:
    """The error has no message."""
    key_id = service.create(**members)
    with expect_service_error("UnsupportedOperationException", None):
        service.call(operation, key_id=key_id)


@pytest.mark.parametrize("operation", [*OPERATIONS, "GetKeyRotationStatus"])
def test_keys_with_imported_material_do_not_rotate_automatically(service: SimulatedService, operation: str) -> None:
    """The error names the origin, even if the key has no material."""
    key_id = service.create(origin="EXTERNAL")
    message = f"{service.read_key_metadata(key_id).arn} origin is EXTERNAL which is not valid for this operation."
    with expect_service_error("UnsupportedOperationException", message):
        service.call(operation, key_id=key_id)


@pytest.mark.parametrize("operation", OPERATIONS)
def test_rotation_settings_need_a_usable_own_key(service: SimulatedService, key_id: KeyId, operation: str) -> None:
    """Refused for other accounts, aliases, disabled keys, and keys pending deletion."""
    arn = service.read_key_metadata(key_id).arn
    with expect_service_error("AccessDeniedException"):
        service.call(operation, OTHER_ACCOUNT, key_id=arn)
    service.call("CreateAlias", alias_name="alias/a", target_key_id=key_id)
    with expect_service_error("InvalidArnException"):
        service.call(operation, key_id="alias/a")
    service.call("DisableKey", key_id=key_id)
    with expect_service_error("DisabledException", f"{arn} is disabled."):
        service.call(operation, key_id=key_id)
    service.call("ScheduleKeyDeletion", key_id=key_id)
    with expect_service_error("KMSInvalidStateException", f"{arn} is pending deletion."):
        service.call(operation, key_id=key_id)
    service.authorizer.denied.add(f"kms:{operation}")
    with expect_service_error("AccessDeniedException"):
        service.call(operation, key_id=key_id)


def test_policies_can_test_the_rotation_period(service: SimulatedService, key_id: KeyId) -> None:
    """The requested one, or the default."""
    for asked, told in ((100, "100"), (None, "365")):
        service.call("EnableKeyRotation", key_id=key_id, rotation_period_in_days=asked)
        assert service.authorizer.get_condition_values()["kms:rotationperiodindays"] == told


def test_a_rotation_on_demand_does_not_change_the_schedule(service: SimulatedService, key_id: KeyId) -> None:
    """Automatic rotations do not count towards the limit of 25."""
    service.clock += ROTATION_PERIOD_DAYS * DAY_MS
    assert rotate(service, key_id)
    due = service.read_key_metadata(key_id).rotation_due
    for _ in range(25):
        service.call("RotateKeyOnDemand", key_id=key_id)
    assert service.read_key_metadata(key_id).rotation_due == due
    with expect_service_error("LimitExceededException"):
        service.call("RotateKeyOnDemand", key_id=key_id)
    service.clock = due
    assert rotate(service, key_id)


@pytest.mark.parametrize(
    ("before", "conflict"),
    [(ROTATION_CONFLICT_WINDOW_MS + 1, False), (ROTATION_CONFLICT_WINDOW_MS, True), (-DAY_MS, True)],
)
def test_on_demand_rotation_is_refused_shortly_before_an_automatic_one(
    service: SimulatedService,
    key_id: KeyId,
    before: int,
    conflict: bool,  # noqa: FBT001, a column
) -> None:
    """From 20 minutes before until it has happened."""
    service.clock += ROTATION_PERIOD_DAYS * DAY_MS - before
    if not conflict:
        service.call("RotateKeyOnDemand", key_id=key_id)
        return
    message = (
        f"An automatic rotation of {service.read_key_metadata(key_id).arn} is in progress or scheduled to begin within "
        "the next 20 minutes."
    )
    with expect_service_error("ConflictException", message):
        service.call("RotateKeyOnDemand", key_id=key_id)
    service.clock = service.read_key_metadata(key_id).rotation_due
    assert rotate(service, key_id)
    service.call("RotateKeyOnDemand", key_id=key_id)


@pytest.mark.parametrize("field", ["shredded", "multi_region", "pending"])
def test_a_due_key_is_not_rotated_if_it_is_shredded_a_replica_or_being_rotated(field: str) -> None:
    service = SimulatedService()
    due = replace(service.read_key_metadata(service.create()), rotation_due=service.clock)
    require_rotation_due(due, service.clock)
    values = {
        "shredded": 1,
        "multi_region": MultiRegionState(primary="eu-north-1", replicas=(due.region,)),
        "pending": replace(due.newest_version, number=2),
    }
    with pytest.raises(RotationNotDue):
        require_rotation_due(replace(due, **{field: values[field]}), service.clock)
