"""The containers have the users, groups and files that ``keystead init`` gives their roles."""

import re
from pathlib import Path
from typing import Any

import pytest
import yaml

from keystead.host.config.host_settings import TlsServerSettings
from keystead.host.config.production import (
    CONTAINER_USER_AND_GROUP_IDS,
    DOMAIN_DIRECTORY_OWNERSHIP,
    ProductionSettings,
    build_configurations,
    describe_state_directory,
)
from keystead.host.config.toml_io import dump
from tests.containers.base_images import PYTHON_IMAGE
from tests.secret_search import list_staged_by_git
from tests.unit.shipped_units import UNIT_DIRECTORY as UNITS
from tests.unit.shipped_units import parse

ROOT = Path(__file__).parents[2]
CONTAINERS = ROOT / "deploy" / "container"
SERVICES: dict[str, Any] = yaml.safe_load((CONTAINERS / "compose.yaml").read_text())["services"]
KMIP_ADDITIONS: dict[str, Any] = yaml.safe_load((CONTAINERS / "compose.kmip.yaml").read_text())["services"]
SERVICES["kmip"] = KMIP_ADDITIONS["kmip"]
SERVICE_NAMES = [name for name in SERVICES if name not in {"init", "database", "backup"}]
DATABASE = "postgresql://keystead@/keystead?host=/run/postgresql"
MODULES = dict.fromkeys((name for name in SERVICE_NAMES if name.startswith("module-")), False)
CONFIGURATIONS = build_configurations(
    ProductionSettings(
        domain="ab" * 32,
        region="us-east-1",
        modules=MODULES,
        database=DATABASE,
        identity=True,
        issuer_hosts=("login.example.com",),
        kmip=TlsServerSettings(port=5696),
        events=True,
        audit_archives=("/mnt/archive",),
    )
)


def read_unit_section(role: str) -> dict[str, list[str]]:
    """Return the service section of a role's systemd unit."""
    name = "module@" if role in MODULES else role
    return parse(UNITS / f"keystead-{name}.service")["Service"]


def get_mounts(role: str) -> dict[str, tuple[str, bool]]:
    """Return the volume at each path that a container can enter, and whether it can be written."""
    parts = [one.split(":") for one in SERVICES[role]["volumes"] if isinstance(one, str)]
    return {path: (volume, not mode) for volume, path, *mode in parts if not path.startswith("/held/")}


def test_there_is_a_container_for_each_service() -> None:
    assert set(CONFIGURATIONS) == set(SERVICE_NAMES)


@pytest.mark.parametrize("role", SERVICE_NAMES)
def test_a_service_has_its_user_and_groups(role: str) -> None:
    """As its unit has, without the groups of roles that are not here and of the SQLite file."""
    service, unit, folder = SERVICES[role], read_unit_section(role), describe_state_directory(role)
    assert (
        service["user"] == f"{CONTAINER_USER_AND_GROUP_IDS[folder.user]}:{CONTAINER_USER_AND_GROUP_IDS[folder.group]}"
    )
    elsewhere = {
        "keystead-to-repository",
        "keystead-to-link",
        "keystead-to-keystores",
        "keystead-to-identities",
        "keystead-archive",
        "keystead-to-device",
        "keystead-storage",
    }
    groups = set(" ".join(unit.get("SupplementaryGroups", [])).split()) - elsewhere
    assert {int(group) for group in service.get("group_add", [])} == {
        CONTAINER_USER_AND_GROUP_IDS[group] for group in groups
    }


@pytest.mark.parametrize("role", SERVICE_NAMES)
def test_a_service_sees_its_configured_paths_and_no_files_of_other_services(role: str) -> None:
    text = dump(CONFIGURATIONS[role])
    found = get_mounts(role)
    named = {f"/var/lib/keystead/{name}" for name in re.findall(r'"/var/lib/keystead/([a-z0-9-]+)', text)}
    if role in {"authentication", "coordinator"}:  # they look there for the database, and for what to back up
        assert found.pop("/var/lib/keystead") == ("installation", False)
    assert {path for path in found if path.startswith("/var/lib")} == named
    assert ("/run/postgresql" in found) == ("postgresql://" in text)
    assert found["/etc/keystead"] == ("configuration", False)
    assert found.get(str(DOMAIN_DIRECTORY_OWNERSHIP.path), ("", role == "coordinator"))[1] == (role == "coordinator")


def test_operator_commands_may_act_as_the_user_of_a_service() -> None:
    """Otherwise ``repository confirm-clock`` and ``repository accept-loss`` cannot write their files."""
    assert {"SETGID", "SETUID"} <= set(SERVICES["init"]["cap_add"])


