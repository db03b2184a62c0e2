"""What operators do to several hosts in the course of a year, with the commands that pages and the program print."""

import time

import pytest

from tests.acceptance.probes import wait_until
from tests.acceptance.production_hosts import retry_until_success
from tests.hosts import joining, pages
from tests.hosts.joining import approve, find_printed_command, wait_for_status
from tests.hosts.one_host import read_domain_id, start_module
from tests.hosts.pages import substitute
from tests.hosts.site import BALANCER, Ciphertext, Site

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_800)]


def test_three_hosts_are_set_up_as_documented_and_survive_a_power_cut(site: Site) -> None:
    """``-s`` shows how long that took."""
    begun = time.monotonic()
    hosts = joining.set_up_three_hosts(site)
    key = site.create_client().create_key()["KeyMetadata"]["KeyId"]
    site.create_client().encrypt(KeyId=key, Plaintext=b"first")
    print(f"{len(site.typed)} commands and {time.monotonic() - begun:.0f} s to the first Encrypt")  # noqa: T201
    assert len(site.typed) == 12
    old = Ciphertext(site)
    for host in hosts[1:]:
        wait_for_status(hosts[0], f"the settings of {host.name} differ")
        joining.share_settings(site, host, hosts[0])
    site.wait_until_served()
    for host in hosts:
        wait_until(lambda host=host: "differ" not in host.try_run("keystead status").stdout)
        told = wait_for_status(host, "4, 4 of them live")
        assert "3, all connected" in told
        summary, _, _checklist = told.partition("missing:")
        assert len(summary.splitlines()) <= 10
    hosts[1].run("systemctl stop keystead-cryptography")
    wait_for_status(hosts[0], "host-b serves no clients")
    for machine in site.machines.values():
        machine.lose_power()
    for machine in site.machines.values():
        machine.boot()
    old.require_decrypted()


def test_a_host_joins_with_the_commands_that_are_printed_and_gets_another_module(site: Site) -> None:
    site.start_database()
    first, second = site.create_machine("host-a"), site.create_machine("host-b")
    joining.create_domain(site, first)
    old = Ciphertext(site)
    joins = find_printed_command(site.type_command(first, "keystead host invite invitation.json"), "keystead join")
    first.copy("invitation.json", second)
    applied = site.type_command(
        second, substitute(joins, {"NAME": "host-b", "HOST": "host-b.example", "FILE": "password"})
    )
    second.copy("/var/lib/keystead/application.json", first)
    signs = find_printed_command(
        site.type_command(first, find_printed_command(applied, "keystead domain")), "keystead operator sign"
    )
    installs = find_printed_command(
        site.type_command(first, substitute(signs, {"FILE": "ada"})), "keystead domain install"
    )
    site.type_command(first, substitute(signs, {"FILE": "ben --output ben.sig"}))
    site.type_command(first, f"{installs} ben.sig")
    site.add_serving_host(second)
    old.require_decrypted()

    for name in ("ada", "cy"):
        first.copy(name, second)
    approve(site, second, start_module(second))
    wait_for_status(first, "4, 4 of them live")
    old.require_decrypted()


def test_hosts_move_and_leave(site: Site) -> None:
    first, second, third = joining.set_up_three_hosts(site)
    old = Ciphertext(site)

    site.move(second)
    site.configure_load_balancer()
    wait_for_status(first, "3, all connected")
    old.require_decrypted()
    (line,) = pages.read_commands(joining.PAGE, "Move a host to another address")
    site.move(third, publishes=False)
    third.run(f"sed -i '/^address = /c {substitute(line, {'192.0.2.7': third.address})}' /etc/keystead/keystead.toml")
    third.run("keystead host apply")
    wait_until(lambda: third.address.encode() in first.read("/var/lib/keystead/domain/hosts"))
    wait_for_status(first, "4, 4 of them live")
    site.publish_names()
    old.require_decrypted()

    removing, stopping = pages.read_commands(joining.PAGE, "Remove a host")
    approve(site, first, removing)
    site.type_command(second, stopping)
    del site.hosts[second.name]
    site.configure_load_balancer()
    wait_for_status(third, "2, all connected")
    wait_until(lambda: len(site.machines[BALANCER].run("pgrep haproxy").split()) == 2)  # its master, and one worker

    for name in ("ada", "cy"):
        first.copy(name, third)
    site.network.unplug(first.name)
    site.hosts.pop(first.name).lose_power()
    told = wait_for_status(third, "3, 1 of them live")
    assert "hosts      2, not connected: host-a" in told
    approve(site, third, find_printed_command(told, "keystead domain request"))
    wait_for_status(third, "1, 1 of them live")
    old.require_decrypted()


def test_secrets_are_replaced(site: Site) -> None:
    """The database's password, an operator's key that was lost, and the domain key."""
    first, second, _ = hosts = joining.set_up_three_hosts(site)
    old = Ciphertext(site)

    altering, telling = pages.read_commands("postgresql.md", "Replace the password")
    site.query(altering)
    wait_for_status(second, "keystead host password FILE")
    for host in hosts:
        host.write("new", "new", 0o600)
        site.type_command(host, substitute(telling, {"FILE": "new"}))
    site.query("SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE usename = 'keystead'")
    old.require_decrypted()

    first.run("rm ben new && ssh-keygen -q -t ed25519 -N '' -f new")
    for request in pages.read_commands("operators-and-quorums.md", "When operators lose their keys"):
        approve(site, first, request)
    assert " ben " not in site.type_command(first, "keystead domain show")

    site.type_command(
        first, "keystead domain request --sign-with ada --sign-with new change-parameters --retirement 1s"
    )
    site.type_command(first, "keystead rotation begin --key new")
    wait_until(lambda: ": retired" in first.try_run("keystead rotation status").stdout)
    site.type_command(second, pages.BACKUP_COMMAND)
    dropping = retry_until_success(
        lambda: find_printed_command(first.run("keystead rotation status"), "keystead domain request drop")
    )
    approve(site, first, dropping, ("ada", "new"))
    assert "with root secrets" in site.type_command(second, "keystead status")
    metrics = "".join(host.run("curl -s http://127.0.0.1:9464/metrics") for host in hosts)
    assert 'keystead_backup_restorable{process="coordinator"} 1.0' in metrics
    old.require_decrypted()


