"""A quorum can undo a scheduled deletion, unless the deletion is final. The coordinator and modules are real."""

import asyncio
from copy import deepcopy

import pytest
from msgspec.structs import replace

from keystead import errors
from keystead.core.audit.corrections import apply_corrections
from keystead.core.audit.events import build_cloudtrail_event
from keystead.core.audit.lookup import list_lookup_attributes
from keystead.core.audit.reading import TrailReader, build_block_of_entry, iter_entries
from keystead.core.domain.change_request import APPROVED_REQUEST_CODEC
from keystead.core.keys import scheduled_deletion
from keystead.core.keys.metadata import BackingKey
from keystead.core.keys.undeletion import require_reversible_deletion
from keystead.core.protocols.module_session.messages import EndDue, UndeleteKey
from tests.simulators.deleted_keys import DirectConnection, OwnedKey, make_undeleter, run
from tests.simulators.forgery import remove_approvals
from tests.simulators.modules import ACCOUNT, SHREDDABLE_POLICY
from tests.simulators.shredded_key import request_receipt_signature

PLAINTEXT = "cGF5cm9sbA=="
with_and_without_sweep = pytest.mark.parametrize("swept", [True, False], ids=["marked", "overdue"])


@pytest.fixture
def key():
    return OwnedKey()


def assert_final(key, reason):
    before = key.repository.snapshot()
    with pytest.raises(errors.DeletionIsFinal, match=reason):
        key.undelete()
    with pytest.raises(errors.DeletionIsFinal, match=reason):
        ask_module(key, key.record)
    assert key.repository.snapshot() == before


def ask_module(key, record, host=0):
    return run(DirectConnection(key.domain.hosts[host]).send_admin_request(UndeleteKey(key.approve(), record)))


def read_undeletions(key):
    host, reader = key.domain.hosts[0], TrailReader()
    key.pass_days(1)
    host.module.executor.unconfirmed_changes.settle(key.domain.clock.now())
    entries = [entry for number in sorted(host.log.files) for entry in reader.read(host.log.read(number))]
    return list(apply_corrections(entry for entry in entries if entry.standing.action == "Keystead.UndeleteKey"))


@with_and_without_sweep
def test_a_key_comes_back_disabled_with_every_version_and_the_aliases_and_grants_that_no_marking_removed(key, swept):
    blobs = [key.call("Encrypt", Plaintext=PLAINTEXT)["CiphertextBlob"]]
    key.call("RotateKeyOnDemand")
    blobs.append(key.call("Encrypt", Plaintext=PLAINTEXT)["CiphertextBlob"])
    assert key.call("CreateAlias", AliasName="alias/payroll") == {}
    assert key.call("CreateGrant", GranteePrincipal=f"arn:aws:iam::{ACCOUNT}:root", Operations=["Decrypt"])["GrantId"]
    key.delete(swept=swept)
    key.pass_days(29)
    key.undelete()
    assert key.call("Decrypt", CiphertextBlob=blobs[0]) == "DisabledException"
    assert run(key.sweeper.sweep()) == 0
    key.call("EnableKey")
    assert [key.call("Decrypt", CiphertextBlob=blob)["Plaintext"] for blob in blobs] == [PLAINTEXT] * 2
    kept = 0 if swept else 1
    assert len(key.call("ListGrants")["Grants"]) == len(key.call("ListAliases")["Aliases"]) == kept
    assert len(key.repository.snapshot().aliases) == kept


@with_and_without_sweep
def test_undeleting_raises_the_key_count_only_if_the_deletion_had_lowered_it(key, swept):
    key.delete(swept=swept)
    assert ask_module(key, key.record).change.keys[0].revives is swept


def test_a_repeated_request_changes_nothing_and_the_owner_sees_one_event(key):
    key.delete()
    approved = key.approve()
    key.undelete(approved)
    key.call("EnableKey")
    key.undelete(approved)
    assert key.opened.metadata.state == "Enabled"
    (entry,) = read_undeletions(key)
    assert entry.use.code == ""
    assert {("ResourceName", key.arn), ("ReadOnly", "false"), ("Username", "quorum")} <= list_lookup_attributes(entry)
    event = build_cloudtrail_event(entry)
    assert (event.recipient_account_id, event.user_identity.user_name) == (ACCOUNT, "quorum")


