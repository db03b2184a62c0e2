"""The register of identities."""

import pytest
from msgspec.structs import replace

from keystead.core.identities.principals import (
    MAX_ACCESS_KEYS,
    MAX_TAG_KEY_CHARACTERS,
    MAX_TAG_VALUE_CHARACTERS,
    MAX_TAGS,
    MAX_TOTAL_POLICY_BYTES,
    AccessKey,
    Identities,
    Identity,
    LongTermKey,
    add_access_key,
    expand_to_arn,
    find_identity,
    get_unique_id_prefix,
    index_account_policies,
    put_identity,
    remove_access_key,
    remove_identity,
)
from keystead.errors import ForbiddenError, NotFoundError, OperatorError, UsageError

ROOT = Identity("arn:aws:iam::123456789012:root", "123456789012")
ALICE = Identity("arn:aws:iam::123456789012:user/alice", "AIDAALICE", ("{}",), "", {"team": "red"})
APP = Identity("arn:aws:iam::123456789012:role/app", "AROAAPP")
IDENTITIES: Identities = (ROOT, ALICE, APP)
KEY = AccessKey("AKIAONE", b"secret")


@pytest.mark.parametrize("key", ["payments", "alias/", "arn:aws:iam::123456789012:user/alice", "1234"])
def test_a_default_key_must_be_a_valid_key_reference(key: str) -> None:
    """A typing error shows at once, not with the first request."""
    with pytest.raises(UsageError, match="cannot be a default key"):
        put_identity(IDENTITIES, replace(ALICE, default_key=key))


@pytest.mark.parametrize(
    ("name", "prefix"),
    [
        ("arn:aws:iam::123456789012:root", ""),
        ("arn:aws:iam::123456789012:user/staff/alice", "AIDA"),
        ("arn:aws:iam::123456789012:role/app", "AROA"),
        ("arn:aws:iam::123456789012:role/team:red/app", "AROA"),
    ],
)
def test_root_users_users_and_roles_are_identities(name: str, prefix: str) -> None:
    """Each kind has its prefix of unique ids."""
    assert get_unique_id_prefix(name) == prefix


@pytest.mark.parametrize(
    "name",
    [
        "alice",
        "arn:aws:iam::123456789012:user/",
        "arn:aws:iam::12:user/alice",
        "arn:aws:iam::123456789012:group/staff",
        "arn:aws:sts::123456789012:assumed-role/app/web",
        "arn:aws:sts::123456789012:federated-user/alice",
        "arn:aws:kms:us-east-1:123456789012:alias/a",
    ],
)
def test_other_arns_are_not_identities(name: str) -> None:
    """In particular sessions."""
    with pytest.raises(UsageError, match="is not a root user"):
        get_unique_id_prefix(name)


def test_a_name_without_arn_belongs_to_the_first_account() -> None:
    """That of the installation's own root user."""
    assert expand_to_arn(IDENTITIES, "user/alice") == ALICE.arn
    assert find_identity(IDENTITIES, "role/app") is find_identity(IDENTITIES, APP.arn) is APP
    for register, name in ((IDENTITIES, "user/bob"), ((), "root")):
        with pytest.raises(NotFoundError):
            find_identity(register, name)


def test_replacing_an_identity_keeps_unique_id_and_access_keys() -> None:
    """Everything else changes."""
    register = put_identity(
        add_access_key(IDENTITIES, ALICE.arn, KEY), Identity(ALICE.arn, "AIDAOTHER", tags={"team": "blue"})
    )
    assert register == (
        ROOT,
        Identity(ALICE.arn, "AIDAALICE", (), "", {"team": "blue"}, (LongTermKey(KEY.id, KEY.secret),)),
        APP,
    )


def test_access_keys_can_be_rotated() -> None:
    """There can be two at a time."""
    register = IDENTITIES
    for number in range(MAX_ACCESS_KEYS):
        register = add_access_key(register, ALICE.arn, AccessKey(f"AKIA{number}", b"secret"))
    with pytest.raises(ForbiddenError, match="already"):
        add_access_key(register, ALICE.arn, KEY)
    with pytest.raises(ForbiddenError, match="cannot have access keys"):
        add_access_key(register, APP.arn, KEY)
    assert [key.id for key in find_identity(remove_access_key(register, "AKIA0"), ALICE.arn).keys] == ["AKIA1"]
    with pytest.raises(NotFoundError):
        remove_access_key(register, KEY.id)


def test_the_installations_root_user_cannot_be_removed() -> None:
    """All others can."""
    assert remove_identity(IDENTITIES, "user/alice") == (ROOT, APP)
    with pytest.raises(ForbiddenError):
        remove_identity(IDENTITIES, "root")


def test_a_root_user_cannot_be_removed_before_the_others() -> None:
    """They would keep their access, and lose the limits of the service control policies."""
    other = Identity("arn:aws:iam::210987654321:root", "210987654321", ("{}",))
    bob = Identity("arn:aws:iam::210987654321:user/bob", "AIDABOB")
    register = put_identity(put_identity(IDENTITIES, other), bob)
    assert index_account_policies(register) == {ROOT.account: (), other.account: ("{}",)}
    with pytest.raises(ForbiddenError, match="would keep their access"):
        remove_identity(register, other.arn)
    assert remove_identity(remove_identity(register, bob.arn), other.arn) == IDENTITIES
    with pytest.raises(ForbiddenError, match="would keep their access"):
        remove_identity(put_identity(register, replace(other, policies=())), other.arn)


INVALID_IDENTITIES: dict[str, Identity] = {
    "a boundary of a root user": Identity(ROOT.arn, ROOT.unique_id, (), "{}"),
    "tags of a root user": Identity(ROOT.arn, ROOT.unique_id, tags={"team": "red"}),
    "long policies": Identity(ALICE.arn, "AIDAALICE", ("x" * MAX_TOTAL_POLICY_BYTES,), "x"),
    "a name that another path has": Identity("arn:aws:iam::123456789012:role/team/app", "AROAOTHER"),
    "many tags": Identity(ALICE.arn, "AIDAALICE", tags={str(number): "" for number in range(MAX_TAGS + 1)}),
    "tags that differ in case": Identity(ALICE.arn, "AIDAALICE", tags={"Team": "red", "team": "blue"}),
    "a reserved tag": Identity(ALICE.arn, "AIDAALICE", tags={"AWS:x": ""}),
    "a tag without a key": Identity(ALICE.arn, "AIDAALICE", tags={"": "red"}),
    "a long tag": Identity(ALICE.arn, "AIDAALICE", tags={"team": "x" * (MAX_TAG_VALUE_CHARACTERS + 1)}),
}


def test_attachments_up_to_the_limits_are_accepted() -> None:
    """Tags as in AWS IAM, and policies that fit in each request."""
    tags = {f"{number:0{MAX_TAG_KEY_CHARACTERS}}": "x" * MAX_TAG_VALUE_CHARACTERS for number in range(MAX_TAGS)}
    full = Identity(ALICE.arn, ALICE.unique_id, ("x" * (MAX_TOTAL_POLICY_BYTES - 1),), "x", tags)
    assert find_identity(put_identity(IDENTITIES, full), ALICE.arn) == full


@pytest.mark.parametrize("identity", INVALID_IDENTITIES.values(), ids=INVALID_IDENTITIES)
def test_invalid_attachments_are_refused(identity: Identity) -> None:
    """The register does not change."""
    with pytest.raises(OperatorError):
        put_identity(IDENTITIES, identity)
