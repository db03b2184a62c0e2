"""Callers name the key material that is to encrypt: the newest is served, older ones are refused."""

import json
from typing import Any

import pytest
from msgspec.structs import replace

from keystead.core.operations.authorizer import PolicyAuthorizer
from keystead.core.operations.lifecycle.named_material import MATERIAL_SUPERSEDED_ERROR
from keystead.core.operations.lookup import LookupOfOptionalKey, verify_records_match_request
from keystead.core.operations.references import AliasReference
from keystead.core.protocols.aws_json import extension
from keystead.core.protocols.aws_json.extension import CREATE_KEY_OPERATION, ENCRYPT_OPERATION
from keystead.errors import RecordError, ServiceError
from tests.simulators.operations import ACCOUNT, OTHER_ACCOUNT, REGION, SimulatedService, expect_service_error


@pytest.fixture
def service() -> SimulatedService:
    """A service without keys."""
    return SimulatedService()


@pytest.fixture
def key_id(service: SimulatedService) -> str:
    """Return a key whose material has no name."""
    return service.create()


def encrypt(service: SimulatedService, key_id: str, account: Any = ACCOUNT, **members: Any) -> Any:
    """Encrypt under the named material."""
    return service.call(ENCRYPT_OPERATION, account, key_id=key_id, plaintext=b"attack at dawn", **members)


def test_a_new_name_creates_material_that_is_used_for_all_later_encryption(
    service: SimulatedService, key_id: str
) -> None:
    """What older material encrypted still opens."""
    first = encrypt(service, key_id)
    named = {"key_material_id": "2027", "current_key_material_id": first.key_material_id}
    second = encrypt(service, key_id, **named)
    assert second.key_material_id == "2027"
    with expect_service_error(
        MATERIAL_SUPERSEDED_ERROR,
        f"Key material {first.key_material_id} of {first.key_id} is not current. The current key material is 2027.",
    ):
        encrypt(service, key_id, key_material_id=first.key_material_id)
    assert encrypt(service, key_id, key_material_id="2027").key_material_id == "2027"
    opened = [service.call("Decrypt", ciphertext_blob=bytes(one.ciphertext_blob)) for one in (first, second)]
    assert [bytes(one.plaintext) for one in opened] == [b"attack at dawn"] * 2
    assert opened[0].key_material_id == first.key_material_id != opened[1].key_material_id


def test_encrypting_with_new_material_counts_as_a_use(service: SimulatedService) -> None:
    key = service.call(CREATE_KEY_OPERATION, key_id="payments", key_material_id="monday").key_id
    encrypt(service, key, key_material_id="tuesday", current_key_material_id="monday")
    assert service.call("GetKeyLastUsage", key_id=key).key_last_usage.operation == "Encrypt"


def test_keystead_operations_accept_the_name_that_a_key_was_created_with(service: SimulatedService) -> None:
    """Without ``alias/``. An id stays one, and operations of AWS KMS take no such name."""
    made = service.call(CREATE_KEY_OPERATION, key_id="payments").key_id
    sealed = bytes(encrypt(service, "payments").ciphertext_blob)
    for operation, item, more in (
        (extension.ENCRYPT_BATCH_OPERATION, extension.ItemToEncrypt(plaintext=b"x"), {}),
        (extension.DECRYPT_BATCH_OPERATION, extension.ItemToDecrypt(ciphertext_blob=sealed), {}),
        (extension.GENERATE_DATA_KEY_BATCH_OPERATION, extension.DataKeyToGenerate(), {"key_spec": "AES_256"}),
    ):
        assert service.call(operation, key_id="payments", items=[item], **more).key_id == made
        assert service.call(operation, items=[replace(item, key_id="payments")], **more).items[0].key_id == made
    moved = service.call(extension.REKEY_OPERATION, ciphertext_blob=sealed, old_key_id="payments", new_key_id="archive")
    assert service.call("DescribeKey", key_id="alias/archive").key_metadata.arn == moved.new_key_id
    with expect_service_error("NotFoundException"):
        encrypt(service, "1234abcd-12ab-34cd-56ef-1234567890ab")
    with expect_service_error("NotFoundException", "Invalid keyId 'payments'"):
        service.encrypt("payments")


