"""``keystead up`` writes the configuration of its roles, and keeps what somebody has set there."""

import shutil
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
from msgspec import inspect
from msgspec.structs import replace

from keystead.admin.backup.restore.start_advice import advise_start
from keystead.backup.settings.reading import add_settings_to_copy
from keystead.host.config import production, supervised
from keystead.host.config.host_settings import TlsServerSettings
from keystead.host.config.module_schema import ROOT_SECRET_ID_FILE, ModuleConfiguration
from keystead.host.config.operator_edits import find_editable_fields
from keystead.host.config.schema import CoordinatorConfiguration, DeviceConfiguration
from keystead.host.config.service_table import SERVICES
from keystead.host.config.supervised import RegionSpec, prepare_coordinator, prepare_module
from keystead.host.config.supervised_settings import SUPERVISED_SETTINGS_FILE, collect_supervised_settings
from keystead.host.config.toml_io import dump, load, replace_fields
from keystead.host.data_directory import DataDirectory, Installation, RegionDirectory
from keystead.host.plan import IdentityEndpoint, StartupPlan
from keystead.host.service_names import HSM_CONFIG_FILE
from keystead.output.printing import print_result

MINIMAL_PLAN = StartupPlan(data="", known_as="localhost", listener=3, regions=(), account_id="")
PLAN_WITH_EVERY_OPTION = replace(
    MINIMAL_PLAN,
    known_as="keys.example",
    host="192.0.2.1",
    port=1,
    cores=7,
    tls_cert=Path("tls.pem"),
    tls_key=Path("tls.key"),
    public_name="keys.example",
    request_quotas=("all=1",),
    most_keys=1,
    attestation_roots=(Path("root.pem"),),
    key_stores=Path("key-stores.toml"),
    audit_archives=("/archive",),
    audit_keep=1,
    events=True,
    identity_names=("identity.example:7690",),
    issuer_hosts=("issuer.example",),
    kmip=TlsServerSettings(port=6, listener=6),
)


def write_all(plan: StartupPlan, database: str | None = None) -> dict[str, Any]:
    """Write the configuration of every role as a start does, and return it by role."""
    served = RegionSpec(RegionDirectory("eu-west-1", Path()), "ab" * 32, ("module-1", "module-2"), database)
    for name in served.modules:
        Path(name).mkdir(exist_ok=True)
    Path("module-1", HSM_CONFIG_FILE).write_text('library = "a"\ntoken = "b"\npin_file = "c"\ndomain_keys = true\n')
    Path("module-2", ROOT_SECRET_ID_FILE).touch()
    for name in served.modules:
        prepare_module(name, plan, served.location)
    prepare_coordinator(served)
    storage = SimpleNamespace(port=2, listener=4, object_store_ports=(3,))
    supervised.prepare_services(
        replace(plan, storage=storage, identity=IdentityEndpoint(4, 5), metrics_port=5), [served]
    )
    return {path.stem: load(path, SERVICES[path.stem.partition("-")[0]].schema) for path in Path("run").glob("*.toml")}


def list_tables(configuration: Any) -> Iterator[Any]:
    yield configuration
    yield from getattr(configuration, "regions", ())


def find_fields_with_values(configurations: dict[str, Any]) -> set[tuple[type, str]]:
    """Return the fields that are required, or differ from their default in some configuration."""
    found = set()
    for table in (table for configuration in configurations.values() for table in list_tables(configuration)):
        for field in msgspec.structs.fields(table):
            default = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
            if getattr(table, field.name) != default:
                found.add((type(table), field.name))
    return found


def make_other_value(kind: inspect.Type, value: Any) -> Any:
    """Return a valid value of a field that differs from the given one."""
    match kind:
        case inspect.Metadata() | inspect.UnionType():
            return make_other_value(kind.type if isinstance(kind, inspect.Metadata) else kind.types[0], value)
        case inspect.BoolType() | inspect.FloatType():
            return not value if isinstance(kind, inspect.BoolType) else 0.125
        case inspect.IntType():
            lowest = kind.ge or 0
            return lowest if value != lowest else lowest + 1
        case inspect.ListType():
            return [make_other_value(kind.item_type, None)]
        case inspect.DictType():
            return {"edited": make_other_value(kind.value_type, None)}
        case _:
            return "edited"


def edit_all(table: Any, untouched: set[tuple[type, str]]) -> Any:
    """Return a configuration in which every field but some has another value."""
    edits = {
        field.name: make_other_value(field.type, getattr(table, field.name))
        for field in inspect.type_info(type(table)).fields
        if (type(table), field.name) not in untouched
    }
    if hasattr(table, "regions"):
        edits["regions"] = [edit_all(region, untouched) for region in table.regions]
    return replace(table, **edits)


