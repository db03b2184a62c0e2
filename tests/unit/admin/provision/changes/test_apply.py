"""``keystead host apply`` and ``host show`` on a host below a directory. ``tests/hosts`` has a real systemd."""

import json
import os
from pathlib import Path

import pytest
from msgspec.structs import replace

from keystead import __main__ as program
from keystead.admin.common import systemd_units
from keystead.admin.common.health import HealthReport
from keystead.admin.provision import existing_host
from keystead.admin.provision.changes import apply, service_restarts
from keystead.admin.provision.changes.settings_report import find_settings_problems
from keystead.backup.settings.shared import compute_digest
from keystead.cli.app import run_cli
from keystead.host import compose, run_record
from keystead.host.config.applied import prepare_start
from keystead.host.config.shared_fields import list_differences, summarize_settings
from keystead.host.exit_status import ExitStatus
from keystead.output.printing import TerminalDialog
from tests.unit.admin.provision.host_files import (
    apply_settings,
    edit_settings,
    list_public_files,
    make_host,
    read_all,
    read_configurations,
)

MODULES = ["module-1", "module-2"]


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Path:
    monkeypatch.chdir(tmp_path)
    Path("password").write_text("secret\n")
    host = make_host("host")
    capsys.readouterr()
    return host


class Systemd:
    """Runs the services of a host. ``judge`` returns a service's health for the configuration that it starts with."""

    def __init__(self, root: Path) -> None:
        self.root, self.commands, self.health = root, [], {}
        self.judge = lambda _name, _configuration: HealthReport(live=True, ready=True, problem="")

    def run_command(self, _program: str, verb: str, unit: str) -> str:
        name = unit.removeprefix("keystead-").replace("@", "-")
        self.commands.append(f"{verb} {name}")
        if verb == "restart":
            prepare_start(self.root / "etc/keystead")
            self.health[name] = self.judge(name, read_configurations(self.root)[name])
        return ""

    def read_health(self, name: str) -> HealthReport:
        return self.health.get(name, HealthReport(live=True, ready=True, problem=""))


@pytest.fixture
def systemd(root: Path, monkeypatch: pytest.MonkeyPatch) -> Systemd:
    fake = Systemd(root)
    monkeypatch.setattr(service_restarts, "is_host_running", lambda _: True)
    monkeypatch.setattr(service_restarts, "_read_health", fake.read_health)
    monkeypatch.setattr(service_restarts, "_read_slots_outside_files", dict)
    monkeypatch.setattr(service_restarts, "read_module_list", lambda _: MODULES)
    monkeypatch.setattr(service_restarts, "poll", lambda _: range(1))
    monkeypatch.setattr(systemd_units, "run_command", fake.run_command)
    monkeypatch.setattr(systemd_units, "count_restarts", lambda _: 0)
    return fake


def list_problems(root: Path) -> dict[str, str]:
    return {finding.code: finding.format_line() for finding in find_settings_problems(root / "var/lib/keystead")}


