"""``keystead init`` under Compose: variables win over a backup, and a backup wins over the defaults."""

import tomllib
from pathlib import Path

import pytest

from keystead.admin.provision.changes.apply import install_settings
from keystead.admin.provision.setup import compose_host
from keystead.admin.provision.setup.host_options import HostOptions
from keystead.backup.settings.value import InstallationSettings, ServiceSettings
from keystead.errors import OperatorError
from keystead.host.config import production

RESTORED = InstallationSettings(name="keys.example", services={"cryptography": ServiceSettings({}, has_tls=True)})


@pytest.fixture
def host(tmp_path, monkeypatch) -> HostOptions:
    """Return the options for a host whose modules are not strict. Installing it is what other tests are for."""
    monkeypatch.setattr(compose_host, "initialize_host", lambda *_, **__: 0)
    monkeypatch.setattr(compose_host, "list_missing_protections", list)
    monkeypatch.setattr(compose_host, "migrate_host_settings", lambda _: None)
    monkeypatch.setenv("KEYSTEAD_COMPOSE_DIRECTORY", str(tmp_path))
    options = HostOptions(root=tmp_path)
    (options.state_directory / "incoming").mkdir(parents=True)
    (tmp_path / "etc/keystead").mkdir(parents=True)
    settings = production.ProductionSettings(
        domain="ab" * 32, region="us-east-1", modules={"module-1": False}, strict=False
    )
    install_settings(tmp_path, settings)
    return options


def start(host: HostOptions) -> bool:
    """Return whether the module is strict afterwards."""
    assert compose_host.initialize_containers(host, [], None) == 0
    return tomllib.loads((host.root / "etc/keystead/module-1.toml").read_text()).get("strict", False)


@pytest.mark.parametrize(
    ("variables", "restored", "region", "name"),
    [
        ({"KEYSTEAD_REGION": "", "KEYSTEAD_PUBLIC_NAME": ""}, InstallationSettings(), None, "localhost"),
        ({"KEYSTEAD_REGION": "", "KEYSTEAD_PUBLIC_NAME": ""}, RESTORED, None, "keys.example"),
        ({"KEYSTEAD_REGION": "eu-west-1", "KEYSTEAD_PUBLIC_NAME": "new.example"}, RESTORED, "eu-west-1", "new.example"),
    ],
)
def test_only_a_variable_overrides_a_backup(variables, restored, region, name):
    options = compose_host.add_defaults(HostOptions(root=Path("/")), variables, restored)
    assert (options.region, options.tls_names[0], options.strict) == (region, name, True)
    assert ("--tls-name" in options.given) == (name == "new.example")


def test_a_new_host_without_protections_is_refused_until_they_are_waived(host, monkeypatch):
    monkeypatch.setattr(compose_host, "list_missing_protections", lambda: ["secret_memory"])
    with pytest.raises(OperatorError, match="echo KEYSTEAD_STRICT=false >> "):
        start(host)
    monkeypatch.setenv("KEYSTEAD_STRICT", "false")
    assert not start(host)


@pytest.mark.parametrize("missing", [[], ["secret_memory"]])
def test_an_existing_host_becomes_strict_only_if_its_modules_then_start(host, monkeypatch, missing):
    (host.state_directory / "installation.toml").touch()
    monkeypatch.setattr(compose_host, "list_missing_protections", lambda: missing)
    assert start(host) == (not missing)


def test_a_start_saves_an_edit_of_a_generated_file_aside(host, monkeypatch):
    monkeypatch.setenv("KEYSTEAD_STRICT", "false")
    (host.state_directory / "installation.toml").touch()
    (host.root / "etc/keystead/module-1.toml").write_text("strict = true")
    assert not start(host)
    assert (host.root / "etc/keystead/module-1.toml.edited-1").read_text() == "strict = true"


def test_a_restore_adds_only_known_variables_that_are_not_set(host, monkeypatch):
    stored = "KEYSTEAD_PORT=443\nKEYSTEAD_LISTEN_ADDRESS=0.0.0.0\nDOCKER_HOST=x\nKEYSTEAD_MOUNTS=$(id)\n"
    (host.state_directory / "incoming/compose.env").write_text(f"{stored}COMPOSE_FILE=compose.yaml:lost.yaml")
    (host.root / "compose.yaml").touch()
    monkeypatch.setenv("KEYSTEAD_LISTEN_ADDRESS", "127.0.0.1")
    start(host)
    added = ["COMPOSE_FILE=compose.yaml", "KEYSTEAD_PORT=443"]
    assert (host.root / ".env").read_text().splitlines() == ["", "# From the backup", *added]
    recorded = (host.state_directory / "compose.env").read_text().splitlines()
    assert set(recorded) == {*added, "KEYSTEAD_LISTEN_ADDRESS=127.0.0.1"}
