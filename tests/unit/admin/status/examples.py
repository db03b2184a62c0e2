"""Situations that cause every finding of ``keystead status``, for its test and for the reference page.

The program's own functions judge each situation. Where they read files, the example supplies the content.
"""

# ruff: noqa: SLF001

import asyncio
import inspect
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, chdir
from functools import cache
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock, patch

from msgspec.structs import replace

from keystead.admin.backup.common import advice, stored_objects, unfinished_change
from keystead.admin.backup.status import (
    automatic_status,
    continuous_status,
    coverage,
    drill_status,
    full_status,
    lasting_copies,
    target_status,
)
from keystead.admin.cluster.kubectl import Cluster, Pod
from keystead.admin.cluster.pod_facts import PodFacts
from keystead.admin.common.clone_checks import build_machine_warning
from keystead.admin.common.finding import Finding
from keystead.admin.kmip import status as kmip_status
from keystead.admin.provision.changes import settings_report
from keystead.admin.provision.database import database_servers
from keystead.admin.repository import lost_changes
from keystead.admin.repository.clock import ClockReport
from keystead.admin.status import (
    cluster_status,
    host_status,
    judging,
    next_steps,
    readiness,
    replication,
    service_checks,
    weak_trust,
)
from keystead.admin.status.facts import BackupFacts, DatabaseFacts, HostFacts, ServiceFacts
from keystead.admin.status.report import HostReport, StatusReport
from keystead.admin.status.service_states import ServiceState
from keystead.admin.status.volumes import VolumeReport
from keystead.backup.full import recovery_keys
from keystead.backup.state import state_files
from keystead.backup.state.drill_facts import DrillFacts
from keystead.backup.state.full_files import TargetReport
from keystead.backup.state.origin import identify_origin
from keystead.backup.state.rollback_advice import advise_on_forgotten_users
from keystead.core import metrics
from keystead.core.backup.catalog import DAY_MS, Proof
from keystead.core.backup.comparison import Comparison, Directory, Relation, Verdict
from keystead.core.backup.drills import DrillLog, FailedDrill
from keystead.core.backup.last_backups import KeptBackup
from keystead.core.backup.notices import BackupChoices
from keystead.core.backup.stream_reports import StreamReport
from keystead.core.backup.ways_back import Backup, WayBack, WayKind, find_ways_back
from keystead.core.clock_gaps import Gap
from keystead.core.common_metrics import BLOCKED_AUDIT_CLEANUPS_METRIC, FAILING_WORK_METRIC, OBJECT_STORE_TARGET, Sample
from keystead.core.domain.history_size import HistorySize
from keystead.core.domain.state import DomainKeyEntry, DomainKeyStatus, DomainSettings, DomainState, RootSlotKind
from keystead.core.domain_key_rotation.replicas import Replica
from keystead.core.failures import CURE_SEPARATOR, Failure, FailureCode
from keystead.core.identities.fetch_report import DOWNLOAD_FAILED_METRIC_NAME
from keystead.core.identities.store_reports import MISSING_STORE_PROBLEM, OUTDATED_STORE_PROBLEM
from keystead.core.module_metrics import HSM_UNAVAILABLE_METRIC
from keystead.core.protocols.coordination import DomainStatus, FormatLevelStatus, ModuleStatus
from keystead.core.protocols.monitoring import MonitoringReport, build_report
from keystead.core.synchronous_commits import ReplicationState
from keystead.errors import OperatorError, RepositoryUnavailable
from keystead.host import service_names
from keystead.host.advice import Selection, format_command, get_layout, select_cluster, select_installation
from keystead.host.config.applied import Edit, SettingsPlace
from keystead.host.config.host_settings import HostSettings
from keystead.host.data_directory import DataDirectory, MissingRegion
from keystead.host.endpoint import SEPARATE_USERS_ISOLATION, Endpoint
from keystead.host.layout import ComposeLayout, LayoutName, SystemdLayout
from keystead.host.system import HostClock
from keystead.output.printing import print_result
from keystead.persistence.history.lost_changes import DataLossSummary
from keystead.persistence.keys.kmip_index import PendingObject
from tests.simulators.modules import ModuleDomain