def test_an_edit_fails_the_check_until_it_is_applied_and_a_second_run_changes_nothing(root, capsys) -> None:
    edit_settings(root, "rotation_age = 86400")
    assert "is not applied: rotation_age" in list_problems(root)["settings-not-applied"]
    before = read_all(root)
    assert apply_settings(root, "", "--dry-run") == 0
    assert "rotation_age: 0 -> 86400\n  services to restart: coordinator" in capsys.readouterr().out
    assert read_all(root) == before

    assert apply_settings(root) == 0
    assert read_configurations(root)["coordinator"]["rotation_age"] == 86400
    assert not list_problems(root)
    applied = read_all(root)
    assert apply_settings(root) == 0
    assert "nothing was changed" in capsys.readouterr().out
    assert read_all(root) == applied


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("#port = 7600", "prot = 1", "did you mean port"),
        ("#port = 7600", "port = 0", "only keystead up"),
        ("#port = 7600", "port = 9464", "cannot both use port"),
        ("#port = 7600", "port = 443", "leaves port 7600"),
        ("#port = 7600", 'trusted_proxies = ["balancer"]', "in trusted_proxies"),
        ("#port = 7600", 'overrides.cryptography.region = "us-west-2"', "region of the cryptography service cannot"),
        ("#port = 7600", 'overrides.module.cache_mib = "many"', "in [overrides.module]"),
        ("#port = 7600", 'overrides.audit.destinations = ["/mnt/a"]', "set audit_archives"),
        ("#port = 7600", 'overrides.storage.object_store = "https://s3.example"', "set object_store"),
        ('region = "eu-central-1"', 'region = "us-west-2"', "cannot change: region"),
        ('\nname = "host-a"', '\nname = "host-b"', "cannot change: name"),
        ("\ndatabase =", "\n#database =", "cannot change: database"),
        ("//keystead@", "//keystead:secret@", "has a password"),
        ('["keys.example"]', '["other.example"]', "needs a new authority"),
        ('["keys.example"]', "[]", "needs TLS"),
    ],
)
def test_an_edit_that_is_refused_changes_nothing(root, capsys, old, new, message) -> None:
    file = root / "etc/keystead/keystead.toml"
    file.write_text(file.read_text().replace(old, new))
    before = read_all(root)
    assert apply_settings(root) != 0
    printed = " ".join(capsys.readouterr().err.split())
    assert message in printed
    assert "secret" not in printed
    assert read_all(root) == before
    assert "settings-not-applied" in list_problems(root)


def test_only_what_must_restart_does_and_modules_come_last(root, systemd) -> None:
    assert apply_settings(root, "events = true\nmost_keys = 5") == 0
    assert systemd.commands == [f"restart {name}" for name in ("cryptography", *MODULES, "events")]
    systemd.commands.clear()
    file = root / "etc/keystead/keystead.toml"
    file.write_text(file.read_text().replace("events = true", ""))
    assert apply_settings(root, "", "--yes") == 0
    assert systemd.commands == ["stop events", *(f"restart {name}" for name in MODULES)]
    assert "events" not in read_configurations(root)


def test_a_service_that_does_not_come_back_returns_the_host_to_its_last_settings(root, systemd, capsys) -> None:
    before = read_configurations(root)
    systemd.judge = lambda _, found: HealthReport(*[found.get("cache_mib") is None] * 2, "no memory")
    assert apply_settings(root, "most_keys = 5\noverrides.module.cache_mib = 1") == ExitStatus.FAILED
    assert "former settings again" in capsys.readouterr().err
    assert systemd.commands == [f"restart {name}" for name in ("cryptography", "module-1", "module-1", "cryptography")]
    assert read_configurations(root) == before
    assert "settings-not-applied" in list_problems(root)


def test_an_operator_who_stops_waiting_gets_the_last_settings_back(root, systemd) -> None:
    before, healthy = read_configurations(root), systemd.judge

    def interrupt_once(*_: object) -> None:
        systemd.judge = healthy
        raise KeyboardInterrupt

    systemd.judge = interrupt_once
    assert apply_settings(root, "most_keys = 5") != 0
    assert (read_configurations(root), systemd.commands) == (before, ["restart cryptography"] * 2)


class Killed(BaseException):
    """Ends a command as SIGKILL does, without any undoing."""


def test_a_start_after_a_killed_change_uses_the_last_applied_settings(root, systemd) -> None:
    assert apply_settings(root, "events = true") == 0
    file, before, healthy = root / "etc/keystead/keystead.toml", read_configurations(root), systemd.judge
    text = file.read_text()

    def kill(_name: str, configuration: dict) -> None:
        assert configuration != before["cryptography"]
        raise Killed

    systemd.judge = kill
    file.write_text(text.replace("events = true", "most_keys = 5"))
    with pytest.raises(Killed):
        apply.apply_file(root, apply.ApplyOptions(yes=True), TerminalDialog())
    assert "events" in read_configurations(root)  # or systemd would skip its unit
    prepare_start(file.parent)
    assert read_configurations(root) == before

    file.write_text(text)
    assert "has not ended" in list_problems(root)["settings-not-applied"]
    systemd.judge, systemd.commands = healthy, []
    assert apply_settings(root) == 0
    assert "restart cryptography" in systemd.commands
    assert not list_problems(root)


