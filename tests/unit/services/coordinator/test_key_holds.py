"""The sweep holds keys that are due on data that may be outdated. The modules and the database are real."""

import asyncio
from base64 import b64decode, b64encode
from copy import copy

import msgspec
import pytest

from keystead import errors
from keystead.core.domain.change_request import DeletedKey
from keystead.core.keys import endings, scheduled_deletion
from keystead.core.keys.metadata import DAY_MS, get_destruction_date
from keystead.core.keys.schedule import HoldTerms, KeySchedule, build_schedule
from keystead.core.protocols.module_session.messages import AttestDue, FindWaitingPeriod, UseHoldTerms
from keystead.persistence.engines import engine
from keystead.persistence.history.journal import SqlJournal
from keystead.persistence.keys import held_keys
from keystead.services.coordinator.key_holds import KeyHolds
from tests.simulators.deleted_keys import DirectConnection, OwnedKey
from tests.simulators.key_import import wrap_key_material
from tests.simulators.modules import SHREDDABLE_POLICY

PLAINTEXT = "cGF5cm9sbA=="


class WatchedKey(OwnedKey):
    """Each step has a new leader, which knows only what the database has."""

    def __init__(self, directory, **members):
        super().__init__(**members)
        self.location = str(directory / "keys.sqlite")
        self.leader_clock = self.domain.clock
        self.has_compared = True
        self.undeleter.check_key = self.sweeper.end_key_unless_held
        asyncio.run(engine.upgrade(self.location))
        self.sweep()

    def lead(self, action):
        async def run():
            async with engine.open_database_context(self.location) as database:
                self.sweeper.holds = KeyHolds(
                    database, self.leader_clock, self.leader_clock.now(), lambda: self.has_compared
                )
                return await action(database)

        return asyncio.run(run())

    def sweep(self):
        return self.lead(lambda _: self.sweeper.sweep())

    def run_for_days(self, days):
        async def run(_):
            for _ in range(days):
                self.pass_days(1)
                await self.sweeper.holds.observe_clock()

        self.lead(run)

    def list_endings(self):
        assert self.sweep() == 0
        return self.lead(held_keys.read_clock_record).held.endings.named

    def is_held(self):
        before = self.record
        self.sweep()
        return self.record == before and self.id in self.lead(held_keys.read_clock_record).held.named

    def confirm(self):
        self.lead(lambda database: held_keys.record_confirmation(database, self.domain.clock.now()))

    def lose_changes(self):
        self.lead(lambda database: held_keys.record_restore(database, self.domain.clock.now()))
        self.sweep()

    def read_dates(self):
        """Return the days from the key's creation until it is refused, and until its hold ends."""
        terms = self.lead(held_keys.read_clock_record).hold_terms
        self.domain.hosts[0].call(UseHoldTerms(terms))
        described = self.call("Keystead.DescribeShredding")
        dates = [described[name] for name in ("DueDate", "HeldUntilDate") if name in described]
        return [round((date * 1000 - self.opened.metadata.created) / DAY_MS, 3) for date in dates]

    def revive(self):
        approved = self.approve(DeletedKey(self.arn, get_destruction_date(self.opened.metadata)))
        self.lead(lambda _: self.undeleter.undelete_keys(approved))

    def is_usable(self):
        return "CiphertextBlob" in self.call("Encrypt", Plaintext=PLAINTEXT)

    def import_material_for_days(self, days):
        algorithm = "RSAES_OAEP_SHA_256"
        given = self.call("GetParametersForImport", WrappingAlgorithm=algorithm, WrappingKeySpec="RSA_2048")
        wrapped = b64encode(wrap_key_material(b64decode(given["PublicKey"]), algorithm, bytes(32))).decode()
        expires = self.domain.clock.now() // 1000 + days * 86_400
        self.call("ImportKeyMaterial", ImportToken=given["ImportToken"], EncryptedKeyMaterial=wrapped, ValidTo=expires)


@pytest.fixture(params=["AgeInDays", "deletion", "material"])
def ending(request, tmp_path):
    """A key of which something ends in a week."""
    key = WatchedKey(tmp_path, Origin="EXTERNAL" if request.param == "material" else "AWS_KMS")
    if request.param == "material":
        key.import_material_for_days(7)
    elif request.param == "deletion":
        key.schedule_deletion()
    else:
        key.call("Keystead.PutShreddingRule", **{request.param: 7})
    return key