UP, SYSTEMD, COMPOSE, KUBERNETES = LayoutName
DATA = Path("DATA")
NOW = 20_000 * DAY_MS
CLUSTER = Cluster("kms")
READY = MonitoringReport("", ())
NO_TRAIL = build_report("REASON", [FailureCode.TRAIL_UNWRITABLE])
MODULE = ModuleStatus(bytes(16), "module-1", reachable=True, version=2)
DOMAIN = DomainStatus(bytes(32), 2, bytes(32), None, "", (MODULE,))
SOUND = HostFacts(
    data=DATA,
    now=NOW,
    endpoint=Endpoint("https://localhost:1", "eu-central-1", identity="https://localhost:2"),
    services=ServiceFacts(
        components={"modules": True, "repository": True},
        identity_components={"authentication": True},
        processes={name: {name: READY} for name in ("cryptography", "authentication", "coordinator", "module-1")},
        domain=DOMAIN,
    ),
    database=DatabaseFacts(keys=1, last_backup=full_status.BackupReport(NOW, restorable=True, encrypted=True)),
    backups=BackupFacts(automatic=automatic_status.AutomaticBackupReport(target="", recipients=[], restorable=True)),
)
_LAYOUTS_BY_EXAMPLE: dict[Callable[[], Iterable[Finding]], tuple[LayoutName, ...]] = {}


def select_layout(name: LayoutName) -> AbstractContextManager[None]:
    if name is KUBERNETES:
        return select_cluster(CLUSTER.options)
    layout = {UP: None, SYSTEMD: SystemdLayout(), COMPOSE: ComposeLayout()}[name]
    return select_installation(Selection(data=DATA, main_data=DATA, layout=layout))


@cache
def render_findings(layout: LayoutName) -> list[Finding]:
    """Return the findings of all situations that can occur in a layout."""
    found: list[Finding] = []
    for example, layouts in _LAYOUTS_BY_EXAMPLE.items():
        if layout in layouts:
            with TemporaryDirectory() as directory, chdir(directory), select_layout(layout):
                (DATA / "module-1").mkdir(parents=True)
                found += example()
    return found


def occurs_in(*layouts: LayoutName):
    def register(example):
        _LAYOUTS_BY_EXAMPLE[example] = layouts
        return example

    return register


def judge(failing_regions: Iterable[tuple[str, Path]] = (), **changes) -> list[Finding]:
    backups = replace(changes.pop("backups", SOUND.backups), next_step=advice.suggest_proved_backup(DATA))
    facts = replace(SOUND, backups=backups, **changes)
    return [*judging.list_findings(facts), *judging._find_check_failures(facts, failing_regions)]


def print_status(report: StatusReport, data: Path = DATA) -> None:
    print_result(host_status.build_result(report, data, NOW))


def judge_services(**changes) -> list[Finding]:
    return judge(services=replace(SOUND.services, **changes))


def judge_report(
    service: str, *samples: Sample, problem: str = "", code: FailureCode = FailureCode.OTHER
) -> list[Finding]:
    reports = {service: build_report(problem, [code], samples)}
    return judge_services(processes={**SOUND.services.processes, service: reports})


def supply(module, **results) -> AbstractContextManager:
    """Let the named functions of a module return these results, instead of reading files or a database."""
    kinds = {name: AsyncMock if inspect.iscoroutinefunction(getattr(module, name)) else Mock for name in results}
    return patch.multiple(module, **{name: kind(return_value=results[name]) for name, kind in kinds.items()})


@cache
def make_domain_state() -> DomainState:
    return ModuleDomain().install_domain_key().state


@occurs_in(*LayoutName)
def stop_services() -> Iterator[Finding]:
    yield from judge_services(components={}, domain=None)
    yield from judge_services(components={})
    yield from judge_services(domain=None)
    for component in ("modules", "authentication", "repository", "primary", "clock"):
        yield from judge_services(components={component: False})
    yield from judge_services(processes={})
    yield from judge_services(identity_components={})
    yield from judge_services(identity_components={"listed": False})
    yield from judge(repository="postgresql://db/kms", database=DatabaseFacts(error=RepositoryUnavailable("REASON")))
    yield from judge_services(volumes=[VolumeReport("DATA", 10**10, 10**8, inodes=600_000, free_inodes=900)])


