"""CreateKey and DescribeKey."""

import json
import re
from typing import Any
from uuid import UUID

import pytest
from msgspec.structs import replace

from keystead.core.keys.record import POLICY_ATTACHMENT
from keystead.core.protocols.aws_json.extension import CREATE_KEY_OPERATION, REKEY_OPERATION
from keystead.core.protocols.aws_json.rendering import encode_response_body
from keystead.core.protocols.aws_json.shapes import CreateKeyRequest, Tag
from keystead.errors import DuplicateError
from keystead.identifiers import is_key_id
from tests.simulators.operations import (
    ACCOUNT,
    OTHER_ACCOUNT,
    REGION,
    START_TIME_MS,
    SimulatedService,
    expect_service_error,
)

MEMBERS = (
    "aws_account_id",
    "key_id",
    "arn",
    "creation_date",
    "enabled",
    "description",
    "key_usage",
    "key_state",
    "origin",
    "key_manager",
    "customer_master_key_spec",
    "key_spec",
    "encryption_algorithms",
    "multi_region",
    "current_key_material_id",
)
CONFLICTING_SPECS_MESSAGE = (
    "You cannot specify KeySpec and CustomerMasterKeySpec in the same request. CustomerMasterKeySpec is deprecated."
)
MISSING_USAGE_MESSAGE = "You must specify a KeyUsage value for all KMS keys except for symmetric encryption keys."
UNSUPPORTED_KEY_CASES = {
    "a spec without its usage": ({"key_spec": "RSA_2048"}, "ValidationException", MISSING_USAGE_MESSAGE),
    "a usage that no symmetric key has": (
        {"key_usage": "SIGN_VERIFY"},
        "ValidationException",
        "KeyUsage SIGN_VERIFY is not compatible with KeySpec SYMMETRIC_DEFAULT",
    ),
    "a usage of another spec": (
        {"key_spec": "HMAC_256", "key_usage": "ENCRYPT_DECRYPT"},
        "ValidationException",
        "KeyUsage ENCRYPT_DECRYPT is not compatible with KeySpec HMAC_256",
    ),
    "a spec that the cryptography library lacks": (
        {"key_spec": "ML_KEM_512", "key_usage": "ENCAPSULATE_DECAPSULATE"},
        "UnsupportedOperationException",
        "KeySpec ML_KEM_512 is not supported.",
    ),
    "a spec that it lacks by the old member": (
        {"customer_master_key_spec": "SM2", "key_usage": "KEY_AGREEMENT"},
        "UnsupportedOperationException",
        "KeySpec SM2 is not supported.",
    ),
    "two different specs": (
        {"key_spec": "SYMMETRIC_DEFAULT", "customer_master_key_spec": "RSA_2048"},
        "ValidationException",
        CONFLICTING_SPECS_MESSAGE,
    ),
    "imported material of ML-DSA": (
        {"origin": "EXTERNAL", "key_spec": "ML_DSA_44", "key_usage": "SIGN_VERIFY"},
        "UnsupportedOperationException",
        "Origin EXTERNAL is not supported for KeySpec ML_DSA_44.",
    ),
    "a custom key store that does not exist": (
        {"custom_key_store_id": "cks-1", "origin": "AWS_CLOUDHSM"},
        "CustomKeyStoreNotFoundException",
        "Custom key store cks-1 does not exist.",
    ),
    "a custom key store for a key of ours": (
        {"custom_key_store_id": "cks-1"},
        "ValidationException",
        "Origin AWS_KMS does not allow a CustomKeyStoreId.",
    ),
    "an external key for imported material": (
        {"xks_key_id": "k", "origin": "EXTERNAL"},
        "ValidationException",
        "Origin EXTERNAL does not allow an XksKeyId.",
    ),
    "a key of no HSM": (
        {"origin": "AWS_CLOUDHSM"},
        "ValidationException",
        "Origin AWS_CLOUDHSM requires a CustomKeyStoreId.",
    ),
    "no external key": (
        {"custom_key_store_id": "cks-1", "origin": "EXTERNAL_KEY_STORE"},
        "ValidationException",
        "Origin EXTERNAL_KEY_STORE requires an XksKeyId.",
    ),
    "an HMAC key in a key store": (
        {
            "custom_key_store_id": "cks-1",
            "origin": "AWS_CLOUDHSM",
            "key_spec": "HMAC_256",
            "key_usage": "GENERATE_VERIFY_MAC",
        },
        "UnsupportedOperationException",
        "Custom key stores support only single-Region symmetric encryption keys.",
    ),
    "a key of several Regions in a key store": (
        {"custom_key_store_id": "cks-1", "origin": "AWS_CLOUDHSM", "multi_region": True},
        "UnsupportedOperationException",
        "Custom key stores support only single-Region symmetric encryption keys.",
    ),
    "a tag key twice": ({"tags": [("a", "1"), ("a", "2")]}, "TagException", "Duplicate tag keys"),
    "a reserved tag": ({"tags": [("AWS:a", "1")]}, "TagException", "Tags beginning with aws: are reserved"),
    "51 tags": ({"tags": [(str(n), "") for n in range(51)]}, "TagException", "Too many tags"),
}


