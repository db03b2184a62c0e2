"""Follows ``production.md`` as typed. ``test_disk_encryption.py`` covers its step that needs a TPM."""

import re

import pytest

from tests.acceptance.probes import wait_until
from tests.hosts import images, pages
from tests.hosts.machines import Machine
from tests.hosts.site import Ciphertext, Site

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_200)]

PAGE = "production.md"


def create_host(site: Site) -> Machine:
    """Return a machine after the first step, which its image has taken."""
    assert pages.read_commands(PAGE, "1. Install") == ["deploy/systemd/install"]
    host = site.create_machine("keys")
    host.run("mkdir -p /mnt/backup /mnt/archive && mount -t tmpfs -o mode=755 backup /mnt/backup")
    return host


def list_missing(printed: str) -> list[str]:
    return re.findall(r"^missing: (.*)", printed, re.MULTILINE)


def test_the_guide_leads_from_nothing_to_a_restored_and_upgraded_host(site: Site) -> None:
    host = create_host(site)
    site.type_section(host, PAGE, "3. Set up the host")
    site.add_serving_host(host)
    old = Ciphertext(site)
    host.run(pages.find_inline_code("disk-encryption.md", "Encrypt the disk", "keystead host declare-encryption"))

    digest = host.run(pages.find_inline_code(PAGE, "4. Take the secrets off the host", "sha256sum")).split()[0]
    removing, checking = pages.read_commands(PAGE, "4. Take the secrets off the host")
    assert len(list_missing(host.run(checking))) == 1
    host.run(pages.substitute(removing, {"DIGEST": digest}))
    assert not list_missing(host.run(checking))

    site.type_section(host, PAGE, "5. Give an application a key")
    assert host.run("cat salaries.decrypted") == "salaries"
    site.type_section(host, PAGE, "6. Rehearse a restore")

    site.type_command(host, "\n".join([f"cd {images.CHECKOUT}", *pages.read_commands(PAGE, "7. Upgrade")]))
    old.require_decrypted()

    host.run("systemctl restart keystead-module@1")
    wait_until(lambda: host.run("find /mnt/archive -name '*.log.gz'"))
    kept = host.read_archive("-C", "/", "mnt/backup", "mnt/archive", "root/recovery.key", "root/payroll-app.profile")
    del site.hosts[host.name]
    host = create_host(site)
    host.run("tar --extract --directory / && chown -R 4321:4321 /mnt/archive", kept)  # another host, other user IDs
    site.type_section(host, PAGE, "After a real disaster")
    site.add_serving_host(host)
    old.require_decrypted()
    host.run("\n".join(pages.read_commands(PAGE, "5. Give an application a key")[-4:]))
    site.type_section(host, PAGE, "6. Rehearse a restore")
    host.run("systemctl restart keystead-module@1")  # which finishes an audit file
    wait_until(lambda: host.run("find /mnt/archive -name '*.log.gz' -user keystead-audit"))