@occurs_in(*LayoutName)
def misconfigure_standbys() -> Iterator[Finding]:
    standby = Replica("two", "streaming", 1, 1, 1)
    subscriber = Replica("reports", "streaming", 1, 1, 1, decodes_own_database=False)
    for names, mode, replicas in (
        ("two", "on", []),
        ("", "on", [standby]),
        ("two", "local", [standby]),
        ("two", "on", [Replica("two", None, None, None, None)]),
        ("ANY 1 (*)", "on", [standby]),
        ("ANY 1 (*)", "on", [standby, subscriber]),
    ):
        durability = dict.fromkeys(("has_fsync", "has_full_page_writes"), mode == "on")
        state = ReplicationState(names, mode, "keystead", "keystead", replicas, **durability)
        findings = list(replication.find_replication_risks(state))
        yield from judge(database=replace(SOUND.database, replication_findings=findings))


@occurs_in(UP, SYSTEMD, COMPOSE)
def overload_host() -> Iterator[Finding]:
    yield from judge_services(components={}, domain=None, slow={"service"})
    yield from judge_services(processes={**SOUND.services.processes, "module-1": {"module-1": NO_TRAIL}})
    yield from judge_services(domain=replace(DOMAIN, modules=(replace(MODULE, reachable=False),)), slow={"module-1"})
    front_ends = {"cryptography": READY, "cryptography-2": None, "cryptography-3": READY}
    processes = {**SOUND.services.processes, "cryptography": front_ends}
    yield from judge(services=replace(SOUND.services, processes=processes), module_count=2)


@occurs_in(*LayoutName)
def disturb_domain() -> Iterator[Finding]:
    lost = replace(MODULE, reachable=False, waited_for=True)
    yield from judge_services(domain=replace(DOMAIN, modules=(lost,), in_flight=3))
    for version in (None, 1):
        yield from judge_services(domain=replace(DOMAIN, modules=(replace(MODULE, version=version),)))
    yield from judge(domain_error=OperatorError("the domain's documents cannot be read", "restore them"))
    state = make_domain_state()
    member = replace(state.members[0], name="module-1", slot=RootSlotKind.MEMORY)
    yield from judge(domain_state=replace(state, members=(member,)))
    recovered = (replace(state.members[0], name="module-3"), replace(state.members[0], name="recovery"))
    yield from judge(domain_state=replace(state, members=recovered), recovery_members=["recovery"])
    obstacle = f"a standby lacks changes{CURE_SEPARATOR}see `keystead rotation status`"
    for trouble in ("", "see `keystead repository losses`"):
        rotation = SimpleNamespace(paused=not trouble, trouble=trouble, stage="retired", obstacles=[obstacle])
        yield from judge_services(rotation=rotation)
    yield from judge_services(format_levels=FormatLevelStatus(1, 2, (), ()))


@occurs_in(*LayoutName)
def block_keys() -> Iterator[Finding]:
    for retired in ({bytes(16)}, set()):
        state = SimpleNamespace(domain_keys=[], retired_key_ids=retired)
        yield from next_steps.find_unreadable_keys([bytes(16)], state)
    for held in (["KEY"], []):
        clock = ClockReport("eu-central-1", (Gap(NOW - 30 * DAY_MS, NOW),), held, len(held), is_complete=True)
        yield from judge(clock=clock)
    for losses in (None, DataLossSummary(2, NOW - DAY_MS, NOW, ("host-a",), is_complete=True)):
        with (
            supply(lost_changes, has_journal=True, read_last_test=True),
            supply(lost_changes.lost_changes, summarize_losses=losses),
            supply(lost_changes.rolled_back_keys, list_keys=["KEY"]),
        ):
            yield from asyncio.run(lost_changes.check_for_lost_changes(None, DATA))


