"""CreateAlias, UpdateAlias, DeleteAlias and ListAliases."""

from contextlib import nullcontext

import pytest

from keystead.identifiers import KeyId
from tests.simulators.operations import (
    ACCOUNT,
    OTHER_ACCOUNT,
    REGION,
    START_TIME_MS,
    SimulatedService,
    expect_service_error,
)

ARN = f"arn:aws:kms:{REGION}:{ACCOUNT}:"
MISSING_PREFIX_MESSAGE = (
    'Alias must start with the prefix "alias/". '
    "Please see https://docs.aws.amazon.com/kms/latest/developerguide/kms-alias.html"
)

KEY_TYPE_MISMATCH_MESSAGE = (
    "Alias must be updated to a key of the same type (symmetric, asymmetric or HMAC) and the same key usage."
)
SIGNER = {"key_spec": "ECC_NIST_EDWARDS25519", "key_usage": "SIGN_VERIFY"}


@pytest.fixture
def service() -> SimulatedService:
    """A service without keys."""
    return SimulatedService()


def _list_alias_names(service: SimulatedService, key_id: KeyId) -> list[str]:
    return [entry.alias_name for entry in service.call("ListAliases", key_id=key_id).aliases]


def test_an_alias_is_created_moved_and_deleted(service: SimulatedService) -> None:
    """The key's own attachment determines the target. Deleting the alias keeps the key."""
    one, other = service.create(), service.create()
    assert service.call("CreateAlias", alias_name="alias/app", target_key_id=one) is None
    assert service.call("DescribeKey", key_id="alias/app").key_metadata.key_id == one
    service.clock += 5
    assert (
        service.call("UpdateAlias", alias_name="alias/app", target_key_id=service.read_key_metadata(other).arn) is None
    )
    assert service.call("DescribeKey", key_id="alias/app").key_metadata.key_id == other
    assert (_list_alias_names(service, one), _list_alias_names(service, other)) == ([], ["alias/app"])
    assert service.call("DeleteAlias", alias_name="alias/app") is None
    with expect_service_error("NotFoundException", f"Alias {ARN}alias/app is not found."):
        service.call("DescribeKey", key_id="alias/app")
    assert service.call("DescribeKey", key_id=other).key_metadata.key_id == other


def test_an_alias_keeps_its_creation_date(service: SimulatedService) -> None:
    """UpdateAlias changes only the last-updated date, even if the target stays the same."""
    one, other = service.create(), service.create()
    service.call("CreateAlias", alias_name="alias/app", target_key_id=one)
    for target in (other, other):
        service.clock += 5
        service.call("UpdateAlias", alias_name="alias/app", target_key_id=target)
    (entry,) = service.call("ListAliases").aliases
    assert (entry.alias_arn, entry.target_key_id) == (f"{ARN}alias/app", other)
    assert (entry.creation_date, entry.last_updated_date) == (START_TIME_MS / 1000, (START_TIME_MS + 10) / 1000)


def test_an_alias_name_is_unique_per_account(service: SimulatedService) -> None:
    """Creating it twice fails for any target; another account can use the same name."""
    one, other = service.create(), service.create()
    service.call("CreateAlias", alias_name="alias/app", target_key_id=one)
    for target in (one, other):
        with expect_service_error("AlreadyExistsException", f"An alias with the name {ARN}alias/app already exists"):
            service.call("CreateAlias", alias_name="alias/app", target_key_id=target)
    theirs = service.create(OTHER_ACCOUNT)
    service.call("CreateAlias", OTHER_ACCOUNT, alias_name="alias/app", target_key_id=theirs)
    for account, key_id in ((ACCOUNT, one), (OTHER_ACCOUNT, theirs)):
        assert service.call("DescribeKey", account, key_id="alias/app").key_metadata.key_id == key_id


def test_a_key_cannot_have_an_alias_twice(service: SimulatedService) -> None:
    """Even if the repository's index lost the alias."""
    key_id = service.create()
    service.call("CreateAlias", alias_name="alias/app", target_key_id=key_id)
    service.aliases.clear()
    with expect_service_error("AlreadyExistsException"):
        service.call("CreateAlias", alias_name="alias/app", target_key_id=key_id)
    service.call("CreateAlias", alias_name="alias/other", target_key_id=key_id)


@pytest.mark.parametrize("name", ["app", "alias/", "Alias/app", "aliases/app"])
@pytest.mark.parametrize("operation", ["CreateAlias", "UpdateAlias", "DeleteAlias"])
def test_alias_names_need_the_prefix(service: SimulatedService, operation: str, name: str) -> None:
    """The lookup already refuses other names."""
    target = {} if operation == "DeleteAlias" else {"target_key_id": "anything"}
    with expect_service_error("ValidationException", MISSING_PREFIX_MESSAGE):
        service.call(operation, ACCOUNT, alias_name=name, **target)


def test_new_alias_names_cannot_contain_colons(service: SimulatedService) -> None:
    """The model's pattern allows a colon, but lookups of such an alias would fail."""
    key_id = service.create()
    with expect_service_error("ValidationException", "alias/a:b contains invalid characters for an alias"):
        service.call("CreateAlias", alias_name="alias/a:b", target_key_id=key_id)
    with expect_service_error("NotFoundException", f"Alias {ARN}alias/a:b is not found."):
        service.call("DeleteAlias", alias_name="alias/a:b")


