"""A restored or admitted host is the same installation for clients, without any option."""

import json
import re
import shutil
import stat
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from keystead.admin.backup.common.omissions import describe_missing_settings
from keystead.admin.provision import existing_host
from keystead.admin.provision.changes import apply
from keystead.admin.provision.existing_host import read_configurations
from keystead.admin.provision.setup.inherit import apply_settings
from keystead.backup.settings.reading import read_settings
from keystead.backup.settings.value import SETTINGS_FILE, read_settings_file
from keystead.backup.state import continuous_files, state_files
from keystead.core.backup.catalog import BackupPolicy
from keystead.host.certificate_store import read_trust
from keystead.host.config.shared_fields import list_differences, summarize_settings
from keystead.host.endpoint import read_endpoint_file
from keystead.host.terminal import ExitStatus
from tests.acceptance.production_hosts import ProductionHost
from tests.backup_files import write_unencrypted_file
from tests.certificates import create_localhost_certificate
from tests.unit.admin.provision.setup.hosts import (
    ALL_SERVICES,
    read_presented_chains,
    restore_host,
    run,
    set_up_host,
)

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("inherit")]
STATE = "var/lib/keystead"


def override(root: Path, process: str, **fields: object) -> None:
    own = existing_host.read_settings(root).overrides
    apply.record_values(root, overrides=own | {process: own.get(process, {}) | fields})


def edit_backup(root: Path, edit: Callable[[dict], object]) -> None:
    file = root / STATE / "incoming" / SETTINGS_FILE
    content = json.loads(file.read_text())
    edit(content)
    file.write_text(json.dumps(content))


@pytest.fixture(scope="module")
def template(tmp_path_factory):
    root = set_up_host(tmp_path_factory.mktemp("t") / "a", f"{ALL_SERVICES} --tls-name keys.example")
    apply.record_values(root, trusted_proxies=("10.0.0.1",), request_quotas=("all=inf",), rotation_age=86_400)
    override(root, "coordinator", notify=["https://hooks.example/hook-secret"])
    (root / "etc/keystead/audit.env").write_text("NAME=archive-secret\n")
    return root


@pytest.fixture
def original(template, tmp_path):
    return shutil.copytree(template, tmp_path / "a", symlinks=True)


@pytest.fixture
def new(tmp_path):
    (tmp_path / "b/archive").mkdir(parents=True)
    return tmp_path / "b"


def compare(one: Path, other: Path) -> list[str]:
    return list_differences(*(summarize_settings(root / "etc/keystead") for root in (one, other)))


def use_own_certificate(root: Path) -> None:
    """Give the front end and the storage service one file with a certificate and its key."""
    (root / "both.pem").write_bytes(b"".join(path.read_bytes() for path in create_localhost_certificate(root)))
    assert run(f"host endpoint --replace-authority --tls-cert /both.pem --tls-key /both.pem --root {root}") == 0


@pytest.mark.parametrize("is_of_last_release", [False, True])
def test_a_restored_host_has_the_services_certificates_and_settings_of_the_original(original, new, is_of_last_release):
    (original / "etc/keystead/keystead.toml").write_text("rotation_age = 1\n")  # which nobody has applied
    restore_host(original, new)
    if is_of_last_release:
        edit_backup(new, lambda content: content.pop("chosen"))
    assert run(f"init --take-over --root {new}") == 0
    assert read_configurations(new) == read_configurations(original)
    assert read_presented_chains(new) == read_presented_chains(original)
    assert read_settings(new) == read_settings(original)
    assert stat.S_IMODE((new / "etc/keystead/audit.env").stat().st_mode) == 0o600
    assert not list((new / STATE).rglob("settings.json"))


def test_an_operators_certificate_survives_two_restores_and_its_key_stays_private(original, new, tmp_path):
    use_own_certificate(original)
    third = tmp_path / "c"
    (third / "archive").mkdir(parents=True)
    for source, root in ((original, new), (new, third)):
        assert run(f"init --take-over --root {restore_host(source, root)}") == 0
        assert read_presented_chains(root) == read_presented_chains(original)
        assert read_trust(root).fingerprint == read_trust(original).fingerprint
        assert read_endpoint_file(root / STATE).url == read_endpoint_file(original / STATE).url
        assert not any(b"PRIVATE" in file.read_bytes() for file in (root / "etc/keystead").rglob("*.*"))


def test_given_options_win_and_the_same_name_keeps_the_certificate(original, new):
    options = "--operator-key key --tls-name keys.example --port 7600 --audit-archive /other --audit-keep 30"
    assert run(f"init {options} --root {restore_host(original, new)}") == 0
    found = read_configurations(new)
    assert (found["cryptography"].port, found["module-2"].audit_keep) == (7600, 30)
    assert found["audit"].destinations == ["/other"]
    assert read_presented_chains(new).items() <= read_presented_chains(original).items()


