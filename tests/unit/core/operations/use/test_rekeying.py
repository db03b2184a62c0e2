"""ReKey moves ciphertexts to another key, and gives nobody access who had none."""

from typing import Any

import pytest

from keystead.core.keys.record import KeyTransaction
from keystead.core.protocols.aws_json import shapes
from keystead.core.protocols.aws_json.extension import REKEY_BATCH_OPERATION, REKEY_OPERATION, ItemToReKey
from keystead.identifiers import KeyId, key_arn
from tests.simulators.key_stores import HSM_STORE_PARAMETERS, XKS_STORE_PARAMETERS, run_simulated_key_stores
from tests.simulators.operations import ACCOUNT, OTHER_ACCOUNT, REGION, SimulatedService, expect_service_error
from tests.unit.core.operations.importers import Importer

REKEY_TO_OTHER_KEY_ACTION = "keystead:ReKeyToOtherKey"
POLICY = '{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*"}}'
TAGS = [shapes.Tag(tag_key="team", tag_value="red")]
CONTEXT = {"customer": "1"}


@pytest.fixture
def service() -> SimulatedService:
    """A service without keys."""
    return SimulatedService()


@pytest.fixture
def old_key(service: SimulatedService) -> KeyId:
    """Return a key with a policy and a tag."""
    return service.create(policy=POLICY, tags=TAGS)


def rekey(service: SimulatedService, old: KeyId, new: str, account: Any = ACCOUNT, **members: Any) -> Any:
    """Re-key a ciphertext of the old key."""
    sealed = service.encrypt(old, encryption_context=CONTEXT)
    service.authorizer.asked.clear()
    fields = {"ciphertext_blob": sealed, "encryption_context": CONTEXT, "new_key_id": new}
    return service.call(REKEY_OPERATION, account, **fields | members)


def list_checked_permissions(service: SimulatedService) -> set[tuple[str, str]]:
    """Return the permissions that the last request needed, each with the end of the resource."""
    return {(action, resource.rpartition(":")[2]) for action, resource in service.authorizer.permissions}


def test_an_unused_name_creates_a_key_with_the_same_policy_and_tags(service: SimulatedService, old_key: KeyId) -> None:
    """With policy and tags of the old one. The next request finds it, and needs only the permission to re-key."""
    done = rekey(service, old_key, "alias/new")
    new = KeyId(done.new_key_id.rpartition("/")[2])
    assert (done.old_key_id, new != old_key) == (service.read_key_metadata(old_key).arn, True)
    assert list_checked_permissions(service) == {
        ("keystead:ReKey", f"key/{old_key}"),
        ("kms:CreateKey", "*"),
        ("kms:TagResource", "key/*"),
        ("kms:CreateAlias", "alias/new"),
        ("kms:CreateAlias", f"key/{new}"),
        ("kms:ReEncryptTo", f"key/{new}"),
    }
    before, after = service.read_key_metadata(old_key), service.read_key_metadata(new)
    assert (after.policy, after.tags, after.grants) == (before.policy, before.tags, b"")
    assert service.decrypt(done.ciphertext_blob, encryption_context=CONTEXT, key_id="alias/new") == b"attack at dawn"
    assert rekey(service, old_key, "alias/new").new_key_id == done.new_key_id
    assert list_checked_permissions(service) == {
        ("keystead:ReKey", f"key/{old_key}"),
        ("kms:ReEncryptTo", f"key/{new}"),
    }


def create_key_with_grant(service: SimulatedService) -> KeyId:
    """Return a key that somebody may decrypt with."""
    key = service.create(policy=POLICY, tags=TAGS)
    service.call(
        "CreateGrant", key_id=key, grantee_principal=f"arn:aws:iam::{ACCOUNT}:user/eve", operations=["Decrypt"]
    )
    return key


DESTINATION_KEY_FACTORIES = {
    "the same policy and tags": lambda service: service.create(policy=POLICY, tags=TAGS),
    "another policy": lambda service: service.create(tags=TAGS),
    "other tags": lambda service: service.create(policy=POLICY),
    "a grant": create_key_with_grant,
    "copies in other regions": lambda service: service.create(policy=POLICY, tags=TAGS, multi_region=True),
    "another owner": lambda service: service.create(OTHER_ACCOUNT, policy=POLICY, tags=TAGS),
}


@pytest.mark.parametrize("name", DESTINATION_KEY_FACTORIES)
def test_a_key_with_other_protection_needs_the_old_keys_permission(
    name: str, service: SimulatedService, old_key: KeyId
) -> None:
    """Otherwise whoever may re-key names a key of his own, and reads everything."""
    owner = OTHER_ACCOUNT if name == "another owner" else ACCOUNT
    arn = key_arn(REGION, owner, DESTINATION_KEY_FACTORIES[name](service))
    service.authorizer.denied = {REKEY_TO_OTHER_KEY_ACTION}
    with expect_service_error("AccessDeniedException"):
        rekey(service, old_key, arn)
    service.authorizer.denied = {"keystead:ReKey"}
    with expect_service_error("AccessDeniedException"):
        rekey(service, old_key, arn)
    service.authorizer.denied = set()
    assert rekey(service, old_key, arn).new_key_id == arn
    place = [action for action, _ in service.authorizer.permissions].index(REKEY_TO_OTHER_KEY_ACTION)
    assert service.authorizer.get_condition_values(place)["keystead:newkey"] == arn
    assert service.authorizer.get_condition_values(place)["kms:encryptioncontext:customer"] == "1"


