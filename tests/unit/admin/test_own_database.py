"""What commands refuse and tell about a database that the hosts run. ``tests/hosts`` runs it."""

from pathlib import Path

import pytest

from keystead.admin import database_servers, own_database
from keystead.cli.app import run
from keystead.core import metrics
from keystead.core.protocols.monitoring import Report
from keystead.host import production
from keystead.host.data_directory import DataDirectory, Installation, repository_of
from keystead.host.own_database import URL
from keystead.host.terminal import Exit
from tests.hosts import pages

NAMED = ("--name", "host-a", "--address", "host-a.example:7601")


@pytest.mark.parametrize(
    ("options", "told"),
    [
        (("--database", "postgresql://db/keys", *NAMED), "only one database"),
        (("--layout", "containers", *NAMED), "only the units"),
        (("--root", "image", *NAMED), "only the units"),
        (("--database-password-file", "password", *NAMED), "no passwords"),
        (("--name", "host-a"), "give --name and --address"),
        (("--name", "host-a", "--address", "[2001:db8::1]:7601"), "a host name or an IPv4 address"),
    ],
)
def test_what_no_server_could_use_is_refused_before_anything_is_made(
    options: tuple[str, ...],
    told: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("keystead.admin.runners.Systemd.install", lambda *_: pytest.fail("this would change the host"))
    monkeypatch.setattr("keystead.admin.runners.Runner.install", lambda *_: pytest.fail("this would change the host"))
    assert run(["init", "--own-database", "--operator-key", "key", *options]) == Exit.USAGE
    assert told in capfd.readouterr().err
    assert not list(tmp_path.iterdir())


def test_a_host_without_the_packages_is_told_the_command_of_the_page() -> None:
    assert pages.commands("database-failover.md", "Set it up")[0] == own_database.INSTALL


def test_an_invitation_names_no_file_of_a_role() -> None:
    of_role = production.with_password(URL, Path("/var/lib/keystead/coordinator"))
    assert "sslcert=/var/lib/keystead/coordinator/" in of_role
    assert production.without_password(of_role) == URL


def test_commands_log_in_as_the_coordinator_if_they_can(tmp_path: Path) -> None:
    """The user of the authentication service could neither count keys nor back them up."""
    recorded = production.with_password(URL, tmp_path / "authentication")
    installation = Installation(account_id="0" * 12, region="us-east-1", domain="00", repository=recorded)
    DataDirectory(tmp_path).replace_installation(installation)
    assert repository_of(tmp_path) == recorded
    (tmp_path / "coordinator").mkdir()
    assert repository_of(tmp_path) == production.with_password(URL, tmp_path / "coordinator")


def report(*further: metrics.Sample, version: str | None = "4.1.5", **standings: str) -> Report:
    """Return what an agent reports. That of version 0.3 tells no version of Patroni."""
    samples = [metrics.DATABASE_SERVER.sample(1, *one) for one in standings.items()]
    samples += [metrics.DATABASE_PATRONI_SAFE.sample(1, host, version) for host in standings if version]
    return Report("", (*samples, *further))


def test_status_names_each_server_and_what_is_wrong() -> None:
    well = report(a="standby", b="primary", c="synchronous")
    servers = database_servers.servers_in(well)
    assert database_servers.summary(servers) == "primary on b, synchronous standby on c, standby on a"
    assert [*database_servers.problems(well), *database_servers.warnings(servers)] == []
    assert database_servers.warnings(servers[:2])
    assert [one.what for one in database_servers.problems(report(a="away", b="primary", c="behind"))] == [
        "the database has no server on a",
        "the server on c lacks changes",
        "the database has no synchronous standby, so changes wait and no server can take over",
    ]
    for agent in (None, Report("etcd does not answer", ())):
        assert len(list(database_servers.problems(agent))) == 1


@pytest.mark.parametrize(
    ("agent", "told"),
    [
        (report(a="primary", b="standby"), "no synchronous standby"),
        (report(a="synchronous", b="standby"), "no primary"),
        (report(a="primary", version="3.0.2"), "on a runs Patroni 3.0.2, which can lose keys"),
        (report(a="primary", version=None), "on a may run a Patroni that loses keys"),
        (report(metrics.DATABASE_DISK_FREE.sample(5 << 20, "a"), a="primary"), "the disk of a is full: 5 MiB"),
    ],
)
def test_status_names_what_endangers_the_database(agent: Report, told: str) -> None:
    (problem,) = database_servers.problems(agent)
    assert told in problem.what


def test_status_warns_of_data_that_was_set_aside() -> None:
    agent = report(metrics.DATABASE_FORMER_COPIES.sample(1, "c"), a="primary", b="synchronous", c="standby")
    (warning,) = database_servers.warnings(database_servers.servers_in(agent))
    assert "on c was copied anew" in warning