@occurs_in(*LayoutName)
def report_alarming_metrics() -> Iterator[Finding]:
    in_a_week = (NOW + 7 * DAY_MS) / 1000
    expiring = metrics.CERTIFICATE_EXPIRY_METRIC.sample(in_a_week)
    yield from judge_report("cryptography", expiring, metrics.DATABASE_CLOCK_OFFSET_METRIC.sample(9))
    yield from judge_report("kmip", expiring)
    for service in ("coordinator", "module-1", "events"):
        yield from judge_report(service, FAILING_WORK_METRIC.sample(60, "sweep_failed"))
    yield from judge_report("events", metrics.EVENT_INDEX_LAG_METRIC.sample(601))
    yield from judge_report(
        "coordinator",
        metrics.TAMPER_ALARM_AGE_METRIC.sample(1, "module-1"),
        metrics.JOURNAL_COPY_FAILING_METRIC.sample(1),
        metrics.BACKUP_TEST_TIME_METRIC.sample(0, "proved"),
    )
    denied = metrics.KMIP_CLIENT_PERMITTED_METRIC.sample(0, "nas")
    yield from judge_report(
        "authentication",
        denied,
        metrics.KMIP_CERTIFICATE_EXPIRY_METRIC.sample(in_a_week, "nas"),
        metrics.IDENTITY_STORE_KEY_MISSING_METRIC.sample(1),
        metrics.IDENTITY_STORE_BYTES_METRIC.sample(14 << 20),
        metrics.IDENTITY_TRAIL_FAILING_METRIC.sample(1),
        metrics.UNGUARDED_CREATOR_METRIC.sample(1, "user/shop", "arn:aws:kms:us-east-1:000000000000:alias/tenant/*"),
        metrics.WIDE_ERASER_METRIC.sample(1, "user/eraser", "arn:aws:kms:us-east-1:000000000000:alias/tenant/*"),
        metrics.IDENTITY_STORE_ROLLBACKS_METRIC.sample(1),
        metrics.IDENTITY_STORE_UPGRADED_METRIC.sample(0),
        Sample(DOWNLOAD_FAILED_METRIC_NAME, ("URL", "REASON"), 1),
    )
    yield from judge_report("authentication", problem=MISSING_STORE_PROBLEM, code=FailureCode.USERS_MISSING)
    yield from judge_report("authentication", problem=OUTDATED_STORE_PROBLEM, code=FailureCode.USERS_OUTDATED)
    yield from judge(forgotten_users_step=advise_on_forgotten_users(DATA))
    registered = MonitoringReport("", (denied,))
    yield from kmip_status.find_missing_service_warnings(registered, None, DATA, has_other_hosts=False)
    yield from judge(database=replace(SOUND.database, kmip_deletions=[PendingObject("nas", "KEY", b"")]))
    yield from judge_services(broken_trails={"module-1": format_command("audit", "verify")})


@occurs_in(UP, COMPOSE)
def break_kmip_service() -> Iterator[Finding]:
    yield from judge_report("kmip", problem="REASON")


@occurs_in(UP, SYSTEMD, COMPOSE)
def plant_faults_in_services() -> Iterator[Finding]:
    yield from judge_services(states=[ServiceState("events", is_missing=True)])
    yield from judge_services(states=[ServiceState("coordinator", hanging={"coordinator": 1234})])
    yield from judge_services(states=[ServiceState("module-1", crashes=3)])


@occurs_in(*LayoutName)
def make_disk_read_only() -> Iterator[Finding]:
    failed = {"module-1": "Read-only file system"}
    yield from judge_services(states=[ServiceState("module-1", crashes=None, failed_tests=failed)])


@occurs_in(UP)
def break_embedded_object_store() -> Iterator[Finding]:
    storage = ServiceState("storage", failed_tests={OBJECT_STORE_TARGET: "ServiceUnavailable"})
    yield from judge_services(states=[storage, ServiceState("object-store")])
    yield from judge_report("storage", problem="REASON")


@occurs_in(UP, SYSTEMD, KUBERNETES)
def break_archive() -> Iterator[Finding]:
    yield from judge_report("audit", BLOCKED_AUDIT_CLEANUPS_METRIC.sample(1))
    yield from judge_services(unarchived_files={"ARCHIVE": 3})


@occurs_in(UP, SYSTEMD)
def break_storage() -> Iterator[Finding]:
    yield from judge_report("storage", metrics.INVALID_LIFECYCLE_RULES_METRIC.sample(2))
    yield from judge_services(states=[ServiceState("storage", failed_tests={OBJECT_STORE_TARGET: "AccessDenied"})])
    yield stored_objects.OWN_STORAGE_FINDING
    if get_layout().name is UP:
        (DATA / "object-store").mkdir(parents=True)
        yield from coverage.find_object_store_warnings(DATA, DrillLog(), NOW)
    for resealed in (1, 2):
        store = SimpleNamespace(
            bucket_keys=[SimpleNamespace(generation=2, created_at=NOW)], storage=[SimpleNamespace(generation=resealed)]
        )
        with supply(stored_objects, read_identity_store=store):
            yield from stored_objects.find_outdated_copies(DATA, NOW)


