"""Creates a domain with the built-in PostgreSQL cluster, using the commands of ``database-failover.md``."""

import json

from keystead.core.database_hosts import POSTGRESQL_PORT
from keystead.host.own_database import PUBLIC, SOCKETS
from tests.acceptance.probes import wait_until
from tests.hosts import joining, pages
from tests.hosts.machines import Disk, Machine
from tests.hosts.site import Site

PAGE = "database-failover.md"


def three_hosts(site: Site, image: Disk | None = None) -> list[Machine]:
    """Return hosts that serve behind the load balancer. The first one has the operators' keys."""
    first, *others = hosts = [machine(site, name, image) for name in joining.NAMES]
    _, founding, inviting, _ = pages.commands(PAGE, "Set it up")
    site.type(first, founding)
    site.serve_from(first)
    fingerprint = joining.fingerprint_in(site.type(first, inviting))
    for host in others:
        join(site, host, first, fingerprint)
    site.balance()
    wait_until_complete(site)
    return hosts


def machine(site: Site, name: str, image: Disk | None = None) -> Machine:
    """Return a new machine. It has the test machine's packages, so only the masking command is run."""
    new = site.machine(name, image)
    masking = pages.commands(PAGE, "Set it up")[0].partition(" && ")[0]
    site.type(new, masking)
    return new


def join(site: Site, host: Machine, inviting: Machine, fingerprint: str) -> None:
    """Apply with a host's invitation, and approve the application there with a quorum."""
    inviting.copy("invitation.json", host)
    applying = pages.commands(PAGE, "Set it up")[-1]
    site.type(host, pages.filled(applying, {"SHA256:...": fingerprint, "host-b": host.name}))
    host.copy("/var/lib/keystead/application.json", inviting)
    for command in pages.commands(joining.PAGE, "Add a host")[3:]:
        site.type(inviting, command.replace("host-b", host.name))
    site.serve_from(host)


def standings(host: Machine) -> dict[str, str]:
    """Return the standing of each database server, as ``keystead status`` on one host reports it."""
    status = json.loads(host.attempt("keystead status --json").stdout)
    return {one["host"]: one["standing"] for one in status["database_servers"]}


def wait_until_complete(site: Site) -> dict[str, Machine]:
    """Wait until every host has a working database server, and return the hosts by standing."""
    found: dict[str, str] = {}
    wanted = sorted(["primary", "synchronous", "standby"][: len(site.hosts)])

    def is_complete() -> bool:
        found.clear()
        found.update(standings(next(iter(site.hosts.values()))))
        return sorted(found.values()) == wanted

    wait_until(is_complete)
    return {standing: site.hosts[name] for name, standing in found.items()}


def query(host: Machine, statement: str) -> str:
    """Return the result of a statement on the server of a host, as the superuser."""
    psql = f"psql -XAtq -v ON_ERROR_STOP=1 -h {SOCKETS} -p {POSTGRESQL_PORT} -U postgres keystead"
    return host.run(f"cd / && runuser -u keystead-database -- {psql}", statement.encode())


def wait_for_service_users(site: Site) -> None:
    """Wait until the services of all hosts are logged in as their own database users."""
    for host in site.hosts.values():
        wait_until(lambda host=host: not host.attempt(f"test -e {PUBLIC}/users-active").returncode)
    sessions = (
        "SELECT DISTINCT usename FROM pg_stat_activity WHERE usename LIKE 'keystead%' AND client_addr IS NOT NULL"
    )
    expected = {"keystead_authentication", "keystead_coordinator", "keystead_cryptography"}
    primary = wait_until_complete(site)["primary"]
    wait_until(lambda: set(query(primary, sessions).split()) == expected)
    assert json.loads(primary.attempt("keystead status --json").stdout)["keys"] is not None