def test_the_audit_trail_names_the_approvers_but_a_lookup_does_not(key):
    key.delete()
    approved = key.approve()
    key.undelete(approved)
    (entry,) = read_undeletions(key)
    signers = [signature.operator for signature in APPROVED_REQUEST_CODEC.decode(approved).signatures]
    names = {signer.hex(): key.domain.state.find_operator(signer).name for signer in signers}
    assert build_cloudtrail_event(entry).additional_event_data.approving_operators == names
    (looked_up,) = iter_entries(entry.module, build_block_of_entry(entry))
    assert not build_cloudtrail_event(looked_up).additional_event_data.approving_operators


def test_the_audit_trail_shows_an_undeletion_that_was_refused_or_withheld(key):
    key.delete()
    run(key.repository.block_writes(key.domain.state.newest_key_id))
    with pytest.raises(errors.FencedError):
        key.undelete()
    ask_module(key, key.record)
    key.restart_modules()
    assert [entry.use.code for entry in read_undeletions(key)] == ["NotStored:FencedError", "MaybeStored:Unconfirmed"]


def test_the_coordinator_acts_only_for_a_quorum(key):
    key.delete()
    key.undelete()
    with pytest.raises(errors.QuorumNotMet):
        key.undelete(remove_approvals(key.approve()))


def test_an_approval_fits_no_later_deletion(key):
    key.delete()
    first = key.deletion
    key.undelete()
    key.delete()
    with pytest.raises(errors.StateMismatch, match="does not list"):
        key.undelete(key.approve(first))


def test_an_approval_fits_no_other_key(key):
    key.delete()
    key.deletion = replace(key.deletion, key=key.arn.replace(key.id, "11111111-1111-8111-8111-111111111111"))
    with pytest.raises(errors.StateMismatch, match="does not list"):
        ask_module(key, key.record)
    with pytest.raises(errors.StateMismatch, match="no record"):
        key.undelete()


def test_an_approval_stays_valid_after_the_sweep_has_marked_the_key(key):
    key.delete(swept=False)
    approved = key.approve()
    run(key.sweeper.sweep())
    key.undelete(approved)
    assert not key.opened.metadata.shredded


def test_a_quorum_cannot_cancel_a_pending_deletion(key):
    key.schedule_deletion()
    with pytest.raises(errors.StateMismatch, match="is not deleted"):
        key.undelete()


def test_a_late_sweep_does_not_extend_the_30_days(key):
    key.delete(swept=False)
    key.pass_days(30)
    run(key.sweeper.sweep())
    assert_final(key, "30 days")


@with_and_without_sweep
def test_shredding_makes_a_deletion_final_with_one_write(key, swept):
    key.delete(swept=swept)
    earlier = key.record
    response = key.call("Keystead.ShredKey")
    shredded = key.record
    assert (key.call("Keystead.ShredKey"), key.record) == (response, shredded)
    assert_final(key, "it was shredded$")
    with pytest.raises(errors.RecordError, match="outdated"):
        ask_module(key, earlier)


def test_a_refusal_as_outdated_is_not_retried_with_another_module(key):
    key.delete()
    earlier = deepcopy(key.repository)
    key.call("Keystead.ShredKey")
    key.undeleter = make_undeleter(key.domain, earlier)
    with pytest.raises(errors.RecordError, match="outdated"):
        key.undelete()


def test_a_key_that_the_coordinators_index_reports_as_rolled_back_is_not_undeleted(key):
    async def report_rollback(key_id):
        raise errors.KeyRolledBack(key_id)

    key.delete()
    key.undeleter.check_key = report_rollback
    with pytest.raises(errors.KeyRolledBack, match=key.id):
        key.undelete()


def test_a_deletion_is_final_if_a_shredding_rule_is_due_at_the_same_time(key):
    key.call("Keystead.PutShreddingRule", AgeInDays=7)
    key.delete()
    assert_final(key, "it was shredded$")


def test_a_shredding_rule_that_becomes_due_later_makes_the_deletion_final(key):
    key.call("Keystead.PutShreddingRule", AgeInDays=10)
    key.delete()
    key.pass_days(3)
    assert_final(key, "rule has become due")


def test_an_undeleted_key_gets_a_week_before_its_shredding_rule_applies(key):
    key.call("Keystead.PutShreddingRule", AgeInDays=10)
    key.delete()
    key.undelete()
    key.pass_days(6)
    assert run(key.sweeper.sweep()) == 0
    key.pass_days(1)
    assert run(key.sweeper.sweep()) == 1


def test_the_deletion_of_a_multi_region_key_is_final():
    key = OwnedKey(MultiRegion=True)
    key.delete()
    assert_final(key, "multi-Region")