@occurs_in(UP, SYSTEMD)
def lose_hsm() -> Iterator[Finding]:
    yield from judge_report("module-1", HSM_UNAVAILABLE_METRIC.sample(1))
    yield from judge_report(service_names.KEY_STORE_SERVICE, metrics.KEY_STORE_FAILED_METRIC.sample(1, "STORE"))


@occurs_in(*LayoutName)
def neglect_backups() -> Iterator[Finding]:
    yield from judge(database=DatabaseFacts(keys=1), backups=BackupFacts())
    with supply(coverage, find_keys_on_host=["FILE"]):
        is_production = get_layout().name in {SYSTEMD, COMPOSE}
        yield from coverage.find_recovery_key_warnings(DATA, is_production=is_production)
    (DATA / "coordinator").mkdir()
    (DATA / "coordinator" / state_files.REPLAY_START_POSITION_FILE).touch()
    yield from continuous_status.find_continuous_backup_warnings(DATA)


@occurs_in(UP, SYSTEMD, COMPOSE)
def change_settings_after_backup() -> Iterator[Finding]:
    report = automatic_status.AutomaticBackupReport(target="TARGET", recipients=[], taken=HostClock().now())
    with supply(automatic_status, lacks_applied_settings=True):
        yield from automatic_status._find_problems(report, DATA)


@occurs_in(UP, SYSTEMD, KUBERNETES)
def break_automatic_backups() -> Iterator[Finding]:
    yield from judge_report("coordinator", metrics.FULL_BACKUP_FAILING_METRIC.sample(1))
    with patch.object(automatic_status, "_build_report", side_effect=OSError("REASON")):
        yield from automatic_status.check_automatic_backups(DATA, None)[2]
    report = automatic_status.AutomaticBackupReport(target="TARGET", recipients=[], overdue=1)
    for changes in ({}, {"failure": "REASON"}, {"failure": "REASON", "proof": Proof.FAILED}):
        yield from automatic_status._find_problems(replace(report, **changes), DATA)
    yield automatic_status.ON_HOST_WARNING
    yield automatic_status.IN_MEMORY_WARNING
    for relation, segment in product((Relation.SUCCESSOR, Relation.UNRELATED, Relation.UNKNOWN), (None, 1)):
        comparison = Comparison({"FILE": Verdict.UNRECORDED}, {"STREAM": relation})
        found = TargetReport("TARGET", "OWN", NOW, {"STREAM": Directory(last_segment=1)}, "REASON", comparison)
        policy = SimpleNamespace(harmless_streams={"STREAM": segment} if segment else {})
        with supply(target_status, read_target_report=found, read_policy=policy, _find_listing_errors={}):
            yield from target_status.find_target_findings(DATA)
    with supply(target_status, read_target_report=found, read_policy=policy, _list_stray_files=["FILE"]):
        yield from target_status.find_rivals(DATA)
    with supply(target_status, read_target_report=found, _find_listing_errors={"TARGET": "REASON"}):
        yield from target_status.find_listing_problems(DATA)
    with supply(drill_status, read_failed_drill=FailedDrill(NOW, "REASON")):
        yield from drill_status.find_failed_drill(DATA, [])
    copies = [lasting_copies.LastingCopy("TARGET", "FILE")]
    with supply(lasting_copies, list_lasting_copies=copies, read_policy=policy):
        yield from lasting_copies.find_lasting_copies(DATA, lasting_copies.Jobs())
    record = recovery_keys.UnfinishedChange(BackupChoices("", ("KEY",)), ("backup", "recipient", "remove", "KEY"))
    with supply(recovery_keys, read_record=recovery_keys.WriterKeys(unfinished=record)):
        yield unfinished_change.find_unfinished_change(DATA)
    yield automatic_status._report_kept_backups("REASON")
    yield advice.report_unopenable_backup(find_ways_back(make_domain_state(), Backup(make_domain_state().version)))


@occurs_in(UP, SYSTEMD, COMPOSE, KUBERNETES)
def neglect_drills() -> Iterator[Finding]:
    for tried, interval_days in ((None, 0), (NOW - 200 * DAY_MS, 0), (None, 30)):
        drills = DrillFacts(DrillLog(interval_days=interval_days), ["KEY"], [KeptBackup("FILE", ("KEY",))])
        way = WayBack(WayKind.RECOVERY_MEMBER, ["NAME"], needs_recovery_key=True, tried=tried)
        yield from drill_status.find_due_drills(drills, [way], DATA, NOW)
    yield from drill_status.find_kept_backups(drills, make_domain_state(), DATA)