@pytest.fixture
def key(tmp_path):
    key = WatchedKey(tmp_path)
    key.call("Keystead.PutShreddingRule", UnusedInDays=7)
    return key


def test_running_time_ends_it_without_an_operator(ending):
    ending.run_for_days(8)
    assert ending.sweep() == 1


def test_after_a_jump_it_is_refused_but_held_until_the_clock_is_confirmed(ending):
    ending.pass_days(365)
    ending.run_for_days(9)
    assert ending.is_held()
    assert not ending.is_usable()
    ending.confirm()
    assert ending.sweep() == 1


def test_correcting_the_clock_brings_it_back(ending):
    before = ending.call("DescribeKey")
    ending.pass_days(365)
    assert ending.is_held()
    ending.pass_days(-365)
    assert not ending.is_held()
    assert ending.call("DescribeKey") == before


def test_a_gap_that_only_shortens_the_waiting_period_holds_it_too(ending):
    ending.pass_days(5)
    ending.run_for_days(3)
    assert ending.is_held()


def test_a_restore_holds_it_however_recent_the_backup_is(ending):
    ending.run_for_days(1)
    ending.lead(lambda database: held_keys.record_restore(database, ending.domain.clock.now()))
    ending.run_for_days(7)
    assert ending.is_held()


@pytest.mark.parametrize("is_deleted", [True, False])
def test_a_waiting_period_that_begins_after_the_gap_ends_on_time(key, is_deleted):
    key.pass_days(3)
    key.sweep()
    assert key.is_usable()
    if is_deleted:
        key.schedule_deletion()
    key.run_for_days(8 if is_deleted else 38)
    assert key.sweep() == 1


def test_a_key_that_was_due_before_the_gap_is_not_held(key):
    key.run_for_days(38)
    key.pass_days(365)
    assert key.sweep() == 1


def test_a_jump_during_the_sweep_is_noticed_even_if_the_module_then_fails(key, monkeypatch):
    send = DirectConnection.send_admin_request

    async def jump_and_send(connection, request):
        if isinstance(request, AttestDue):
            key.pass_days(365)
        if isinstance(request, FindWaitingPeriod):
            raise errors.PeerUnavailable("the module closed the connection")
        return await send(connection, request)

    monkeypatch.setattr(DirectConnection, "send_admin_request", jump_and_send)
    assert key.is_held()


def test_modules_whose_clocks_are_ahead_of_the_coordinator_end_nothing(key):
    key.leader_clock = copy(key.domain.clock)
    key.pass_days(365)
    assert key.is_held()


def test_a_damaged_row_confirms_nothing(key):
    key.pass_days(365)
    key.lead(lambda database: database.write(lambda rows: rows.execute("UPDATE registers SET content = x'00'")))
    assert key.is_held()


def test_a_quorum_revives_a_held_key_and_its_rule_starts_again(key):
    blob = key.call("Encrypt", Plaintext=PLAINTEXT)["CiphertextBlob"]
    key.pass_days(365)
    key.revive()
    key.confirm()
    assert key.sweep() == 0
    key.call("EnableKey")
    assert key.call("Decrypt", CiphertextBlob=blob)["Plaintext"] == PLAINTEXT
    key.run_for_days(38)
    assert key.sweep() == 1


def test_a_key_that_is_due_by_its_rule_but_not_held_stays_final(key):
    key.run_for_days(38)
    with pytest.raises(errors.DeletionIsFinal, match="it was shredded"):
        key.revive()


def test_the_owner_can_shred_a_held_key(key):
    key.pass_days(365)
    assert key.is_held()
    key.call("Keystead.ShredKey")
    assert key.opened.metadata.tombstone.cause == "request"


def test_a_held_deletion_can_be_revived_however_long_ago_its_date_was(key):
    key.schedule_deletion()
    key.pass_days(3650)
    key.revive()
    assert key.call("DescribeKey")["KeyMetadata"]["KeyState"] == "Disabled"