@pytest.mark.parametrize("recovers_changes", [True, False], ids=["recover", "accept the loss"])
def test_the_database_is_restored_to_a_point_before_a_rotation(site: Site, *, recovers_changes: bool) -> None:
    database, host = site.start_database(), site.create_machine("host-a")
    joining.create_domain(site, host)
    old = Ciphertext(site)
    database.run("cd / && runuser -u postgres -- pg_basebackup --checkpoint fast --pgdata /var/lib/postgresql/kept")
    site.type_command(host, "keystead domain request --sign-with ada --sign-with ben change-parameters --retirement 1s")
    site.type_command(host, "keystead rotation begin --key ada")
    wait_until(lambda: ": retired" in host.try_run("keystead rotation status").stdout)

    database.run("systemctl stop 'postgresql@*' && cd /var/lib/postgresql/[0-9]* && rm -r main && mv ../kept main")
    database.run("systemctl start --all 'postgresql@*'")
    host.run("systemctl restart keystead.target")
    wait_for_status(host, "keystead repository recover")
    if recovers_changes:
        site.type_command(host, "keystead repository recover")
    else:
        site.type_command(host, "keystead repository accept-loss --yes")
        reinstating, rotating = pages.find_commands("postgresql.md", "Restore the database", "reinstate", "rotation")
        needed = find_printed_command(wait_for_status(host, "reinstate-domain-key"), "reinstate-domain-key").split()[1]
        approve(site, host, substitute(reinstating, {"KEY": needed}))
        site.type_command(host, substitute(rotating, {"operator_key": "ada"}))
    old.require_decrypted()
    wait_for_status(host, "keys can be used")


def test_a_link_can_be_connected_manually(site: Site) -> None:
    site.start_database()
    first, third = site.create_machine("host-a"), site.create_machine("host-c")
    joining.create_domain(site, first)
    making, requesting = pages.read_commands(joining.PAGE, "Connect services manually")
    site.type_command(third, making)
    first.write("host-c.pub", third.read("/var/lib/keystead/link/operator_key.pub"))
    approve(site, first, requesting)
    third.run("tar --extract --absolute-names", first.read_archive("--absolute-names", "/var/lib/keystead/domain"))
    (configuration,) = pages.read_listings(joining.PAGE, "Connect services manually", "toml")
    third.write("link.toml", substitute(configuration, {"DOMAIN": read_domain_id(first)}))
    serving = pages.find_inline_code(joining.PAGE, "Connect services manually", "keystead serve")
    third.run(f"systemd-run --unit=keystead-link --same-dir {serving}")
    identifying = pages.find_inline_code(joining.PAGE, "Connect services manually", "keystead identify")
    assert "SHA256:" in retry_until_success(lambda: site.type_command(third, identifying))
    site.type_command(first, "keystead domain request --sign-with ada --sign-with ben add-domain-key")
    documents = "ls /var/lib/keystead/domain/*[0-9]*"
    wait_until(lambda: third.run(documents) == first.run(documents))


@pytest.mark.parametrize("backed_up", ["host-a", "host-b"])
def test_a_lost_installation_is_restored_from_the_backup_of_one_host(site: Site, backed_up: str) -> None:
    first, *_ = joining.set_up_three_hosts(site)
    old = Ciphertext(site)
    site.type_command(site.hosts[backed_up], pages.BACKUP_COMMAND)
    kept = {name: site.hosts[backed_up].read(name) for name in pages.BACKUP_FILES}
    kept |= {name: first.read(name) for name in ("ada", "ben", "cy")}
    while site.hosts:
        site.hosts.popitem()[1].lose_power()

    site.start_database()
    host = site.create_machine(backed_up)
    for name, content in kept.items():
        host.write(name, content, 0o600)
    site.type_command(host, pages.read_commands("docs/reference/backups.md", "Extra copies")[0])
    founding = pages.read_commands(joining.PAGE, "Add a host")[0].replace("host-a", backed_up)
    assert "has no operator dee" in host.try_run(f"{founding} --operator-key dee").stdout
    site.type_command(host, founding)
    site.add_serving_host(host)
    old.require_decrypted()

    recovering = "keystead domain request recover host-a-module-1 host-a-module-2"
    removing = "keystead domain request remove-host host-b"
    if backed_up != "host-a":
        recovering = substitute(recovering, {"host-a-module-1 host-a-module-2": f"{backed_up}-module-1"})
    approve(site, host, recovering)
    for lost in set(joining.HOST_NAMES) - {backed_up}:
        approve(site, host, substitute(removing, {"host-b": lost}))
    assert site.type_command(host, "keystead domain show").count("may vouch") == 1
    joining.join(site, site.create_machine("host-d"), host, joining.invite(site, host))
    old.require_decrypted()
