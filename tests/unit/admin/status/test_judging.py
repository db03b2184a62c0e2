"""What fails ``keystead status --check`` on a host that still serves keys."""

import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from keystead.admin.backup.status.automatic_status import AutomaticBackupReport, RecipientReport
from keystead.admin.backup.status.full_status import BackupReport
from keystead.admin.common.finding import Finding, Severity
from keystead.admin.status.erasures import ErasuresReport, PendingErasure
from keystead.admin.status.facts import BackupFacts, DatabaseFacts, HostFacts, ServiceFacts
from keystead.admin.status.judging import build_checked_report, build_report, list_failed_checks
from keystead.admin.status.report import HostReport
from keystead.admin.status.service_states import ServiceState
from keystead.admin.status.volumes import VolumeReport
from keystead.backup.state.full_files import TargetReport
from keystead.core import metrics
from keystead.core.backup.catalog import DAY_MS, Proof
from keystead.core.backup.comparison import Comparison, Directory
from keystead.core.backup.stream_reports import StreamReport
from keystead.core.common_metrics import Sample
from keystead.core.domain.state import MemberRole
from keystead.core.protocols.coordination import DomainStatus, ModuleStatus
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import RepositoryUnavailable
from keystead.host.endpoint import Endpoint
from keystead.identifiers import DomainId, ModuleId
from tests.simulators.modules import ModuleDomain
from tests.unit.admin.status.examples import SYSTEMD, select_layout

SOUND = HostFacts(
    data=Path("data"),
    now=2 * DAY_MS,
    endpoint=Endpoint("https://localhost:1", "eu-central-1", identity="https://localhost:2"),
    services=ServiceFacts(
        components={"modules": True},
        identity_components={"authentication": True},
        processes={
            name: {name: MonitoringReport("", ())} for name in ("cryptography", "authentication", "coordinator")
        },
        domain=DomainStatus(DomainId(bytes(32)), 1, bytes(32), None, "", ()),
    ),
    database=DatabaseFacts(keys=1, last_backup=BackupReport(0, restorable=True, has_root_secrets=True)),
    backups=BackupFacts(automatic=AutomaticBackupReport(target="", recipients=[], restorable=True)),
)


def with_report(service: str, sample: Sample | None) -> HostFacts:
    report = None if sample is None else MonitoringReport("", (sample,))
    processes = {**SOUND.services.processes, service: {service: report}}
    return replace(SOUND, services=replace(SOUND.services, processes=processes))


DECAYED = {
    "there is no backup;": replace(SOUND, database=DatabaseFacts(keys=1), backups=BackupFacts()),
    "no automatic backups": replace(SOUND, backups=BackupFacts()),
    "the backups could not be checked": replace(
        SOUND, backups=BackupFacts(warnings=[Finding("backups-not-checked", Severity.NOTE, "denied", "")])
    ),
    "could not be read back": replace(
        SOUND, backups=BackupFacts(automatic=AutomaticBackupReport(target="", recipients=[], is_unread=True))
    ),
    "cannot be restored": replace(
        SOUND, backups=BackupFacts(automatic=AutomaticBackupReport(target="", recipients=[]))
    ),
    "without the coordinator's report": replace(
        SOUND, backups=BackupFacts(automatic=AutomaticBackupReport(target="", recipients=[], proof=Proof.PROVED))
    ),
    "backups fail": replace(
        SOUND, backups=BackupFacts(problems=[Finding("code", Severity.PROBLEM, "backups fail", "")])
    ),
    "backups are off": replace(
        SOUND, backups=BackupFacts(restore_warnings=[Finding("code", Severity.WARNING, "backups are off", "")])
    ),
    "could not be checked": replace(SOUND, database=DatabaseFacts(error=RepositoryUnavailable("locked"))),
    "no archive": replace(SOUND, missing=[Finding("code", Severity.MISSING, "no archive", "")]),
    "/archive lacks 1": replace(SOUND, services=replace(SOUND.services, unarchived_files={"/archive": 1})),
    "cryptography service sent no report": with_report("cryptography", None),
    "this host has ended": with_report("cryptography", metrics.CERTIFICATE_EXPIRY_METRIC.sample(1)),
    "identity service has ended": with_report("identity", metrics.CERTIFICATE_EXPIRY_METRIC.sample(1)),
    "KMIP service has expired": with_report("kmip", metrics.CERTIFICATE_EXPIRY_METRIC.sample(1)),
    "may not notice lost changes": with_report("coordinator", metrics.JOURNAL_COPY_FAILING_METRIC.sample(1)),
    "identity store has 14.0 MiB": with_report("authentication", metrics.IDENTITY_STORE_BYTES_METRIC.sample(14 << 20)),
    "newest events": with_report("events", metrics.EVENT_INDEX_LAG_METRIC.sample(601)),
    "refused an altered": with_report("coordinator", metrics.TAMPER_ALARM_AGE_METRIC.sample(599, "module-1")),
    "full backups are failing": with_report("coordinator", metrics.FULL_BACKUP_FAILING_METRIC.sample(1)),
    "passed its test": replace(
        with_report("coordinator", metrics.BACKUP_TEST_TIME_METRIC.sample(0, "proved")),
        now=3 * DAY_MS,
        database=DatabaseFacts(keys=1, last_backup=BackupReport(3 * DAY_MS, restorable=True, has_root_secrets=True)),
    ),
    "low on space": replace(SOUND, services=replace(SOUND.services, volumes=[VolumeReport("data", 10**9, 10**8)])),
    "host grow": replace(SOUND, is_growing=True),
    "too full": replace(SOUND, full_object_store=Path("objects")),
}


