"""Modules detect when the repository returns an old record."""

import json
from functools import partial

import pytest
from msgspec.inspect import type_info
from msgspec.structs import replace

from keystead.bootstrap import security_module as bootstrap
from keystead.core.domain.change_request import DamagedKey, DiscardDamagedKeys
from keystead.core.keys.receipt import RECEIPT_REQUEST_NAMESPACE
from keystead.core.keys.record import KeyRecord
from keystead.core.metrics import TAMPER_ALARM_AGE_METRIC
from keystead.core.operations.authorizer import PolicyAuthorizer
from keystead.core.protocols.coordination import DomainStatus, ModuleStatus
from keystead.core.protocols.module_session import messages
from keystead.core.protocols.module_session.messages import ErrorResponse
from keystead.core.protocols.module_session.work import OUTDATED_RECORDS_ERROR_CODE
from keystead.errors import RecordError, ServiceError
from keystead.host import builtin_database
from keystead.host.config.schema import ServedRegionConfiguration
from keystead.identifiers import KeyId, key_arn
from keystead.persistence.emergency_switch import EMERGENCY_FILE
from keystead.primitives.digest import sha256
from keystead.services.coordinator.monitoring import DomainMetrics, TamperAlarmMonitor
from keystead.services.security_module.monitoring import build_report
from keystead.services.security_module.requests import records as newest
from keystead.services.security_module.requests.records import (
    OUTDATED_RECORD_GRACE_PERIOD_MS,
    ROLLBACK_ALARM_DELAY_MS,
    UNCOMMITTED_CHANGE_WINDOW_MS,
    RollbackGuard,
)
from tests.alerts import list_triggering_metrics
from tests.simulators.deleted_keys import DirectConnection, run
from tests.simulators.modules import ACCOUNT, REGION, FrontEnd, ModuleDomain, ModuleHost
from tests.unit.core.keys.example_metadata import METADATA

INTERNAL_ERROR_CODE = "KMSInternalException"
DAY_MS = 86_400_000


class Owner:
    """A customer who disables a key, and a repository that still has the earlier record."""

    def __init__(self) -> None:
        self.domain = ModuleDomain(2).install_domain_key()
        self.front_end = FrontEnd(self.domain)
        self.key = self.front_end.create()
        self.enabled = self.record
        self.body = json.dumps({"KeyId": self.key, "Plaintext": "eA=="}).encode()
        assert not self.front_end.submit_one("DisableKey", json.dumps({"KeyId": self.key}).encode(), self.record).code

    @property
    def record(self) -> KeyRecord:
        """The newest record."""
        return self.front_end.records[self.key]

    def try_encrypt(self, record: KeyRecord, host: int = 0) -> str:
        """Return the module's error when it encrypts with a record; empty on success."""
        front_end = self.front_end if host == 0 else FrontEnd(self.domain, host)
        return front_end.submit_one("Encrypt", self.body, record).code

    def count_altered_records(self, host: int = 0) -> int:
        """Return the module's count of altered records."""
        answer = self.domain.hosts[host].call(messages.ReadAlarm())
        assert isinstance(answer, messages.TamperAlarmResponse)
        return answer.tampered_record_count

    def count_rollback_alerts(self) -> float:
        """Return the value of the module's metric that raises the alert about a rolled-back key."""
        triggers = list_triggering_metrics("KeysteadKeyRolledBack")
        samples = build_report(self.domain.hosts[0].module).samples
        (value,) = (sample.value for sample in samples if sample.metric in triggers)
        return value


def test_a_recently_replaced_record_is_requested_again() -> None:
    """It may come from a front end's cache. There is no alarm and no audit record."""
    owner = Owner()
    owner.front_end.announce_written_metadata(owner.record.head)
    size = sum(map(len, owner.domain.hosts[0].log.files.values()))
    assert owner.try_encrypt(owner.enabled) == OUTDATED_RECORDS_ERROR_CODE
    assert sum(map(len, owner.domain.hosts[0].log.files.values())) == size
    assert owner.count_altered_records() == owner.count_rollback_alerts() == 0


def test_a_record_from_a_lagging_standby_is_refused_without_an_alarm():
    """In a one-way partition, a module hears of changes that its host's standby does not receive."""
    (max_lag_seconds,) = (
        field.type.le for field in type_info(ServedRegionConfiguration).fields if field.name == "standby_seconds"
    )
    owner = Owner()
    owner.front_end.announce_written_metadata(owner.record.head)
    for elapsed_ms in (OUTDATED_RECORD_GRACE_PERIOD_MS + 1, max_lag_seconds * 1000 - 1):
        owner.domain.clock.time += elapsed_ms
        assert owner.try_encrypt(owner.enabled) == INTERNAL_ERROR_CODE
        assert owner.count_altered_records() == owner.count_rollback_alerts() == 0


