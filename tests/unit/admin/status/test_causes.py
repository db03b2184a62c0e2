"""``keystead status`` begins with its verdict, and names the cause instead of each symptom."""

import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from keystead.admin.backup.status import continuous_status
from keystead.admin.cluster.kubectl import Pod
from keystead.admin.cluster.pod_facts import PodFacts
from keystead.admin.common.finding import Finding, Severity
from keystead.admin.repository.clock import ClockReport
from keystead.admin.status import causes, cluster_status, host_status, judging
from keystead.admin.status.causes import find_root_cause
from keystead.admin.status.facts import BackupFacts, DatabaseFacts
from keystead.admin.status.report import HostReport
from keystead.core import metrics
from keystead.core.backup.ways_back import WayBack, WayKind
from keystead.core.failures import Failure, FailureCode
from keystead.core.identities.store_reports import MISSING_STORE_PROBLEM, OUTDATED_STORE_PROBLEM
from keystead.core.protocols.monitoring import MonitoringReport, build_report
from keystead.errors import RepositoryUnavailable
from keystead.host import builtin_database
from keystead.host.exit_status import ExitStatus
from tests.unit.admin.status import examples
from tests.unit.admin.status.examples import DATA, NOW, SOUND

FINDINGS_PAGE = Path(__file__).parents[4] / "docs/reference/status-check.md"


def describe(report) -> list[str]:
    return [getattr(line, "text", line) for line in host_status.build_result(report, DATA, NOW).lines]


def list_roots(report) -> list[str]:
    return [finding.code for finding in causes.group_by_cause(report.findings)]


def change_services(reports=None, **changes):
    processes = {**SOUND.services.processes, **{name: {name: report} for name, report in (reports or {}).items()}}
    return replace(SOUND, services=replace(SOUND.services, processes=processes, **changes))


def fail_backup(failure: Failure, **changes):
    report = continuous_status.ContinuousBackupReport(90, failing=True, needs_full_backup=False, host_rolled_back=False)
    with examples.supply(continuous_status, read_failure_reason=failure):
        problems = list(continuous_status.find_continuous_backup_problems(report, DATA, "command"))
    return replace(SOUND, backups=BackupFacts(continuous=report, problems=problems), **changes)


def lose_hosts(monkeypatch, standings: dict[str, str], disconnected: set[str], **components: bool):
    monkeypatch.setattr(builtin_database, "is_builtin_url", lambda _: True)
    samples = [metrics.DATABASE_SERVER_STATE_METRIC.sample(1, host, standing) for host, standing in standings.items()]
    samples += [metrics.PATRONI_SAFE_FOR_FAILOVER_METRIC.sample(1, host, "4.1.0") for host in standings]
    return change_services(
        {"database": MonitoringReport("", tuple(samples))},
        components={"modules": True} | components,
        identity_components={"authentication": all(components.values())},
        hosts=[HostReport(host, connected=host not in disconnected) for host in ("host-b", "host-c")],
    )


def test_the_table_has_only_real_codes_and_no_circle():
    codes = re.findall(r"^\| `([a-z-]+)` \| (?:problem|warning|missing|note) ", FINDINGS_PAGE.read_text(), re.MULTILINE)
    names = {name for row in causes.SYMPTOMS_BY_CAUSES.items() for name in " ".join(row).split()}
    parts = [name.partition(":") for name in sorted(names)]
    findings = [Finding(code, Severity.NOTE, "", "", subject=subject) for code, _, subject in parts]
    assert {finding.code for finding in findings} <= set(codes)
    for finding in findings:
        assert causes.find_root_cause(finding, findings, ()) != finding


def test_a_healthy_host_says_so_and_has_no_caveats():
    facts = replace(SOUND, backups=replace(SOUND.backups, uncovered=["audit trails"]))
    result = host_status.build_result(judging.build_report(facts), DATA, NOW)
    assert (result.lines[0], result.remarks) == ("keys can be used, and nothing needs attention", ())
    assert "not in these backups" not in str(result.lines)
    facts = replace(SOUND, backups=BackupFacts(uncovered=["stored objects", "audit trails"]))
    assert "not in these backups: stored objects" in str(describe(judging.build_report(facts)))


def test_the_verdict_does_not_overlook_that_there_is_no_backup():
    report = judging.build_report(replace(SOUND, database=DatabaseFacts(keys=1), backups=BackupFacts()))
    assert describe(report)[0] == "keys can be used, but there is no backup"