@pytest.mark.parametrize(("rule_days", "hold_days"), [(7, 30), (45, 45)])
def test_an_unused_key_is_announced_then_refused_and_held_then_shredded(key, rule_days, hold_days):
    key.call("Keystead.PutShreddingRule", UnusedInDays=rule_days)
    due = get_destruction_date(key.opened.metadata)
    key.run_for_days(rule_days - 7)
    assert key.list_endings() == []
    key.run_for_days(1)
    assert key.list_endings() == [endings.Ending(key.id, "due soon", due, due + hold_days * DAY_MS)]
    key.run_for_days(7)
    assert not key.is_usable()
    key.run_for_days(hold_days - 1)
    assert key.list_endings() == [endings.Ending(key.id, "held", due, due + hold_days * DAY_MS)]
    assert key.lead(held_keys.read_clock_record).held.count == 0, "the alert and the check use this number"
    key.run_for_days(1)
    assert key.sweep() == 1
    assert key.opened.metadata.tombstone.cause == "rule"
    assert key.list_endings() == []


@pytest.mark.parametrize(("gap_count", "gap_days"), [(1, 365), (40, 2)])
def test_confirmed_time_does_not_count_for_the_hold_of_an_unused_key(key, gap_count, gap_days):
    key.call("Keystead.PutShreddingRule", UnusedInDays=45)
    key.run_for_days(46)
    for _ in range(gap_count):
        key.pass_days(gap_days)
        key.confirm()
        key.sweep()
        key.run_for_days(1)
    key.run_for_days(44 - gap_count)
    assert key.sweep() == 0
    key.run_for_days(1)
    assert key.sweep() == 1


def test_a_restore_starts_the_hold_again_because_it_may_lack_a_revival(key):
    key.run_for_days(37)
    key.lead(lambda database: held_keys.record_restore(database, key.domain.clock.now()))
    key.confirm()
    key.run_for_days(29)
    assert key.sweep() == 0


def test_the_age_limit_ends_the_hold(key):
    key.call("Keystead.PutShreddingRule", UnusedInDays=7, AgeInDays=10)
    key.run_for_days(9)
    assert key.sweep() == 0
    key.run_for_days(1)
    assert key.sweep() == 1


def test_a_deletion_ends_the_hold_on_its_announced_date_and_can_be_undone(key):
    key.call("ScheduleKeyDeletion", PendingWindowInDays=30)
    key.run_for_days(29)
    assert key.sweep() == 0
    key.run_for_days(1)
    assert key.sweep() == 1
    deletion = DeletedKey(key.arn, key.domain.clock.now())
    key.run_for_days(29)
    key.lead(lambda _: key.undeleter.undelete_keys(key.approve(deletion)))
    assert not key.opened.metadata.shredded


@pytest.mark.parametrize("is_second_module_old", [False, True])
def test_expired_material_does_not_take_a_held_key_with_it(tmp_path, monkeypatch, is_second_module_old):
    key = WatchedKey(tmp_path, Origin="EXTERNAL")
    key.import_material_for_days(9)
    key.call("Keystead.PutShreddingRule", UnusedInDays=7)
    key.run_for_days(10)
    if is_second_module_old:
        without_hold = KeySchedule(0, get_destruction_date(key.opened.metadata), 0, 0, is_pending_deletion=False)
        monkeypatch.setattr(scheduled_deletion, "build_schedule", lambda _: without_hold)
    key.sweep()
    assert not key.opened.metadata.shredded
    assert bool(key.record.tokens) == is_second_module_old
    key.drop_domain_key(key.retire_domain_key())
    key.revive()


def test_a_pending_deletion_is_named_from_a_restore_until_its_confirmation(tmp_path):
    key = WatchedKey(tmp_path)
    key.schedule_deletion()
    key.lead(lambda database: held_keys.record_restore(database, key.domain.clock.now()))
    assert key.list_endings() == [endings.Ending(key.id, "pending deletion", key.deletion.date)]
    key.confirm()
    assert key.list_endings() == []


def test_a_key_is_held_and_counted_without_room_to_name_it(key, monkeypatch):
    monkeypatch.setattr(endings, "MAX_NAMED_KEYS", 0)
    key.run_for_days(8)
    assert key.list_endings() == []
    assert key.lead(held_keys.read_clock_record).held.endings.counts == {"held": 1}


def test_a_use_by_a_clock_that_is_behind_does_not_make_a_key_due_earlier(key):
    key.run_for_days(5)
    assert key.is_usable()
    due = get_destruction_date(key.opened.metadata)
    key.pass_days(-365)
    assert key.is_usable()
    assert get_destruction_date(key.opened.metadata) == due


def test_a_clock_that_was_ahead_does_not_postpone_rotation(tmp_path):
    key = WatchedKey(tmp_path)
    key.call("EnableKeyRotation", RotationPeriodInDays=90)
    for days, rotations in ((365, 1), (-365, 1), (89, 0), (1, 1)):
        key.pass_days(days)
        assert key.sweep() == rotations