def test_a_record_that_was_replaced_long_ago_raises_an_alarm() -> None:
    """No front end caches that long: the repository was rolled back."""
    owner = Owner()
    owner.front_end.announce_written_metadata(owner.record.head)
    for _ in range(2):
        assert owner.try_encrypt(owner.record) == "DisabledException"
        owner.domain.clock.time += ROLLBACK_ALARM_DELAY_MS // 2 + 1
    assert owner.try_encrypt(owner.enabled) == INTERNAL_ERROR_CODE
    assert owner.count_altered_records() == owner.count_rollback_alerts() == 1


def test_emergency_mode_refuses_an_old_record_without_an_alarm(monkeypatch, tmp_path) -> None:
    owner = Owner()
    clock = owner.domain.clock
    monkeypatch.setattr(builtin_database, "PUBLIC_DIRECTORY", tmp_path)
    for host in owner.domain.hosts:
        host.module.executor.rollback_guard = RollbackGuard(partial(bootstrap._is_in_emergency_mode, clock))  # noqa: SLF001
    owner.front_end.announce_written_metadata(owner.record.head)
    (tmp_path / EMERGENCY_FILE).write_text(str(clock.time + ROLLBACK_ALARM_DELAY_MS + 2))
    for elapsed_ms in (ROLLBACK_ALARM_DELAY_MS + 1, 1000):  # the second request comes from a cache, after the end
        clock.time += elapsed_ms
        assert owner.try_encrypt(owner.enabled) == INTERNAL_ERROR_CODE
        assert owner.count_altered_records() == owner.count_rollback_alerts() == 0
    clock.time += OUTDATED_RECORD_GRACE_PERIOD_MS
    assert owner.try_encrypt(owner.enabled) == INTERNAL_ERROR_CODE
    assert owner.count_altered_records() == owner.count_rollback_alerts() == 1


def test_a_new_leader_reports_an_alarm_only_if_no_earlier_one_has() -> None:
    owner = Owner()
    clock = owner.domain.clock
    owner.front_end.announce_written_metadata(owner.record.head)
    clock.time += ROLLBACK_ALARM_DELAY_MS + 1
    assert owner.try_encrypt(owner.enabled) == INTERNAL_ERROR_CODE
    modules = tuple(ModuleStatus(member.id, member.name, reachable=True) for member in owner.domain.state.members)
    status = DomainStatus(owner.domain.state.domain_id, 1, bytes(32), None, "", modules)
    notices = []
    for expected_age_seconds in (100, 200):
        clock.time += 100_000
        meter = DomainMetrics(clock)
        meter.observe(status, None)
        monitor = TamperAlarmMonitor((), lambda: status, notices.append, meter)
        for host in owner.domain.hosts * 2:
            run(monitor._read_alarm(DirectConnection(host)))  # noqa: SLF001 - one poll
        ages = [sample.value for sample in meter.collect_samples() if sample.metric == TAMPER_ALARM_AGE_METRIC.name]
        assert ages == [pytest.approx(expected_age_seconds)]
        assert len(notices) == 1


def test_a_change_that_was_never_committed_does_not_block_the_stored_record() -> None:
    """A primary that is cut off shows a change whose commit timed out, and the next primary does not have it."""
    owner = Owner()
    assert owner.try_encrypt(owner.record) == "DisabledException"
    owner.domain.clock.time += 2 * OUTDATED_RECORD_GRACE_PERIOD_MS
    assert owner.try_encrypt(owner.enabled) == ""
    assert owner.count_altered_records() == 0


def test_a_module_accepts_a_record_without_an_announcement_long_after_its_change() -> None:
    """This is how a module learns the state of keys after a restart."""
    owner = Owner()
    disabled = owner.record
    owner.domain.clock.time += 2 * UNCOMMITTED_CHANGE_WINDOW_MS
    owner.front_end = FrontEnd(owner.domain)
    assert owner.try_encrypt(disabled) == "DisabledException"
    assert owner.try_encrypt(owner.enabled) == OUTDATED_RECORDS_ERROR_CODE