def test_the_verdict_does_not_overlook_what_could_not_be_checked():
    report = judging.build_report(change_services({"coordinator": None}))
    assert describe(report)[0] == "keys can be used, but the coordinator service sent no report"
    report = judging.build_report(replace(SOUND, database=DatabaseFacts(error=RepositoryUnavailable("denied"))))
    assert describe(report)[0] == "keys can be used, but the keys and backups could not be checked: denied"


def test_a_module_that_cannot_write_its_trail_is_named():
    facts = change_services({"module-2": examples.NO_TRAIL})
    verdict, problem, *_ = describe(judging.build_report(facts))
    assert verdict == "keys can be used, but 1 problem needs attention"
    assert problem.startswith("problem: the audit trail of module-2 cannot be written")
    assert judging.list_failed_checks(facts)


def test_a_region_whose_modules_cannot_write_their_trails_does_not_blame_another():
    facts = change_services({"module-1": examples.NO_TRAIL}, components={"modules": False})
    report = judging.build_report(replace(facts, further_regions=["eu-west-1"]))
    assert describe(report)[0] == "keys cannot be used; 1 problem needs attention"
    assert list_roots(report) == ["module-trail-failing"]


def test_a_stopped_module_does_not_follow_from_the_fault_of_another_region():
    stopped = replace(examples.MODULE, name="module-2", reachable=False)
    facts = change_services(
        components={"modules": False}, domain=replace(examples.DOMAIN, modules=(examples.MODULE, stopped))
    )
    report = judging.build_report(replace(facts, further_regions=["eu-west-1"]))
    assert list_roots(report) == ["other-region-failing", "module-unreachable"]


def test_a_missing_target_is_named_first_and_is_no_way_back():
    last = replace(SOUND.database.last_backup, ways_back=[WayBack(WayKind.BACKUP)])
    failure = Failure("no such directory: /mnt/backup", FailureCode.TARGET_MISSING)
    facts = fail_backup(failure, database=replace(SOUND.database, last_backup=last))
    lines = describe(judging.build_report(facts))
    assert lines[0] == "keys can be used, but 1 problem needs attention"
    assert lines[1] == "problem: the backup target is missing, or has lost its files: no such directory: /mnt/backup"
    assert lines[2].startswith("  next: mount the target")
    assert lines[3].startswith("  as a result: the continuous backup is failing")
    assert [line for line in lines if line.startswith("opened by")] == [
        "opened by  nothing while the backup target is missing"
    ]


def test_a_rollback_of_the_database_does_not_blame_the_target():
    loss = Finding("changes-lost", Severity.PROBLEM, "the database has gone back in time", "recover")
    facts = fail_backup(
        Failure("paused", FailureCode.DATABASE_LACKS_CHANGES),
        database=replace(SOUND.database, key_problems=[loss]),
        clock=ClockReport("eu-central-1", (), [], 0, is_complete=True, awaits_backup=True),
    )
    report = judging.build_report(facts)
    assert [finding.code for finding in report.findings] == [
        "changes-lost",
        "continuous-backup-failing",
        "clock-unconfirmed",
    ]
    assert list_roots(report) == ["changes-lost"]
    assert "reachable" not in str(report)


def test_a_full_target_does_not_follow_from_a_fault_of_the_database():
    facts = fail_backup(Failure("no space", FailureCode.TARGET_FULL))
    facts = replace(facts, services=replace(SOUND.services, components={"repository": False}))
    assert list_roots(judging.build_report(facts)) == ["database-unreadable", "continuous-backup-failing"]


def test_a_host_that_is_cut_off_has_one_problem(monkeypatch):
    standings = {"host-a": "standby", "host-b": "away", "host-c": "away"}
    facts = lose_hosts(monkeypatch, standings, {"host-b", "host-c"}, repository=False, primary=False)
    facts = replace(facts, database=DatabaseFacts(error=RepositoryUnavailable("no primary")))
    with examples.select_layout(examples.SYSTEMD):
        report, checked = judging.build_report(facts), judging.build_checked_report(facts)
    assert len(checked.findings) == 9
    assert {finding.cause.code for finding in checked.findings if finding.code != "host-cut-off"} == {"host-cut-off"}
    verdict, problem, step, *others = describe(report)
    assert verdict == "keys cannot be used; 1 problem needs attention"
    assert problem == "problem: this host reaches no other host, so it may be cut off"
    assert step.startswith("  next: check this host's network")
    assert step.endswith("keystead host emergency on")
    assert not any("next:" in line for line in others)

    verdict, general, problem, *symptoms = describe(checked)
    assert (verdict, general) == ("check failed", "- some or all keys cannot be used")
    assert problem.startswith("- this host reaches no other host")
    assert [line.partition(":")[0] for line in symptoms] == ["  - as a result"] * 8
    assert len(checked.failed_checks) == 10