@pytest.fixture
def service() -> SimulatedService:
    """A service without keys."""
    return SimulatedService()


def test_a_new_key_has_the_metadata_of_aws_kms(service: SimulatedService) -> None:
    """CreateKey and DescribeKey return exactly the members of a symmetric key."""
    told = service.call("CreateKey").key_metadata
    assert told.list_present_members() == MEMBERS
    assert is_key_id(told.key_id)
    assert told.arn == f"arn:aws:kms:{REGION}:{ACCOUNT}:key/{told.key_id}"
    assert told.creation_date == START_TIME_MS / 1000
    assert (told.enabled, told.key_state, told.description) == (True, "Enabled", "")
    assert (told.key_usage, told.key_spec, told.origin) == ("ENCRYPT_DECRYPT", "SYMMETRIC_DEFAULT", "AWS_KMS")
    assert (told.key_manager, told.multi_region) == ("CUSTOMER", False)
    assert re.fullmatch(r"[0-9a-f]{64}", told.current_key_material_id)
    assert service.call("DescribeKey", key_id=told.key_id).key_metadata == told


def test_timestamps_are_seconds_with_milliseconds(service: SimulatedService) -> None:
    """Absent members are omitted."""
    answer = service.call("DescribeKey", key_id=service.create())
    written = json.loads(encode_response_body(answer))["KeyMetadata"]
    assert written["CreationDate"] == 1_790_000_000.123
    assert written["AWSAccountId"] == ACCOUNT
    assert "DeletionDate" not in written
    assert None not in written.values()


def test_the_metadata_record_does_not_contain_material(service: SimulatedService) -> None:
    """Only the key token does, sealed under a domain key."""
    key_id = service.create()
    (material,) = service.vault.materials
    record = service.records[key_id]
    rows = (
        record.head,
        *record.tokens.values(),
        *record.attachments.values(),
        service.vault.decrypt_metadata(record.head),
    )
    assert not any(material in row for row in rows)


def test_description_policy_and_tags_are_stored(service: SimulatedService) -> None:
    """As given in the request."""
    key_id = service.create(
        description="für Löhne",
        policy='{"Id": "own"}',
        tags=[Tag(tag_key="b", tag_value="2"), Tag(tag_key="a", tag_value="")],
    )
    assert service.call("DescribeKey", key_id=key_id).key_metadata.description == "für Löhne"
    assert service.call("GetKeyPolicy", key_id=key_id).policy == '{"Id": "own"}'
    tags = service.call("ListResourceTags", key_id=key_id).tags
    assert [(tag.tag_key, tag.tag_value) for tag in tags] == [("a", ""), ("b", "2")]


def test_the_default_policy_is_used_without_a_policy(service: SimulatedService) -> None:
    """It gives the account full access."""
    policy = json.loads(service.call("GetKeyPolicy", OTHER_ACCOUNT, key_id=service.create(OTHER_ACCOUNT)).policy)
    assert policy["Id"] == "key-default-1"
    (statement,) = policy["Statement"]
    assert statement == {
        "Sid": "Enable IAM User Permissions",
        "Effect": "Allow",
        "Principal": {"AWS": f"arn:aws:iam::{OTHER_ACCOUNT}:root"},
        "Action": "kms:*",
        "Resource": "*",
    }


def test_a_new_multi_region_key_is_a_primary_key(service: SimulatedService) -> None:
    """Its id has the prefix ``mrk-``. It encrypts like any other key."""
    told = service.call("CreateKey", multi_region=True).key_metadata
    assert re.fullmatch(r"mrk-[0-9a-f]{32}", told.key_id)
    assert told.multi_region is True
    assert told.multi_region_configuration.multi_region_key_type == "PRIMARY"
    assert told.multi_region_configuration.primary_key.arn == told.arn
    assert told.multi_region_configuration.replica_keys == []
    assert service.decrypt(service.encrypt(told.key_id)) == b"attack at dawn"