def test_every_field_that_up_does_not_set_survives_a_restart(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    generated = write_all(PLAN_WITH_EVERY_OPTION, "postgresql://db.example/keystead")
    edited = {role: edit_all(found, find_fields_with_values(generated)) for role, found in generated.items()}
    assert edited["cryptography"].regions[0].standby_seconds == 0
    for role, configuration in edited.items():
        Path("run", f"{role}.toml").write_text(dump(configuration))
    assert write_all(PLAN_WITH_EVERY_OPTION, "postgresql://db.example/keystead") == edited


def test_no_option_outlasts_the_start_that_had_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    generated = write_all(PLAN_WITH_EVERY_OPTION, "postgresql://db.example/keystead")
    kept = {(kind, name) for kind, name in find_fields_with_values(generated) if name in find_editable_fields(kind)}
    assert kept == set(), "mark these fields as SetByUp"
    restarted = write_all(MINIMAL_PLAN)
    shutil.rmtree("run")
    assert write_all(MINIMAL_PLAN).items() <= restarted.items()  # the files of disabled services stay, unused


def test_manual_settings_are_preserved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    """Only in a file that cannot be read, it is lost, with a message: keys must be usable after a restart."""
    monkeypatch.chdir(tmp_path)
    served = RegionSpec(RegionDirectory("eu-west-1", Path()), "ab" * 32, ("module-1",), None)
    prepare_coordinator(served)
    file = tmp_path / "run" / "coordinator.toml"
    webhook = "https://hooks.example/keystead"
    file.write_text(f'notify = ["{webhook}"]\nrotation_age = 86400\n{file.read_text()}')
    prepare_coordinator(replace(served, modules=("module-1", "module-2")))
    found = load(file, CoordinatorConfiguration)
    assert (found.notify, found.rotation_age, len(found.modules)) == ([webhook], 86400, 2)
    file.write_text(file.read_text().replace("rotation_age = 86400", 'rotation_age = "a day"'))
    prepare_coordinator(served)
    assert "rotation_age" in capfd.readouterr().err
    assert load(file, CoordinatorConfiguration).modules == ["unix:run/module-1.sock"]


def test_a_module_with_a_device_has_a_device_service(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It is started first, and the module knows its address."""
    monkeypatch.chdir(tmp_path)
    place = RegionDirectory("eu-west-1", Path())
    plan = StartupPlan(data="", known_as="", listener=0, regions=(), account_id="")
    (alone,) = prepare_module("module-1", plan, place)
    assert alone.name == "module-1"
    (tmp_path / "module-3").mkdir()
    (tmp_path / "module-3" / HSM_CONFIG_FILE).write_text('library = "hsm.so"\ntoken = "keys"\npin_file = "pin"\n')
    device, module = prepare_module("module-3", plan, place)
    assert (device.name, module.name) == ("device-3", "module-3")
    configured = load(tmp_path / "run" / "module-3.toml", ModuleConfiguration)
    assert configured.root_slot == "pkcs11"
    assert configured.device == load(tmp_path / "run" / "device-3.toml", DeviceConfiguration).listen


def test_a_restored_directory_gets_the_shared_edits_and_the_others_are_named(tmp_path, monkeypatch, capsys):
    original, restored = tmp_path / "original", tmp_path / "restored"
    for directory in (original, restored):
        directory.mkdir()
        DataDirectory(directory).complete_initialization(Installation("000000000000", "eu-west-1", "ab" * 32))
    monkeypatch.chdir(original)
    written = write_all(replace(PLAN_WITH_EVERY_OPTION, command_line="--events"))
    assert not any(collect_supervised_settings(original).left_out.values())
    edits = {
        "coordinator": {"rotation_age": 86_400, "notify": ["https://hooks.example/secret"]},
        "cryptography": {"standby_seconds": 7, "cache_mib": 9},
    }
    for name, fields in edits.items():
        Path("run", f"{name}.toml").write_text(dump(replace_fields(written[name], fields)))

    print_result(advise_start(restored))
    assert "this backup has no settings" in capsys.readouterr().err

    add_settings_to_copy(original, restored)
    print_result(advise_start(restored))
    told = capsys.readouterr().err
    assert all(text in told for text in ("--events", "notify in run/coordinator.toml", "cache_mib in run/cryptography"))
    assert "secret" not in (restored / SUPERVISED_SETTINGS_FILE).read_text()
    monkeypatch.chdir(restored)
    inherited = write_all(PLAN_WITH_EVERY_OPTION)
    assert inherited["coordinator"] == replace(written["coordinator"], rotation_age=86_400)
    assert inherited["cryptography"] == replace_fields(written["cryptography"], {"standby_seconds": 7})

    print_result(advise_start(restored.rename(tmp_path / production.INSTALL_STAGING_DIRECTORY)))
    assert "notify, rotation_age in run/coordinator.toml" in capsys.readouterr().err


def test_a_backup_cannot_set_a_local_field(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path(SUPERVISED_SETTINGS_FILE).write_text('{"edits": {"coordinator": {"group_may_connect": true}}}')
    assert not write_all(MINIMAL_PLAN)["coordinator"].group_may_connect
