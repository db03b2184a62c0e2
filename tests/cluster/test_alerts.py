"""Prometheus evaluates the shipped alerts."""

import json
import subprocess
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow
RULES = Path(__file__).parents[2] / "deploy" / "prometheus" / "keystead.rules.yml"
TAKEN = "keystead_backup_timestamp_seconds"
PROVED = 'keystead_backup_tested_timestamp_seconds{result="proved"}'
CHECKED = 'keystead_backup_tested_timestamp_seconds{result="checked"}'
BLOCKED_KEYS = "keystead_rolled_back_keys"
REFUSED_RECORDS = "keystead_module_rolled_back_records_total"
INTERVAL_SECONDS = 240
INTERVAL = f"{INTERVAL_SECONDS}s"
STEPS = 3 * 86400 // INTERVAL_SECONDS
AT_START = f"1+0x{STEPS}"
JUST_NOW = f"1+{INTERVAL_SECONDS}x{STEPS}"


@pytest.mark.parametrize(
    ("series", "firing"),
    [
        ({TAKEN: JUST_NOW, PROVED: JUST_NOW, "keystead_full_backup_failing": f"0+0x{STEPS}"}, []),
        ({TAKEN: JUST_NOW, CHECKED: JUST_NOW}, []),
        ({TAKEN: JUST_NOW, PROVED: AT_START}, ["KeysteadBackupNotProved"]),
        ({TAKEN: AT_START, CHECKED: AT_START}, ["KeysteadBackupNotProved"]),
        ({TAKEN: JUST_NOW}, ["KeysteadBackupNeverProved"]),
        ({TAKEN: f"0+0x{STEPS}", "keystead_backup_restorable": f"0+0x{STEPS}"}, ["KeysteadNoBackup"]),
        ({"keystead_backup_drill_timestamp_seconds": AT_START}, []),
        ({"keystead_backup_drill_timestamp_seconds": f"{-179 * 86400}+0x{STEPS}"}, ["KeysteadBackupDrillDue"]),
        ({"keystead_full_backup_failing": AT_START}, ["KeysteadFullBackupFailing"]),
    ],
)
def test_the_alerts_that_fire_after_three_days(series: dict[str, str], firing: list[str], tmp_path: Path) -> None:
    query = 'count by (alertname) (ALERTS{alertstate="firing", alertname=~".*Backup.*"})'
    expected = [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in firing]
    run_rule_test(tmp_path, series, promql_expr_test=[{"expr": query, "eval_time": "3d", "exp_samples": expected}])


@pytest.mark.parametrize(
    ("requested", "expiry_days", "firing"),
    [(0, 8, []), (1, 8, ["KeysteadEndingKeyRequested"]), (0, 6, ["KeysteadKeyMaterialExpiring"])],
)
def test_the_alerts_about_keys_that_clients_will_lose(requested, expiry_days, firing, tmp_path):
    series = {
        "keystead_requested_ending_keys": f"{requested}+0x5",
        "keystead_key_material_expiry_timestamp_seconds": f"{expiry_days * 86400}+0x5",
    }
    query = 'count by (alertname) (ALERTS{alertstate="firing", alertname=~".*Key(Requested|Material).*"})'
    expected = [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in firing]
    run_rule_test(tmp_path, series, promql_expr_test=[{"expr": query, "eval_time": "8m", "exp_samples": expected}])


def test_the_alert_gives_the_age_of_the_last_proof(tmp_path: Path) -> None:
    alert = {
        "exp_labels": {"severity": "critical", "result": "proved"},
        "exp_annotations": {
            "summary": "The last backup that was proved is 2d 23h 59m 59s old.",
            "next_step": 'Follow "keystead status" (docs/how-to/back-up-and-restore.md).',
            "runbook": "docs/how-to/troubleshooting.md#backups-and-maintenance",
        },
    }
    check = {"alertname": "KeysteadBackupNotProved", "eval_time": "3d", "exp_alerts": [alert]}
    run_rule_test(tmp_path, {PROVED: AT_START}, alert_rule_test=[check])