CHANGES: dict[str, dict[str, Any]] = {
    "PutKeyPolicy": {"policy": POLICY + " "},
    "TagResource": {"tags": [shapes.Tag(tag_key="team", tag_value="blue")]},
    "CreateGrant": {"grantee_principal": f"arn:aws:iam::{ACCOUNT}:user/eve", "operations": ["Decrypt"]},
}


@pytest.mark.parametrize("change", CHANGES)
def test_a_key_counts_as_a_successor_only_while_its_protection_is_the_same(
    change: str, service: SimulatedService, old_key: KeyId
) -> None:
    """Whether it was made less strict, or the old key stricter since."""
    new = KeyId(rekey(service, old_key, "alias/new").new_key_id.rpartition("/")[2])
    service.authorizer.denied = {REKEY_TO_OTHER_KEY_ACTION}
    rekey(service, old_key, new)
    service.call(change, key_id=new, **CHANGES[change])
    with expect_service_error("AccessDeniedException"):
        rekey(service, old_key, new)


def create_key_with_alias(service: SimulatedService) -> KeyId:
    """Return a key with an alias."""
    key = service.create(policy=POLICY, tags=TAGS)
    service.call("CreateAlias", alias_name="alias/payroll", target_key_id=key)
    return key


def create_imported_key(service: SimulatedService) -> KeyId:
    """Return a key with imported material."""
    return Importer(service).create_key_with_material(policy=POLICY, tags=TAGS)


KEY_FACTORY_BY_CONDITION_KEY = {
    "kms:ResourceAliases": create_key_with_alias,
    "kms:KeyOrigin": create_imported_key,
    "kms:MultiRegion": lambda service: service.create(policy=POLICY, tags=TAGS, multi_region=True),
}


@pytest.mark.parametrize("condition", KEY_FACTORY_BY_CONDITION_KEY)
def test_a_key_that_differs_in_a_tested_condition_key_is_not_a_successor(
    condition: str, service: SimulatedService
) -> None:
    """Otherwise a caller who may not decrypt because of this condition could do so after re-keying."""
    old = KEY_FACTORY_BY_CONDITION_KEY[condition](service)
    service.authorizer.denied = {REKEY_TO_OTHER_KEY_ACTION}
    with expect_service_error("AccessDeniedException"):
        rekey(service, old, "alias/new")
    assert list(service.records) == [old]
    service.authorizer.denied = set()
    new = rekey(service, old, "alias/new").new_key_id
    service.authorizer.denied = {REKEY_TO_OTHER_KEY_ACTION}
    with expect_service_error("AccessDeniedException"):
        rekey(service, old, new)


def test_data_in_the_hsms_moves_to_a_key_in_the_hsms(service: SimulatedService) -> None:
    """Otherwise whoever may re-key takes it out of them."""
    old = service.create(policy=POLICY, origin="AWS_CLOUDHSM", custom_key_store_id="hsm")
    service.authorizer.denied = {REKEY_TO_OTHER_KEY_ACTION}
    new = KeyId(rekey(service, old, "alias/new").new_key_id.rpartition("/")[2])
    assert service.read_key_metadata(new).is_in_built_in_key_store
    place = [action for action, _ in service.authorizer.permissions].index("kms:CreateKey")
    assert service.authorizer.get_condition_values(place)["kms:keyorigin"] == "AWS_CLOUDHSM"
    rekey(service, old, new)
    with expect_service_error("AccessDeniedException"):
        rekey(service, old, service.create(policy=POLICY))


@pytest.mark.parametrize("store", [HSM_STORE_PARAMETERS, XKS_STORE_PARAMETERS])
def test_data_leaves_a_custom_key_store_with_the_old_keys_permission(
    store: dict[str, Any], service: SimulatedService
) -> None:
    """Both when the new key is made, which is an ordinary one, and afterwards."""
    with run_simulated_key_stores(service) as stores:
        members = {"origin": "EXTERNAL_KEY_STORE", "xks_key_id": "payments"} if store is XKS_STORE_PARAMETERS else {}
        place = {"origin": "AWS_CLOUDHSM", "custom_key_store_id": stores.create(**store)}
        old = service.create(policy=POLICY, **place | members)
        service.authorizer.denied = {REKEY_TO_OTHER_KEY_ACTION}
        with expect_service_error("AccessDeniedException"):
            rekey(service, old, "alias/new")
        assert list(service.records) == [old]
        service.authorizer.denied = set()
        done = rekey(service, old, "alias/new")
        assert service.read_key_metadata(KeyId(done.new_key_id.rpartition("/")[2])).store is None
        assert service.decrypt(done.ciphertext_blob, encryption_context=CONTEXT) == b"attack at dawn"
        service.authorizer.denied = {REKEY_TO_OTHER_KEY_ACTION}
        with expect_service_error("AccessDeniedException"):
            rekey(service, old, "alias/new")


