"""Follows ``production.md`` as typed. ``test_disk_encryption.py`` covers its step that needs a TPM."""

import re

import pytest

from tests.acceptance.probes import wait_until
from tests.hosts import images, pages
from tests.hosts.machines import Disk, Machine
from tests.hosts.site import Ciphertext, Site
from tests.life.story import retry_slowly

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_200)]

PAGE = "production.md"


def create_host(site: Site) -> Machine:
    """Return a machine after the first step, which its image has taken."""
    assert pages.read_commands(PAGE, "1. Install")[-1] == "deploy/systemd/install"
    site.share_directories("/mnt/backup", "/mnt/archive")
    return site.create_machine("keys")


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

    on_host, on_application_machine = pages.read_blocks(PAGE, "5. Give an application a key")
    site.type_command(host, on_host)
    site.search_for_secrets(host, "recovery.key")
    host.run(f"mv /run/payroll-app.profile .\n{on_application_machine}")
    assert host.run("cat salaries.decrypted") == "salaries"
    site.type_section(host, PAGE, "6. Rehearse a restore")

    site.type_command(host, f"cd {images.CHECKOUT}\n{pages.read_upgrade_script()}")
    old.require_decrypted()

    host.run("systemctl restart keystead-module@1")
    wait_until(lambda: host.run("find /mnt/archive -name '*.log.gz'"))
    kept = host.read_archive("-C", "/", "mnt/backup", "mnt/archive", "root/recovery.key", "root/payroll-app.profile")
    del site.hosts[host.name]
    host = create_host(site)
    host.run("tar --extract --directory / && chown -R 4321:4321 /mnt/archive", kept)  # another host, other user IDs
    site.type_command(host, pages.read_restore_script())
    site.add_serving_host(host)
    old.require_decrypted()
    host.run("\n".join(pages.read_commands(PAGE, "5. Give an application a key")[-4:]))
    site.type_section(host, PAGE, "6. Rehearse a restore")
    host.run("systemctl restart keystead-module@1")  # which finishes an audit file
    wait_until(lambda: host.run("find /mnt/archive -name '*.log.gz' -user keystead-audit"))


def test_the_last_release_is_restored_after_a_finished_upgrade(site: Site, release_image: Disk) -> None:
    site.share_directories("/mnt/backup", "/mnt/new-backup", "/mnt/archive")
    upgraded = site.create_machine("keys", release_image)
    site.type_section(upgraded, PAGE, "3. Set up the host")
    site.add_serving_host(upgraded)
    old = Ciphertext(site)
    drill = "keystead backup drill --recovery-key recovery.key"
    retry_slowly(lambda: upgraded.run(drill))
    before = upgraded.run("date --utc +%FT%T.%3NZ")
    upgraded.run(f"cd {images.CHECKOUT}\n{pages.read_upgrade_script()} --yes")
    newer = Ciphertext(site)
    upgraded.run("keystead backup now")

    host = site.create_machine("host-b", release_image)
    upgraded.copy("recovery.key", host)
    restoring, stopping, *starting, checking = pages.read_commands(
        "upgrade.md", "Restore the old version under systemd"
    )
    host.run(pages.substitute(restoring, {"TIME": before}))
    site.hosts.pop(upgraded.name).run(stopping)
    site.type_command(host, "\n".join(starting))
    site.add_serving_host(host)
    old.require_decrypted()
    assert newer.key not in [key["KeyId"] for key in site.create_client(host.name).list_keys()["Keys"]]
    host.run("keystead host declare-encryption 'by the provider'")
    retry_slowly(lambda: host.run(drill))
    host.run("rm recovery.key")
    retry_slowly(lambda: host.run(checking))
    assert host.run("ls /mnt/new-backup")