@pytest.fixture
def aged(tmp_path):
    """A key with an age limit of 20 days, on its second day."""
    key = WatchedKey(tmp_path)
    key.call("Keystead.PutShreddingRule", AgeInDays=20)
    key.run_for_days(1)
    return key


def test_a_rule_from_before_a_loss_refuses_the_key_on_its_date_and_marks_it_30_days_later(aged):
    assert aged.read_dates() == [20]
    aged.lose_changes()
    aged.confirm()
    assert aged.read_dates() == [20, 50]
    aged.run_for_days(19)
    assert not aged.is_usable()
    due = aged.domain.clock.now()
    aged.run_for_days(29)
    assert aged.list_endings() == [endings.Ending(aged.id, "held", due, due + 30 * DAY_MS, may_be_outdated=True)]
    aged.run_for_days(1)
    assert aged.sweep() == 1


def test_the_hold_counts_from_a_loss_after_the_limit_and_only_running_time(aged):
    aged.run_for_days(99)
    aged.lose_changes()
    aged.pass_days(50)
    aged.sweep()
    aged.confirm()
    aged.run_for_days(29)
    assert aged.sweep() == 0
    assert aged.read_dates() == [20, 180]
    aged.run_for_days(1)
    assert aged.sweep() == 1


@pytest.mark.parametrize("day", [2, 19])
def test_setting_the_rule_again_restores_its_exact_date_even_in_its_last_week(aged, day):
    aged.run_for_days(day - 2)
    aged.lose_changes()
    aged.confirm()
    aged.run_for_days(1)
    assert "DueDate" in aged.call("Keystead.PutShreddingRule", AgeInDays=20)
    assert aged.read_dates() == [20]
    aged.run_for_days(20 - day)
    assert aged.sweep() == 1


@pytest.mark.parametrize("rule", [{"AgeInDays": 19}, {"AgeInDays": 20, "UnusedInDays": 7}])
def test_only_the_same_rule_can_be_set_in_its_last_week(aged, rule):
    aged.run_for_days(15)
    assert aged.call("Keystead.PutShreddingRule", **rule) == "ValidationException"


def test_a_rule_that_only_woke_up_after_a_loss_was_not_set_again(aged):
    """The end of the last replica moves ``since``, which gives a week's notice."""
    metadata = aged.opened.metadata
    loss = metadata.created + 30 * DAY_MS
    awake = msgspec.structs.replace(metadata, rule=msgspec.structs.replace(metadata.rule, since=loss + DAY_MS))
    assert build_schedule(awake).compute_marking_date(HoldTerms(loss)) == loss + 38 * DAY_MS


def test_the_owner_ends_the_hold_after_a_loss(aged):
    aged.lose_changes()
    aged.run_for_days(21)
    aged.call("Keystead.ShredKey")
    assert aged.opened.metadata.tombstone.cause == "request"


def test_a_loss_that_version_8_accepted_holds_the_key_too(aged):
    aged.lead(lambda database: SqlJournal(database).start_epoch(aged.domain.clock.now()))
    aged.run_for_days(48)
    assert aged.sweep() == 0
    aged.run_for_days(1)
    assert aged.sweep() == 1


def test_a_rule_that_is_newer_than_the_loss_is_not_held(aged):
    aged.lose_changes()
    aged.confirm()
    aged.call("Keystead.PutShreddingRule", AgeInDays=20)
    aged.run_for_days(20)
    assert aged.sweep() == 1


def test_a_confirmation_takes_back_the_time_of_a_loss_by_a_clock_that_was_ahead(aged):
    aged.pass_days(3650)
    aged.lose_changes()
    aged.pass_days(-3650)
    aged.sweep()
    aged.confirm()
    assert aged.read_dates() == [20, 50]


def test_a_date_that_passed_before_a_loss_was_accepted_waits_for_the_confirmation(ending):
    ending.run_for_days(9)
    ending.lose_changes()
    assert ending.is_held()


def test_nothing_ends_after_a_start_until_the_host_is_compared_with_its_backup(ending):
    ending.has_compared = False
    ending.run_for_days(8)
    assert ending.is_held()
    assert not ending.is_usable()
    ending.has_compared = True
    assert ending.sweep() == 1