@occurs_in(UP, SYSTEMD, KUBERNETES)
def break_continuous_backup() -> Iterator[Finding]:
    report = continuous_status.ContinuousBackupReport(300, failing=True, needs_full_backup=True, host_rolled_back=False)
    command = format_command("backup", "now")
    yield from continuous_status.find_continuous_backup_problems(replace(report, host_rolled_back=True), DATA, command)
    for files in (
        {"read_failure_reason": Failure("[Errno 2] No such file", FailureCode.TARGET_MISSING)},
        {"read_failure_reason": Failure("[Errno 28] No space left", FailureCode.TARGET_FULL)},
        {"read_failure_reason": Failure("the backup is paused", FailureCode.DATABASE_LACKS_CHANGES)},
        {"read_foreign_origin": replace(identify_origin(DATA), directory="DIRECTORY", machine="")},
        {"read_newer_notice": SimpleNamespace(choices=SimpleNamespace(target="TARGET", recipients=()), end=None)},
    ):
        with supply(continuous_status, **files):
            yield from continuous_status.find_continuous_backup_problems(report, DATA, command)


@occurs_in(UP)
def neglect_regions_and_object_store() -> Iterator[Finding]:
    for report in (None, automatic_status.AutomaticBackupReport(target="TARGET", recipients=[])):
        yield from coverage.find_region_problems(DATA, {"us-west-2": report}, has_automatic_backups=True)
    with patch.object(DataDirectory, "list_missing_regions", return_value=[MissingRegion("us-west-2", DATA)]):
        yield from coverage.find_region_problems(DATA, {}, has_automatic_backups=True)
    yield from judge([("us-west-2", DATA / "regions/us-west-2")], full_object_store=DATA / "object-store")


@occurs_in(SYSTEMD, COMPOSE)
def skip_production_steps() -> Iterator[Finding]:
    yield from judge(has_waiting_restore=True)
    with (
        supply(readiness.production, find_configuration_directory=Path("root/etc/keystead")),
        supply(readiness.disk_encryption.volumes, list_unencrypted=["DATA"]),
        supply(readiness, read_domain=SimpleNamespace(state=None)),
        supply(readiness.operator_keys, list_keys_on_host=["FILE"]),
        supply(readiness, read_declarations=SimpleNamespace(operator_keys=["operator_key"])),
        supply(readiness.root_key, list_files=["FILE"]),
        supply(readiness.volumes, is_outside_encryption=True),
        supply(weak_trust, list_signing_certificates=["FILE"], list_files_with_unverified_database=["FILE"]),
    ):
        endpoint = Endpoint("http://localhost", "eu-central-1", isolation=SEPARATE_USERS_ISOLATION)
        yield from readiness.find_missing_items(DATA, endpoint, has_proved_backup=False)
        with supply(readiness, _suggest_archiving="", _list_archives_if_all_on_host=["DIRECTORY"]):
            yield from readiness.find_missing_items(DATA, endpoint, has_proved_backup=True)


@occurs_in(UP, SYSTEMD, COMPOSE)
def edit_settings() -> Iterator[Finding]:
    edit = Edit(Path("cryptography.toml.edited-1"), ["[overrides.cryptography]", "most_keys = 200000"])
    place = SettingsPlace(Path("keystead.toml"), Path())
    with (
        supply(settings_report.applied, locate_settings=place, read_applied_settings=HostSettings(), list_edits=[edit]),
        supply(settings_report.settings_file, read_settings_file=HostSettings(port=443)),
    ):
        yield from settings_report.find_settings_problems(DATA)


@occurs_in(COMPOSE)
def keep_lax_modules() -> Iterator[Finding]:
    with (
        supply(readiness.compose, has_shipped_file=True),
        supply(readiness.production, load_configurations={"module-1": SimpleNamespace(strict=False)}),
    ):
        yield from readiness.find_lax_modules(DATA, Path("etc/keystead"))


