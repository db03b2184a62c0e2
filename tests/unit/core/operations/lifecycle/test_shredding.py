"""Shredding: irreversible, effective at once, and complete when nobody can decrypt the material."""

from typing import Any

import pytest
from msgspec.structs import replace

from keystead.core.domain.state import DomainKeyEntry, DomainKeyStatus, DomainState, DroppedDomainKey, SealingKeyStatus
from keystead.core.keys.metadata import DAY_MS, LAST_USED_RESOLUTION_MS, encode_metadata
from keystead.core.keys.record import KeyRecord
from keystead.core.keys.shredding import compute_shredding_progress
from keystead.core.operations.table import OPERATIONS
from keystead.core.protocols.aws_json.extension import (
    DELETE_SHREDDING_RULE_OPERATION,
    DESCRIBE_SHREDDING_OPERATION,
    PUT_SHREDDING_RULE_OPERATION,
    SHRED_KEY_OPERATION,
)
from keystead.errors import RecordError
from keystead.identifiers import DomainKeyId, KeyId, Region
from keystead.primitives.digest import sha256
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
    """A key with an alias."""
    key_id = service.create()
    service.call("CreateAlias", alias_name="alias/payroll", target_key_id=key_id)
    return key_id


def shred(service: SimulatedService, key_id: str) -> Any:
    """Shred a key."""
    return service.call(SHRED_KEY_OPERATION, key_id=key_id)


def get_shredding_progress(service: SimulatedService, key_id: str) -> Any:
    """Return the progress of shredding."""
    return service.call(DESCRIBE_SHREDDING_OPERATION, key_id=key_id)


def make_state_with_retired_key(domain: DomainState) -> DomainState:
    """Return the domain with its domain key retired."""
    (entry,) = domain.domain_keys
    return replace(domain, version=3, domain_keys=(replace(entry, status=DomainKeyStatus.RETIRED),))


def make_state_with_dropped_key(domain: DomainState, fate: SealingKeyStatus = SealingKeyStatus.RENEWED) -> DomainState:
    """Return the domain with its domain key dropped, and this fate of the sealing key that had it."""
    (entry,) = domain.domain_keys
    (holder,) = domain.holders
    gone = replace(holder, fate=fate, until=0 if fate is SealingKeyStatus.HOLDS else 4)
    return replace(
        domain,
        version=4,
        domain_keys=(),
        dropped=(DroppedDomainKey(entry.id, entry.added_version, 4),),
        holders=(gone,),
    )


def test_a_key_is_shredded_by_an_api_call(service: SimulatedService, key_id: KeyId) -> None:
    """The metadata records the time, and the status is SHRED_PENDING."""
    answer = shred(service, key_id)
    assert answer.shredding_status == "SHRED_PENDING"
    assert answer.key_id == f"arn:aws:kms:{REGION}:{ACCOUNT}:key/{key_id}"
    assert service.read_key_metadata(key_id).shredded == START_TIME_MS
    assert service.authorizer.permissions[-1] == ("keystead:ShredKey", answer.key_id)


REQUESTS_BY_OPERATION: dict[str, dict[str, Any]] = {
    "CancelKeyDeletion": {},
    "DescribeKey": {},
    "DisableKey": {},
    "EnableKey": {},
    "Encrypt": {"plaintext": b"x"},
    "GenerateDataKey": {"key_spec": "AES_256"},
    "GetKeyPolicy": {},
    "ListAliases": {},
    "ListResourceTags": {},
    "RotateKeyOnDemand": {},
    "ScheduleKeyDeletion": {},
}


@pytest.mark.parametrize("operation", REQUESTS_BY_OPERATION)
def test_a_shredded_key_does_not_exist_for_any_other_operation(
    service: SimulatedService, key_id: KeyId, operation: str
) -> None:
    """From the response on."""
    shred(service, key_id)
    with expect_service_error("NotFoundException", f"Key 'arn:aws:kms:{REGION}:{ACCOUNT}:key/{key_id}' does not exist"):
        service.call(operation, key_id=key_id, **REQUESTS_BY_OPERATION[operation])


def test_ciphertexts_of_a_shredded_key_do_not_decrypt(service: SimulatedService, key_id: KeyId) -> None:
    """The error is that for a ciphertext of an unknown key."""
    ciphertext = service.encrypt(key_id)
    shred(service, key_id)
    with expect_service_error("AccessDeniedException"):
        service.decrypt(ciphertext)


def test_only_two_operations_work_on_a_shredded_key() -> None:
    """DescribeShredding and ShredKey."""
    assert {name for name, row in OPERATIONS.items() if row.allows_shredded_keys} == {
        SHRED_KEY_OPERATION,
        DESCRIBE_SHREDDING_OPERATION,
    }