def test_an_override_of_the_modules_follows_those_of_the_host(root) -> None:
    assert apply_settings(root, 'overrides.coordinator.modules = ["unix:/run/other"]') == 0
    settings = existing_host.read_settings(root)
    apply.record_settings(root, replace(settings, modules={"module-1": False, "module-3": False}))
    own = [f"unix:/run/keystead/{name}/socket" for name in ("module-1", "module-3")]
    assert existing_host.read_configurations(root)["coordinator"].modules == [*own, "unix:/run/other"]


def test_a_service_reads_no_edit_even_if_nothing_runs_before_it(root, monkeypatch) -> None:
    file = root / "etc/keystead/cryptography.toml"
    generated = file.read_text()
    file.write_text("damaged")
    assert program.locate_applied_file(file) == file  # as for a hand-written file
    monkeypatch.setattr(program, "_GENERATED_FILES", file.parent)
    assert program.locate_applied_file(file).read_text() == generated
    assert program.locate_applied_file(file.with_name("own.toml")) == file.with_name("own.toml")


def test_no_module_restarts_while_another_is_not_ready(root, systemd) -> None:
    systemd.health["module-2"] = HealthReport(live=False, ready=False, problem="down")
    assert apply_settings(root, "audit_keep = 5") == ExitStatus.REFUSED
    assert not systemd.commands


def test_an_unreachable_archive_and_a_pending_quorum_undo_nothing(root, systemd, capsys) -> None:
    systemd.judge = lambda name, _: HealthReport(live=True, ready=name != "audit", problem="")
    assert apply_settings(root, 'audit_archives = ["syslog+tls://logs.example"]') == ExitStatus.WAITING
    assert apply_settings(root, "identity = true") == ExitStatus.WAITING
    assert not list_problems(root)
    advised = capsys.readouterr().err.rpartition("next: keystead ")[2].split()
    assert run_cli([*advised, "--output", "request"]) == 0
    assert Path("request").exists()


def test_an_edit_of_a_generated_file_is_saved_aside_and_named_until_the_settings_have_it(root, capsys) -> None:
    file = root / "etc/keystead/cryptography.toml"
    generated = file.read_text()
    file.write_text(f"{generated}most_keys = 200000\n")  # which lands in the table of the region
    assert "[overrides.cryptography] most_keys = 200000" in list_problems(root)["generated-file-edited"]

    prepare_start(file.parent)  # as a unit does
    assert file.read_text() == generated
    assert "200000" in file.with_suffix(".toml.edited-1").read_text()
    assert apply_settings(root, "cores = 3") == 0
    assert "most_keys = 200000" in capsys.readouterr().err
    assert "[overrides.cryptography] most_keys = 200000 and then" in list_problems(root)["generated-file-edited"]
    assert apply_settings(root, "[overrides.cryptography]\nmost_keys = 200000") == 0
    assert not list_problems(root)


def test_a_deleted_or_damaged_generated_file_is_restored(root) -> None:
    before = read_configurations(root)
    (root / "etc/keystead/cryptography.toml").unlink()
    (root / "etc/keystead/module-1.toml").write_text("damaged")
    assert "generated-file-edited" in list_problems(root)
    assert apply_settings(root) == 0
    assert read_configurations(root) == before


def test_a_command_applies_only_its_own_value_and_keeps_comments(root) -> None:
    edit_settings(root, "most_keys = 5  # not yet")
    assert run_cli(["host", "cores", "3", "--root", str(root)]) == 0
    assert "most_keys = 5  # not yet" in (root / "etc/keystead/keystead.toml").read_text()
    assert list_problems(root)["settings-not-applied"].partition(";")[0].endswith("is not applied: most_keys")
    assert existing_host.read_settings(root).cores == 3


def test_a_drop_in_follows_the_archives_and_its_edit_is_saved(root) -> None:
    assert apply_settings(root, 'audit_archives = ["/first"]') == 0
    drop_in = root / "etc/systemd/system/keystead-audit.service.d/archive.conf"
    drop_in.write_text(f"{drop_in.read_text()}Nice=5\n")
    file = root / "etc/keystead/keystead.toml"
    file.write_text(file.read_text().replace("/first", "/second"))
    assert apply_settings(root) == 0
    assert "/second" in drop_in.read_text()
    assert "Nice=5" in drop_in.with_suffix(".conf.edited").read_text()