def test_a_stopped_server_does_not_follow_from_the_loss_of_another_host(monkeypatch):
    facts = lose_hosts(monkeypatch, {"host-a": "primary", "host-b": "away", "host-c": "away"}, {"host-b"})
    roots = [finding.what for finding in judging.build_report(facts).findings if finding.cause is None]
    assert roots == ["host-b is not connected", "the database has no server on host-c"]


@pytest.mark.parametrize(
    ("problem", "code", "words"),
    [
        (OUTDATED_STORE_PROBLEM, FailureCode.USERS_OUTDATED, "this host lacks a change to users"),
        (MISSING_STORE_PROBLEM, FailureCode.USERS_MISSING, "this host has no users"),
    ],
)
def test_missing_users_are_not_blamed_on_the_authentication_service(problem, code, words):
    facts = change_services(
        {"authentication": build_report(problem, [code])},
        components={"authentication": False},
        identity_components={"authentication": False},
    )
    lines = describe(judging.build_report(facts))
    assert lines[0] == "keys cannot be used; 1 problem needs attention"
    assert lines[1].startswith(f"warning: {words}")
    assert lines[3].startswith("  as a result: the authentication service does not answer")
    assert describe(judging.build_checked_report(facts))[2].startswith(f"- {words}")


def test_on_kubernetes_the_pod_that_lacks_users_is_the_cause():
    def make_pod(role, problem, code, **components):
        pod = Pod(f"keystead-{role}-0", role, is_ready=False, containers=(role, "archiver"))
        return pod, PodFacts(reports={role: build_report(problem, [code])}, components=components)

    pods = [
        make_pod(
            "cryptography",
            "not working: authentication",
            FailureCode.AUTHENTICATION,
            modules=True,
            authentication=False,
        ),
        make_pod("authentication", OUTDATED_STORE_PROBLEM, FailureCode.USERS_OUTDATED),
    ]
    request = cluster_status.StatusRequest(examples.CLUSTER, {}, pods, {}, check=False, has_first_files=False)
    services = replace(cluster_status._merge_services(request), domain=examples.DOMAIN)  # noqa: SLF001
    with examples.select_layout(examples.KUBERNETES):
        report = cluster_status._judge(replace(SOUND, services=services), request)  # noqa: SLF001
    verdict, problem, *_ = describe(report)
    assert verdict == "keys cannot be used; 1 problem needs attention"
    assert problem == f"problem: in keystead-authentication-0, authentication: {OUTDATED_STORE_PROBLEM}"


@pytest.mark.parametrize("regions", [{"further_regions": ["eu-west-1"]}, {"main_data": Path("main")}])
def test_the_fault_of_one_region_is_not_blamed_on_another(regions):
    facts = replace(change_services(components={"modules": False, "authentication": False}), **regions)
    result = host_status.build_result(judging.build_report(facts), DATA, NOW)
    assert result.lines[0].startswith("this region works, but keys cannot be used in another one")
    assert (list_roots(result.report), result.status) == (["other-region-failing"], ExitStatus.UNREACHABLE)

    stopped = replace(examples.DOMAIN, modules=(replace(examples.MODULE, reachable=False),))
    services = change_services({"module-1": None}, components=facts.services.components, domain=stopped).services
    report = judging.build_report(replace(facts, services=services))
    assert describe(report)[:2] == [
        "keys cannot be used; 1 problem needs attention",
        "problem: no security module answers",
    ]


def test_a_coordinator_that_waits_for_a_silent_database_is_not_blamed():
    coordinator = Finding("service-hanging", Severity.PROBLEM, "it does not answer", "kill it", subject="coordinator")
    database = Finding("database-unreadable", Severity.PROBLEM, "the database cannot be read", "check it")
    assert find_root_cause(coordinator, [coordinator, database], ()) == database
    assert find_root_cause(coordinator, [coordinator], ()) is None


def test_an_identity_service_that_waits_for_a_hanging_authentication_service_is_not_blamed():
    identity, authentication = (
        Finding("service-hanging", Severity.PROBLEM, f"{service} does not answer", "restart it", subject=service)
        for service in ("identity", "authentication")
    )
    assert find_root_cause(identity, [identity, authentication], ()) == authentication
    assert find_root_cause(identity, [identity], ()) is None
