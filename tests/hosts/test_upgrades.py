"""Hosts of the last release get this version and go back while clients work, and their database gets a newer one."""

import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.acceptance.production_hosts import patiently
from tests.acceptance.released import ReleasedInstallation, assert_calls_are_answered
from tests.acceptance.service import REPOSITORY
from tests.hosts import images, joining, own_database, pages
from tests.hosts.joining import printed_command, status_with
from tests.hosts.load import Load, loaded
from tests.hosts.machines import Disk, Machine
from tests.hosts.pages import filled
from tests.hosts.site import DATABASE, Ciphertext, Site
from tests.postgresql import programs

pytestmark = [pytest.mark.slow, pytest.mark.timeout(2_400)]

PAGE = "upgrade.md"
START = "systemctl daemon-reload && systemctl enable --now keystead.target"
FIRST_RELEASE = REPOSITORY / "tests" / "releases" / "1" / "installation.tar.xz"
BY_HAND = r"""
install -m 0644 keystead.sysusers.conf /usr/lib/sysusers.d/keystead.conf
install -m 0644 keystead.tmpfiles.conf /usr/lib/tmpfiles.d/keystead.conf
install -m 0644 *.service keystead.target /etc/systemd/system/
systemd-sysusers && systemd-tmpfiles --create && systemctl daemon-reload && systemctl enable keystead.target
install -m 0644 -D -t /etc/keystead configuration/*.toml
decided() { sed -n "s/^$1 = \"\(.*\)\"$/\1/p" data/installation.toml; }
sed -i "s/DOMAIN/$(decided domain)/; s/REGION/$(decided region)/; /^strict/d" /etc/keystead/*.toml
mv data/operator/operator_key .
cp -r data/{module-1,module-2,authentication,coordinator,cryptography,domain} /var/lib/keystead
cp data/repository.sqlite /var/lib/keystead/repository/keystead.sqlite
cd /var/lib/keystead
chown -R keystead-module module-1 module-2
chown -R keystead-coordinator coordinator domain repository
chown -R keystead-authentication authentication
chown -R keystead-cryptography cryptography
chmod 0700 module-1 module-2 coordinator authentication cryptography
chmod 0755 domain
chgrp keystead-to-repository repository repository/keystead.sqlite
chmod 02770 repository
chmod 0660 repository/keystead.sqlite
"""
"""What the pages of version 0.1.0 said."""


def released_hosts(site: Site, image: Disk) -> list[Machine]:
    """Return three hosts that were set up as the pages of version 0.2 said."""
    site.start_database()
    first, *_ = hosts = [site.machine(name, image) for name in joining.NAMES]
    serving = "--host 0.0.0.0 --tls-name keys.example --database-password-file password"
    site.type(first, f"keystead init --operator-key operator_key --name host-a --database {DATABASE} {serving}")
    first.run(START)
    site.serve_from(first)
    for host in hosts[1:]:
        first.run(f"keystead host invite {host.name}.json --address host-a.example:7601")
        first.copy(f"{host.name}.json", host)
        site.type(
            host, f"keystead join {host.name}.json --name {host.name} --address {host.name}.example:7601 {serving}"
        )
        host.run(START)
        for other in site.hosts.values():
            host.copy("/var/lib/keystead/application.json", other)
            other.run("keystead host accept application.json")
        first.run("keystead domain request --data /var/lib/keystead --sign-with operator_key add-host application.json")
        site.serve_from(host)
    site.balance()
    return hosts


def programs_of(host: Machine) -> set[str]:
    """Return the folders of the programs that its roles run."""
    return set(host.run("ps -e -o args | grep -oE '^/opt/keystead[^/]*'").split())


def upgrade(site: Site, load: Load, host: Machine) -> None:
    _, installing, upgrading, *_ = pages.commands(PAGE, "Upgrade without a pause")
    site.type(host, f"cd {images.CHECKOUT} && {installing}")
    with load.watching(f"{host.name} is upgraded"):
        site.type(host, upgrading)
    assert "/opt/keystead" not in programs_of(host)


def require_served_without_modules(site: Site, stopped: list[Machine], *earlier: Ciphertext) -> None:
    for host in stopped:
        host.run("systemctl stop 'keystead-module@*'")
    for one in (*earlier, Ciphertext(site)):
        one.require_decrypted()
    for host in stopped:
        host.run("systemctl start keystead.target")
    status_with(site.hosts["host-b"], "4, 4 of them live")


def test_hosts_are_upgraded_one_after_the_other_and_go_back(site: Site, image: Disk, tmp_path: Path) -> None:
    """The one that founded the domain is last, so its old roles work with the new ones of the others."""
    first, second, third = hosts = released_hosts(site, images.of_the_release(tmp_path / "disk", image))
    checking, _, _, showing, finishing, replacing = pages.commands(PAGE, "Upgrade without a pause")
    going_back, undoing, *_ = pages.commands(PAGE, "Go back")
    old = Ciphertext(site)
    with loaded(site) as load:
        for host in (third, second):
            upgrade(site, load, host)
        site.type(third, checking)
        assert first.name in second.attempt(showing).stdout
        assert second.attempt(f"{finishing} --yes").returncode
        mixed = Ciphertext(site)
        for stopped, name in (([first], "new modules"), ([second, third], "old modules")):
            with load.watching(f"all front ends have only {name}"):
                require_served_without_modules(site, stopped, old, mixed)

        upgrade(site, load, first)
        new = Ciphertext(site)
        (program,) = programs_of(first)
        for host in hosts:
            with load.watching(f"{host.name} goes back"):
                site.type(host, going_back)
            assert programs_of(host) == {"/opt/keystead"}
        site.type(first, filled(undoing, {"/opt/keystead-VERSION": program}))
        first.run("keystead backup --data /var/lib/keystead --to keystead.backup")
        new.require_decrypted()

        for host in hosts:
            upgrade(site, load, host)
        with load.watching("the upgrade is finished"):
            site.type(second, printed_command(second.attempt(showing).stdout, finishing) + " --yes")
        assert "was finished" in third.attempt(going_back).stdout
        site.type(first, replacing)
    for one in (old, mixed, new):
        one.require_decrypted()