def test_a_page_lists_keys_that_changed_since_it_was_read() -> None:
    """On a busy account, a listing would otherwise never succeed. Other operations still need the newest record."""
    owner = Owner()
    owner.front_end.announce_written_metadata(owner.record.head)
    keys = sorted([owner.key, owner.front_end.create(), owner.front_end.create()])
    page = [owner.enabled if key == owner.key else owner.front_end.records[key] for key in keys]
    listing, encryption = owner.front_end.submit(
        owner.front_end.make_work_item("ListKeys", b"{}", *page),
        owner.front_end.make_work_item("Encrypt", owner.body, owner.enabled),
    )
    assert [one["KeyId"] for one in json.loads(bytes(listing.body))["Keys"]] == keys
    assert encryption.code == OUTDATED_RECORDS_ERROR_CODE
    described = owner.front_end.submit_one("DescribeKey", json.dumps({"KeyId": owner.key}).encode(), owner.enabled)
    assert described.code == OUTDATED_RECORDS_ERROR_CODE


def test_modules_remember_records_that_they_have_seen() -> None:
    """This works without any request for the key.

    A module that has not seen the newer record cannot detect the old one.
    """
    owner = Owner()
    assert owner.try_encrypt(owner.enabled, host=1) == ""
    FrontEnd(owner.domain, 1).announce_written_metadata(owner.record.head, owner.enabled.head, b"no head")
    assert owner.count_altered_records(host=1) == 0
    assert owner.try_encrypt(owner.enabled, host=1) == OUTDATED_RECORDS_ERROR_CODE


def test_an_outdated_key_is_not_rotated() -> None:
    """Otherwise a compromised coordinator could make the old state the newest."""
    owner = Owner()
    host = owner.domain.hosts[0]
    due = owner.front_end.create()
    body = json.dumps({"KeyId": due}).encode()
    assert not owner.front_end.submit_one("EnableKeyRotation", body, owner.front_end.records[due]).code
    enabled = owner.front_end.records[due]
    assert not owner.front_end.submit_one("DisableKey", body, enabled).code
    owner.domain.clock.time += 400 * DAY_MS
    rotated = host.call(messages.RotateDue((enabled.head,)))
    assert isinstance(rotated, messages.ScheduledRotationResponse)
    assert rotated.changes[0] is not None
    FrontEnd(owner.domain).announce_written_metadata(owner.front_end.records[due].head)
    rotated = host.call(messages.RotateDue((enabled.head,)))
    assert isinstance(rotated, messages.ScheduledRotationResponse)
    assert rotated.changes == (None,)


def test_an_outdated_key_is_not_deleted() -> None:
    """Otherwise a cancelled deletion could happen after all."""
    owner = Owner()
    body = json.dumps({"KeyId": owner.key}).encode()
    assert not owner.front_end.submit_one("ScheduleKeyDeletion", body, owner.record).code
    scheduled = owner.record
    assert not owner.front_end.submit_one("CancelKeyDeletion", body, scheduled).code
    owner.domain.clock.time += 31 * DAY_MS
    witness, other = owner.domain.hosts
    (statement,) = _request_expiry_statements(witness, scheduled)
    assert statement
    ending = messages.EndDue(scheduled.head, {}, statement)
    assert isinstance(other.call(ending), messages.ScheduledDeletionResponse)
    for host in range(2):
        FrontEnd(owner.domain, host).announce_written_metadata(owner.record.head)
    assert isinstance(other.call(ending), messages.ErrorResponse)
    assert _request_expiry_statements(witness, scheduled) == (b"",)


def test_a_sweep_does_not_evict_keys_in_use(monkeypatch: pytest.MonkeyPatch) -> None:
    """The coordinator's sweep shows every key to the module, and would otherwise flush its memory of recent records."""
    monkeypatch.setattr(newest, "MAX_KEYS_IN_ROLLBACK_GUARD", 1)
    owner = Owner()
    host = owner.domain.hosts[0]
    other = owner.front_end.create()
    owner.front_end.announce_written_metadata(owner.record.head)
    owner.domain.clock.time += OUTDATED_RECORD_GRACE_PERIOD_MS // 2
    for request in (messages.AttestDue, messages.RotateDue):
        host.call(request((owner.front_end.records[other].head,)))
    assert owner.try_encrypt(owner.enabled) == OUTDATED_RECORDS_ERROR_CODE


def _request_expiry_statements(host: ModuleHost, record: KeyRecord) -> tuple[bytes, ...]:
    answer = host.call(messages.AttestDue((record.head,)))
    assert isinstance(answer, messages.KeysDueForDeletionResponse)
    return answer.statements