@occurs_in(SYSTEMD)
def break_units() -> Iterator[Finding]:
    Path("events.toml").write_text('monitoring = "unix:events.sock"')
    Path("fetcher.toml").write_text("no TOML")
    yield from asyncio.run(service_checks.check_configured_services(Path()))
    reports = {"audit": MonitoringReport("REASON", ()), "storage": None}
    yield from next_steps.find_systemd_service_problems(reports, slow=["storage"])
    configurations = [SimpleNamespace(register=""), SimpleNamespace(register="postgresql://db/kms")]
    with patch.object(coverage, "load", side_effect=configurations):
        yield from coverage.find_key_store_problems(Path("/var/lib/keystead"))


@occurs_in(SYSTEMD)
def disturb_other_hosts() -> Iterator[Finding]:
    stream = StreamReport(stream_id="", host="host-c", segment_number=1, complete_at=NOW, target="", recipients=())
    yield from judge(
        services=replace(SOUND.services, hosts=[HostReport("host-b", connected=False)]),
        database=replace(SOUND.database, stream_reports=[stream]),
        backups=BackupFacts(),
        differing_hosts={"host-b": ["most_keys of the cryptography service"], "host-c": ["certificates in trust.pem"]},
        has_units=True,
        is_growing=True,
    )


@occurs_in(SYSTEMD)
def cut_host_off() -> Iterator[Finding]:
    yield from judge_services(hosts=[HostReport("host-b", connected=False), HostReport("host-c", connected=False)])


@occurs_in(UP)
def break_other_region() -> Iterator[Finding]:
    yield from judge(services=replace(SOUND.services, components={"modules": False}), further_regions=["us-west-2"])


@occurs_in(UP, SYSTEMD)
def run_copy_with_hsms() -> Iterator[Finding]:
    yield from judge(copy_reason="this data was restored", waiting_for_take_over=["dropping domain keys"])


@occurs_in(UP, SYSTEMD)
def run_clone_with_archive() -> Iterator[Finding]:
    yield from judge(machine_warning=build_machine_warning(["the audit archive"], is_waiting=True))


@occurs_in(SYSTEMD, KUBERNETES)
def stop_other_front_end() -> Iterator[Finding]:
    yield from judge_report("cryptography", metrics.HOST_READY_METRIC.sample(0, "host-b"))


@occurs_in(SYSTEMD)
def disturb_database_servers() -> Iterator[Finding]:
    yield from database_servers.find_problems(None, emergency_mode_until="TIME")
    for first, second, members in (("primary", "behind", 2), ("primary", "away", 1), ("standby", "away", 2)):
        samples = (
            metrics.DATABASE_SERVER_STATE_METRIC.sample(1, "host-a", first),
            metrics.DATABASE_SERVER_STATE_METRIC.sample(1, "host-b", second),
            metrics.DATABASE_MEMBERS_METRIC.sample(members),
            metrics.PATRONI_SAFE_FOR_FAILOVER_METRIC.sample(0, "host-a", "3.0.2"),
            metrics.DATABASE_DISK_FREE_BYTES_METRIC.sample(5 << 20, "host-a"),
            metrics.OLD_DATA_DIRECTORIES_METRIC.sample(1, "host-a"),
        )
        yield from database_servers.find_problems(MonitoringReport("", samples))
        yield from database_servers.find_warnings(database_servers.list_servers(MonitoringReport("", samples)))


@occurs_in(KUBERNETES)
def break_pods() -> Iterator[Finding]:
    pods = [
        (Pod("keystead-module-1", "module", is_ready=True, containers=()), PodFacts({"module-1": None})),
        (Pod("keystead-authentication-0", "authentication", is_ready=True, containers=()), PodFacts()),
    ]
    request = cluster_status.StatusRequest(CLUSTER, {"kmip": None}, pods, {}, check=True, has_first_files=True)
    yield from cluster_status._find_pod_problems(request)
    yield from judge_services(states=[ServiceState("module-1", "keystead-module-1", crashes=3)])


@occurs_in(*LayoutName)
def let_history_grow() -> Iterator[Finding]:
    state = make_domain_state()
    retired = [DomainKeyEntry(bytes([number]), b"", number, DomainKeyStatus.RETIRED) for number in range(30)]
    bounded = replace(state, parameters=DomainSettings(has_bounded_history=True), domain_keys=tuple(retired))
    for size in (HistorySize(0, 0, 0), HistorySize(40 * 2**20, 40 * 2**20, 0), HistorySize(90 * 2**20, 0, 12_000)):
        yield from judge(domain_state=state, history_size=size)
        yield from judge(domain_state=bounded, history_size=size)