@pytest.mark.parametrize("role", SERVICE_NAMES)
def test_a_service_is_confined(role: str) -> None:
    """Only five roles have a network, and two more with a bucket."""
    service = SERVICES[role]
    assert service["read_only"]
    assert service["cap_drop"] == ["ALL"]
    assert "cap_add" not in service
    assert service["security_opt"] == ["no-new-privileges:true"]
    assert service["ulimits"] == {"memlock": -1, "core": 0}
    networks = dict.fromkeys(("cryptography", "identity", "kmip", "fetcher", "metrics"))
    networks |= dict.fromkeys(("coordinator", "audit"), "${KEYSTEAD_BUCKET_NETWORK:-none}")
    assert service.get("network_mode") == networks.get(role, "none")
    if role != "audit":  # which has no configuration at first
        assert service["command"][-1] == service["healthcheck"]["test"][-1] == f"/etc/keystead/{role}.toml"


def test_the_backup_writer_reads_every_state_and_reaches_no_service() -> None:
    state = {path for path in get_mounts("init") if path.startswith("/var/lib")} - {"/var/lib/keystead/events"}
    mounts = get_mounts("backup")
    assert set(mounts) == {"/etc/keystead", *state}
    assert {volume for volume, is_writable in mounts.values() if is_writable} == {"coordinator", "backup-writer"}
    assert SERVICES["backup"]["network_mode"] == "none"
    assert {f"CAP_{name}" for name in SERVICES["backup"]["cap_add"]} == set(
        read_unit_section("backup")["CapabilityBoundingSet"][0].split()
    )


def test_the_exporter_knows_which_services_start_only_on_request() -> None:
    profiles = {name for name, service in SERVICES.items() if "profiles" in service} - {"metrics"}
    assert set(SERVICES["metrics"]["environment"]["KEYSTEAD_PROFILE_SERVICES"].split()) == profiles


def test_git_stages_only_the_shipped_files() -> None:
    shipped = {"Containerfile", "compose.yaml", "compose.kmip.yaml", "keystead", "postgresql/pg_hba.conf", ".gitignore"}
    left = {"passphrase", "medium/module.sealed", "restored/module-1/pin", "s3.toml", "recover.request", "x/keystead"}
    files = dict.fromkeys(shipped | left, b"") | {".gitignore": (CONTAINERS / ".gitignore").read_bytes()}
    assert set(list_staged_by_git(files)) == shipped


def test_the_first_container_fills_every_volume_of_the_others() -> None:
    """Only it and the backup writer run as root."""
    filled = {volume: path for path, (volume, _) in get_mounts("init").items()}
    for role in SERVICE_NAMES:
        assert {volume: path for path, (volume, _) in get_mounts(role).items()}.items() <= filled.items()
    assert [name for name, service in SERVICES.items() if service.get("user") == "0:0"] == ["init", "backup"]


def test_a_running_container_holds_every_volume() -> None:
    """Docker before version 23 prunes all others."""
    running = [service for name, service in SERVICES.items() if name != "init" and "profiles" not in service]
    held = {mount.partition(":")[0] for service in running for mount in service["volumes"] if ":" in mount}
    assert {volume for volume, _ in get_mounts("init").values()} <= held
    assert "mkdir --mode=0700 /image/held" in (CONTAINERS / "Containerfile").read_text()


def test_only_the_script_turns_off_the_log_of_init() -> None:
    """Otherwise ``docker compose logs init`` could not say why a start has failed."""
    assert SERVICES["init"]["logging"] == {"driver": "${KEYSTEAD_INIT_LOG_DRIVER:-}"}


def test_operator_commands_reach_the_front_end_and_no_other_container() -> None:
    assert SERVICES["init"]["networks"] == ["commands${KEYSTEAD_BUCKET_NETWORK:+-with-bucket}"]
    for network in ("commands", "commands-with-bucket"):
        assert [name for name, service in SERVICES.items() if network in service.get("networks", ())] == [
            "cryptography"
        ]
    assert yaml.safe_load((CONTAINERS / "compose.yaml").read_text())["networks"]["commands"]["internal"]


@pytest.mark.parametrize("role", ["cryptography", "identity"])
def test_a_service_knows_its_published_port(role: str) -> None:
    mapping = SERVICES[role]["environment"]["KEYSTEAD_PORT_MAPPING"]
    assert SERVICES[role]["ports"] == ["${KEYSTEAD_LISTEN_ADDRESS:-127.0.0.1}:" + mapping]


def test_the_trial_image_leaves_the_options_for_tls_to_its_user() -> None:
    assert "--tls-name" not in (CONTAINERS / "Containerfile").read_text()


def test_the_image_has_the_locked_dependencies() -> None:
    """Each package is installed with its hash, into the Python that the program runs on."""
    text = (CONTAINERS / "Containerfile").read_text()
    installed = re.findall(r"pip (?:--python \S+ )?install ([^\\&\n]+)", text)
    assert all("--require-hashes" in one or "--no-index" in one for one in installed)
    assert sum("requirements/${LOCK}.lock" in one for one in installed) == 1


def test_the_image_has_the_python_that_the_tests_run_on() -> None:
    text = (CONTAINERS / "Containerfile").read_text()
    assert set(re.findall(r"python:?(3\.\d+)", text)) == {(ROOT / ".python-version").read_text().strip()}
    assert f"ARG PYTHON_IMAGE={PYTHON_IMAGE}\n" in text