def test_names_are_never_used_again(service: SimulatedService, key_id: str) -> None:
    """Nor is the id of material that a caller named later forgotten."""
    current = encrypt(service, key_id).key_material_id
    for name in ("a", "b"):
        current = encrypt(service, key_id, key_material_id=name, current_key_material_id=current).key_material_id
    with expect_service_error(MATERIAL_SUPERSEDED_ERROR):
        encrypt(service, key_id, key_material_id="a", current_key_material_id="b")
    newest = service.read_key_metadata(key_id).newest_version.material_id.hex()
    assert encrypt(service, key_id, key_material_id=newest).key_material_id == "b"


def test_a_client_with_a_wrong_name_changes_nothing(service: SimulatedService, key_id: str) -> None:
    """It has to say which material it believes to be the newest, and be right."""
    generation = service.read_key_metadata(key_id).generation
    with expect_service_error("NotFoundException"):
        encrypt(service, key_id, key_material_id="typo")
    with expect_service_error(MATERIAL_SUPERSEDED_ERROR):
        encrypt(service, key_id, key_material_id="2027", current_key_material_id="2025")
    with expect_service_error("ValidationException"):
        encrypt(service, key_id, key_material_id="0" * 64, current_key_material_id="x")
    assert service.read_key_metadata(key_id).generation == generation


def test_new_material_needs_the_permission_to_rotate(service: SimulatedService, key_id: str) -> None:
    """Who may only encrypt is refused, and who may not learns nothing of the material."""
    current = encrypt(service, key_id).key_material_id
    service.authorizer.denied = {"kms:RotateKeyOnDemand"}
    with expect_service_error("AccessDeniedException"):
        encrypt(service, key_id, key_material_id="2027", current_key_material_id=current)
    assert encrypt(service, key_id).key_material_id == current
    service.authorizer.denied = {"kms:Encrypt"}
    with expect_service_error("AccessDeniedException"):
        encrypt(service, key_id, key_material_id="typo")


def test_another_account_can_encrypt_but_not_make_material(service: SimulatedService, key_id: str) -> None:
    """As with the operations that this one consists of."""
    arn = f"arn:aws:kms:{REGION}:{ACCOUNT}:key/{key_id}"
    current = encrypt(service, arn, OTHER_ACCOUNT).key_material_id
    with expect_service_error("AccessDeniedException"):
        encrypt(service, arn, OTHER_ACCOUNT, key_material_id="2027", current_key_material_id=current)


def test_multi_region_keys_cannot_have_named_material(service: SimulatedService) -> None:
    """They have it in common, and each region would have to know the name."""
    key_id = service.create(multi_region=True)
    current = encrypt(service, key_id).key_material_id
    with expect_service_error("UnsupportedOperationException"):
        encrypt(service, key_id, key_material_id="2027", current_key_material_id=current)


def test_a_request_without_a_key_is_for_the_default_key(service: SimulatedService, key_id: str) -> None:
    """The answer names it. Without one, the request has to name a key, as operations of AWS KMS always have to."""
    with expect_service_error("ValidationException"):
        service.call(ENCRYPT_OPERATION, plaintext=b"x")
    service.default_key = key_id
    assert service.call(ENCRYPT_OPERATION, plaintext=b"x").key_id == service.read_key_metadata(key_id).arn
    other = service.create()
    assert encrypt(service, other).key_id == service.read_key_metadata(other).arn


def create(service: SimulatedService, name: str = "payments", **members: Any) -> Any:
    """Create a key of this name, or new material for it."""
    return service.call(CREATE_KEY_OPERATION, key_id=name, **members)


