"""The table of services agrees with the few lists that cannot be derived from it."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from keystead.bootstrap import ServiceName
from keystead.host.config import production, supervised
from keystead.host.config.service_table import SERVICES, SINGLE_INSTANCE_SERVICES
from keystead.host.data_directory import DataDirectory, RegionDirectory
from keystead.host.plan import IdentityEndpoint, StartupPlan

SYSTEMD = Path(__file__).parents[4] / "deploy" / "systemd"


def test_every_service_has_an_entry_point() -> None:
    assert set(SERVICES) == set(ServiceName)


def test_every_service_has_a_unit_and_a_user() -> None:
    target, users = ((SYSTEMD / name).read_text().split() for name in ("keystead.target", "keystead.sysusers.conf"))
    for service in SINGLE_INSTANCE_SERVICES:
        assert (SYSTEMD / f"{service.user}.service").exists()
        assert f"{service.user}.service" in [word.removeprefix("Wants=") for word in target]
        assert {service.user, service.group} <= set(users)


def test_every_enabling_setting_exists_in_production() -> None:
    """A misspelled name would disable the service without an error."""
    assert all(
        hasattr(production.ProductionSettings, service.enabled_by)
        for service in SINGLE_INSTANCE_SERVICES
        if service.enabled_by
    )


def test_no_two_users_or_groups_share_an_id() -> None:
    assert len(set(production.CONTAINER_USER_AND_GROUP_IDS.values())) == len(production.CONTAINER_USER_AND_GROUP_IDS)


def test_a_repeated_first_start_removes_the_state_of_every_service(tmp_path: Path) -> None:
    directory = DataDirectory(tmp_path)
    directory.begin_initialization()
    for service in SINGLE_INSTANCE_SERVICES:
        if service.has_state:
            (tmp_path / service.name).mkdir()
    directory.begin_initialization()
    assert not any(path.is_dir() for path in tmp_path.iterdir())


def test_up_starts_the_enabled_services_in_order(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    plan = StartupPlan(
        data="", known_as="localhost", listener=3, regions=(), account_id="", audit_archives=("/archive",)
    )
    plan = replace(plan, events=True, identity=True, identity_service=IdentityEndpoint(7690, 4), metrics_port=9464)
    places = RegionDirectory("us-east-1", Path()), RegionDirectory("eu-west-1", Path("regions/eu-west-1"))
    processes = supervised.write_processes(
        supervised.configure_services(plan, [supervised.RegionSpec(place, "ab" * 32, ()) for place in places])
    )
    assert [(process.name, process.socket, process.inherited_descriptors) for process in processes] == [
        ("audit", Path("run/audit.monitoring.sock"), ()),
        ("events", Path("run/events.sock"), ()),
        ("eu-west-1/audit", Path("run/audit.monitoring.sock"), ()),
        ("eu-west-1/events", Path("run/events.sock"), ()),
        ("authentication", Path("run/authentication.sock"), ()),
        ("cryptography", None, (3,)),
        ("identity", None, (4,)),
        ("metrics", Path("run/metrics.monitoring.sock"), ()),
    ]