def test_aliases_of_aws_are_reserved(service: SimulatedService) -> None:
    key_id = service.create()
    with expect_service_error("InvalidAliasNameException"):
        service.call("CreateAlias", alias_name="alias/aws/s3", target_key_id=key_id)
    with expect_service_error("ValidationException"):
        service.call("UpdateAlias", alias_name="alias/aws/s3", target_key_id=key_id)
    with expect_service_error("NotFoundException"):
        service.call("DeleteAlias", alias_name="alias/aws/s3")


def test_a_key_has_at_most_50_aliases(service: SimulatedService) -> None:
    """The limit applies to new and to moved aliases."""
    one, other = service.create(), service.create()
    for number in range(50):
        service.call("CreateAlias", alias_name=f"alias/{number}", target_key_id=one)
    service.call("CreateAlias", alias_name="alias/other", target_key_id=other)
    message = "Aliases per key quota for this account in this region is 50, current usage is 50."
    with expect_service_error("LimitExceededException", message):
        service.call("CreateAlias", alias_name="alias/one-more", target_key_id=one)
    with expect_service_error("LimitExceededException", message):
        service.call("UpdateAlias", alias_name="alias/other", target_key_id=one)
    service.call("UpdateAlias", alias_name="alias/7", target_key_id=one)


def test_an_alias_cannot_be_a_target(service: SimulatedService) -> None:
    """The target must be a key id or key ARN."""
    key_id = service.create()
    service.call("CreateAlias", alias_name="alias/app", target_key_id=key_id)
    for operation in ("CreateAlias", "UpdateAlias"):
        with expect_service_error("ValidationException"):
            service.call(operation, alias_name="alias/app", target_key_id="alias/app")


@pytest.mark.parametrize(
    "members",
    [
        {"key_spec": "HMAC_256", "key_usage": "GENERATE_VERIFY_MAC"},
        {"key_spec": "ECC_NIST_P256", "key_usage": "SIGN_VERIFY"},
        {"key_spec": "ECC_NIST_P256", "key_usage": "KEY_AGREEMENT"},
        {"key_spec": "RSA_2048", "key_usage": "ENCRYPT_DECRYPT"},
    ],
)
def test_an_alias_cannot_move_to_a_key_of_another_type_or_usage(
    service: SimulatedService, members: dict[str, str]
) -> None:
    """A different key spec of the same type is allowed."""
    one, other, signer = service.create(), service.create(ACCOUNT, **members), service.create(ACCOUNT, **SIGNER)
    for name, target in (("alias/one", one), ("alias/signer", signer)):
        service.call("CreateAlias", alias_name=name, target_key_id=target)
        is_same = target == signer and members["key_usage"] == "SIGN_VERIFY"
        with nullcontext() if is_same else expect_service_error("ValidationException", KEY_TYPE_MISMATCH_MESSAGE):
            service.call("UpdateAlias", alias_name=name, target_key_id=other)
        assert _list_alias_names(service, target) == ([] if is_same else [name])


def test_an_alias_can_leave_a_key_pending_deletion_but_not_move_to_one(service: SimulatedService) -> None:
    """UpdateAlias checks the state of the new target only."""
    dying, other = service.create(), service.create()
    service.call("CreateAlias", alias_name="alias/app", target_key_id=dying)
    service.call("ScheduleKeyDeletion", key_id=dying)
    service.call("UpdateAlias", alias_name="alias/app", target_key_id=other)
    pending = f"{service.read_key_metadata(dying).arn} is pending deletion."
    for operation, name in (("UpdateAlias", "alias/app"), ("CreateAlias", "alias/new")):
        with expect_service_error("KMSInvalidStateException", pending):
            service.call(operation, alias_name=name, target_key_id=dying)


def test_aliases_need_permissions_on_the_alias_and_on_every_key(service: SimulatedService) -> None:
    """CreateAlias and DeleteAlias need them on the alias and its key, UpdateAlias on the alias and both keys."""
    one, other = service.create(), service.create()
    alias, first, second = f"{ARN}alias/app", service.read_key_metadata(one).arn, service.read_key_metadata(other).arn
    service.authorizer.asked.clear()
    service.call("CreateAlias", alias_name="alias/app", target_key_id=one)
    service.call("UpdateAlias", alias_name="alias/app", target_key_id=other)
    service.call("DeleteAlias", alias_name="alias/app")
    assert service.authorizer.permissions == [
        ("kms:CreateAlias", alias),
        ("kms:CreateAlias", first),
        ("kms:UpdateAlias", alias),
        ("kms:UpdateAlias", first),
        ("kms:UpdateAlias", second),
        ("kms:DeleteAlias", alias),
        ("kms:DeleteAlias", second),
    ]
    assert [access.key is None for access in service.authorizer.asked[:2]] == [True, False]


def test_list_aliases_refuses_keys_of_other_accounts(service: SimulatedService) -> None:
    """No key policy applies to ListAliases."""
    key_id = service.create()
    service.call("CreateAlias", alias_name="alias/app", target_key_id=key_id)
    with expect_service_error("AccessDeniedException"):
        service.call("ListAliases", OTHER_ACCOUNT, key_id=service.read_key_metadata(key_id).arn)
    assert service.call("ListAliases", OTHER_ACCOUNT).aliases == []