def test_a_rehearsal_leaves_the_archive_and_the_objects_alone_until_it_takes_over(original, new, capsys):
    assert run(f"init --root {restore_host(original, new)}") == 0
    assert compare(original, new) == ["the storage service runs only here", "the audit service runs only here"]
    (advice,) = re.findall("rehearsal, run: keystead (.*)", capsys.readouterr().err)
    assert run(advice) == 0
    assert compare(original, new) == []


def test_an_archive_that_is_not_mounted_is_not_created_and_stops_nothing_else(original, new):
    (new / "archive").rmdir()
    assert run(f"init --take-over --root {restore_host(original, new)}") == ExitStatus.WAITING
    assert compare(original, new) == ["the audit service runs only here"]
    (new / "archive").mkdir()
    assert run(f"init --take-over --root {new}") == 0
    assert compare(original, new) == []


def test_taking_over_again_shares_an_archive_that_was_mounted_since(original, new):
    assert run(f"init --take-over --root {restore_host(original, new)}") == 0
    (new / "archive" / ("ab" * 16)).mkdir()
    (new / "archive").chmod(0o700)
    users = new / "etc/passwd"  # the share belongs to the original's archiver, which had another ID
    users.write_text(re.sub(r"(keystead-audit:[^:]*):\d+", r"\1:54321", users.read_text()))
    assert run(f"init --take-over --root {new}") == 0
    assert stat.S_IMODE((new / "archive").stat().st_mode) == 0o1770


def test_an_address_of_the_lost_host_does_not_become_every_address(original, new, capsys):
    assert run(f"host endpoint --host 192.0.2.77 --root {original}") == 0
    assert run(f"init --root {restore_host(original, new)}") == 0
    assert read_configurations(new)["kmip"].host == "127.0.0.1"
    (advice,) = re.findall("next: keystead (host endpoint .*)", capsys.readouterr().err)
    assert run(advice.replace("ADDRESS", "192.0.2.78")) == 0


def test_a_backup_without_settings_asks_for_the_name_that_clients_use(original, new, capsys):
    (restore_host(original, new) / STATE / "incoming" / SETTINGS_FILE).unlink()
    assert run(f"init --take-over --root {new}") == ExitStatus.USAGE
    assert "--tls-name" in capsys.readouterr().err
    assert run(f"init --take-over --tls-name keys.example --root {new}") == 0


def test_a_damaged_record_does_not_stop_the_backup(original, new, capsys):
    assert describe_missing_settings(original / STATE).status is ExitStatus.DONE
    (original / "etc/keystead/applied/settings.json").write_text("damaged")
    assert describe_missing_settings(original / STATE).status is ExitStatus.WAITING
    restore_host(original, new)
    assert "this backup lacks the settings" in capsys.readouterr().err


def test_a_file_that_the_backup_could_not_read_is_named(original, new, capsys):
    override(original, "fetcher", authorities="/missing.pem")
    assert run(f"init --root {restore_host(original, new)}") == 0
    assert "does not inherit authorities of the fetcher service" in capsys.readouterr().err


@pytest.mark.parametrize("is_of_last_release", [False, True])
def test_settings_choose_no_path_and_no_local_field(original, new, capsys, is_of_last_release):
    def plant(content):
        content["services"]["module"]["files"]["../planted"] = "AAAA"
        content["services"]["module"]["fields"] |= {"strict": False, "future": 1}
        content["chosen"] |= {"strict": False, "key_stores": "/planted", "most_keys": "invalid"}
        content["chosen"]["overrides"]["module"] = {"strict": False, "future": 1}
        if is_of_last_release:
            del content["chosen"]

    edit_backup(restore_host(original, new), plant)
    assert run(f"init --take-over --root {new}") == 0
    assert read_configurations(new) == read_configurations(original)
    assert not list(new.rglob("*planted*"))
    assert "does not inherit the setting overrides.module.future" in capsys.readouterr().err


def test_a_backup_names_its_bucket_without_the_credentials(original, new):
    bucket = state_files.BackupSettings(bytes(32), "s3://b/p", state_files.S3Settings("id", "secret", "r"), 0)
    continuous_files.write_state_file(original / STATE, state_files.SETTINGS_FILE, bucket)
    continuous_files.write_policy(original / STATE, BackupPolicy("", (), keep=3))
    plan = read_settings_file(restore_host(original, new) / STATE / "incoming").backups
    assert (plan.target, plan.s3, plan.keep) == ("s3://b/p", None, 3)