@pytest.mark.parametrize(
    ("fields", "reason"),
    [({"signers": (bytes(32),)}, "signers"), ({"store": BackingKey(store="cks-1", key="a")}, "custom key store")],
)
def test_the_deletion_of_a_key_that_depends_on_another_party_is_final(key, fields, reason):
    key.delete()
    opened = replace(key.opened, metadata=replace(key.opened.metadata, **fields))
    with pytest.raises(errors.DeletionIsFinal, match=reason):
        require_reversible_deletion(opened, key.domain.state, key.domain.clock.now())


def test_the_deletion_of_a_key_with_signers_is_not_undone_by_a_quorum_alone_while_it_is_held(key):
    key.call("Keystead.PutShreddingRule", UnusedInDays=7)
    key.pass_days(8)
    opened = replace(key.opened, metadata=replace(key.opened.metadata, signers=(bytes(32),)))
    with pytest.raises(errors.DeletionIsFinal, match="signers"):
        require_reversible_deletion(opened, key.domain.state, key.domain.clock.now())


def test_the_deletion_of_a_key_without_material_is_final_once_its_shredding_is_complete():
    key = OwnedKey(Origin="EXTERNAL")
    key.delete()
    assert key.call("Keystead.DescribeShredding")["ShreddingStatus"] == "SHRED_COMPLETE"
    assert_final(key, "never had key material")


def test_a_stored_deletion_without_a_cause_is_final(key, monkeypatch):
    monkeypatch.setattr(scheduled_deletion, "build_tombstone", lambda _metadata: None)
    key.delete()
    assert key.opened.metadata.format == 1
    assert_final(key, "before the upgrade")


def test_a_restarted_module_records_the_cause_before_it_is_told_the_level(key):
    key.delete(swept=False)
    key.restart_modules()
    assert run(key.sweeper.sweep()) == 1
    assert key.opened.metadata.tombstone.cause == "deletion"


def test_the_sweep_waits_for_a_restarted_module_of_the_last_release(key, monkeypatch):
    """Such a module deletes nothing until it has been told the format level."""
    send = DirectConnection.send_admin_request

    async def refuse_at_first(connection, request):
        if isinstance(request, EndDue) and asyncio.get_running_loop().time() < ready:
            raise errors.NotReady("no level yet")
        return await send(connection, request)

    async def sweep():
        nonlocal ready
        ready = asyncio.get_running_loop().time() + 1
        return await key.sweeper.sweep()

    ready = 0.0
    key.delete(swept=False)
    monkeypatch.setattr(DirectConnection, "send_admin_request", refuse_at_first)
    assert run(sweep()) == 1


def test_shredding_does_not_wait_for_the_format_level(key):
    key.delete()
    key.restart_modules()
    assert key.call("Keystead.ShredKey")["ShreddingStatus"] == "SHRED_PENDING"
    key.restart_modules()
    assert_final(key, "it was shredded")


def test_a_key_under_a_retired_domain_key_comes_back_and_survives_the_drop(key):
    blob = key.call("Encrypt", Plaintext=PLAINTEXT)["CiphertextBlob"]
    key.delete()
    old = key.retire_domain_key()
    tombstone = key.record
    key.undelete()
    with pytest.raises(errors.RetiredKey):
        key.domain.hosts[0].module.domain_keys.get_key_for_derivation(old)
    key.drop_domain_key(old)
    for host in (0, 1):
        assert isinstance(request_receipt_signature(key.domain, tombstone, host), errors.RecordError)
    key.call("EnableKey")
    assert key.call("Decrypt", CiphertextBlob=blob)["Plaintext"] == PLAINTEXT
    key.call("Keystead.ShredKey")
    assert key.call("Keystead.DescribeShredding")["AwaitedDomainKeys"] == [key.domain.state.newest_key_id.hex()]


def test_the_deletion_of_a_key_with_a_receipt_is_final(key):
    key.delete()
    key.drop_domain_key(key.retire_domain_key())
    assert request_receipt_signature(key.domain, key.record).signature
    assert_final(key, "was dropped")


def test_an_undeletion_is_refused_if_the_record_lacks_a_key_token(key):
    key.call("RotateKeyOnDemand")
    key.delete()
    with pytest.raises(errors.RecordError, match="lacks the key token"):
        ask_module(key, replace(key.record, tokens={2: key.record.tokens[2]}))


def test_a_suspended_key_stays_suspended():
    key = OwnedKey(Policy=SHREDDABLE_POLICY.replace("keystead:ShredKey", "keystead:*"))
    key.call("Keystead.HandOverKey")
    suspension = key.opened.metadata.suspended
    key.delete()
    key.undelete()
    assert key.opened.metadata.suspended == suspension
    assert key.call("EnableKey") == "KMSInvalidStateException"