@pytest.mark.parametrize(("members", "code", "message"), UNSUPPORTED_KEY_CASES.values(), ids=UNSUPPORTED_KEY_CASES)
def test_unsupported_keys_are_refused(
    service: SimulatedService, members: dict[str, Any], code: str, message: str
) -> None:
    """With the errors of AWS KMS, and without a change."""
    tags = members.get("tags")
    if isinstance(tags, list):
        members = members | {"tags": [Tag(tag_key=key, tag_value=value) for key, value in tags]}
    with expect_service_error(code, message):
        service.create(**members)
    assert service.records == {}
    assert service.vault.materials == []


def test_the_lockout_check_can_be_bypassed(service: SimulatedService) -> None:
    """The authorizer is told whether the caller bypasses it."""
    service.authorizer.refused_policies = {"{}"}
    with expect_service_error("MalformedPolicyDocumentException"):
        service.create(policy="{}")
    key_id = service.create(policy="{}", bypass_policy_lockout_safety_check=True)
    assert service.records[key_id].attachments[POLICY_ATTACHMENT] == b"{}"


def test_a_replayed_request_cannot_create_a_second_key(service: SimulatedService) -> None:
    """The key id derives from the proof, so the key already exists."""
    request, claims = CreateKeyRequest(), service.make_claims("CreateKey")
    service.call_with_claims("CreateKey", request, claims)
    with pytest.raises(DuplicateError):
        service.call_with_claims("CreateKey", request, claims)
    assert len(service.records) == 1


def test_key_ids_depend_on_account_and_proof(service: SimulatedService) -> None:
    """So an account cannot choose the key ids of another one."""
    ids = {
        service.call_with_claims(
            "CreateKey", CreateKeyRequest(), service.make_claims("CreateKey", account)
        ).key_metadata.key_id
        for account in (ACCOUNT, OTHER_ACCOUNT)
    }
    assert len(ids | {service.create()}) == 3


def test_key_ids_are_in_order_of_time(service: SimulatedService) -> None:
    """So the rows of new keys are next to each other in every index."""
    ids = {multi_region: [] for multi_region in (False, True)}
    for _ in range(8):
        service.clock += 1
        for multi_region, made in ids.items():
            made.append(service.create(multi_region=multi_region))
    assert all(made == sorted(made) for made in ids.values())


def test_key_ids_have_version_4(service):
    assert UUID(service.create()).version == 4


def test_a_replay_at_a_module_of_the_last_release_finds_the_key(service):
    claims = replace(service.make_claims("CreateKey"), id=bytes(16), issued=START_TIME_MS)
    created = service.call_with_claims("CreateKey", CreateKeyRequest(), claims)
    assert created.key_metadata.key_id == "01a0c450-6c7b-498e-b008-9c6e9835b2ce"  # as version 0.11.0 derives it


def test_creating_a_key_with_tags_needs_a_second_permission(service: SimulatedService) -> None:
    """Identity policies must allow both, because the key does not exist yet."""
    service.create(tags=[Tag(tag_key="a", tag_value="1")])
    assert service.authorizer.permissions == [
        ("kms:CreateKey", "*"),
        ("kms:TagResource", f"arn:aws:kms:{REGION}:{ACCOUNT}:key/*"),
    ]
    service.authorizer.denied = {"kms:TagResource"}
    service.create()
    with expect_service_error("AccessDeniedException"):
        service.create(tags=[Tag(tag_key="a", tag_value="1")])


@pytest.mark.parametrize("operation", [CREATE_KEY_OPERATION, REKEY_OPERATION])
def test_every_way_to_create_a_key_is_authorized_with_the_same_conditions(
    operation: str, service: SimulatedService
) -> None:
    """``tests/simulation/test_related_keys.py`` shows it for replicas."""
    ciphertext = service.encrypt(service.create())
    expected = service.authorizer.get_condition_values(
        service.authorizer.permissions.index(("kms:CreateKey", "*"))
    ).keys()
    service.authorizer.asked.clear()
    named = (
        {"key_id": "new"}
        if operation == CREATE_KEY_OPERATION
        else {"ciphertext_blob": ciphertext, "new_key_id": "alias/new"}
    )
    service.call(operation, **named)
    place = service.authorizer.permissions.index(("kms:CreateKey", "*"))
    assert service.authorizer.get_condition_values(place).keys() == expected
