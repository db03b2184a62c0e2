"""Rewording the errors of the services changes neither the codes nor the advice of ``keystead status --json``.

The services' own code meets each fault, and writes or sends its own text, to which the tests add a word.
"""
# ruff: noqa: SLF001

import asyncio
import errno
import shutil
from functools import partial
from unittest.mock import AsyncMock, MagicMock

import pytest
from msgspec.structs import replace

from keystead.admin.status import facts
from keystead.backup.shipping import full_backups, service
from keystead.backup.state import continuous_files, state_files
from keystead.backup.target import targets
from keystead.bootstrap import authentication, frontend
from keystead.core.protocols.monitoring import REPORT_CODEC, MonitoringReport
from keystead.host.endpoint import SEPARATE_USERS_ISOLATION, Endpoint, write_endpoint_file
from keystead.host.layout import ComposeLayout
from keystead.host.system import HostDisk
from keystead.services.frontend.health import FrontEndHealth
from tests.simulators import backup_host

site, host = backup_host.site, backup_host.host
WORDINGS = ("{}", "{} unfortunately", "unfortunately, {}")
"""The last one would also defeat a translation of the sentence."""


def read_advice(host, monkeypatch, status, **reports) -> dict[str, str]:
    """Return the next step of each finding by its code, while these services send their reports."""

    async def query(name):
        return REPORT_CODEC.decode(REPORT_CODEC.encode(reports[name])) if name in reports else None

    async def query_processes(name):
        return {name: await query(name)}

    monkeypatch.setattr(facts, "query_first_process", query)
    monkeypatch.setattr(facts, "_query_processes", query_processes)
    monkeypatch.setattr(facts, "fetch_component_health", AsyncMock(return_value={}))
    monkeypatch.setattr(facts, "get_layout", ComposeLayout)  # in which the front end's report is its health check
    (host.data / "run").mkdir(exist_ok=True)
    write_endpoint_file(host.data, Endpoint("http://127.0.0.1:0", "us-east-1", isolation=SEPARATE_USERS_ISOLATION))
    reports.setdefault("cryptography", MonitoringReport("", ()))
    report = host.site.run_command("status", "--data", host.data, status=status)
    return {finding["code"]: finding["next_step"] for finding in report["findings"]}


def lose_target(host, _):
    shutil.rmtree(host.stream)


def fill_target(_, monkeypatch):
    monkeypatch.setattr(targets.DirectoryTarget, "create", MagicMock(side_effect=OSError(errno.ENOSPC, "No space")))


def lose_changes(host, _):
    host.ship()
    host.execute("DELETE FROM journal WHERE position = (SELECT max(position) FROM journal)")
    host.start_coordinator()


async def run_backup_until_it_fails(host) -> MonitoringReport:
    disk = HostDisk(host.data / "coordinator")
    disk.unlink(state_files.FAILURE_FILE)
    backup = service.ContinuousBackup(disk, AsyncMock(return_value=host.shipper), host.clock, MagicMock())
    task = asyncio.create_task(backup.run())
    async with asyncio.timeout(20):
        while not continuous_files.read_failure_reason(host.data):  # noqa: ASYNC110 - it reports through a file
            await asyncio.sleep(0.01)
    report = MonitoringReport("", tuple(backup.collect_samples()))
    task.cancel()
    await asyncio.wait([task])
    return report


@pytest.mark.parametrize(
    ("fault", "status", "words"),
    [(lose_target, 0, "mount the target"), (fill_target, 0, "enlarge it"), (lose_changes, 4, "it resumes once")],
)
def test_errors_of_the_continuous_backup(host, monkeypatch, fault, status, words):
    host.create_key()
    fault(host, monkeypatch)
    advice = []
    for wording in WORDINGS:
        monkeypatch.setattr(service, "describe_failure", lambda e, w=wording: w.format(targets.describe_failure(e)))
        coordinator = host.run(run_backup_until_it_fails(host))
        advice.append(read_advice(host, monkeypatch, status, coordinator=coordinator))
    assert words in advice[0]["continuous-backup-failing"]
    assert advice == [advice[0]] * len(WORDINGS)


async def run_full_backups_until_they_fail(host, order) -> None:
    task = asyncio.create_task(host.backups.run(lambda: host.shipper, lambda: True))
    async with asyncio.timeout(20):
        while continuous_files.read_catalog(host.data).failed_order != order:  # noqa: ASYNC110 - as above
            await asyncio.sleep(0.01)
    task.cancel()
    await asyncio.wait([task])


def test_errors_of_full_backups(host, monkeypatch):
    shutil.rmtree(host.stream)
    advice = []
    for wording in WORDINGS:
        monkeypatch.setattr(
            full_backups, "describe_failure", lambda e, w=wording: w.format(targets.describe_failure(e))
        )
        continuous_files.write_policy(host.data, replace(host.policy, order=wording))
        host.run(run_full_backups_until_they_fail(host, wording))
        advice.append(read_advice(host, monkeypatch, 0))
    assert "mount the target" in advice[0]["full-backup-failing"]
    assert advice == [advice[0]] * len(WORDINGS)


@pytest.mark.parametrize(
    ("text", "ciphertext", "code"),
    [
        ("MISSING_STORE_PROBLEM", None, "identity-store-missing"),
        ("OUTDATED_STORE_PROBLEM", b"", "identity-store-outdated"),
    ],
)
def test_errors_of_the_authentication_service_and_the_front_end(host, monkeypatch, text, ciphertext, code):
    health = FrontEndHealth(modules=True, authentication=False, repository=True)
    originals = getattr(authentication, text), health.problem
    front_end = MagicMock(_health=MagicMock(get_health=AsyncMock(return_value=health)))
    process = MagicMock(
        _credentials=MagicMock(is_outdated=True, has_forgotten_users=False, file=MagicMock(ciphertext=ciphertext))
    )
    process._trail.directory_name = "audit"
    process._find_failure = partial(authentication._AuthenticationProcess._find_failure, process)
    advice = []
    for wording in WORDINGS:
        monkeypatch.setattr(authentication, text, wording.format(originals[0]))
        monkeypatch.setattr(FrontEndHealth, "problem", wording.format(originals[1]))
        reports = {
            "authentication": host.run(authentication._AuthenticationProcess._build_monitoring_report(process)),
            "cryptography": host.run(frontend._FrontEnd._build_monitoring_report(front_end)),
        }
        advice.append(read_advice(host, monkeypatch, 4, **reports))
    assert {code, "authentication-unreachable"} <= advice[0].keys()
    assert advice == [advice[0]] * len(WORDINGS)