def test_a_confirmation_replaces_the_comparison_only_for_the_start_before_it(ending):
    async def confirm_and_sweep(database):
        await ending.sweeper.holds.observe_clock()
        await held_keys.record_confirmation(database, ending.domain.clock.now())
        return await ending.sweeper.sweep()

    ending.has_compared = False
    ending.run_for_days(8)
    ending.confirm()
    assert ending.is_held()
    assert ending.lead(confirm_and_sweep) == 1


def test_no_key_rotates_before_the_comparison_because_the_backup_may_have_that_version(tmp_path):
    key = WatchedKey(tmp_path)
    key.call("EnableKeyRotation", RotationPeriodInDays=90)
    key.has_compared = False
    key.pass_days(90)
    assert key.sweep() == 0
    key.has_compared = True
    assert key.sweep() == 1


def test_an_expiry_is_named_after_a_loss_and_in_its_last_week_where_version_8_ignores_it(tmp_path):
    def list_kinds():
        assert key.list_endings() == []
        found = key.lead(held_keys.read_clock_record).held.endings
        assert found.counts == {}
        return [ending.kind for ending in found.others]

    key = WatchedKey(tmp_path, Origin="EXTERNAL")
    key.import_material_for_days(10)
    assert list_kinds() == []
    key.lose_changes()
    assert list_kinds() == ["expiring"]
    key.confirm()
    assert list_kinds() == []
    key.run_for_days(4)
    assert list_kinds() == ["expiring"]


def sweep_and_read_metrics(key):
    """Collect the refused keys as the leader does, sweep, and return the metrics."""

    async def run(_):
        holds = key.sweeper.holds
        holds.note_requests(key.domain.hosts[0].call(UseHoldTerms(HoldTerms())).keys)
        await key.sweeper.sweep()
        await holds.observe_clock()
        return {sample.metric: sample.value for sample in holds.collect_samples()}

    return key.lead(run)


def count_requested_keys(key):
    return sweep_and_read_metrics(key)["keystead_requested_ending_keys"]


@pytest.mark.parametrize("is_held", [True, False], ids=["held", "pending deletion"])
@pytest.mark.parametrize(
    ("operation", "members", "count"),
    [
        ("Encrypt", {"Plaintext": PLAINTEXT}, 1),
        ("Keystead.EncryptBatch", {"Items": [{"Plaintext": PLAINTEXT}]}, 1),
        ("GetPublicKey", {}, 1),
        ("DescribeKey", {}, 0),
        ("EnableKey", {}, 0),
    ],
)
def test_a_refused_use_of_an_ending_key_is_reported_but_no_management(key, is_held, operation, members, count):
    if is_held:
        key.run_for_days(8)
    else:
        key.schedule_deletion()
    key.call(operation, **members)
    assert count_requested_keys(key) == count


def test_a_refused_use_of_a_disabled_key_or_by_a_stranger_is_not_reported(key):
    key.call("DisableKey")
    assert not key.is_usable()
    key.schedule_deletion()
    key.call("PutKeyPolicy", Policy=SHREDDABLE_POLICY.replace("kms:*", "kms:Put*"))
    assert key.call("Encrypt", Plaintext=PLAINTEXT) == "AccessDeniedException"
    assert count_requested_keys(key) == 0


@pytest.mark.parametrize("is_cancelled", [True, False])
def test_new_leaders_report_a_request_for_three_days_or_until_the_key_is_safe(key, is_cancelled):
    key.schedule_deletion()
    assert not key.is_usable()
    assert count_requested_keys(key) == 1
    key.run_for_days(2)
    assert count_requested_keys(key) == 1
    if is_cancelled:
        key.call("CancelKeyDeletion")
    else:
        key.run_for_days(1)
    assert count_requested_keys(key) == 0


def test_the_metric_gives_an_expiry_from_a_week_before_until_the_next_import(tmp_path):
    metric = "keystead_key_material_expiry_timestamp_seconds"
    key = WatchedKey(tmp_path, Origin="EXTERNAL")
    key.import_material_for_days(8)
    assert metric not in sweep_and_read_metrics(key)
    key.run_for_days(1)
    assert sweep_and_read_metrics(key)[metric] * 1000 == key.opened.metadata.versions[0].expires
    key.import_material_for_days(30)
    assert metric not in sweep_and_read_metrics(key)


def test_a_key_that_is_held_after_a_loss_stays_after_its_revival(aged):
    aged.lose_changes()
    aged.confirm()
    aged.run_for_days(40)
    aged.revive()
    aged.run_for_days(40)
    assert aged.list_endings() == []