@pytest.mark.parametrize("reason", DECAYED)
def test_decay_fails_the_check_although_keys_can_be_used(reason: str) -> None:
    (failure,) = list_failed_checks(DECAYED[reason])
    assert reason in failure
    assert build_report(DECAYED[reason]).healthy


def test_a_missing_service_is_the_cause_of_its_own_silence_only():
    states = [ServiceState("audit", is_missing=True)]
    report = build_checked_report(
        replace(SOUND, services=replace(with_report("coordinator", None).services, states=states))
    )
    assert [(finding.what, finding.cause and finding.cause.code) for finding in report.findings] == [
        ("the audit service should run, but does not", None),
        ("the coordinator service sent no report", None),
        ("the audit service sent no report", "service-missing"),
    ]


def test_a_full_disk_is_named_instead_of_the_modules():
    components = {"modules": False, "repository": True}
    services = replace(SOUND.services, components=components, volumes=[VolumeReport("data", 10**9, 4096)])
    problem, symptom = build_report(replace(SOUND, services=services)).problems
    assert "the disk of data is full" in problem.what
    assert (symptom.code, symptom.cause.what) == ("no-module", problem.what)


def test_the_reference_says_how_the_check_covers_each_critical_alert():
    root = Path(__file__).parents[4]
    alerts = (root / "deploy/prometheus/keystead.rules.yml").read_text().split("- alert: ")[1:]
    critical = {alert.split()[0] for alert in alerts if "severity: critical" in alert}
    assert critical == set(re.findall(r"`(Keystead\w+)`", (root / "docs/reference/status-check.md").read_text()))


def test_recommendations_and_pending_erasures_pass_the_check() -> None:
    erasures = ErasuresReport([PendingErasure("key", "not final")], unchecked=1)
    facts = replace(
        SOUND, erasures=erasures, recovery_key_warnings=[Finding("code", Severity.NOTE, "a key", "move it")]
    )
    assert build_report(facts).warnings == ["a key: move it"]
    assert list_failed_checks(facts) == []


OWN_BACKUPS = AutomaticBackupReport(
    target="/mnt", recipients=[RecipientReport("key", 0, drilled=True)], restorable=True
)
STREAM = StreamReport(
    stream_id="", host="b", segment_number=1, complete_at=SOUND.now, target="/mnt", recipients=("key",)
)


def with_second_host(own: AutomaticBackupReport | None, reports: list[StreamReport] | None) -> HostFacts:
    last = BackupReport(0, restorable=True, has_root_secrets=True, encrypted=True)
    return replace(
        SOUND,
        has_units=True,
        services=replace(SOUND.services, hosts=[HostReport("b", connected=True)]),
        database=DatabaseFacts(keys=1, last_backup=last, stream_reports=reports),
        backups=BackupFacts(automatic=own),
    )


