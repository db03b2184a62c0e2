"""``keystead upgrade host`` restarts roles in order, and keeps the way back."""

import shlex
import subprocess
import sys
import time
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from keystead.admin.common import systemd_units
from keystead.admin.common.health import HealthReport
from keystead.admin.provision.changes import service_restarts
from keystead.admin.provision.upgrade import host_upgrade
from keystead.cli.app import run_cli
from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL, MIN_WRITTEN_FORMAT_LEVEL, VERSION_BY_LEVEL
from keystead.core.module_metrics import HSM_UNAVAILABLE_METRIC
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import ForbiddenError, UnreachableError
from keystead.host.advice import Selection, select_installation
from keystead.host.config.module_schema import ROOT_SECRET_ID_FILE
from keystead.host.layout import SystemdLayout
from keystead.host.service_names import HSM_CONFIG_FILE, write_module_list
from keystead.host.system import HostClock, HostDisk
from keystead.persistence.domain.domain_directory import publish_data_format_level
from tests.hosts import pages
from tests.twice import run_twice

OLD_VERSION = VERSION_BY_LEVEL[MAX_SUPPORTED_FORMAT_LEVEL - 1]
OLD_UNIT_TEXT = "[Service]\nExecStart=/opt/keystead/bin/keystead serve\n"
OLD_UNITS = [
    f"keystead-{name}.service"
    for name in ("audit", "authentication", "coordinator", "cryptography", "device@", "module@")
]
RUNNING = """\
keystead-audit.service loaded active running Keystead archiver
keystead-cryptography.service loaded active running Keystead cryptography service
keystead-device@2.service loaded active running Keystead device service 2
keystead-module@1.service loaded active running Keystead security module 1
keystead-module@2.service loaded active running Keystead security module 2
keystead-authentication.service loaded active running Keystead authentication service
keystead-coordinator.service loaded active running Keystead coordinator
keystead.target loaded active active Keystead: every role of this host
"""
UPGRADE_ORDER = ["coordinator", "authentication", "audit", "cryptography", "module@1", "device@2", "module@2"]


