"""``keystead host add`` over real SSH: with prompts and broken connections, and for hosts of the last release."""

import json
import shlex

import pytest

from keystead.host.terminal import ExitStatus
from tests.acceptance.probes import wait_until
from tests.acceptance.production_hosts import retry_until_success
from tests.hosts import images, joining, own_database, pages
from tests.hosts.machines import Disk, Machine, can_lock_memory
from tests.hosts.site import Site

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]
_SERVICES = "--kmip --events --identity --audit-archive /mnt/archive"
_SERVING = "--name host-a --address host-a.example:7601 --host 0.0.0.0 --tls-name keys.example"
_BACKUP_SETUP = "keystead backup setup --to /mnt/backup --recovery-key recovery.key"
_JOIN_OPTIONS = "" if can_lock_memory() else "--join-options=--no-strict"
_UNRELIABLE_SSH = """#!/bin/sh
# Loses the answer to the first step of each kind that changes a host.
cat > input
ssh "$@" < input || exit
kind=$(grep -oE '"(account_id|Install|ReceiveSettings|Start)"' input | head -n 1)
if [ -n "$kind" ] && mkdir "lost-$kind" 2> /dev/null; then exit 255; fi
"""
_PAUSING_SSH = """#!/bin/sh
# Holds back a signed change until something is written to the pipe.
cat > input
if grep -q '"Install"' input; then mkfifo pipe && cat pipe; fi
exec ssh "$@" < input
"""


@pytest.fixture
def laptop(site: Site) -> Machine:
    site.share_directories("/mnt/backup", "/mnt/archive")
    return joining.create_laptop(site)


def create_host(site: Site, name: str, image: Disk | None = None) -> Machine:
    host = own_database.create_machine(site, name, image)
    joining.start_sshd(host, site.machines["laptop"])
    return host


def test_interrupted_commands_resume_and_a_replacement_takes_the_lost_name(site: Site, laptop: Machine) -> None:
    first, second, _ = (create_host(site, name) for name in joining.HOST_NAMES)
    site.type_command(first, f"keystead init --own-database --operator-key operator_key --start {_SERVING} {_SERVICES}")
    first.run(_BACKUP_SETUP)
    first.copy("operator_key", laptop)
    site.add_serving_host(first)  # clients trust no other host's files
    adding = f"{pages.read_commands(joining.PAGE, 'Grow to three hosts')[-1]} {_JOIN_OPTIONS}"
    laptop.write("unreliable", _UNRELIABLE_SSH, 0o755)
    for _ in range(4):
        broken = laptop.try_run(f"{adding} --yes --ssh ./unreliable")
        assert "the connection to root@" in broken.stdout, broken.stdout
    asked = laptop.run(f"script --quiet --return --command {shlex.quote(adding)} /dev/null", b"yes\n" * 3)
    assert asked.count("Do the fingerprints match?") == 3
    site.wait_until_served("host-b", "host-c")

    site.network.unplug(first.name)
    first.lose_power()
    removing, replacing = pages.find_commands("disaster-recovery.md", "Replace a lost host", "host remove", "host add")
    replacing = f"{replacing.replace('host-d', 'host-a')} --yes {_JOIN_OPTIONS}"
    replacement = create_host(site, "host-a")
    laptop.run("rm .ssh/known_hosts")
    too_early = laptop.try_run(replacing)
    assert too_early.returncode == ExitStatus.REFUSED
    assert "remove that host first" in too_early.stdout
    laptop.run(f"{removing} --yes")
    laptop.run(replacing)
    site.wait_until_served("host-a")
    assert sorted(own_database.read_standings(replacement).values()) == ["primary", "standby", "synchronous"]
    laptop.copy("operator_key", second)
    second.run("keystead rotation begin --yes --key operator_key || test $? = 6")  # the new host may lack backups
    wait_until(lambda: json.loads(second.try_run("keystead rotation status --json").stdout)["new"])


def test_an_admission_resumes_after_the_new_host_has_rebooted(site: Site, laptop: Machine) -> None:
    first, second = (create_host(site, name) for name in joining.HOST_NAMES[:2])
    site.type_command(first, f"keystead init --own-database --operator-key operator_key --start {_SERVING}")
    first.copy("operator_key", laptop)
    site.add_serving_host(first)
    adding = f"keystead host add --via root@host-a.example --key operator_key --yes {_JOIN_OPTIONS} root@host-b.example"
    second.run("mv /opt/keystead-patroni /opt/hidden")
    refused = laptop.try_run(adding)
    assert refused.returncode
    assert "deploy/systemd/install patroni" in refused.stdout
    assert not second.run("find /etc /var/lib -path '*/keystead/*' -type f")
    second.run("mv /opt/hidden /opt/keystead-patroni")

    laptop.write("pausing", _PAUSING_SSH, 0o755)
    laptop.run(f"systemd-run --unit adding --same-dir -p StandardError=file:$PWD/log {adding} --ssh ./pausing")
    wait_until(lambda: not laptop.try_run("test -p pipe").returncode)

    second.lose_power()
    second.boot()
    joining.start_sshd(second, laptop)
    laptop.run("echo > pipe")
    wait_until(lambda: "installing" in first.try_run("keystead domain status").stdout)
    wait_until(lambda: b"still waiting for root@host-a.example" in laptop.read("log"))
    laptop.run("systemctl stop adding")

    assert "these hosts: host-a, host-b" in laptop.run(adding)
    site.wait_until_served("host-b")


def test_a_host_that_joined_under_the_last_release_gains_the_settings(
    site: Site, laptop: Machine, release_image: Disk
) -> None:
    site.start_database()
    first, second = hosts = [create_host(site, name, release_image) for name in joining.HOST_NAMES[:2]]
    site.type_command(first, f"{pages.read_commands(joining.PAGE, 'Add a host')[0]} {_SERVICES}\n{_BACKUP_SETUP}")
    site.add_serving_host(first)
    joining.join(site, second, first, joining.invite(site, first))
    for host in hosts:
        host.run(f"cd {images.CHECKOUT} && deploy/systemd/install && keystead upgrade host")
    retry_until_success(lambda: first.run("keystead upgrade finish --yes"))
    for key in ("ada", "ben"):
        first.copy(key, laptop)

    laptop.run("keystead host add --via root@host-a.example --key ada --key ben --yes root@host-b.example")

    for service in ("kmip", "events", "identity", "audit"):
        retry_until_success(lambda name=service: second.run(f"keystead health --config /etc/keystead/{name}.toml"))
    assert second.read("/etc/keystead/kmip.pem") == first.read("/etc/keystead/kmip.pem")
    second.run("keystead backup now")
    site.wait_until_served()
