"""A quorum revives keys that are past their end date but not marked. The coordinator and modules are real."""

import asyncio
import json

import pytest

from keystead import errors
from keystead.core.domain.change_request import DeletedKey
from keystead.core.keys.metadata import ShreddingRule, get_destruction_date
from tests.simulators.deleted_keys import DirectConnection, OwnedKey, run
from tests.simulators.modules import SHREDDABLE_POLICY, FrontEnd
from tests.simulators.signers import Signer

OWNER, STRANGER = Signer(1), Signer(2)


def revive(key):
    key.undelete(key.approve(DeletedKey(key.arn, get_destruction_date(key.opened.metadata))))


def hold_as_unused(key):
    key.call("Keystead.PutShreddingRule", UnusedInDays=7)
    key.pass_days(8)


def search(key, **members):
    return FrontEnd(key.domain).call_successfully("Keystead.SearchKeys", members, key.record)["Keys"]


@pytest.fixture
def signed_key():
    policy = json.loads(SHREDDABLE_POLICY)
    statement = {"Effect": "Allow", "Principal": "*", "Action": "kms:Encrypt", "Resource": "*"}
    condition = {"StringEquals": {"keystead:SignedWith": OWNER.digest.hex()}}
    statements = policy["Statement"] if isinstance(policy["Statement"], list) else [policy["Statement"]]
    policy["Statement"] = [*statements, {**statement, "Condition": condition}]
    return OwnedKey(OWNER, Policy=json.dumps(policy))


def test_a_key_whose_age_limit_has_passed_stays_after_its_revival():
    key = OwnedKey()
    key.call("Keystead.PutShreddingRule", AgeInDays=8)
    key.pass_days(9)
    revive(key)
    key.pass_days(3650)
    assert run(key.sweeper.sweep()) == 0


@pytest.mark.parametrize(("age", "age_afterwards"), [(9, 0), (100, 100)])
def test_days_without_use_start_again_and_only_a_passed_age_limit_is_removed(age, age_afterwards):
    key = OwnedKey()
    key.call("Keystead.PutShreddingRule", AgeInDays=age, UnusedInDays=7)
    key.pass_days(10)
    revive(key)
    assert key.opened.metadata.rule == ShreddingRule(age=age_afterwards, unused=7, since=key.domain.clock.now())


def test_a_held_key_that_awaits_its_first_import_can_be_revived():
    key = OwnedKey(Origin="EXTERNAL")
    hold_as_unused(key)
    revive(key)
    assert key.call("DescribeKey")["KeyMetadata"]["KeyState"] == "PendingImport"


def test_an_undeletion_just_after_a_start_waits_briefly_for_a_module(monkeypatch):
    key = OwnedKey()
    key.delete(swept=False)
    key.undeleter.check_key = key.sweeper.end_key_unless_held
    send = DirectConnection.send_admin_request

    async def send_if_connected(connection, request):
        if not DirectConnection.greeting:
            raise errors.PeerUnavailable("not connected")
        return await send(connection, request)

    async def undelete(seconds_until_connected):
        asyncio.get_running_loop().call_later(seconds_until_connected, setattr, DirectConnection, "greeting", "hello")
        await key.undeleter.undelete_keys(key.approve())

    monkeypatch.setattr(DirectConnection, "greeting", None)
    monkeypatch.setattr(DirectConnection, "send_admin_request", send_if_connected)
    with pytest.raises(errors.PeerUnavailable, match="not connected"):
        run(undelete(seconds_until_connected=60))
    run(undelete(seconds_until_connected=1))
    assert key.call("DescribeKey")["KeyMetadata"]["KeyState"] == "Disabled"


@pytest.mark.parametrize("end", ["disuse", "age", "deletion"])
def test_a_key_with_signers_needs_both_a_signer_and_a_quorum(signed_key, end):
    key = signed_key
    if end == "deletion":
        key.schedule_deletion()
    else:
        key.call("Keystead.PutShreddingRule", **{"AgeInDays" if end == "age" else "UnusedInDays": 7})
    key.pass_days(8)
    due = get_destruction_date(key.opened.metadata)
    with pytest.raises(errors.DeletionIsFinal, match=f"cancel-key-deletion --key-id {key.arn}"):
        revive(key)
    assert key.call("CancelKeyDeletion") == "KMSInvalidStateException"
    assert key.call("EnableKey") == "NotFoundException"
    assert get_destruction_date(key.opened.metadata) == due
    key.pass_days(29)
    revive(key)
    assert key.call("EnableKey") == {}


@pytest.mark.parametrize("caller", [None, STRANGER])
def test_only_a_signer_can_consent(signed_key, caller):
    hold_as_unused(signed_key)
    before = signed_key.record
    signed_key.signer = caller
    assert signed_key.call("CancelKeyDeletion") == "AccessDeniedException"
    assert signed_key.record == before


def test_a_consent_fits_no_later_hold(signed_key):
    hold_as_unused(signed_key)
    signed_key.call("CancelKeyDeletion")
    revive(signed_key)
    signed_key.pass_days(8)
    with pytest.raises(errors.DeletionIsFinal, match="consented"):
        revive(signed_key)


def test_a_consent_expires_and_can_be_given_again(signed_key):
    hold_as_unused(signed_key)
    signed_key.call("CancelKeyDeletion")
    signed_key.pass_days(30)
    with pytest.raises(errors.DeletionIsFinal, match="consented"):
        revive(signed_key)
    for _ in range(3):
        signed_key.call("CancelKeyDeletion")
        signed_key.pass_days(1)
    assert len(signed_key.opened.metadata.recent) == 2, "the last request and one consent"
    revive(signed_key)


def test_a_consent_does_not_outlast_the_marking(signed_key):
    signed_key.delete(swept=False)
    signed_key.call("CancelKeyDeletion")
    assert run(signed_key.sweeper.sweep()) == 1
    assert signed_key.call("CancelKeyDeletion") == "NotFoundException"
    with pytest.raises(errors.DeletionIsFinal, match="it has required signers"):
        signed_key.undelete()


def test_a_held_key_without_signers_takes_no_cancellation():
    key = OwnedKey()
    key.delete(swept=False)
    assert key.call("CancelKeyDeletion") == "NotFoundException"


def test_only_keysteads_own_operations_show_a_held_key_and_only_until_it_is_marked():
    key = OwnedKey()
    key.call("CreateAlias", AliasName="alias/payroll")
    assert "HeldKey" not in key.call("Keystead.DescribeShredding")
    assert "IsHeld" not in search(key, IncludeHeld=True)[0]
    key.delete(swept=False)
    assert key.call("DescribeKey") == "NotFoundException"
    assert key.call("Keystead.DescribeShredding", KeyId="alias/payroll")["HeldKey"]["Arn"] == key.arn
    assert search(key) == []
    assert search(key, IncludeHeld=True)[0]["IsHeld"]
    run(key.sweeper.sweep())
    assert "HeldKey" not in key.call("Keystead.DescribeShredding")
    assert search(key, IncludeHeld=True) == []
