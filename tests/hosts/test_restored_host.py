"""Installations on PostgreSQL lose all hosts, and are restored on a new one."""

import re

import pytest

from keystead.host.terminal import ExitStatus
from tests.acceptance.probes import wait_until
from tests.hosts import joining, own_database, pages
from tests.hosts.machines import Machine, can_lock_memory
from tests.hosts.site import DATABASE_URL, Ciphertext, Site

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]


def create_host(site: Site, name: str) -> Machine:
    host = own_database.create_machine(site, name)
    for number in range(len(site.machines)):  # each host's services get other user IDs
        host.run(f"useradd --system other-{number}")
    joining.start_sshd(host, site.machines["laptop"])
    return host


def add_host(site: Site, via: Machine, name: str) -> Machine:
    host = create_host(site, name)
    options = "--key operator_key --yes" + ("" if can_lock_memory() else " --join-options=--no-strict")
    site.machines["laptop"].run(f"keystead host add --via root@{via.name}.example {options} root@{name}.example")
    return host


def wait_for_archived_file(host: Machine) -> None:
    wait_until(lambda: host.run("find /mnt/archive -name '*.log.gz' -user keystead-audit"))


def test_a_joined_host_is_restored_without_its_shares_and_grows_again(site: Site) -> None:
    site.share_directories("/mnt/backup", "/mnt/archive")
    laptop = joining.create_laptop(site)
    first = create_host(site, "host-a")
    init, setup = pages.read_commands("production.md", "3. Set up the host")
    site.type_command(first, f"{init} --kmip --own-database --name host-a --address host-a.example:7601\n{setup}")
    first_stream = first.run("ls /mnt/backup")
    for secret in ("operator_key", "recovery.key"):
        first.copy(secret, laptop)
    site.add_serving_host(first)
    old = Ciphertext(site)
    second = add_host(site, first, "host-b")
    assert "differ" not in first.try_run("keystead status").stdout
    second.apply("most_keys = 77")
    assert "most_keys of the cryptography service" in first.try_run("keystead status --check").stdout
    trusted = first.read("/etc/keystead/trust.pem")
    (stream,) = set(first.run("ls /mnt/backup").split()) - {first_stream}
    for lost in (first, second):
        site.network.unplug(lost.name)
        lost.lose_power()
    site.hosts.clear()

    host = create_host(site, "host-c")
    laptop.copy("recovery.key", host)
    restoring, starting = pages.find_commands("restore.md", "Restore a production host", "/mnt/backup", "init")
    host.run(f"{restoring} --backup {stream} && mount -t tmpfs -o mode=755 hiding /mnt")
    starting += "" if can_lock_memory() else " --no-strict"
    asked = host.try_run(f"script --quiet --return --command '{starting}' /dev/null", b"yes\n")
    assert asked.returncode == ExitStatus.WAITING, asked.stdout
    assert host.read("/etc/keystead/trust.pem") == trusted
    site.add_serving_host(host)
    old.require_decrypted()

    host.run("umount /mnt")
    host.run(re.findall(r"rehearsal, run: (.*\S)", asked.stdout)[0])
    assert "no drill" not in host.try_run("keystead status --check").stdout
    wait_for_archived_file(host)

    (removing,) = re.findall(r"on your computer: (.*\S)", asked.stdout)
    laptop.run(pages.substitute(removing, {"HOST": "host-c.example", "FILE": "operator_key --yes"}))
    (growing,) = pages.find_commands("disaster-recovery.md", "Restore several hosts", "host grow")
    host.run(pages.substitute(growing, {"host-a": "host-b", "host-d": "host-c"}))
    added = add_host(site, host, "host-d")
    site.add_serving_host(added)
    old.require_decrypted()  # until then, the added host has no event to archive
    wait_for_archived_file(added)


def test_a_surviving_database_is_adopted_with_a_key_that_no_backup_has(site: Site) -> None:
    site.share_directories("/mnt/backup", "/mnt/archive")
    site.start_database()
    lost, host = site.create_machine("host-a"), site.create_machine("host-b")
    init, setup = pages.read_commands("production.md", "3. Set up the host")
    site.type_command(lost, f"{init} --database {DATABASE_URL} --database-password-file password\n{setup}")
    site.add_serving_host(lost)
    lost.copy("recovery.key", host)
    lost.run("systemctl stop keystead-coordinator")
    unshipped = Ciphertext(site)
    site.hosts.pop(lost.name).lose_power()

    restore, start = pages.read_commands("disaster-recovery.md", "Restore with a surviving database")
    assert "keys that only it has: 1" in site.type_command(host, restore)
    assert "the restore is finished" in site.type_command(host, f"{start} 2>&1")
    site.add_serving_host(host)
    unshipped.require_decrypted()