@pytest.fixture
def commands(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Return what is run on a host with the units of an older version, each role of which is ready again at once."""
    ran: list[str] = []

    def run(*command: str) -> str:
        ran.append(" ".join(command))
        return RUNNING if "list-units" in command else f"keystead {OLD_VERSION}\n" if "--version" in command else ""

    monkeypatch.setattr(sys, "prefix", "/opt/keystead-next")  # wherever the tests run
    monkeypatch.setattr(systemd_units.os, "geteuid", lambda: 0)
    monkeypatch.setattr(systemd_units, "run_command", run)
    monkeypatch.setattr(systemd_units, "count_restarts", lambda _: 0)
    monkeypatch.setattr(systemd_units, "UNIT_DIRECTORY", tmp_path / "units")
    monkeypatch.setattr(
        systemd_units,
        "_SYSUSERS_AND_TMPFILES_PATHS",
        {name: tmp_path / name for name in systemd_units._SYSUSERS_AND_TMPFILES_PATHS},  # noqa: SLF001
    )
    monkeypatch.setattr(host_upgrade, "PREVIOUS_UNITS_DIRECTORY", tmp_path / "former")
    monkeypatch.setattr(host_upgrade, "PROGRESS_FILE", tmp_path / "upgrade.json")
    monkeypatch.setattr(host_upgrade, "COMMAND_SYMLINK", tmp_path / "keystead")
    monkeypatch.setattr(host_upgrade.production, "STATE_DIRECTORY", tmp_path / "data")
    monkeypatch.setattr(host_upgrade.production, "DOMAIN_DIRECTORY", tmp_path / "domain")
    monkeypatch.setattr(host_upgrade.database_upgrade, "DATABASE_AGENT_CONFIG_FILE", tmp_path / "database.toml")
    monkeypatch.setattr(host_upgrade.database_users.builtin_database, "STATE_DIRECTORY", tmp_path / "database")
    monkeypatch.setattr(host_upgrade, "_require_systemd_host", lambda: None)
    monkeypatch.setattr(host_upgrade, "_find_problems", lambda _: set())
    publish_data_format_level(HostDisk(tmp_path / "domain"), MIN_WRITTEN_FORMAT_LEVEL)
    (tmp_path / "program").write_text("")
    (tmp_path / "units").mkdir()
    for name in OLD_UNITS:
        (tmp_path / "units" / name).write_text(
            OLD_UNIT_TEXT.replace("/opt/keystead/bin/keystead", str(tmp_path / "program"))
        )
    (tmp_path / "keystead").symlink_to("somewhere")
    return ran


def list_restarted_services(commands: list[str]) -> list[str]:
    """Return the roles that were restarted, in order."""
    return [one.removeprefix("systemctl restart keystead-")[:-8] for one in commands if "restart" in one]


def test_services_are_upgraded_in_order_and_rolled_back_in_reverse_order(commands: list[str], tmp_path: Path) -> None:
    """Each device right before its module, and the former units are as they were."""
    before = (tmp_path / "units" / "keystead-coordinator.service").read_text()
    for _ in range(2):  # an interrupted upgrade is repeated
        commands.clear()
        host_upgrade.upgrade_host(back=False)
        assert list_restarted_services(commands) == UPGRADE_ORDER
    assert (tmp_path / "units" / "keystead-link.service").exists()
    assert (tmp_path / "keystead").readlink().name == "keystead"
    commands.clear()
    host_upgrade.upgrade_host(back=True)
    assert list_restarted_services(commands) == UPGRADE_ORDER[::-1]
    assert {path.name: path.read_text() for path in (tmp_path / "units").iterdir()} == dict.fromkeys(OLD_UNITS, before)
    assert (tmp_path / "keystead").readlink() == tmp_path / "program"


def test_services_that_run_the_installed_program_are_not_restarted(commands, monkeypatch, capsys):
    """However long systemd takes to say when they started."""
    answer, starts, delays = systemd_units.run_command, {}, []

    def run_systemctl(*command):
        if "restart" in command:
            starts[command[-1]] = str(time.monotonic_ns() // 1000 + 30_000_000)  # the times of files are coarse
        if "show" not in command:
            return answer(*command)
        delays.append(60)
        return starts.get(command[-1], "0")

    def run(*words):
        return subprocess.CompletedProcess(words, run_cli(list(words)), *capsys.readouterr())

    clock = SimpleNamespace(
        now=lambda: HostClock().now() + 1000 * sum(delays), monotonic=lambda: time.monotonic() + sum(delays)
    )
    monkeypatch.setattr(host_upgrade, "time", clock)
    monkeypatch.setattr(host_upgrade, "HostClock", lambda: clock)
    monkeypatch.setattr(systemd_units, "run_command", run_systemctl)
    run_twice(run, "upgrade host")
    assert list_restarted_services(commands) == UPGRADE_ORDER
    starts["keystead-audit.service"] = "1"  # before an update of Python
    assert host_upgrade.upgrade_host(back=False).changed
    run_twice(run, "upgrade host", "--back")


@pytest.mark.usefixtures("commands")
def test_a_rollback_keeps_the_safe_patroni(tmp_path: Path) -> None:
    unit = tmp_path / "units" / "keystead-database-server.service"
    unit.write_text("[Service]\nExecStart=/usr/bin/patroni patroni.yml\n")
    for back in (False, True):
        host_upgrade.upgrade_host(back=back)
        assert "/opt/keystead-patroni" in unit.read_text()


def test_services_that_the_older_version_lacks_are_stopped(
    commands: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """They have no unit any more that could be restarted."""
    host_upgrade.upgrade_host(back=False)
    monkeypatch.setattr(sys.modules[__name__], "RUNNING", f"{RUNNING}keystead-events.service loaded active running\n")
    commands.clear()
    host_upgrade.upgrade_host(back=True)
    assert "systemctl stop keystead-events.service" in commands
    assert list_restarted_services(commands) == UPGRADE_ORDER[::-1]


def refuse_roll(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, version: str) -> str:
    """Return the advice for a host that runs this version on the data of 0.10, which must stay unchanged."""
    monkeypatch.setattr(sys.modules[__name__], "OLD_VERSION", version)
    (tmp_path / "domain" / "format-level").write_text("10")
    with select_installation(Selection(layout=SystemdLayout())), pytest.raises(ForbiddenError) as refusal:
        host_upgrade.upgrade_host(back=False)
    assert sorted(path.name for path in (tmp_path / "units").iterdir()) == OLD_UNITS
    return refusal.value.next_step


def test_an_older_version_is_replaced_only_while_the_services_are_stopped(commands, tmp_path, monkeypatch):
    advice = refuse_roll(tmp_path, monkeypatch, "0.10.0")
    stopping, upgrading, starting = advice.rpartition(": ")[2].split("; ")
    assert [stopping, upgrading, starting] == pages.read_commands(pages.OLDER_VERSIONS, "Migrate under systemd")
    monkeypatch.setattr(sys.modules[__name__], "RUNNING", "")
    assert run_cli(shlex.split(upgrading)[1:]) == 0
    assert "keystead-next" in (tmp_path / "units" / "keystead-coordinator.service").read_text()
    assert list_restarted_services(commands) == []

    publish_data_format_level(HostDisk(tmp_path / "domain"), MIN_WRITTEN_FORMAT_LEVEL)
    with pytest.raises(ForbiddenError, match="the data was migrated"):
        host_upgrade.upgrade_host(back=True)
    (tmp_path / "domain" / "format-level").write_text("10")  # the files that the migration kept
    assert host_upgrade.upgrade_host(back=True).changed


@pytest.mark.usefixtures("commands")
def test_an_unfinished_upgrade_to_the_last_release_is_finished_by_its_own_program(tmp_path, monkeypatch):
    assert refuse_roll(tmp_path, monkeypatch, "0.12.0").endswith(f": {tmp_path / 'program'} upgrade finish")


@pytest.mark.usefixtures("commands")
def test_no_stop_is_advised_that_would_destroy_a_root_secret(tmp_path, monkeypatch):
    (tmp_path / "data/module-2").mkdir(parents=True)
    (tmp_path / "data/module-2" / ROOT_SECRET_ID_FILE).touch()
    advice = refuse_roll(tmp_path, monkeypatch, "0.10.0")
    assert "Roll to 0.12 first" in advice
    assert "systemctl stop" not in advice


def test_a_rollback_is_rejected_after_the_upgrade_was_finished(commands: list[str], tmp_path: Path) -> None:
    """The older version could not read what was stored since."""
    host_upgrade.upgrade_host(back=False)
    commands.clear()
    publish_data_format_level(HostDisk(tmp_path / "domain"), MAX_SUPPORTED_FORMAT_LEVEL)
    with pytest.raises(ForbiddenError, match="the upgrade was finished"):
        host_upgrade.upgrade_host(back=True)
    assert list_restarted_services(commands) == []
    assert (tmp_path / "units" / "keystead-events.service").exists()


def test_a_rollback_is_rejected_if_saving_the_old_units_was_interrupted(
    commands: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It would remove the units that were not kept yet."""
    write = systemd_units.write_public_file

    def interrupted(path: Path, text: str) -> None:
        if path.name == OLD_UNITS[3]:
            raise KeyboardInterrupt
        write(path, text)

    monkeypatch.setattr(systemd_units, "write_public_file", interrupted)
    with pytest.raises(KeyboardInterrupt):
        host_upgrade.upgrade_host(back=False)
    monkeypatch.setattr(systemd_units, "write_public_file", write)
    with pytest.raises(ForbiddenError, match="no systemd units from a previous version"):
        host_upgrade.upgrade_host(back=True)
    assert list_restarted_services(commands) == []
    host_upgrade.upgrade_host(back=False)
    assert sorted(path.name for path in (tmp_path / "former").iterdir()) == OLD_UNITS


def test_a_repeated_upgrade_stops_at_the_service_that_it_broke(
    commands: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise the next modules would end too. One that was not ready before the upgrade holds up nothing."""
    monkeypatch.setattr(host_upgrade, "RESTART_TIMEOUT_SECONDS", 0.0)
    broken = "systemctl restart keystead-module@1.service"

    def problems(configuration: Path) -> set[str]:
        is_broken = configuration.name == "audit.toml" or (configuration.name == "module-1.toml" and broken in commands)
        return {"is not ready"} if is_broken else set()

    monkeypatch.setattr(host_upgrade, "_find_problems", problems)
    for _ in range(2):
        with pytest.raises(UnreachableError, match="module@1"):
            host_upgrade.upgrade_host(back=False)
        assert list_restarted_services(commands)[-1] == "module@1"
    monkeypatch.setattr(host_upgrade, "_find_problems", lambda _: set())
    host_upgrade.upgrade_host(back=True)
    assert not (tmp_path / "upgrade.json").exists()


@pytest.fixture
def stopped(commands: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """Return the services that do not run, at first none. Each wait for the modules appears among the commands."""
    names: set[str] = set()

    def query_health(configuration: Path) -> HealthReport:
        runs = configuration.stem not in names
        return HealthReport(live=runs, ready=runs, problem="")

    monkeypatch.setattr(service_restarts, "query_health", query_health)
    monkeypatch.setattr(service_restarts.time, "sleep", lambda _: commands.append("wait"))
    monkeypatch.setattr(host_upgrade, "_find_problems", lambda file: names & {file.stem})
    monkeypatch.setattr(host_upgrade, "RESTART_TIMEOUT_SECONDS", 0.0)
    for module in ("module-1", "module-2"):
        (tmp_path / "data" / module).mkdir(parents=True)
    return names


def test_the_advised_rollback_first_revives_the_module_that_holds_the_others_root_secret(
    commands: list[str], stopped: set[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Module 1 cannot run the new version. A restart of module 2 would then lose both root secrets."""
    for module in ("module-1", "module-2"):
        (tmp_path / "data" / module / ROOT_SECRET_ID_FILE).touch()
    run = systemd_units.run_command

    def run_with_broken_version(*command: str) -> str:
        if command == ("systemctl", "restart", "keystead-module@1.service"):
            is_new = "keystead-next" in (tmp_path / "units" / "keystead-module@.service").read_text()
            (stopped.add if is_new else stopped.discard)("module-1")
        return run(*command)

    monkeypatch.setattr(systemd_units, "run_command", run_with_broken_version)
    with pytest.raises(UnreachableError, match="module@1") as failure:
        host_upgrade.upgrade_host(back=False)
    commands.clear()
    assert run_cli(shlex.split(failure.value.next_step.rpartition(": keystead ")[2])) == 0
    steps = [command.rpartition(" ")[2] for command in commands if command == "wait" or "module@" in command]
    assert steps == ["keystead-module@1.service", "wait", "keystead-module@2.service"]


@pytest.mark.parametrize(
    ("module", "slot_file"),
    [("module-1", ROOT_SECRET_ID_FILE), ("module-2", ROOT_SECRET_ID_FILE), ("module-1", HSM_CONFIG_FILE)],
)
def test_the_last_running_module_is_restarted_only_if_all_root_secrets_are_in_files(
    commands: list[str], stopped: set[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, module: str, slot_file: str
) -> None:
    monkeypatch.setattr(sys.modules[__name__], "RUNNING", "keystead-module@2.service loaded active running\n")
    stopped.add("module-1")
    host_upgrade.upgrade_host(back=False)
    assert list_restarted_services(commands) == ["module@2"]
    commands.clear()
    (tmp_path / "data" / module / slot_file).touch()
    with pytest.raises(ForbiddenError, match="module-1 is not ready"):
        host_upgrade.upgrade_host(back=False)
    assert list_restarted_services(commands) == []


@pytest.mark.usefixtures("stopped")
def test_no_command_restarts_a_module_whose_hsm_is_gone(
    commands: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It is ready, because it serves from memory."""
    write_module_list(tmp_path / "data", ["module-1"])
    (tmp_path / "data/module-1" / HSM_CONFIG_FILE).touch()
    reports = [{"module-1": MonitoringReport("", (HSM_UNAVAILABLE_METRIC.sample(is_gone),))} for is_gone in (1, 1, 0)]
    monkeypatch.setattr(service_restarts, "read_reports_from_processes", AsyncMock(side_effect=reports))
    with pytest.raises(ForbiddenError, match="its HSM is unavailable"):
        host_upgrade.upgrade_host(back=False)
    with pytest.raises(ForbiddenError, match="its HSM is unavailable"):
        service_restarts.restart_and_wait("module-1", must_be_ready=True)
    assert not any("module@1" in command for command in commands)
    service_restarts.restart_and_wait("module-1", must_be_ready=True)
    assert commands[-1] == "systemctl restart keystead-module@1"


@pytest.mark.usefixtures("commands")
def test_a_rollback_is_rejected_before_an_upgrade() -> None:
    """Nothing is restarted."""
    with pytest.raises(ForbiddenError, match="no systemd units from a previous version"):
        host_upgrade.upgrade_host(back=True)
