"""Creates a domain with the built-in PostgreSQL cluster, using the commands of ``database-failover.md``."""

import json

from keystead.core.database_hosts import POSTGRESQL_PORT
from keystead.host.builtin_database import PUBLIC_DIRECTORY, SOCKET_DIRECTORY
from tests.acceptance.probes import wait_until
from tests.hosts import joining, pages
from tests.hosts.machines import Disk, Machine
from tests.hosts.site import Site

PAGE = "database-failover.md"


def set_up_three_hosts(site: Site, image: Disk | None = None) -> list[Machine]:
    """Return hosts that serve behind the load balancer. The first one has the operators' keys."""
    first, *others = hosts = [create_machine(site, name, image) for name in joining.HOST_NAMES]
    _, founding, inviting, _ = pages.read_commands(PAGE, "Set it up")
    site.type_command(first, founding)
    site.add_serving_host(first)
    fingerprint = joining.find_fingerprint(site.type_command(first, inviting))
    for host in others:
        join(site, host, first, fingerprint)
    site.configure_load_balancer()
    wait_for_healthy_cluster(site)
    return hosts


def create_machine(site: Site, name: str, image: Disk | None = None) -> Machine:
    """Return a new machine. It has the test machine's packages, so only the masking command is run."""
    new = site.create_machine(name, image)
    masking = pages.read_commands(PAGE, "Set it up")[0].partition(" && ")[0]
    site.type_command(new, masking)
    return new


def join(site: Site, host: Machine, inviting: Machine, fingerprint: str, options: str = "") -> None:
    """Apply with a host's invitation, and approve the application there with a quorum."""
    inviting.copy("invitation.json", host)
    applying = pages.read_commands(PAGE, "Set it up")[-1] + options
    site.type_command(host, pages.substitute(applying, {"SHA256:...": fingerprint, "host-b": host.name}))
    host.copy("/var/lib/keystead/application.json", inviting)
    for command in pages.read_commands(joining.PAGE, "Add a host")[3:]:
        site.type_command(inviting, command.replace("host-b", host.name))
    site.add_serving_host(host)


def read_standings(host: Machine) -> dict[str, str]:
    """Return the standing of each database server, as ``keystead status`` on one host reports it."""
    output = host.try_run("keystead status --json").stdout
    assert output.startswith("{"), output
    return {server["host"]: server["standing"] for server in json.loads(output)["database_servers"]}


def wait_for_healthy_cluster(site: Site) -> dict[str, Machine]:
    """Wait until every host has a working database server, and return the hosts by standing."""
    found: dict[str, str] = {}
    wanted = sorted(["primary", "synchronous", "standby"][: len(site.hosts)])

    def is_complete() -> bool:
        found.clear()
        found.update(read_standings(next(iter(site.hosts.values()))))
        return sorted(found.values()) == wanted

    wait_until(is_complete)
    return {standing: site.hosts[name] for name, standing in found.items()}


def query(host: Machine, statement: str) -> str:
    """Return the result of a statement on the server of a host, as the superuser."""
    psql = f"psql -XAtq -v ON_ERROR_STOP=1 -h {SOCKET_DIRECTORY} -p {POSTGRESQL_PORT} -U postgres keystead"
    return host.run(f"cd / && runuser -u keystead-database -- {psql}", statement.encode())


def wait_for_service_users(site: Site) -> None:
    """Wait until the services of all hosts are logged in as their own database users."""
    for host in site.hosts.values():
        wait_until(lambda host=host: not host.try_run(f"test -e {PUBLIC_DIRECTORY}/users-active").returncode)
    sessions = (
        "SELECT DISTINCT usename FROM pg_stat_activity WHERE usename LIKE 'keystead%' AND client_addr IS NOT NULL"
    )
    expected = {"keystead_authentication", "keystead_coordinator", "keystead_cryptography"}
    primary = wait_for_healthy_cluster(site)["primary"]
    wait_until(lambda: set(query(primary, sessions).split()) == expected)
    assert json.loads(primary.try_run("keystead status --json").stdout)["keys"] is not None
