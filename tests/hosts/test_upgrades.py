"""Hosts of the last release get this version and go back while clients work. Older ones migrate after a stop."""

import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.acceptance.production_hosts import retry_until_success
from tests.acceptance.released import ReleasedInstallation, assert_responses_are_unchanged
from tests.acceptance.service import REPOSITORY
from tests.hosts import images, joining, own_database, pages
from tests.hosts.joining import find_printed_command, wait_for_status
from tests.hosts.load import Load, run_load
from tests.hosts.machines import Disk, Machine
from tests.hosts.pages import substitute
from tests.hosts.site import DATABASE_URL, Ciphertext, Site
from tests.postgresql import find_program_directory

pytestmark = [pytest.mark.slow, pytest.mark.timeout(2_400)]

PAGE = "upgrade.md"
START_COMMAND = "systemctl daemon-reload && systemctl enable --now keystead.target"
FIRST_RELEASE = REPOSITORY / "tests" / "releases" / "1" / "installation.tar.xz"
MANUAL_INSTALL_SCRIPT = r"""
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


def set_up_hosts_with_old_release(site: Site, image: Disk) -> list[Machine]:
    """Return three hosts that were set up as the pages of version 0.2 said."""
    site.start_database()
    first, *_ = hosts = [site.create_machine(name, image) for name in joining.HOST_NAMES]
    serving = "--host 0.0.0.0 --tls-name keys.example --database-password-file password"
    site.type_command(
        first, f"keystead init --operator-key operator_key --name host-a --database {DATABASE_URL} {serving}"
    )
    first.run(START_COMMAND)
    site.add_serving_host(first)
    for host in hosts[1:]:
        first.run(f"keystead host invite {host.name}.json --address host-a.example:7601")
        first.copy(f"{host.name}.json", host)
        site.type_command(
            host, f"keystead join {host.name}.json --name {host.name} --address {host.name}.example:7601 {serving}"
        )
        host.run(START_COMMAND)
        for other in site.hosts.values():
            host.copy("/var/lib/keystead/application.json", other)
            other.run("keystead host accept application.json")
        first.run("keystead domain request --yes --sign-with operator_key add-host application.json")
        site.add_serving_host(host)
    site.configure_load_balancer()
    return hosts


def list_running_program_directories(host: Machine) -> set[str]:
    """Return the folders of the programs that its roles run."""
    return set(host.run("ps -e -o args | grep -oE '^/opt/keystead[^/]*'").split())


def upgrade(site: Site, load: Load, host: Machine) -> None:
    installing, showing, _, upgrading, _ = pages.read_commands(PAGE, "Under systemd")
    site.type_command(host, f"cd {images.CHECKOUT} && {installing}")
    assert f"next: {upgrading}" in host.try_run(showing).stdout
    with load.report_errors(f"{host.name} is upgraded"):
        site.type_command(host, upgrading)
    assert "/opt/keystead" not in list_running_program_directories(host)


def require_served_without_modules(site: Site, stopped: list[Machine], *earlier: Ciphertext) -> None:
    for host in stopped:
        host.run("systemctl stop 'keystead-module@*'")
    for one in (*earlier, Ciphertext(site)):
        one.require_decrypted()
    for host in stopped:
        host.run("systemctl start keystead.target")
    wait_for_status(site.hosts["host-b"], "4, 4 of them live")


def test_hosts_are_upgraded_one_after_the_other_and_rolled_back(site: Site, release_image: Disk) -> None:
    """The one that founded the domain is last, so its old roles work with the new ones of the others."""
    first, second, third = hosts = set_up_hosts_with_old_release(site, release_image)
    _, showing, checking, _, finishing = pages.read_commands(PAGE, "Under systemd")
    going_back, undoing = pages.find_commands(PAGE, "Go back under systemd", "--back", "undo")
    old = Ciphertext(site)
    with run_load(site) as load:
        for host in (third, second):
            upgrade(site, load, host)
        site.type_command(third, checking)
        assert first.name in second.try_run(showing).stdout
        assert second.try_run(f"{finishing} --yes").returncode
        mixed = Ciphertext(site)
        for stopped, name in (([first], "new modules"), ([second, third], "old modules")):
            with load.report_errors(f"all front ends have only {name}"):
                require_served_without_modules(site, stopped, old, mixed)

        upgrade(site, load, first)
        new = Ciphertext(site)
        (program,) = list_running_program_directories(first)
        for host in hosts:
            with load.report_errors(f"{host.name} goes back"):
                site.type_command(host, going_back)
            assert list_running_program_directories(host) == {"/opt/keystead"}
        site.type_command(first, substitute(undoing, {"/opt/keystead-VERSION": program}))
        first.run("keystead backup keygen --recovery-key recovery.key --output recipients")
        first.run("keystead backup --to copy.age --encrypt-with recipients --with-root-slots")
        new.require_decrypted()

        for host in hosts:
            upgrade(site, load, host)
        with load.report_errors("the upgrade is finished"):
            site.type_command(second, find_printed_command(second.try_run(showing).stdout, finishing) + " --yes")
        assert "was finished" in third.try_run(going_back).stdout
    for one in (old, mixed, new):
        one.require_decrypted()


def test_hosts_with_the_built_in_database_are_upgraded_and_go_back(site: Site, release_image: Disk) -> None:
    own_database.set_up_three_hosts(site, release_image)
    old, servers = Ciphertext(site), own_database.wait_for_healthy_cluster(site)
    hosts = [servers[standing] for standing in ("standby", "synchronous", "primary")]
    with run_load(site) as load:
        for host in hosts:
            upgrade(site, load, host)
    new = Ciphertext(site)

    (going_back,) = pages.find_commands(PAGE, "Go back under systemd", "--back")
    for host in hosts:
        site.type_command(host, going_back)
        assert list_running_program_directories(host) - {"/opt/keystead-patroni"} == {"/opt/keystead"}
        host.run("systemctl restart keystead-database-server")
        own_database.wait_for_healthy_cluster(site)
    for one in (old, new, retry_until_success(lambda: Ciphertext(site))):
        one.require_decrypted()


@pytest.fixture(scope="module")
def older_image(image: Disk, tmp_path_factory: pytest.TempPathFactory) -> Disk:
    """Its scope lets it download before ``site`` moves the test into an isolated network."""
    return images.build_release_image(tmp_path_factory.mktemp("release") / "disk", image, release="3")


def test_older_hosts_are_refused_a_roll_and_migrate_after_a_stop(site: Site, older_image: Disk) -> None:
    """Their database gets a safe Patroni on the way."""
    own_database.set_up_three_hosts(site, older_image)
    old, servers = Ciphertext(site), own_database.wait_for_healthy_cluster(site)
    installing, showing, checking, upgrading, finishing = pages.read_commands(PAGE, "Under systemd")
    hosts = [servers[standing] for standing in ("standby", "synchronous", "primary")]
    for host in hosts:
        site.type_command(host, f"cd {images.CHECKOUT} && {installing}")
        status = host.try_run(showing).stdout
        assert "only a backup from before it leads back" in status
        site.type_command(host, checking)
        assert "nothing was changed" in host.try_run(upgrading).stdout
        assert list_running_program_directories(host) == {"/opt/keystead"}
    advised = status.rpartition("before the next: ")[2].strip().split("; ")
    assert advised == pages.read_commands(pages.OLDER_VERSIONS, "Migrate under systemd")
    for command in advised:
        for host in hosts:
            site.type_command(host, command)
    for host in site.hosts.values():
        wait_for_status(host, "4, 4 of them live")
        assert "/opt/keystead" not in list_running_program_directories(host)
    primary = own_database.wait_for_healthy_cluster(site)["primary"]
    assert "Patroni" not in primary.try_run("keystead status").stdout
    assert "the data was migrated" in primary.try_run(f"{upgrading} --back").stdout
    retry_until_success(lambda: site.type_command(primary, f"{finishing} --yes"))
    own_database.wait_for_service_users(site)
    for one in (old, Ciphertext(site)):
        one.require_decrypted()


def test_a_host_that_was_set_up_by_hand_for_the_first_release_is_upgraded(site: Site, tmp_path: Path) -> None:
    released = ReleasedInstallation(FIRST_RELEASE, tmp_path)
    host = site.create_machine("host-a")
    host.run("tar --extract --xz", FIRST_RELEASE.read_bytes())
    host.run("tar --extract --xz", Path(__file__).with_name("units-0.1.tar.xz").read_bytes())
    host.run(MANUAL_INSTALL_SCRIPT)
    site.type_section(host, pages.OLDER_VERSIONS, "From version 0.1.0 under systemd")
    _, showing, *_, finishing = pages.read_commands(PAGE, "Under systemd")
    wait_for_status(host, "2, 2 of them live")
    site.type_command(host, find_printed_command(host.try_run(showing).stdout, finishing) + " --yes")
    region = next(iter(released.then["keys"]))
    calls = [one for one in released.then["calls"] if one["region"] == region]
    with host.network.enter():
        assert_responses_are_unchanged(released, SimpleNamespace(endpoint="http://127.0.0.1:7600"), calls)


@pytest.fixture(scope="module")
def newer_postgresql() -> Path:
    """Its scope lets it download before ``site`` moves the test into an isolated network."""
    return images.install_newer_postgresql()


def test_the_database_gets_another_major_version(site: Site, newer_postgresql: Path) -> None:
    """No role restarts."""
    newer = subprocess.check_output(["tar", "--create", "--directory", newer_postgresql, "."])
    database, host = site.start_database(), site.create_machine("host-a")
    joining.create_domain(site, host)
    old, started = Ciphertext(site), host.run("pgrep keystead")
    database.run(f"mkdir {images.NEWER_POSTGRESQL} && tar --extract --directory {images.NEWER_POSTGRESQL}", newer)
    version, new_programs, new = (
        find_program_directory().parent.name,
        f"{images.NEWER_POSTGRESQL}/bin",
        "/var/lib/postgresql/new",
    )
    settings = f"/etc/postgresql/{version}/main"
    (upgrading,) = pages.read_commands("postgresql.md", "Upgrade PostgreSQL to another major version")
    values = {"OLD-BIN": str(find_program_directory()), "NEW-BIN": new_programs, "OLD": settings, "NEW": new}
    database.run(f"systemctl disable --now postgresql@{version}-main")
    for command in (
        f"{new_programs}/initdb --no-sync --no-data-checksums {new}",
        f"{new_programs}/{substitute(upgrading, values)}",
        f"cp {settings}/pg_hba.conf {new}",
        f"sh -c \"grep -E '^(ssl|listen)' {settings}/postgresql.conf >> {new}/postgresql.conf\"",
        f"{new_programs}/pg_ctl start --pgdata {new} --log {new}/log --options '-k /run/postgresql'",
    ):
        database.run(f"cd /var/lib/postgresql && runuser -u postgres -- {command}")
    assert int(site.query("SHOW server_version_num")) // 10_000 > int(version)
    old.require_decrypted()
    Ciphertext(site).require_decrypted()
    assert host.run("pgrep keystead") == started
