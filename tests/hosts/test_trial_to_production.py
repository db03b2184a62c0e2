"""The data of ``make up`` becomes a production host, which gets TLS later and waits for its volume."""

import pytest

from tests.hosts import pages
from tests.hosts.one_host import read_domain_id
from tests.hosts.site import Site

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_200)]


def test_a_trial_keeps_its_services_and_gets_tls_later(site: Site) -> None:
    host = site.create_machine("keys")
    host.run("systemd-run --unit=trial --same-dir keystead up --dev")
    host.run("for _ in $(seq 60); do keystead status && exit; sleep 1; done; exit 1")
    host.run("systemctl stop trial")
    site.type_section(host, "systemd.md", "Use another data directory")
    site.type_section(host, "tls.md", "On a production host")
    site.add_serving_host(host)
    assert "https://keys.example:7690" in host.run("keystead status")
    assert host.run("systemctl is-active keystead-events keystead-identity") == "active\nactive"

    host.run("keystead principal put user/alice")
    assert not host.run("find /var/lib/keystead/authentication -user root")
    host.run("install -m 600 /var/lib/keystead/cryptography/tls.key /etc/ssl/own.key")
    refused = host.try_run("keystead host endpoint --tls-cert /etc/keystead/tls.pem --tls-key /etc/ssl/own.key")
    assert "cannot read /etc/ssl/own.key" in refused.stdout

    # A volume that /etc/fstab does not list has gone.
    host.run("systemctl stop keystead.target 'keystead-*' && mount -t tmpfs -o mode=755 empty /var/lib/keystead")
    assert host.try_run("systemctl start keystead-module@1 keystead-authentication").returncode
    assert "unlock and mount its volume" in host.run("journalctl -u keystead-module@1")
    assert "may be locked or not mounted" in host.try_run("keystead status").stdout
    assert not host.run("find /var/lib/keystead -type f")
    host.run("umount /var/lib/keystead; systemctl start keystead.target")
    site.wait_until_served()


def test_a_trial_replaces_the_keys_of_a_host_only_on_purpose(site: Site) -> None:
    host = site.create_machine("keys")
    host.run("systemd-run --unit=trial --same-dir keystead up")
    host.run("for _ in $(seq 60); do keystead status && exit; sleep 1; done; exit 1")
    host.run("systemctl stop trial")
    trial_domain = host.run("cat keystead-data/module-1/pin")
    site.type_command(host, "keystead init --operator-key first_key")
    host.apply('[overrides.module]\ndirectory = "/misspelled"')
    assert "misspelled" in host.try_run("keystead init --operator-key first_key --start").stdout
    assert "this is a production host" in host.try_run("keystead status").stdout
    first_domain = read_domain_id(host)

    *moving, starting = pages.read_commands("systemd.md", "Use another data directory")
    host.run("\n".join(moving))
    assert "replace-the-data-of-a-host" in host.try_run(starting).stdout
    assert read_domain_id(host) == first_domain

    site.type_section(host, "systemd.md", "Replace the data of a host")
    site.type_command(host, starting)
    assert read_domain_id(host) == trial_domain
    assert host.run("cat /var/lib/keystead/.old/module-1/pin") == first_domain
