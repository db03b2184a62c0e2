"""The checks that stop a conversion before it needs systemd. ``tests/hosts`` has the rest."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from keystead.admin.provision.changes.apply import install_settings
from keystead.admin.provision.database import grow
from keystead.admin.provision.database.switch import DatabaseSwitch
from keystead.admin.provision.setup.host_options import HostOptions
from keystead.errors import ForbiddenError
from keystead.host import builtin_database, service_names
from keystead.host.config import production, toml_io
from keystead.host.config.host_settings import TlsServerSettings
from keystead.host.data_directory import GROWTH_DIRECTORY, Installation
from keystead.host.system import HostDisk

OPTIONS = HostOptions(
    layout=production.DeploymentLayout.SYSTEMD,
    root=Path(),
    region=None,
    account_id=None,
    modules=0,
    database=builtin_database.DATABASE_URL,
    database_password=None,
    name="host-a",
    address="127.0.0.1:7601",
)
BARE = production.ProductionSettings(domain="00", region="eu-central-1", modules={"module-1": False})
FULL = replace(
    BARE,
    kmip=TlsServerSettings(port=5696),
    identity=True,
    object_store="https://s3.example",
    issuer_hosts=("issuer.example",),
    key_stores=production.KEY_STORE_BACKENDS_FILE,
)


@pytest.mark.parametrize("settings", [BARE, FULL, replace(FULL, name="host-a")])
def test_a_grown_host_is_configured_like_a_new_one(settings: production.ProductionSettings) -> None:
    current = production.build_configurations(settings)
    grown = replace(
        settings, database=OPTIONS.database, has_database_credentials=True, name="host-a", address=OPTIONS.address
    )
    assert current | grow.plan_configurations(current, grown) == production.build_configurations(grown)


@pytest.mark.parametrize("service", ["coordinator", "cryptography"])
def test_a_service_with_another_database_is_refused(service: str) -> None:
    current = production.build_configurations(BARE)
    current[service] = toml_io.replace_fields(current[service], {"repository": "/srv/keys.sqlite"})
    with pytest.raises(ForbiddenError, match=f"repository of the {service}"):
        grow.plan_configurations(current, BARE)


@pytest.fixture
def options(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> HostOptions:
    options = replace(OPTIONS, root=tmp_path)
    state = options.state_directory
    state.mkdir(parents=True)
    (state / "installation.toml").write_text(toml_io.dump(Installation("0", "r", "00")))
    service_names.write_module_list(state, ("module-1",))
    install_settings(tmp_path, BARE)
    monkeypatch.setattr(grow, "_ROOT", tmp_path)
    monkeypatch.setattr(grow, "_STATE", state)
    monkeypatch.setattr(grow, "_WORK_DIRECTORY", state / GROWTH_DIRECTORY)
    return options


def test_a_host_that_lost_its_sqlite_file_is_not_converted(options: HostOptions, tmp_path: Path) -> None:
    """An earlier attempt, which would be discarded, may have the only copy of the keys."""
    with pytest.raises(ForbiddenError, match="is missing"):
        grow._convert(options, DatabaseSwitch(tmp_path))  # noqa: SLF001 - the command needs installed units


def test_the_database_of_an_earlier_installation_survives(
    options: HostOptions, monkeypatch: pytest.MonkeyPatch
) -> None:
    earlier = options.state_directory / "database"
    HostDisk(earlier).write("keys", b"the only copy")
    monkeypatch.setattr(builtin_database, "STATE_DIRECTORY", earlier)
    monkeypatch.setattr(DatabaseSwitch, "require_old_database", lambda _: None)
    monkeypatch.setattr(grow, "_check_host", lambda _: None)
    for step in ("_prepare_database", "_discard_preparations"):  # they would change this machine
        monkeypatch.setattr(grow, step, lambda *_: pytest.fail("the earlier database would be lost"))
    with pytest.raises(ForbiddenError, match="earlier installation"):
        grow._convert(options, DatabaseSwitch(options.root))  # noqa: SLF001 - the command needs installed units
    assert (earlier / "keys").exists()
    assert not (options.state_directory / GROWTH_DIRECTORY).exists()  # with it, a repetition would discard the files