def test_the_public_part_has_no_secret(original):
    use_own_certificate(original)
    settings = read_settings(original)
    public = repr(msgspec.to_builtins(settings.without_secrets(), builtin_types=[bytes]))
    assert not re.search("PRIVATE|-secret", public + repr(settings))


@pytest.mark.parametrize("prepare", [read_settings, use_own_certificate])
def test_a_host_that_is_set_up_gets_what_it_lacks_and_a_new_backup(original, new, prepare):
    prepare(original)
    set_up_host(new, "--audit-archive /former")
    continuous_files.write_policy(new / STATE, BackupPolicy("", ()))
    assert "trusted_proxies of the cryptography service" in compare(original, new)
    assert set(apply_settings(new, read_settings(original))) == {"storage", "identity", "kmip", "fetcher", "events"}
    assert compare(original, new) == []
    assert read_presented_chains(new) == read_presented_chains(original)
    assert '"/archive"' in (new / "etc/systemd/system/keystead-audit.service.d/archive.conf").read_text()
    assert continuous_files.read_policy(new / STATE).order
    assert apply_settings(new, read_settings(original)) == []


@pytest.mark.parametrize("options", ["", "--take-over --operator-key key", "--recovery-key r --operator-key key"])
def test_the_command_for_a_restored_host_creates_no_empty_domain(new, options):
    host = ProductionHost(new)
    assert run(f"init {options} --root {new}") == ExitStatus.USAGE
    assert not host.state.exists()


def test_a_mistyped_recovery_key_changes_nothing(original, new):
    assert run(f"init --recovery-key {new}/typo --root {restore_host(original, new)}") == ExitStatus.NOT_FOUND
    assert not (new / "etc/keystead").exists()


def test_a_production_backup_that_is_restored_elsewhere_names_the_staging_directory(original, new, capsys):
    write_unencrypted_file(original / STATE, new / "backup", root_slots=True)
    assert run(f"restore {new}/backup --data {new}/data") == 0
    assert f"restore again with --data /{STATE}/incoming" in capsys.readouterr().err


def override_fields_of_each_class(root: Path) -> None:
    override(root, "cryptography", front_ends=0, standby_seconds=0)
    override(root, "metrics", host="127.0.0.2")
    override(root, "module-2", partners="/etc/partners.toml")


@pytest.mark.parametrize("is_of_last_release", [False, True])
def test_a_restore_keeps_shared_and_restored_overrides_and_names_the_others(original, new, capsys, is_of_last_release):
    override_fields_of_each_class(original)
    restore_host(original, new)
    if is_of_last_release:
        edit_backup(new, lambda content: content.pop("chosen"))
    assert run(f"init --take-over --root {new}") == 0
    found, expected = read_configurations(new), read_configurations(original)
    assert [name for name in expected if found[name] != expected[name]] == ["module-2"]
    assert re.findall("does not inherit (.*)", capsys.readouterr().err) == ["the setting overrides.module-2.partners"]


def test_an_added_host_takes_only_shared_settings_and_names_those_that_it_loses(original, new, capsys):
    shutil.copytree(original, new, symlinks=True, dirs_exist_ok=True)
    override_fields_of_each_class(original)
    assert "standby_seconds of the cryptography service" in compare(original, new)
    override(new, "coordinator", rotation_settle=5)
    override(new, "cryptography", cache_mib=9)
    apply_settings(new, read_settings(original))
    assert compare(original, new) == []
    found = read_configurations(new)
    assert (found["metrics"].host, found["cryptography"].cache_mib) == ("127.0.0.1", 9)
    printed = capsys.readouterr().err
    assert "does not inherit the setting overrides.metrics.host" in printed
    assert "overrides.coordinator.rotation_settle: 5 -> not set" in printed


@pytest.mark.parametrize("address", ["192.0.2.77", ""])
def test_a_missing_metrics_address_does_not_become_every_address(original, new, address):
    override(original, "metrics", host=address)
    assert run(f"init --root {restore_host(original, new)}") == 0
    assert read_configurations(new)["metrics"].host == "127.0.0.1"


def test_the_metrics_address_of_a_container_is_not_carried(original):
    in_container = replace(existing_host.read_settings(original), metrics_host="0.0.0.0")  # noqa: S104 - nothing listens
    apply.record_settings(original, in_container)
    settings = read_settings(original)
    assert "metrics" not in repr((settings.chosen, settings.services))


def test_a_given_archive_is_not_hidden_by_an_override_of_the_original(original, new):
    override(original, "audit", destinations=["/archive"])
    assert run(f"init --audit-archive /other --root {restore_host(original, new)}") == 0
    assert read_configurations(new)["audit"].destinations == ["/other"]