def test_show_says_where_each_setting_comes_from(root, capsys) -> None:
    assert apply_settings(root, 'cores = 3\noverrides.coordinator.notify = ["https://a.example/secret"]') == 0
    file = root / "etc/keystead/keystead.toml"
    file.write_text(file.read_text().replace("cores = 3", "cores = 4"))
    capsys.readouterr()
    assert run_cli(["host", "show", "--root", str(root), "--json"]) == 0
    found = {
        entry["name"]: (entry["value"], entry["source"]) for entry in json.loads(capsys.readouterr().out)["settings"]
    }
    assert found["host"] == ("192.0.2.1", "keystead.toml")
    assert found["port"] == (7600, "default")
    assert found["cores"] == (3, "last applied")
    assert found["overrides.coordinator.notify"] == ("(hidden)", "keystead.toml")


def test_only_root_and_the_coordinator_can_read_a_webhook(root, monkeypatch) -> None:
    directory, given = root / "etc/keystead", []
    without = summarize_settings(directory)
    edit_settings(root, 'overrides.coordinator.notify = ["https://a.example/hook-secret"]')
    (directory / "keystead.toml").chmod(0o644)
    with monkeypatch.context() as patch:
        patch.setattr(os, "geteuid", lambda: 0)
        patch.setattr(os, "fchown", lambda _file, user, _group: given.append(user))
        apply.apply_file(root, apply.ApplyOptions(), TerminalDialog())
    assert given == [existing_host.read_accounts(root).users["keystead-coordinator"]] * 2
    file = directory / "coordinator.toml"
    file.write_text(f"notify_after = 1\n{file.read_text()}")
    prepare_start(directory)
    assert read_configurations(root)["coordinator"]["notify"] == ["https://a.example/hook-secret"]
    assert not list_public_files(directory, "hook-secret")

    digest, summary = compute_digest(existing_host.read_settings(root)), summarize_settings(directory)
    assert list_differences(without, summary) == ["webhooks of the coordinator service"]
    (directory / "applied/webhooks.json").unlink()  # which the link and other users cannot read
    assert (compute_digest(existing_host.read_settings(root)), summarize_settings(directory)) == (digest, summary)


def test_an_override_cannot_have_the_password_of_the_database(root, capsys) -> None:
    assert apply_settings(root, 'overrides.coordinator.repository = "postgresql://a:db-secret@db.example/a"') == 2
    assert "db-secret" not in capsys.readouterr().err


def test_an_override_for_an_unknown_process_is_refused_unless_it_has_outlived_its_process(root, capsys) -> None:
    before = read_configurations(root)
    assert apply_settings(root, "[overrides.module-9]\ncache_mib = 9") == 2
    assert "module-1, module-2" in capsys.readouterr().err
    assert read_configurations(root) == before

    apply.record_values(root, overrides={"module-9": {"cache_mib": 9}})
    assert apply_settings(root, "[overrides.module-2]\ncache_mib = 9\n[overrides.kmip]\nmost_keys = 9") == 0


def test_under_compose_a_change_is_not_applied_until_its_containers_have_restarted(root, monkeypatch, capsys) -> None:
    record = root.parent / "monitoring.runs"
    run_record.record_start(record)
    os.utime(record, (0, 0))
    monkeypatch.setattr(existing_host, "is_in_containers", lambda _: True)
    monkeypatch.setattr(compose, "is_selected", lambda: True)
    monkeypatch.setattr(compose, "locate_run_record", lambda _: record)
    edit_settings(root, "rotation_age = 86400")
    for is_first in (True, False):
        assert apply_settings(root, "", "--json") == ExitStatus.WAITING
        printed = capsys.readouterr()
        assert json.loads(printed.out)["changed"] == is_first
        assert "docker compose restart coordinator" in printed.err
        assert list_problems(root)["settings-not-applied"].endswith("docker compose restart coordinator")

    os.utime(record, (2**32, 2**32))
    assert not list_problems(root)
    assert apply_settings(root) == 0
    assert "already has these settings" in capsys.readouterr().out