def test_a_key_may_be_its_own_successor(service: SimulatedService, old_key: KeyId) -> None:
    """After a rotation, this encrypts under the newest material."""
    sealed = service.encrypt(old_key)
    service.call("RotateKeyOnDemand", key_id=old_key)
    service.authorizer.denied = {REKEY_TO_OTHER_KEY_ACTION}
    done = service.call(REKEY_OPERATION, ciphertext_blob=sealed, old_key_id=old_key, new_key_id=old_key)
    assert service.call("Decrypt", ciphertext_blob=done.ciphertext_blob).key_material_id == (
        service.read_key_metadata(old_key).newest_version.material_id.hex()
    )


def test_another_account_moves_data_to_its_own_keys(service: SimulatedService, old_key: KeyId) -> None:
    """If the old key's policy says so. It cannot have keys made for the owner of the old one."""
    own = key_arn(REGION, OTHER_ACCOUNT, service.create(OTHER_ACCOUNT))
    assert rekey(service, old_key, own, OTHER_ACCOUNT).new_key_id == own
    assert (REKEY_TO_OTHER_KEY_ACTION, f"key/{old_key}") in list_checked_permissions(service)
    for name in ("alias/free", f"arn:aws:kms:{REGION}:{ACCOUNT}:alias/free"):
        count = len(service.records)
        with expect_service_error("NotFoundException" if name == "alias/free" else "AccessDeniedException"):
            rekey(service, old_key, name, OTHER_ACCOUNT)
        assert len(service.records) == count


@pytest.mark.parametrize("missing", ["keystead:ReKey", "kms:ReEncryptTo", "kms:CreateKey", "kms:CreateAlias"])
def test_no_key_is_created_without_permission(missing: str, service: SimulatedService, old_key: KeyId) -> None:
    """Each part needs its own."""
    service.authorizer.denied = {missing}
    with expect_service_error("AccessDeniedException"):
        rekey(service, old_key, "alias/new")
    assert list(service.records) == [old_key]
    assert not service.aliases


def test_the_encryption_context_stays(service: SimulatedService, old_key: KeyId) -> None:
    """Without it the ciphertext does not open, so nobody can move it to another one."""
    with expect_service_error("InvalidCiphertextException"):
        rekey(service, old_key, "alias/new", encryption_context={"customer": "2"})
    assert list(service.records) == [old_key]


def test_keys_that_do_not_exist_are_not_found(service: SimulatedService, old_key: KeyId) -> None:
    """An id is no name for a new key, nor is one that CreateAlias refuses."""
    for name in ("1234abcd-12ab-34cd-56ef-1234567890ab", "alias/not allowed", "not allowed"):
        with expect_service_error("NotFoundException"):
            rekey(service, old_key, name)
    assert list(service.records) == [old_key]
    with expect_service_error("NotFoundException"):
        rekey(service, old_key, "alias/new", old_key_id="alias/nothing")


def test_a_batch_creates_one_key_for_all_items(service: SimulatedService, old_key: KeyId) -> None:
    """With the first item that succeeds. Items that fail affect no other, and each old key decides for itself."""
    other = service.create()
    sealed = [b"rubbish", service.encrypt(old_key), service.encrypt(other), service.encrypt(old_key)]
    service.authorizer.denied = {REKEY_TO_OTHER_KEY_ACTION}
    items = [ItemToReKey(ciphertext_blob=one) for one in sealed]
    done = service.call(REKEY_BATCH_OPERATION, new_key_id="alias/new", items=items)
    assert service.result is not None
    used = {key.metadata.arn for use in service.result.uses for key in use.keys}
    assert used == {done.key_id, *(service.read_key_metadata(key).arn for key in (old_key, other))}
    codes = ["InvalidCiphertextException", None, "AccessDeniedException", None]
    assert [item.error_code for item in done.items] == codes
    assert len(service.records) == 3
    assert service.call("DescribeKey", key_id="alias/new").key_metadata.arn == done.key_id
    opened = [service.decrypt(item.ciphertext_blob, key_id="alias/new") for item in done.items if not item.error_code]
    assert opened == [b"attack at dawn"] * 2


def test_rekeying_counts_as_a_use_of_both_keys(service: SimulatedService, old_key: KeyId) -> None:
    """As GetKeyLastUsage tells."""
    new = service.create(policy=POLICY, tags=TAGS)
    sealed = service.encrypt(old_key)
    service.clock += 86_400_000
    service.call(REKEY_OPERATION, ciphertext_blob=sealed, new_key_id=new)
    assert service.result is not None
    assert isinstance(service.result.change, KeyTransaction)
    for key in (old_key, new):
        assert service.call("GetKeyLastUsage", key_id=key).key_last_usage.operation == "ReEncrypt"