def test_hosts_with_their_own_database_get_a_safe_patroni_and_keep_it(site: Site, image: Disk, tmp_path: Path) -> None:
    hosts = own_database.three_hosts(site, images.of_the_release(tmp_path / "disk", image))
    upgrading, going_back = "keystead upgrade host", "keystead upgrade host --back"
    old, servers = Ciphertext(site), own_database.wait_until_complete(site)
    for host in hosts:
        site.type(host, f"cd {images.CHECKOUT} && deploy/systemd/install")
    primary = servers["primary"]
    status_with(primary, "may run a Patroni that loses keys")
    assert "run an unsafe Patroni" in primary.attempt(upgrading).stdout
    assert programs_of(primary) == {"/opt/keystead"}

    with loaded(site) as load:
        for host in (servers["standby"], servers["synchronous"]):
            with load.watching(f"the standby's {host.name} is upgraded"):
                site.type(host, upgrading)
            status_with(host, f"the server on {primary.name} runs Patroni 3")
        assert own_database.wait_until_complete(site)["primary"] is primary
        with load.watching("the primary's host is upgraded"):
            assert "has handed over" in site.type(primary, upgrading)
    assert "Patroni" not in primary.attempt("keystead status").stdout
    assert own_database.query(primary, "SHOW max_slot_wal_keep_size") == "1GB"

    site.type(primary, going_back)
    primary.run("systemctl restart keystead-database-server")
    own_database.wait_until_complete(site)
    assert {program.partition("-4.")[0] for program in programs_of(primary)} == {
        "/opt/keystead",
        "/opt/keystead-patroni",
    }
    Ciphertext(site).require_decrypted()

    site.type(primary, f"/opt/keystead-[0-9]*/bin/{upgrading}")
    with loaded(site) as load, load.watching("the upgrade is finished, and roles get their own users"):
        patiently(lambda: site.type(primary, "keystead upgrade finish --yes"))
        own_database.wait_for_service_users(site)
    for one in (old, Ciphertext(site)):
        one.require_decrypted()


def test_a_host_that_was_set_up_by_hand_for_the_first_release_is_upgraded(site: Site, tmp_path: Path) -> None:
    released = ReleasedInstallation(FIRST_RELEASE, tmp_path)
    host = site.machine("host-a")
    host.run("tar --extract --xz", FIRST_RELEASE.read_bytes())
    host.run("tar --extract --xz", Path(__file__).with_name("units-0.1.tar.xz").read_bytes())
    host.run(BY_HAND)
    site.follow(host, PAGE, "From version 0.1.0 under systemd")
    *_, showing, finishing, replacing = pages.commands(PAGE, "Upgrade without a pause")
    status_with(host, "2, 2 of them live")
    site.type(host, printed_command(host.attempt(showing).stdout, finishing) + " --yes")
    site.type(host, replacing)
    region = next(iter(released.then["keys"]))
    calls = [one for one in released.then["calls"] if one["region"] == region]
    with host.network.entered():
        assert_calls_are_answered(released, SimpleNamespace(endpoint="http://127.0.0.1:7600"), calls)


def test_the_database_gets_another_major_version(site: Site) -> None:
    """No role restarts."""
    newer = subprocess.check_output(["tar", "--create", "--directory", images.newer_postgresql(), "."])
    database, host = site.start_database(), site.machine("host-a")
    joining.found(site, host)
    old, started = Ciphertext(site), host.run("pgrep keystead")
    database.run(f"mkdir {images.NEWER_POSTGRESQL} && tar --extract --directory {images.NEWER_POSTGRESQL}", newer)
    version, new_programs, new = programs().parent.name, f"{images.NEWER_POSTGRESQL}/bin", "/var/lib/postgresql/new"
    settings = f"/etc/postgresql/{version}/main"
    (upgrading,) = pages.commands("postgresql.md", "Upgrade PostgreSQL to another major version")
    values = {"OLD-BIN": str(programs()), "NEW-BIN": new_programs, "OLD": settings, "NEW": new}
    database.run(f"systemctl disable --now postgresql@{version}-main")
    for command in (
        f"{new_programs}/initdb --no-sync --no-data-checksums {new}",
        f"{new_programs}/{filled(upgrading, values)}",
        f"cp {settings}/pg_hba.conf {new}",
        f"sh -c \"grep -E '^(ssl|listen)' {settings}/postgresql.conf >> {new}/postgresql.conf\"",
        f"{new_programs}/pg_ctl start --pgdata {new} --log {new}/log --options '-k /run/postgresql'",
    ):
        database.run(f"cd /var/lib/postgresql && runuser -u postgres -- {command}")
    assert int(site.query("SHOW server_version_num")) // 10_000 > int(version)
    old.require_decrypted()
    Ciphertext(site).require_decrypted()
    assert host.run("pgrep keystead") == started
