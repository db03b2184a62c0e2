"""``keystead up`` generates the configuration of its services from the settings alone."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from keystead.host.config import supervised
from keystead.host.config.service_table import SERVICES
from keystead.host.config.toml_io import load
from keystead.host.data_directory import list_region_directories
from keystead.host.plan import StartupPlan
from keystead.host.service_names import HSM_CONFIG_FILE

PLAN = StartupPlan(data="", known_as="localhost", listener=3, regions=("us-east-1", "eu-west-1"), account_id="")
REGIONS = [supervised.RegionSpec(place, "ab" * 32, ("module-1",)) for place in list_region_directories(PLAN.regions)]


@pytest.fixture(autouse=True)
def data(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def start(plan):
    supervised.remove_unused_files(plan)
    return supervised.write_processes(supervised.configure_all(plan, REGIONS))


def read(name, directory="."):
    return load(Path(directory, "run", f"{name}.toml"), SERVICES[name.partition("-")[0]].schema)


def test_an_override_applies_to_all_regions_or_to_one():
    start(replace(PLAN, overrides={"coordinator": {"notify_after": 1}, "us-east-1/coordinator": {"rotation_age": 2}}))
    coordinators = read("coordinator"), read("coordinator", "regions/eu-west-1")
    assert [(found.notify_after, found.rotation_age) for found in coordinators] == [(1, 2), (1, 0)]


def test_an_edit_is_saved_aside_and_a_service_that_is_off_has_no_file():
    start(replace(PLAN, events=True))
    file = Path("run/coordinator.toml")
    file.write_text(edited := f"rotation_age = 86400\n{file.read_text()}")
    start(PLAN)
    assert read("coordinator").rotation_age == 0
    assert Path("run/coordinator.toml.edited-1").read_text() == edited
    assert not Path("run/events.toml").exists()


def test_a_module_with_a_device_has_a_device_service_that_starts_first():
    Path("module-1").mkdir()
    Path("module-1", HSM_CONFIG_FILE).write_text('library = "hsm.so"\ntoken = "keys"\npin_file = "pin"\n')
    assert [process.name for process in start(PLAN)][-3:] == ["device-1", "module-1", "eu-west-1/module-1"]
    assert (read("module-1").root_slot, read("module-1").device) == ("pkcs11", read("device-1").listen)
