"""Under Compose, commands name the services that run, with the ports and paths of the host."""

from pathlib import Path
from urllib.parse import urlsplit

import pytest

from keystead.bootstrap.metrics import drop_unused_profiles
from keystead.core.common_metrics import PROCESS_START_TIME_METRIC
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import ForbiddenError, UsageError
from keystead.host import compose, endpoint, run_record
from keystead.host.advice import Selection, select_installation
from keystead.host.config import production, toml_io
from keystead.host.layout import ComposeLayout, SystemdLayout
from keystead.host.volumes import is_mounted_under_own_name


@pytest.fixture
def derive_endpoint(tmp_path, monkeypatch):
    identity = True
    settings = production.ProductionSettings(
        domain="ab" * 32, region="us-east-1", modules={"module-1": False}, identity=identity
    )
    for service, configuration in production.build_configurations(settings).items():
        (tmp_path / f"{service}.toml").write_text(toml_io.dump(configuration))
        (tmp_path / service).mkdir()
    monkeypatch.setattr(production, "RUNTIME_DIRECTORY", tmp_path)

    def derive(layout):
        with select_installation(Selection(layout=layout)):
            return endpoint.derive_from_configuration(endpoint.Endpoint("", "us-east-1"), tmp_path)

    return derive


@pytest.mark.parametrize(
    ("mapping", "port"),
    [("443:7600", 443), ("", 7600), ("0:7600", 7600), ("65536:7600", 7600), ("443:7601", 7600), ("1@a:7600", 7600)],
)
def test_the_url_has_the_published_port_if_that_is_valid(derive_endpoint, monkeypatch, mapping, port):
    monkeypatch.setenv("KEYSTEAD_PORT_MAPPING", mapping)
    compose.record_start("cryptography")
    monkeypatch.delenv("KEYSTEAD_PORT_MAPPING")
    assert urlsplit(derive_endpoint(ComposeLayout()).url).port == port


def test_the_identity_service_counts_once_it_has_started(derive_endpoint):
    assert derive_endpoint(SystemdLayout()).identity
    assert not derive_endpoint(ComposeLayout()).identity
    compose.record_start("identity")
    assert derive_endpoint(ComposeLayout()).identity


def test_only_the_port_of_the_front_end_leads_to_its_container():
    layout = ComposeLayout({7600: 8600})
    assert layout.find_internal_address(urlsplit("https://keys.example:8600")) == "cryptography:7600"
    assert layout.find_internal_address(urlsplit("https://keys.example:7690")) is None


@pytest.mark.parametrize(("directory", "is_shared"), [("/srv/ann/kms", True), ("/here", False), ("/other", False)])
def test_a_path_of_the_host_is_told_from_one_of_the_container(tmp_path, directory, is_shared):
    (tmp_path / "proc/self").mkdir(parents=True)
    (tmp_path / "proc/self/mountinfo").write_text(
        "1 0 0:1 / / ro - overlay overlay ro\n"
        "2 1 8:2 /ann/kms /srv/ann/kms rw - ext4 /dev/sda2 rw\n"
        "3 1 8:2 /ann/kms /here rw - ext4 /dev/sda2 rw\n"
    )
    assert is_mounted_under_own_name(Path(directory, "app.profile"), tmp_path) == is_shared


@pytest.mark.parametrize(("directory", "prefix"), [("/srv/my kms", ""), ("/srv/other", "env '--chdir=/srv/my kms' ")])
def test_advice_for_compose_works_in_the_directory_of_the_operator(monkeypatch, directory, prefix):
    monkeypatch.setenv("KEYSTEAD_COMPOSE_DIRECTORY", "/srv/my kms")
    monkeypatch.setenv("PWD", directory)
    assert ComposeLayout().advise_start("events") == f"{prefix}docker compose up --detach events"
    assert compose.format_waiver().endswith(" >> '/srv/my kms/.env'" if prefix else " >> .env")


def test_a_target_that_the_services_cannot_reach_is_refused(monkeypatch, tmp_path):
    monkeypatch.setenv("KEYSTEAD_MOUNTS", "")
    monkeypatch.setattr(compose, "STATE_DIRECTORY", tmp_path)
    compose.require_visible(Path("/srv/backup"))  # in another layout
    with select_installation(Selection(layout=ComposeLayout())):
        compose.require_visible(Path("/mnt/backup"))
        with pytest.raises(UsageError, match=r"echo KEYSTEAD_MOUNTS=/srv >> \.env$"):
            compose.require_visible(Path("/srv/backup"))
        (tmp_path / "installation.toml").touch()  # only now can a start create no new domain
        with pytest.raises(ForbiddenError, match=r"NETWORK=bridge >> \.env && docker compose up"):
            compose.require_network()


def test_the_exporter_reports_a_silent_profile_only_if_it_was_started(monkeypatch, tmp_path):
    monkeypatch.setattr(production, "RUNTIME_DIRECTORY", tmp_path)
    running = MonitoringReport("", (PROCESS_START_TIME_METRIC.sample(1),))
    reports = {"coordinator": running, "module-1": None, "events": None, "identity": None}
    addresses = {name: f"unix:{tmp_path / name}" for name in reports}
    run_record.record_stop(run_record.locate_run_record(addresses["events"]))
    assert list(drop_unused_profiles(reports, addresses, ["events", "identity"])) == [
        "coordinator",
        "module-1",
        "events",
    ]
