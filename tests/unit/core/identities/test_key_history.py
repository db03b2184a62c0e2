"""What the identity store remembers of access keys, and who counts as an administrator."""

import json

import pytest
from msgspec.structs import replace

from keystead.core.exposure import NEVER
from keystead.core.identities.entry_fields import record_change_in_history
from keystead.core.identities.key_history import list_access_keys
from keystead.core.identities.principals import Identity, LongTermKey
from keystead.core.identities.store import IdentityStore
from keystead.identifiers import OperatorId

OLD, NEW = LongTermKey("OLD", b"secret", 5), LongTermKey("NEW", b"secret", 200)
ROOT = Identity("arn:aws:iam::111122223333:root", "111122223333", keys=(OLD,))
USER = Identity("arn:aws:iam::111122223333:user/app", "AIDAAPP", keys=(OLD,))


def list_terms(first: Identity, *changes: Identity | None) -> dict[str, tuple[int, int, bool]]:
    """Change or remove a principal every 100 ms, and return when each key was valid, and if for an administrator."""
    store = IdentityStore(identities=(first,))
    for number, changed in enumerate(changes, 1):
        after = replace(store, identities=() if changed is None else (changed,))
        store = record_change_in_history(store, after, OperatorId(bytes(16)), 100 * number)
    return {key.id: (key.created, key.revoked, key.is_administrator) for key in list_access_keys(store)}


def test_deleted_and_deactivated_keys_were_valid_until_then() -> None:
    without_keys = replace(ROOT, keys=())
    assert list_terms(ROOT) == {"OLD": (5, NEVER, True)}
    assert list_terms(ROOT, replace(ROOT, keys=(replace(OLD, active=False),))) == {"OLD": (5, 100, True)}
    terms = list_terms(ROOT, without_keys, replace(ROOT, keys=(NEW,)), without_keys)
    assert terms == {"OLD": (0, 100, True), "NEW": (200, 300, True)}


def test_a_removed_user_may_have_been_an_administrator() -> None:
    assert list_terms(USER, replace(USER, keys=())) == {"OLD": (0, 100, False)}
    assert list_terms(USER, None) == {"": (0, 100, True)}


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        ({"Effect": "Allow", "Action": ["kms:*", "s3:GetObject"]}, False),
        ({"Effect": "Deny", "Action": "iam:*"}, False),
        ({"Effect": "Allow", "Action": "*"}, True),
        ({"Effect": "Allow", "Action": "IAM:CreateAccessKey"}, True),
        ({"Effect": "Allow", "Action": ["sts:AssumeRole"]}, True),
        ({"Effect": "Allow", "NotAction": "kms:*"}, True),
    ],
)
def test_a_policy_makes_an_administrator_if_it_may_allow_iam_or_sts(statement, expected) -> None:
    user = replace(USER, policies=(json.dumps({"Statement": statement | {"Resource": "*"}}),))
    assert list_terms(user) == {"OLD": (5, NEVER, expected)}


def test_a_user_whom_a_role_trusts_needs_no_policy_to_be_an_administrator() -> None:
    role = Identity("arn:aws:iam::111122223333:role/admin", "AROAADMIN", trust='{"Principal":{"AWS":"AIDAAPP"}}')
    (key,) = list_access_keys(IdentityStore(identities=(USER, role)))
    assert key.is_administrator