@pytest.mark.parametrize(
    ("reports", "reason"),
    [
        ([], "takes no backups"),
        ([replace(STREAM, complete_at=0)], "has no working backups"),
        ([replace(STREAM, recipients=())], "has no working backups"),
        ([replace(STREAM, target="/other")], "backs up to another target"),
        ([replace(STREAM, recipients=("key", "stolen"))], "backs up for other recovery keys"),
    ],
)
def test_a_host_without_the_same_backups_is_named(reports: list[StreamReport], reason: str) -> None:
    (failure,) = list_failed_checks(with_second_host(OWN_BACKUPS, reports))
    assert failure.startswith(f"b can change keys, but {reason}")


@pytest.mark.parametrize(
    ("listed", "is_named"),
    [({}, True), ({"b": Directory(last_segment=3)}, True), ({"b": Directory(last_segment=9)}, False)],
)
def test_a_host_that_backs_up_to_a_bucket_of_the_same_name_on_another_server_is_named(listed, is_named) -> None:
    stream = replace(STREAM, stream_id="b", target="s3://bucket", segment_number=9)
    facts = with_second_host(replace(OWN_BACKUPS, target=stream.target), [stream])
    listing = TargetReport(stream.target, "a", SOUND.now, listed, "", Comparison())
    failures = list_failed_checks(replace(facts, backups=replace(facts.backups, listing=listing)))
    assert ("b can change keys, but backs up to another target" in str(failures)) == is_named


def test_only_the_newest_stream_of_a_host_counts() -> None:
    assert not list_failed_checks(with_second_host(OWN_BACKUPS, [STREAM, replace(STREAM, complete_at=0)]))


def test_another_host_s_backup_does_not_pass_for_this_one_s() -> None:
    facts = with_second_host(None, [STREAM])
    (failure,) = list_failed_checks(facts)
    assert failure.startswith("this host can change keys, but takes no backups")
    assert build_report(facts).lacks_own_backups


def test_a_lost_host_that_had_grown_is_not_removed_module_by_module() -> None:
    domain = replace(SOUND.services.domain, modules=(ModuleStatus(ModuleId(bytes(16)), "module-1", reachable=False),))
    facts = replace(SOUND, services=replace(SOUND.services, domain=domain, hosts=[HostReport("a", connected=False)]))
    assert "remove-module" in str(build_report(facts).problems)
    with select_layout(SYSTEMD):
        (problem,) = build_report(replace(facts, disconnected_services=["module-1"])).problems
    assert "host remove --lost a" in problem.next_step


def test_a_recovery_member_that_is_still_active_is_marked_as_offline_instead_of_removed() -> None:
    """The advised request removes every member that it does not list, so it lists the other medium too."""
    state = ModuleDomain().install_domain_key().state
    member = state.members[0]
    members = (
        replace(member, name="module-3"),
        replace(member, name="used"),
        replace(member, name="spare", role=MemberRole.RECOVERY),
    )
    assert SOUND.services.domain is not None
    unreachable = ModuleStatus(ModuleId(bytes(16)), "used", reachable=False)
    services = replace(SOUND.services, domain=replace(SOUND.services.domain, modules=(unreachable,)))
    facts = replace(
        SOUND, services=services, domain_state=replace(state, members=members), recovery_members=["used", "spare"]
    )
    steps = {found.code: found.next_step for found in build_report(facts).findings}
    assert "module-unreachable" not in steps
    assert steps["recovery-member-active"].endswith("recover module-3 --offline used --offline spare")


@pytest.mark.parametrize("hosts", [[], [HostReport("two", connected=True)]])
def test_an_unreachable_module_of_a_connected_host_is_examined_there_before_it_is_started(hosts) -> None:
    """The kernel keeps the link connected while all services of that host are frozen."""
    assert SOUND.services.domain is not None
    frozen = ModuleStatus(ModuleId(bytes(16)), "two-module-1", reachable=False)
    services = replace(SOUND.services, hosts=hosts, domain=replace(SOUND.services.domain, modules=(frozen,)))
    steps = {found.code: found.next_step for found in build_report(replace(SOUND, services=services)).findings}
    first_step = "if it is on another host, run keystead status there" if hosts else "start it"
    assert steps["module-unreachable"].startswith(first_step)
