"""The files that 0.12 left become a settings file with the same effect."""

import shutil
import tarfile

import pytest
from msgspec.structs import replace

from keystead.admin.provision.upgrade.settings_migration import (
    forecast_losses,
    migrate_host_settings,
    migrate_up_settings,
    needs_migration,
)
from keystead.errors import OperatorError
from keystead.host.config import applied, production
from keystead.host.config.older_hosts import load_file
from keystead.host.config.settings_file import list_changes, read_settings_file
from keystead.host.config.toml_io import dump, read_fields, replace_fields
from tests.release_files import RELEASES
from tests.unit.admin.provision.host_files import list_public_files, read_all


def unpack(name, folder):
    with tarfile.open(RELEASES / "12" / f"{name}.tar.xz") as packed:
        packed.extractall(folder, filter=lambda member, _: None if member.issym() else member)  # noqa: S202 - our own


def prepend(file, line):
    file.write_text(f"{line}\n{file.read_text()}")


class Host:
    """The production host of the last release."""

    def __init__(self, folder):
        unpack("host", folder)
        self.root = folder / "root"
        self.data, self.directory = self.root / "var/lib/keystead", self.root / "etc/keystead"
        (self.data / "domain/format-level").write_text("12")

    def read_files(self):
        return {file.stem: load_file(file) for file in self.directory.glob("*.toml") if file.stem != "keystead"}

    def migrate(self):
        """Return the settings in the file, which must generate exactly what the host had."""
        before = self.read_files()
        migrate_host_settings(self.root)
        record = applied.read_record(self.directory, production.ProductionSettings)
        assert production.build_configurations(record) == before == self.read_files()
        assert not needs_migration(self.data)
        assert not applied.list_edits(self.directory)
        return read_settings_file(self.directory / "keystead.toml"), record


@pytest.fixture
def host(tmp_path):
    return Host(tmp_path)


def test_the_edits_of_a_production_host_become_overrides(host):
    prepend(host.directory / "module-2.toml", "cache_mib = 9  # why")
    prepend(host.directory / "cryptography.toml", 'trusted_proxies = ["192.0.2.1"]')
    settings, record = host.migrate()
    assert not list_changes(settings, record)
    assert settings.overrides["module-2"] == {"cache_mib": 9}
    assert settings.tls_names == ("localhost", "127.0.0.1")
    assert "# why" in (host.directory / "module-2.toml").read_text()


def test_changes_after_going_back_are_migrated_until_the_upgrade_is_finished(host):
    host.migrate()
    prepend(host.directory / "keystead.toml", 'disk_encryption = "not applied yet"  # mine')
    prepend(host.directory / "coordinator.toml", "rotation_operations = 5")
    (host.directory / "kmip.toml").unlink()
    metrics = host.directory / "metrics.toml"
    metrics.write_text("".join(line for line in metrics.read_text().splitlines(keepends=True) if "kmip" not in line))
    settings, record = host.migrate()
    assert (settings.rotation_operations, settings.kmip) == (5, None)
    assert [change.name for change in list_changes(record, settings)] == ["disk_encryption"]

    (host.data / "domain/format-level").write_text("13")
    prepend(host.directory / "coordinator.toml", "notify_after = 1")
    assert not needs_migration(host.data)


def test_a_protected_webhook_stays_protected_and_in_the_file_of_the_last_release(host):
    file, url = host.directory / "coordinator.toml", "https://hooks.example/hook-secret"
    prepend(file, f'notify = ["{url}"]')
    file.chmod(0o640)
    assert not list(forecast_losses(host.data))
    settings, _ = host.migrate()
    assert settings.overrides["coordinator"]["notify"] == load_file(file).notify == [url]
    assert not list_public_files(host.directory, "hook-secret")


def test_a_password_in_the_url_of_the_database_is_named_with_a_step_that_works(host):
    def use_database(url):
        for name, configuration in host.read_files().items():
            fields = {"repository", "register"} & read_fields(configuration).keys()
            changed = replace_fields(configuration, dict.fromkeys(fields, url.replace("SERVICE", name)))
            (host.directory / f"{name}.toml").write_text(dump(changed))

    use_database("postgresql://keystead:db-secret@db.example/keystead")
    before = read_all(host.root)
    (loss,) = forecast_losses(host.data)
    assert "coordinator.toml" in loss.what
    assert "db-secret" not in str(loss)
    with pytest.raises(OperatorError, match="has a password"):
        migrate_host_settings(host.root)
    assert read_all(host.root) == before

    (parameter,) = (word for word in loss.next_step.split() if word.startswith("passfile="))
    use_database(f"postgresql://keystead@db.example/keystead?{parameter}")
    settings, record = host.migrate()
    assert (settings.database, record.has_database_credentials) == ("postgresql://keystead@db.example/keystead", True)


def test_the_migration_does_not_claim_a_file_that_it_could_not_write(host, capfd):
    (host.directory / "keystead.toml").write_text("prot = 1")
    migrate_host_settings(host.root)
    assert "were not written to" in capfd.readouterr().err


def test_an_invalid_file_is_named_before_anything_changes(host):
    prepend(host.directory / "kmip.toml", "prot = 1")
    (loss,) = forecast_losses(host.data)
    assert "kmip.toml" in loss.what
    with pytest.raises(OperatorError, match="prot"):
        migrate_host_settings(host.root)
    assert not (host.directory / "keystead.toml").exists()


def test_the_options_and_edits_of_up_are_migrated_also_after_going_back(tmp_path):
    unpack("options", tmp_path)
    data, older_files = tmp_path / "data", shutil.copytree(tmp_path / "data/run", tmp_path / "older")
    prepend(data / "regions/us-west-2/run/coordinator.toml", "notify_after = 3")
    prepend(data / "run/events.toml", "kepe = 1")
    assert ["events.toml" in loss.what for loss in forecast_losses(data)] == [True]
    migrate_up_settings(data)
    settings = read_settings_file(data / "keystead.toml")
    assert settings == applied.read_applied_settings(data)
    assert all((settings.kmip, settings.identity, settings.events, settings.tls_cert, settings.issuer_hosts))
    assert settings.overrides["us-west-2/coordinator"] == {"notify_after": 3}
    assert applied.list_edited_files(data / "run") == [data / "run/events.toml"], "the start saves it aside"

    shutil.copytree(older_files, data / "run", dirs_exist_ok=True)
    prepend(data / "run/cryptography.toml", "cache_mib = 7")
    migrate_up_settings(data)
    again = read_settings_file(data / "keystead.toml")
    assert again.overrides["cryptography"]["cache_mib"] == 7
    assert replace(again, overrides=settings.overrides) == settings