def test_an_unused_name_creates_a_key_and_an_existing_name_creates_material(service: SimulatedService) -> None:
    """The name is an alias, so every operation knows it."""
    first = create(service, key_material_id="2026", description="card numbers")
    sealed = service.encrypt("alias/payments")
    second = create(service, key_material_id="2027")
    assert (first.key_id, first.key_material_id) == (second.key_id, "2026")
    assert service.call("DescribeKey", key_id="alias/payments").key_metadata.description == "card numbers"
    with expect_service_error(MATERIAL_SUPERSEDED_ERROR):
        encrypt(service, "alias/payments", key_material_id="2026")
    assert encrypt(service, "alias/payments", key_material_id="2027").key_id == first.key_id
    assert service.decrypt(sealed) == b"attack at dawn"


def test_a_repeated_request_is_idempotent(service: SimulatedService) -> None:
    """A client whose answer was lost asks again. Without a name for the material, each request makes new one."""
    first = create(service, key_material_id="2026")
    assert create(service, key_material_id="2026") == first
    assert len(service.read_key_metadata(first.key_id.rpartition("/")[2]).versions) == 1
    assert create(service).key_material_id != create(service).key_material_id
    with expect_service_error(MATERIAL_SUPERSEDED_ERROR):
        create(service, key_material_id="2026")


@pytest.mark.parametrize("missing", ["CreateKey", "CreateAlias"])
def test_a_named_key_needs_the_permissions_of_its_parts(service: SimulatedService, missing: str) -> None:
    """Nothing is made without one of them."""
    service.authorizer.denied = {f"kms:{missing}"}
    with expect_service_error("AccessDeniedException"):
        create(service)
    assert not service.records
    assert not service.aliases


def test_a_caller_who_may_not_rotate_learns_nothing_of_a_named_key(service: SimulatedService) -> None:
    """Not even its ARN, by naming what is there."""
    create(service, key_material_id="2026")
    service.authorizer.denied = {"kms:RotateKeyOnDemand"}
    with expect_service_error("AccessDeniedException"):
        create(service, key_material_id="2026")


def test_names_of_key_material_do_not_look_like_its_ids(service: SimulatedService) -> None:
    """They could be those of other material."""
    with expect_service_error("ValidationException"):
        create(service, key_material_id="0" * 64)


def test_an_existing_key_must_have_the_policy_that_the_request_supplies() -> None:
    service = SimulatedService(policies=PolicyAuthorizer())
    statement = {"Effect": "Allow", "Principal": {"AWS": ACCOUNT}, "Action": "kms:*", "Resource": "*"}
    policy = {"Version": "2012-10-17", "Statement": [statement]}
    stricter = policy | {"Statement": [statement, statement | {"Effect": "Deny", "Action": "kms:Decrypt"}]}
    first = service.call(CREATE_KEY_OPERATION, key_id="payments", key_material_id="one", policy=json.dumps(policy))
    for material in ("one", "two"):  # a repeated request, and one for new material
        with expect_service_error("AlreadyExistsException"):
            service.call(CREATE_KEY_OPERATION, key_id="payments", key_material_id=material, policy=json.dumps(stricter))
    reformatted = json.dumps(policy, indent=4, sort_keys=True)
    assert (
        service.call(CREATE_KEY_OPERATION, key_id="payments", key_material_id="two", policy=reformatted).key_id
        == first.key_id
    )
    assert service.call(CREATE_KEY_OPERATION, key_id="payments", key_material_id="three").key_id == first.key_id


def test_a_front_end_cannot_answer_a_name_with_another_key(service, key_id) -> None:
    lookup = LookupOfOptionalKey(AliasReference(ACCOUNT, REGION, "alias/payments"))
    with pytest.raises(RecordError):
        verify_records_match_request(lookup, (service.open(service.records[key_id]),), ())


def test_a_customer_cannot_create_a_key_with_a_reserved_name(service) -> None:
    with pytest.raises(ServiceError):
        create(service, "aws/s3")
    assert not service.records
