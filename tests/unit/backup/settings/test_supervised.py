"""A directory that is restored for ``keystead up`` gets the original's settings, apart from local and held ones."""

import json
import shutil
from pathlib import Path

import pytest

from keystead.admin.backup.settings.applied import back_up_settings
from keystead.admin.backup.status.automatic_status import check_automatic_backups
from keystead.backup.full import create
from keystead.backup.settings import supervised
from keystead.backup.state.continuous_files import read_policy
from keystead.host.config import applied
from keystead.host.config.host_settings import HostSettings
from keystead.host.config.settings_file import convert_settings, read_settings_file, write_settings_file
from keystead.host.exit_status import ExitStatus
from keystead.output.printing import TerminalDialog
from keystead.output.result import Result
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site, host = backup_host.site, backup_host.host

SHARED = {
    "port": 7700,
    "rotation_age": 86_400,
    "request_quotas": ["CreateKey=20", "all=inf"],
    "identity": True,
    "kmip": {"port": 5697, "tls_names": ["kmip.example"]},
    "overrides": {"cryptography": {"standby_seconds": 7}},
}
ARCHIVE = {"audit_archives": ["/mnt/archive"]}


def apply(host, values):
    settings = convert_settings(values)
    write_settings_file(host.data / "keystead.toml", settings)
    applied.write_record(host.data / "run", settings)
    (host.data / "run/coordinator.toml").touch()


def restore(site) -> HostSettings:
    shutil.rmtree("restored", ignore_errors=True)
    site.restore("--data", "restored")
    return read_settings_file(Path("restored/keystead.toml"))


def list_problems(host):
    return [problem.code for problem in check_automatic_backups(host.data, None)[1]]


def test_the_check_fails_until_a_backup_has_the_applied_settings(site, host):
    apply(host, SHARED)
    assert list_problems(host) == ["backup-lacks-settings"]
    assert back_up_settings(host.data, TerminalDialog()).status is ExitStatus.DONE  # the coordinator is stopped
    order = read_policy(host.data).order
    host.run_round(order=order)
    assert back_up_settings(host.data, TerminalDialog()) == Result()
    assert (list_problems(host), read_policy(host.data).order) == ([], order)

    (host.data / "keystead.toml").write_text("rotation_age = 1\n")  # which nobody has applied
    host.back_up()
    assert restore(site) == convert_settings(SHARED)


def test_a_backup_that_could_not_read_the_settings_fails_the_check(host):
    apply(host, SHARED)
    (host.data / "run/applied/settings.json").write_text("damaged")
    host.back_up()
    apply(host, SHARED)
    assert list_problems(host) == ["backup-lacks-settings"]


def test_local_settings_are_named_and_the_archive_waits(site, host):
    overrides = {"coordinator": {"notify": ["https://hooks.example/secret"]}, "cryptography": {"cache_mib": 9}}
    apply(host, ARCHIVE | {"cores": 3, "key_stores": "/stores.toml", "overrides": overrides})
    host.back_up()
    assert restore(site) == HostSettings()
    for text in ("key_stores", "overrides.coordinator.notify", "overrides.cryptography.cache_mib", "/mnt/archive"):
        assert text in site.messages
    assert "secret" not in Path("restored/up-settings.json").read_text()
    assert supervised.list_held_places(Path("restored")) == ["the audit archive /mnt/archive"]
    assert [supervised.release_held_settings(Path("restored")) for _ in range(2)] == [True, False]
    assert read_settings_file(Path("restored/keystead.toml")) == convert_settings(ARCHIVE)


def test_the_operators_certificate_travels_and_no_open_port_is_left_without_it(site, host):
    for name in ("tls_cert", "tls_key"):
        Path(name).write_text(f"content of {name}")
    apply(host, {"host": "192.0.2.1", **{name: str(site.folder / name) for name in ("tls_cert", "tls_key")}})
    host.back_up()
    restored = restore(site)
    assert (restored.host, restored.tls_key.read_text()) == ("192.0.2.1", "content of tls_key")
    assert restored.tls_key.is_relative_to(site.folder / "restored")
    assert restored.tls_key.stat().st_mode & 0o077 == 0
    Path("tls_key").unlink()
    host.back_up()
    assert restore(site) == HostSettings()
    assert "tls_cert, tls_key, host" in site.messages


def test_the_members_for_the_last_release_restore_the_same_settings(tmp_path):
    content = supervised.collect_settings(convert_settings(SHARED | ARCHIVE))
    assert content.edits["coordinator"] == {"rotation_age": 86_400}
    old = {"options": f"{content.options} --dev --no-tls --cores=2 --storage-port=0", "edits": content.edits}
    (tmp_path / "up-settings.json").write_text(json.dumps(old))
    supervised.write_restored_file(tmp_path)
    assert read_settings_file(tmp_path / "keystead.toml") == convert_settings(SHARED)
    assert list(supervised.describe_lost_settings(tmp_path, is_production=False)) == [
        "this host uses the audit archive /mnt/archive only once it has taken over"
    ]


@pytest.mark.parametrize(
    "content",
    [
        {"chosen": {"weed": "/bin/sh", "future": 1, "port": "?", "overrides": {"module": {"strict": False}}}},
        {"options": "--weed=/bin/sh --tls-cert=/a --tls-key=/b", "edits": {"coordinator": {"group_may_connect": True}}},
    ],
)
def test_a_backup_cannot_set_a_local_field(site, host, content):
    (host.data / "up-settings.json").write_text(json.dumps(content))
    host.back_up()
    assert restore(site) == HostSettings()
    assert "does not inherit the settings" in site.messages


def test_the_file_that_the_last_release_copies_into_a_backup_is_not_restored(site, host, monkeypatch):
    monkeypatch.setattr(create, "_EXCLUDED_FILE_NAMES", vars(create)["_EXCLUDED_FILE_NAMES"] - {"keystead.toml"})
    write_settings_file(host.data / "keystead.toml", convert_settings(ARCHIVE))
    host.back_up()
    site.restore("--data", "restored")
    assert not Path("restored/keystead.toml").exists()