@pytest.mark.parametrize(
    ("series", "is_firing"),
    [
        ({BLOCKED_KEYS: "0 0 0 0", REFUSED_RECORDS: "3 3 3 3"}, False),
        ({BLOCKED_KEYS: "0 0 0 1", REFUSED_RECORDS: "0 0 0 0"}, True),
        ({BLOCKED_KEYS: "0 0 0 0", REFUSED_RECORDS: "0 0 0 1"}, True),
    ],
)
def test_a_rolled_back_key_fires_its_alert_at_once(series: dict[str, str], tmp_path: Path, *, is_firing: bool) -> None:
    query = 'count(ALERTS{alertstate="firing", alertname="KeysteadKeyRolledBack", severity="critical"})'
    expected = [{"labels": "{}", "value": 1}] if is_firing else []
    run_rule_test(tmp_path, series, promql_expr_test=[{"expr": query, "eval_time": "12m", "exp_samples": expected}])


@pytest.mark.parametrize(
    "other", ['job="b",instance="b"', 'job="a",instance="b"', 'job="a",instance="a",process="eu/coordinator"']
)
@pytest.mark.parametrize(
    ("faulty", "alert"),
    [
        ({"keystead_backup_restorable{%s}": f"0+0x{STEPS}"}, "KeysteadNoBackup"),
        ({TAKEN + "{%s}": JUST_NOW}, "KeysteadBackupNeverProved"),
        ({PROVED.replace("}", ",%s}"): AT_START}, "KeysteadBackupNotProved"),
    ],
)
def test_good_backups_do_not_hide_those_of_another_region_or_installation(faulty, alert, other, tmp_path):
    healthy = {
        "keystead_backup_restorable{%s}": AT_START,
        TAKEN + "{%s}": JUST_NOW,
        PROVED.replace("}", ",%s}"): JUST_NOW,
    }
    series = {name % 'job="a",instance="a",process="coordinator"': values for name, values in healthy.items()}
    series |= {name % other: values for name, values in faulty.items()}
    expect_alert(tmp_path, series, alert, "3d", is_firing=True)


@pytest.mark.parametrize(
    ("job", "has_reported", "is_firing"), [("kms", True, True), ("keystead", False, True), ("node", False, False)]
)
def test_one_dead_exporter_among_several_fires_an_alert(job, has_reported, is_firing, tmp_path):
    series = {f'{name}{{job="{job}",instance="a"}}': AT_START for name in ("up", "keystead_up", "keystead_ready")}
    series[f'up{{job="{job}",instance="b"}}'] = f"1 0+0x{STEPS}"
    if has_reported:
        series[f'keystead_up{{job="{job}",instance="b",process="coordinator"}}'] = "1 stale"
    expect_alert(tmp_path, series, "KeysteadExporterDown", "1d", is_firing=is_firing)


@pytest.mark.parametrize(("time", "is_firing"), [("4d", False), ("5d", True)])
@pytest.mark.parametrize(
    ("owner", "alert"), [("certificate", "KeysteadCertificateExpires"), ("kmip_client", "KeysteadKmipClientExpires")]
)
def test_a_six_day_certificate_fires_only_in_its_last_quarter(owner, alert, time, is_firing, tmp_path):
    names = (f"keystead_{owner}_expiration_timestamp_seconds", f"keystead_{owner}_lifetime_seconds")
    expect_alert(tmp_path, dict.fromkeys(names, f"{6 * 86400}+0x{2 * STEPS}"), alert, time, is_firing=is_firing)


@pytest.mark.parametrize(
    ("values", "is_firing"), [("0x5 1 1", True), ("_x6 1 1", True), ("1x7", False), ("_x6 0 0", False)]
)
def test_older_users_fire_an_alert_even_if_found_before_the_first_scrape(values, is_firing, tmp_path):
    series = {"keystead_register_went_back_total": values}
    expect_alert(tmp_path, series, "KeysteadUsersWentBack", "28m", is_firing=is_firing)