def test_aliases_of_a_shredded_key_are_free(service: SimulatedService, key_id: KeyId) -> None:
    """Lists omit the key, and nothing restores it."""
    other = service.create()
    shred(service, key_id)
    assert [entry.key_id for entry in service.call("ListKeys").keys] == [other]
    assert service.call("ListAliases").aliases == []
    service.call("CreateAlias", alias_name="alias/payroll", target_key_id=other)
    assert service.call("DescribeKey", key_id="alias/payroll").key_metadata.key_id == other


def test_shredding_again_changes_nothing(service: SimulatedService, key_id: KeyId) -> None:
    """The time stays that of the first request, and no new record is written."""
    first = shred(service, key_id)
    assert service.result is not None
    assert service.result.change is not None
    assert [change.ends for change in service.result.change.keys] == [True]
    metadata = service.read_key_metadata(key_id)
    service.clock += 1_000
    assert shred(service, key_id) == first
    assert service.result.change is None
    assert service.read_key_metadata(key_id) == metadata


@pytest.mark.parametrize("operation", ["DisableKey", "ScheduleKeyDeletion"])
def test_a_key_is_shredded_whatever_its_state(service: SimulatedService, key_id: KeyId, operation: str) -> None:
    """Including disabled keys and those pending deletion."""
    service.call(operation, key_id=key_id)
    shred(service, key_id)
    assert get_shredding_progress(service, key_id).shredding_status == "SHRED_PENDING"


def test_shredding_needs_its_own_permission(service: SimulatedService, key_id: KeyId) -> None:
    """It does not work across accounts."""
    service.authorizer.denied.add("keystead:ShredKey")
    with expect_service_error("AccessDeniedException"):
        shred(service, key_id)
    with expect_service_error("AccessDeniedException"):
        service.call(SHRED_KEY_OPERATION, OTHER_ACCOUNT, key_id=f"arn:aws:kms:{REGION}:{ACCOUNT}:key/{key_id}")
    assert not service.read_key_metadata(key_id).shredded
    with expect_service_error("NotFoundException"):
        shred(service, "12345678-1234-1234-1234-123456789012")


@pytest.mark.parametrize(
    ("fate", "status"),
    [
        (SealingKeyStatus.HOLDS, "SHRED_PENDING"),
        (SealingKeyStatus.RENEWED, "SHRED_COMPLETE"),
        (SealingKeyStatus.OUTSTANDING, "SHRED_PENDING"),
        (SealingKeyStatus.DESTROYED, "SHRED_COMPLETE"),
    ],
)
def test_shredding_is_complete_when_nobody_can_have_the_domain_key(
    service: SimulatedService, key_id: KeyId, fate: SealingKeyStatus, status: str
) -> None:
    """It is pending while the domain key is active or retired. Afterwards it depends on who held it."""
    assert get_shredding_progress(service, key_id).shredding_status == "NONE"
    shred(service, key_id)
    before = get_shredding_progress(service, key_id)
    assert (before.shredding_status, before.materials[0].domain_key_status) == ("SHRED_PENDING", "ACTIVE")
    service.domain = make_state_with_retired_key(service.domain)
    during = get_shredding_progress(service, key_id)
    assert (during.shredding_status, during.materials[0].domain_key_status) == ("SHRED_PENDING", "RETIRED")
    (entry,) = service.domain.domain_keys
    service.domain = make_state_with_dropped_key(service.domain, fate)
    after = get_shredding_progress(service, key_id)
    assert after.shredding_status == status
    assert after.marked_date == START_TIME_MS / 1000
    assert after.domain_version == 4
    (material,) = after.materials
    assert (material.domain_key_id, material.domain_key_status) == (entry.id.hex(), "DROPPED")
    assert material.dropped_in_version == 4
    assert [(one.root_slot, one.fate) for one in after.holders] == [("FILE", fate.name)]


def test_all_materials_of_a_key_are_reported(service: SimulatedService, key_id: KeyId) -> None:
    """A rotated key has several."""
    service.call("RotateKeyOnDemand", key_id=key_id)
    shred(service, key_id)
    assert len(get_shredding_progress(service, key_id).materials) == 2
    record = service.records[key_id]
    service.tamper = lambda records: (type(record)(record.head, {1: record.tokens[1]}, record.attachments),)
    with pytest.raises(RecordError):
        get_shredding_progress(service, key_id)


