"""Cases of "who can use this key" that the comparison with real requests rarely or never draws."""

import json

import pytest

from keystead.core.access.callers import CallerDirectory
from keystead.core.access.keys import KeyFacts
from keystead.core.access.permissions import KeyAccessFinder
from keystead.core.identities.principals import Identity, put_identity
from keystead.host.system import HostDisk
from keystead.identifiers import AccountId
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.credentials import CredentialStore

KEY = "arn:aws:kms:us-east-1:111122223333:key/1234abcd-12ab-34cd-56ef-1234567890ab"
ROLE = Identity("arn:aws:iam::111122223333:role/app", "AROA0123456789ABCDEFG")
SESSION = "arn:aws:sts::111122223333:assumed-role/app/any0"
ALLOW_ROLE = {"Effect": "Allow", "Principal": {"AWS": ROLE.arn}, "Action": "kms:Decrypt", "Resource": "*"}


@pytest.fixture
def who_can(tmp_path):
    store = CredentialStore(HostDisk(tmp_path), SystemRandomness())
    store.create_root_user(AccountId("111122223333"))
    store.replace_identities(put_identity(store.identities, ROLE))

    def who_can(*changes, tags=None):
        policy = json.dumps({"Statement": [ALLOW_ROLE | change for change in changes]})
        finder = KeyAccessFinder(KeyFacts(arn=KEY, policy=policy, tags=tags), CallerDirectory(store.current, 0))
        return {access.principal: access.permissions for access in finder.list_access(finder.identities)}

    return who_can


def test_unread_tags_hide_nobody(who_can) -> None:
    by_tag = {"Condition": {"StringEquals": {"aws:ResourceTag/team": "red"}}}
    assert who_can(by_tag)[ROLE.arn][0].depends_on
    assert not who_can(by_tag, tags={"team": "red"})[ROLE.arn][0].depends_on
    assert who_can(by_tag, tags={}) == {}


def test_a_session_is_found_by_its_unique_id(who_can) -> None:
    assert list(who_can({"Principal": {"AWS": f"{ROLE.unique_id}:any0"}})) == [SESSION]


def test_a_denied_session_does_not_hide_its_role(who_can) -> None:
    found = who_can({}, {"Effect": "Deny", "Principal": {"AWS": SESSION}})
    assert found[ROLE.arn]
    assert found[SESSION] == []


def test_an_outside_account_without_a_root_user_is_listed(who_can) -> None:
    found = who_can({"Principal": {"AWS": "444455556666"}, "Action": ["kms:Decrypt", "kms:PutKeyPolicy"]})
    assert found["arn:aws:iam::444455556666:root"][0].actions == ["kms:Decrypt"]


def test_signers_limit_statements_that_do_not_name_them(who_can) -> None:
    signed = {"Condition": {"StringEquals": {"keystead:SignedWith": "0" * 64}}}
    assert "signers" in who_can({}, signed)[ROLE.arn][0].depends_on[0]


def test_a_deny_of_aws_actions_removes_the_equivalent_actions(who_can) -> None:
    found = who_can({"Action": "keystead:*"}, {"Effect": "Deny", "Action": ["kms:ReEncrypt*", "kms:Schedule*"]})
    assert found[ROLE.arn][0].actions == ["keystead:ReinstateKey"]


def test_a_deny_of_short_waiting_periods_always_stops_shredding(who_can) -> None:
    short = {"NumericLessThan": {"kms:ScheduleKeyDeletionPendingWindowInDays": "30"}}
    denial = {"Effect": "Deny", "Action": "kms:Schedule*", "Condition": short}
    (found,) = who_can({"Action": ["keystead:ShredKey", "kms:Schedule*"]}, denial)[ROLE.arn]
    assert (found.actions, bool(found.depends_on)) == (["kms:ScheduleKeyDeletion"], True)
