"""What commands refuse and tell about a database that the hosts run. ``tests/hosts`` runs it."""

from pathlib import Path

import pytest

from keystead.admin.iam.principals import find_shared_database
from keystead.admin.provision.database import database_servers, database_setup
from keystead.cli.app import run_cli
from keystead.core import metrics
from keystead.core.common_metrics import Sample
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.host.builtin_database import DATABASE_URL
from keystead.host.config import production
from keystead.host.data_directory import DataDirectory, Installation, locate_repository
from keystead.host.terminal import ExitStatus
from tests.hosts import pages

NAME_AND_ADDRESS_OPTIONS = ("--name", "host-a", "--address", "host-a.example:7601")


@pytest.mark.parametrize(
    ("options", "told"),
    [
        (("--database", "postgresql://db/keys", *NAME_AND_ADDRESS_OPTIONS), "cannot be used together"),
        (("--layout", "containers", *NAME_AND_ADDRESS_OPTIONS), "works only with the systemd layout"),
        (("--root", "image", *NAME_AND_ADDRESS_OPTIONS), "works only with the systemd layout"),
        (("--database-password-file", "password", *NAME_AND_ADDRESS_OPTIONS), "certificates, not passwords"),
        (("--name", "host-a"), "give --name and --address"),
        (("--name", "host-a", "--address", "[2001:db8::1]:7601"), "a host name or an IPv4 address"),
    ],
)
def test_unusable_options_are_rejected_before_anything_is_created(
    options: tuple[str, ...],
    told: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(
        "keystead.admin.provision.setup.deployment_targets.SystemdTarget.install_prerequisites",
        lambda *_: pytest.fail("this would change the host"),
    )
    monkeypatch.setattr(
        "keystead.admin.provision.setup.deployment_targets.DeploymentTarget.install_prerequisites",
        lambda *_: pytest.fail("this would change the host"),
    )
    assert run_cli(["init", "--own-database", "--operator-key", "key", *options]) == ExitStatus.USAGE
    assert told in capfd.readouterr().err
    assert not list(tmp_path.iterdir())


def test_the_package_installation_hint_matches_the_documentation() -> None:
    assert pages.read_commands("database-failover.md", "Set it up")[0] == database_setup.INSTALL_PACKAGES_COMMAND


def test_an_invitation_names_no_file_of_a_service() -> None:
    of_role = production.add_credentials_to_url(DATABASE_URL, Path("/var/lib/keystead/coordinator"))
    assert "sslcert=/var/lib/keystead/coordinator/" in of_role
    assert production.strip_credentials_from_url(of_role) == DATABASE_URL


def test_commands_log_in_as_the_coordinator_if_they_can(tmp_path: Path) -> None:
    """The user of the authentication service could neither count keys nor back them up."""
    recorded = production.add_credentials_to_url(DATABASE_URL, tmp_path / "authentication")
    installation = Installation(account_id="0" * 12, region="us-east-1", domain="00", repository=recorded)
    DataDirectory(tmp_path).replace_installation_record(installation)
    assert locate_repository(tmp_path) == recorded
    (tmp_path / "coordinator").mkdir()
    assert locate_repository(tmp_path) == production.add_credentials_to_url(DATABASE_URL, tmp_path / "coordinator")


def test_changes_to_users_log_in_as_the_authentication_service(tmp_path: Path) -> None:
    """Root makes them as that service's user, who cannot read the coordinator's credentials."""
    recorded = production.add_credentials_to_url(DATABASE_URL, tmp_path / "authentication")
    installation = Installation(account_id="0" * 12, region="us-east-1", domain="00", repository=recorded)
    DataDirectory(tmp_path).replace_installation_record(installation)
    (tmp_path / "coordinator").mkdir()
    assert find_shared_database(tmp_path) == recorded


def make_agent_report(*further: Sample, version: str = "4.1.5", **standings: str) -> MonitoringReport:
    """Return what an agent reports."""
    samples = [metrics.DATABASE_SERVER_STATE_METRIC.sample(1, *one) for one in standings.items()]
    samples += [metrics.PATRONI_SAFE_FOR_FAILOVER_METRIC.sample(1, host, version) for host in standings]
    return MonitoringReport("", (*samples, *further))


def test_status_names_each_server_and_what_is_wrong() -> None:
    well = make_agent_report(a="standby", b="primary", c="synchronous")
    servers = database_servers.list_servers(well)
    assert database_servers.format_summary(servers) == "primary on b, synchronous standby on c, standby on a"
    assert [*database_servers.find_problems(well), *database_servers.find_warnings(servers)] == []
    assert list(database_servers.find_warnings(servers[:2]))
    assert [
        one.what for one in database_servers.find_problems(make_agent_report(a="away", b="primary", c="behind"))
    ] == [
        "the database has no server on a",
        "the server on c lacks changes",
        "the database has no synchronous standby, so changes wait and no server can take over",
    ]
    for agent in (None, MonitoringReport("etcd does not answer", ())):
        assert len(list(database_servers.find_problems(agent))) == 1


@pytest.mark.parametrize(
    ("agent", "told"),
    [
        (make_agent_report(a="primary", b="standby"), "no synchronous standby"),
        (make_agent_report(a="synchronous", b="standby"), "no primary"),
        (make_agent_report(a="behind"), "no primary"),
        (make_agent_report(a="primary", version="3.0.2"), "on a runs Patroni 3.0.2, which can lose keys"),
        (
            make_agent_report(metrics.DATABASE_DISK_FREE_BYTES_METRIC.sample(5 << 20, "a"), a="primary"),
            "the disk of a is full: 5 MiB",
        ),
    ],
)
def test_status_names_what_endangers_the_database(agent: MonitoringReport, told: str) -> None:
    (problem,) = database_servers.find_problems(agent)
    assert told in problem.what


def test_status_of_a_host_that_goes_on_alone_neither_reports_waiting_changes_nor_advises_starting_the_others() -> None:
    agent = make_agent_report(metrics.DATABASE_MEMBERS_METRIC.sample(1), a="primary", b="away")
    (problem,) = database_servers.find_problems(agent)
    assert problem.what == "the database goes on without b, so no other host has its changes"
    assert "never start it again" in problem.next_step


def test_status_warns_of_data_that_was_set_aside() -> None:
    agent = make_agent_report(
        metrics.OLD_DATA_DIRECTORIES_METRIC.sample(1, "c"), a="primary", b="synchronous", c="standby"
    )
    (warning,) = database_servers.find_warnings(database_servers.list_servers(agent))
    assert "on c was copied anew" in warning.what