def test_shredding_waits_for_earlier_domain_keys(service: SimulatedService, key_id: KeyId) -> None:
    """Copies from before a rewrap can be decrypted with those."""
    shred(service, key_id)
    domain = service.domain
    (entry,) = domain.domain_keys
    (holder,) = domain.holders
    later = DomainKeyEntry(bytes(15) + b"l", bytes(32), entry.added_version + 1)
    other = replace(
        holder,
        sealing=bytes(32),
        since=entry.added_version,
        until=entry.added_version + 1,
        fate=SealingKeyStatus.OUTSTANDING,
    )
    record = service.records[key_id]
    moved = record.tokens[1][:2] + later.id + record.tokens[1][18:]
    (version,) = service.read_key_metadata(key_id).versions
    metadata = replace(service.read_key_metadata(key_id), versions=(replace(version, token=sha256(moved)),))
    service.records[key_id] = KeyRecord(
        service.vault.encrypt_metadata(encode_metadata(metadata)).head, {1: moved}, record.attachments
    )
    gone = DroppedDomainKey(later.id, later.added_version, 9)
    renewed = replace(holder, fate=SealingKeyStatus.RENEWED, until=9)
    service.domain = replace(domain, version=9, dropped=(gone,), holders=(other, renewed))
    first = get_shredding_progress(service, key_id)
    assert (first.shredding_status, first.awaited_domain_keys) == ("SHRED_PENDING", [entry.id.hex()])
    assert first.materials[0].domain_key_status == "DROPPED"
    both = (gone, DroppedDomainKey(entry.id, entry.added_version, 10))
    service.domain = replace(domain, version=10, domain_keys=(), dropped=both, holders=(other, renewed))
    assert get_shredding_progress(service, key_id).shredding_status == "SHRED_PENDING"
    service.domain = replace(service.domain, holders=(replace(other, fate=SealingKeyStatus.DESTROYED), renewed))
    assert get_shredding_progress(service, key_id).shredding_status == "SHRED_COMPLETE"


@pytest.mark.parametrize("operation", REQUESTS_BY_OPERATION)
def test_a_key_whose_deletion_is_due_does_not_exist(service: SimulatedService, key_id: KeyId, operation: str) -> None:
    """From the exact millisecond in its metadata, whenever it is marked."""
    service.call("ScheduleKeyDeletion", key_id=key_id, pending_window_in_days=7)
    service.clock = service.read_key_metadata(key_id).deletion - 1
    assert service.call("DescribeKey", key_id=key_id).key_metadata.key_state == "PendingDeletion"
    service.clock += 1
    with expect_service_error("NotFoundException"):
        service.call(operation, key_id=key_id, **REQUESTS_BY_OPERATION[operation])
    assert service.call("ListKeys").keys == []
    assert service.call("ListAliases").aliases == []


def test_records_with_an_unknown_domain_key_are_refused(service: SimulatedService, key_id: KeyId) -> None:
    """They do not belong to this domain."""
    shred(service, key_id)
    service.domain = replace(service.domain, domain_keys=())
    with pytest.raises(RecordError, match="never had"):
        get_shredding_progress(service, key_id)


def test_material_cannot_be_older_than_its_domain_key(service: SimulatedService, key_id: KeyId) -> None:
    """Modules encrypt only under the newest domain key, so such a record is forged."""
    shred(service, key_id)
    (entry,) = service.domain.domain_keys
    earlier, (version,) = (
        DomainKeyEntry(bytes(16), bytes(32), entry.added_version - 1),
        service.read_key_metadata(key_id).versions,
    )
    resting = {version.number: DomainKeyId(earlier.id)}
    with pytest.raises(RecordError, match="sealed under an older domain key than its material was created under"):
        compute_shredding_progress(
            service.read_key_metadata(key_id), resting, replace(service.domain, domain_keys=(earlier, entry))
        )


def put_rule(service: SimulatedService, key_id: KeyId, **members: Any) -> Any:
    """Put a shredding rule."""
    return service.call(PUT_SHREDDING_RULE_OPERATION, key_id=key_id, **members)


def test_a_rule_shreds_a_key_by_age(service: SimulatedService, key_id: KeyId) -> None:
    """Counted from the key's creation, even if the rule is newer."""
    service.clock += 80 * DAY_MS
    answer = put_rule(service, key_id, age_in_days=90)
    assert answer.due_date == (START_TIME_MS + 90 * DAY_MS) / 1000
    service.clock = START_TIME_MS + 90 * DAY_MS - 1
    ciphertext = service.encrypt(key_id)
    service.decrypt(ciphertext, key_id=key_id)
    service.clock += 1
    with expect_service_error("NotFoundException"):
        service.encrypt(key_id)
    with expect_service_error("NotFoundException"):
        service.decrypt(ciphertext, key_id=key_id)
    assert service.call("ListKeys").keys == []


def test_a_rule_shreds_an_unused_key(service: SimulatedService, key_id: KeyId) -> None:
    """Each use restarts the period, even one that was not recorded because another was within the hour."""
    put_rule(service, key_id, unused_in_days=30)
    service.clock += 29 * DAY_MS
    service.encrypt(key_id)
    service.clock += LAST_USED_RESOLUTION_MS - 1
    service.encrypt(key_id)
    service.clock += 30 * DAY_MS
    assert service.call("DescribeKey", key_id=key_id).key_metadata.enabled
    service.clock += 1
    with expect_service_error("NotFoundException"):
        service.call("DescribeKey", key_id=key_id)