def test_the_least_recently_seen_key_is_evicted(monkeypatch: pytest.MonkeyPatch) -> None:
    """This bounds the module's memory use."""
    monkeypatch.setattr(newest, "MAX_KEYS_IN_ROLLBACK_GUARD", 2)
    known = RollbackGuard()
    for key in ("used", "unused", "used", "new"):
        known.check(replace(METADATA, key_id=KeyId(key), generation=2), 0, is_committed=True)
    known.check(replace(METADATA, key_id=KeyId("unused"), generation=1), 0, is_committed=True)
    with pytest.raises(ServiceError, match=OUTDATED_RECORDS_ERROR_CODE):
        known.check(replace(METADATA, key_id=KeyId("new"), generation=1), 0)


def test_a_record_from_a_clock_that_was_ahead_is_remembered():
    guard, now = RollbackGuard(), 2 * 10**12
    guard.check(replace(METADATA, generation=2, used=2 * now), now)
    with pytest.raises(ServiceError, match=OUTDATED_RECORDS_ERROR_CODE):
        guard.check(replace(METADATA, generation=1), now)


def _make_discard_request(owner: Owner) -> messages.DiscardDamage:
    arn = key_arn(REGION, ACCOUNT, owner.key)
    approved = owner.domain.make_approved_request(DiscardDamagedKeys((DamagedKey(arn, (1,)),)))
    return messages.DiscardDamage(approved, arn, owner.enabled)


def _make_receipt_request(owner: Owner) -> messages.SignReceipt:
    signature = owner.domain.keys["officer"].sign(RECEIPT_REQUEST_NAMESPACE, sha256(owner.enabled.head))
    return messages.SignReceipt(
        owner.enabled.head, owner.enabled.tokens, owner.domain.operators["officer"].id, signature
    )


MAINTENANCE_REQUESTS = {
    "write replication": lambda owner: messages.WriteReplication(owner.enabled),
    "apply replication": lambda owner: messages.ApplyReplication(b"message", owner.enabled),
    "discard damage": _make_discard_request,
    "sign a receipt": _make_receipt_request,
}


@pytest.mark.parametrize("name", MAINTENANCE_REQUESTS)
def test_maintenance_refuses_an_outdated_record(name: str) -> None:
    owner = Owner()
    owner.front_end.announce_written_metadata(owner.record.head)
    response = owner.domain.hosts[0].call(MAINTENANCE_REQUESTS[name](owner))
    assert isinstance(response, ErrorResponse)
    assert isinstance(response.to_exception(), RecordError)


def test_an_announced_record_evicts_nothing_from_the_cache() -> None:
    """It has no key material, so no request could use it."""
    owner = Owner()
    module = owner.domain.hosts[0].module
    before = dict(module.executor.cache_sizes_in_bytes)
    owner.front_end.announce_written_metadata(owner.record.head)
    assert module.executor.cache_sizes_in_bytes == before


def test_a_decision_survives_the_write_of_a_last_use_unless_a_policy_reads_that_date(monkeypatch):
    domain = ModuleDomain(2).install_domain_key()
    front_end = FrontEnd(domain)
    recently_used = {"NumericLessThan": {"kms:TrailingDaysWithoutKeyUsage": "30"}}
    statements = [
        {"Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*"},
        {"Effect": "Deny", "Principal": "*", "Action": "kms:DisableKey", "Resource": "*", "Condition": recently_used},
    ]
    key = front_end.create(Policy=json.dumps({"Version": "2012-10-17", "Statement": statements}))
    records, evaluated, authorize = front_end.records, [], PolicyAuthorizer.authorize

    def note_evaluation(self, context, access):
        evaluated.append(access.action)
        return authorize(self, context, access)

    def send(action, **members):
        return front_end.submit_one(action, json.dumps({"KeyId": key} | members).encode(), front_end.records[key]).code

    domain.clock.time += 40 * DAY_MS
    front_end = FrontEnd(domain)  # the session has expired
    front_end.records = records
    unused = records[key]
    assert send("DisableKey") == ""
    records[key] = unused  # the change was not stored, but the module has cached its decision
    monkeypatch.setattr(PolicyAuthorizer, "authorize", note_evaluation)
    assert send("Encrypt", Plaintext="eA==") == ""
    assert records[key] != unused
    assert send("Encrypt", Plaintext="eA==") == ""
    assert evaluated == ["kms:Encrypt"]
    assert send("DisableKey") == "AccessDeniedException"
