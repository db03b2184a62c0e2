"""``keystead status`` names the real cause, and advises nothing that cannot work."""

import asyncio
import io
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

from msgspec.structs import replace

from keystead.admin.backup.restore.start_advice import format_start_command
from keystead.admin.backup.status import coverage
from keystead.admin.cluster.kubectl import Pod
from keystead.admin.cluster.pod_facts import PodFacts
from keystead.admin.status import cluster_status, facts, judging
from keystead.admin.status.report import HostReport
from keystead.bootstrap.runtime.monitoring import serve_monitoring
from keystead.bootstrap.runtime.process import ServiceLog
from keystead.cli.app import run_cli
from keystead.core.failing_work import FAILING_WORK
from keystead.host.config import production
from keystead.host.data_directory import INSTALLATION_FILE
from keystead.host.endpoint import Endpoint, write_endpoint_file
from keystead.host.service_names import format_monitoring_address
from keystead.services.security_module.event_log import EventLog
from tests.unit.admin.status import examples
from tests.unit.admin.status.examples import READY, SOUND


def test_work_that_keeps_failing_is_a_finding_although_its_log_is_throttled(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(FAILING_WORK, "_periods", {})
    Path("run").mkdir()
    write_endpoint_file(tmp_path, Endpoint("http://127.0.0.1:0", "eu-central-1"))
    clock = SimpleNamespace(now=lambda: 0, monotonic=lambda: clock.seconds)
    log, module_log = ServiceLog("keystores", clock), EventLog(io.BytesIO(), clock)
    for seconds in range(0, 70, 10):
        clock.seconds = seconds
        log.log_throttled("error", "end_of_key_unfinished", reason="the same")
        log.info("sweep_failed", reason=f"reason {seconds}")
        module_log.log_throttled("audit trail not signed")

    async def collect():
        async with serve_monitoring(AsyncMock(return_value=READY), clock, format_monitoring_address("keystores")):
            return judging.list_findings(await facts.collect_facts(tmp_path))

    events = [found.what.split("'")[1] for found in asyncio.run(collect()) if found.code == "background-work-failing"]
    assert events == ["end_of_key_unfinished", "sweep_failed", "audit trail not signed"]


def test_a_restore_that_waits_on_a_new_host_is_not_called_a_missing_installation(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(production, "STATE_DIRECTORY", tmp_path)
    (tmp_path / "incoming").mkdir()
    (tmp_path / "incoming" / INSTALLATION_FILE).touch()
    assert run_cli(["status"])
    assert "is not installed yet\n  run keystead init" in capsys.readouterr().err
    with examples.select_layout(examples.COMPOSE):
        assert format_start_command(tmp_path / "incoming") == "keystead init --start"


def test_no_removal_is_advised_in_emergency_mode():
    services = replace(SOUND.services, hosts=[HostReport("host-b", connected=False)])
    (finding,) = examples.judge(services=services, emergency_mode_until="noon")
    assert "a removal needs the database" in finding.next_step


def test_a_backup_that_a_rollback_has_paused_does_not_blame_the_target():
    failing = [found for found in examples.render_findings(examples.UP) if found.code == "continuous-backup-failing"]
    (step,) = [found.next_step for found in failing if "repository losses" in found.next_step]
    assert "target" not in step.partition("docs/")[0]


def test_the_backups_lack_only_a_part_of_the_configuration(tmp_path):
    uncovered = coverage.list_uncovered(tmp_path / "var/lib/keystead", SOUND.endpoint, None, {})
    assert f"comments and host-specific settings in {tmp_path}/etc/keystead" in uncovered


def test_the_archiver_of_a_pod_is_judged_like_that_of_a_host():
    pods = [(Pod("keystead-module-1", "module", is_ready=True, containers=()), PodFacts({"archiver": READY}))]
    request = cluster_status.StatusRequest(examples.CLUSTER, {}, pods, {}, check=True, has_first_files=False)
    assert cluster_status._merge_services(request).list_reports("audit")  # noqa: SLF001