@pytest.mark.parametrize(
    ("former_leader", "leader", "is_firing"),
    [
        ("0 0 1x5 stale", "_x8 1x7", False),
        ("1x7 stale", "_x8 1x6 0", False),
        ("_", "_x8 1x7", False),
        ("1x7 stale", "_x8 1x7", True),
    ],
)
def test_a_retired_key_s_time_is_counted_across_a_change_of_leader(former_leader, leader, is_firing, tmp_path):
    name = 'keystead_domain_keys{standing="retired",job="a",instance="%s"}'
    series = {name % "a": former_leader, name % "b": leader}
    expect_alert(tmp_path, series, "KeysteadDomainKeyNotDropped", "15d", is_firing=is_firing, interval="1d")


@pytest.mark.parametrize(("ages", "is_firing"), [("_ _ 5 245", True), ("_ _ 600 840", False)])
def test_a_recent_refusal_before_the_first_scrape_fires_an_alert(ages, is_firing, tmp_path):
    series = {"keystead_records_altered": "_ _ 3 3", "keystead_records_altered_age_seconds": ages}
    expect_alert(tmp_path, series, "KeysteadRecordsAltered", "12m", is_firing=is_firing)


def test_a_self_test_that_fails_for_changing_reasons_fires_an_alert(tmp_path):
    name = 'keystead_self_test_failed{target="object store",reason="%s"}'
    series = {name % "timeout": "1 stale 1 stale", name % "refused": "_ 1 stale 1"}
    expect_alert(tmp_path, series, "KeysteadSelfTestFailing", "12m", is_firing=True)


@pytest.mark.parametrize("has_pod", [True, False])
@pytest.mark.parametrize(
    ("metric", "alert"),
    [
        ("keystead_coordinator_leads", "KeysteadNoCoordinator"),
        ("keystead_database_standby_in_use", "KeysteadNoFrontEnd"),
    ],
)
def test_a_pod_that_never_starts_fires_an_alert_although_it_has_no_series(metric, alert, has_pod, tmp_path):
    series = {'keystead_ready{job="a",namespace="kms",instance="module"}': "1x5"}
    series[f'{metric}{{job="a",namespace="{"kms" if has_pod else "other"}",instance="pod"}}'] = "1x5"
    expect_alert(tmp_path, series, alert, "16m", is_firing=not has_pod)


@pytest.mark.parametrize(
    ("crashes", "is_firing"), [("0 1 2 2", False), ("0 1 2 3", True), ("0 1 3 stale", True), ("3 3 0 0", False)]
)
def test_repeated_crashes_fire_an_alert_that_ends_by_itself(crashes, is_firing, tmp_path):
    expect_alert(tmp_path, {"keystead_recent_crashes": crashes}, "KeysteadProcessCrashing", "12m", is_firing=is_firing)


def expect_alert(directory, series, alert, time, *, is_firing, interval=INTERVAL):
    query = f'count(ALERTS{{alertstate="firing", alertname="{alert}"}})'
    expected = [{"labels": "{}", "value": 1}] if is_firing else []
    check = {"expr": query, "eval_time": time, "exp_samples": expected}
    run_rule_test(directory, series, interval, promql_expr_test=[check])


def run_rule_test(directory: Path, series: dict[str, str], interval: str = INTERVAL, **checks: object) -> None:
    inputs = [{"series": name, "values": values} for name, values in series.items()]
    test = {"interval": interval, "input_series": inputs, **checks}
    file = directory / "test.json"
    file.write_text(json.dumps({"rule_files": [str(RULES)], "evaluation_interval": interval, "tests": [test]}))
    subprocess.run(["promtool", "test", "rules", file], check=True)