@pytest.mark.parametrize(
    ("operation", "members"), [(SHRED_KEY_OPERATION, {}), (PUT_SHREDDING_RULE_OPERATION, {"age_in_days": 400})]
)
def test_a_primary_key_with_replicas_cannot_be_shredded(
    service: SimulatedService, operation: str, members: dict[str, Any]
) -> None:
    """The replicas would have no primary key."""
    key_id = service.create(multi_region=True)
    record, metadata = service.records[key_id], service.read_key_metadata(key_id)
    assert metadata.multi_region is not None
    metadata = replace(metadata, multi_region=replace(metadata.multi_region, replicas=(Region("us-west-2"),)))
    service.records[key_id] = KeyRecord(
        service.vault.encrypt_metadata(encode_metadata(metadata)).head, record.tokens, record.attachments
    )
    with expect_service_error(
        "KMSInvalidStateException", f"{metadata.arn} has replica keys. Shred the replicas first."
    ):
        service.call(operation, key_id=key_id, **members)


def test_a_rule_can_be_described_replaced_and_deleted(service: SimulatedService, key_id: KeyId) -> None:
    """Deleting it needs the permission to cancel a deletion."""
    put_rule(service, key_id, age_in_days=400, unused_in_days=50)
    told = get_shredding_progress(service, key_id)
    assert (told.shredding_status, told.rule.age_in_days, told.rule.unused_in_days) == ("NONE", 400, 50)
    assert (told.rule.put_date, told.due_date) == (
        START_TIME_MS / 1000,
        (START_TIME_MS + 50 * DAY_MS + LAST_USED_RESOLUTION_MS) / 1000,
    )
    put_rule(service, key_id, unused_in_days=50)
    assert get_shredding_progress(service, key_id).rule.age_in_days is None
    put_rule(service, key_id, age_in_days=500)
    assert get_shredding_progress(service, key_id).rule.unused_in_days is None
    assert service.call(DELETE_SHREDDING_RULE_OPERATION, key_id=key_id).key_id == told.key_id
    assert service.authorizer.permissions[-1] == ("kms:CancelKeyDeletion", told.key_id)
    after = get_shredding_progress(service, key_id)
    assert (after.rule, after.due_date) == (None, None)
    service.clock += 600 * DAY_MS
    service.encrypt(key_id)


@pytest.mark.parametrize(
    ("members", "said"),
    [
        ({}, "Specify AgeInDays, UnusedInDays or both"),
        ({"age_in_days": 96}, "AgeInDays is too low: the key would be shredded in less than 7 days"),
        (
            {"age_in_days": 30, "unused_in_days": 30},
            "AgeInDays is too low: the key would be shredded in less than 7 days",
        ),
    ],
)
def test_a_rule_needs_a_condition_and_a_week(
    service: SimulatedService, key_id: KeyId, members: dict[str, int], said: str
) -> None:
    """So there is time to notice a mistake."""
    service.clock += 90 * DAY_MS
    with expect_service_error("ValidationException", f"1 validation error detected: {said}"):
        put_rule(service, key_id, **members)
    assert service.read_key_metadata(key_id).rule is None
    put_rule(service, key_id, age_in_days=97)


def test_a_rule_needs_the_permission_to_shred(service: SimulatedService, key_id: KeyId) -> None:
    """Because it shreds the key."""
    service.authorizer.denied.add("keystead:ShredKey")
    with expect_service_error("AccessDeniedException"):
        put_rule(service, key_id, age_in_days=90)


def test_an_earlier_deletion_takes_precedence_over_a_rule(service: SimulatedService, key_id: KeyId) -> None:
    """If the deletion is cancelled, the rule is still in force."""
    put_rule(service, key_id, age_in_days=90)
    service.call("ScheduleKeyDeletion", key_id=key_id, pending_window_in_days=7)
    assert get_shredding_progress(service, key_id).due_date == (START_TIME_MS + 7 * DAY_MS) / 1000
    service.call("CancelKeyDeletion", key_id=key_id)
    assert get_shredding_progress(service, key_id).due_date == (START_TIME_MS + 90 * DAY_MS) / 1000


def test_a_shredded_key_has_no_rule(service: SimulatedService, key_id: KeyId) -> None:
    """PutShreddingRule refuses it as well."""
    put_rule(service, key_id, age_in_days=90)
    shred(service, key_id)
    assert get_shredding_progress(service, key_id).rule is None
    for operation in (PUT_SHREDDING_RULE_OPERATION, DELETE_SHREDDING_RULE_OPERATION):
        with expect_service_error("NotFoundException"):
            service.call(operation, key_id=key_id)
