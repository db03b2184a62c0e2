"""What operators do to a single host under systemd, with the commands that pages and the program print."""

import re

import pytest

from tests.acceptance.probes import wait_until
from tests.acceptance.test_documents import steps
from tests.hosts import pages
from tests.hosts.joining import approve, printed_command, status_with
from tests.hosts.machines import Machine
from tests.hosts.one_host import OPERATOR, SERVING, add_module, founded
from tests.hosts.pages import filled
from tests.hosts.site import Ciphertext, Site

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_200)]


def replaced(site: Site, lost: Machine, *files: str) -> Machine:
    """Return a new machine in the place of a host, with the files that were kept of it."""
    kept = lost.read_all(*files)
    del site.hosts[lost.name]
    host = site.machine(lost.name)
    host.run("tar --extract", kept)
    return host


def test_a_host_grows_and_is_restored(site: Site) -> None:
    host = founded(site)
    old = Ciphertext(site)
    site.follow(host, "systemd.md", "Cores")
    old.require_decrypted()
    add_module(site, host)
    host.lose_power()
    host.boot()
    status_with(host, "3, 3 of them live")
    site.type(host, pages.BACKUP)

    host = replaced(site, host, "keystead.backup")
    restoring, starting = pages.commands("back-up-and-restore.md", "Restore a production host")
    assert printed_command(site.type(host, restoring), "keystead init") == filled(starting, {"operator_key": "FILE"})
    site.type(host, starting + SERVING)
    site.serve_from(host)
    old.require_decrypted()
    status_with(host, "3, 3 of them live")

    made = site.type(host, printed_command(site.type(host, "keystead env"), "keystead principal"))
    site.credentials["aws_access_key_id"] = re.findall(r"\bAKIA\w+", made)[0]
    site.credentials["aws_secret_access_key"] = re.findall(r"[\w+/]{40}", made)[0]
    old.require_decrypted()
    site.follow(host, "users-and-roles.md", "Under systemd")


def test_a_recovery_member_brings_back_a_host_whose_root_secrets_are_lost(site: Site) -> None:
    host = founded(site)
    old = Ciphertext(site)
    changes = {".venv/bin/": "", "keystead-data/operator/": "", "restored/operator/": ""}
    changes["--data restored"] = "--data /var/lib/keystead/incoming"
    typed = "\n".join(command for command, _ in steps("docs/how-to/disaster-recovery.md"))
    preparing, _, recovering = filled(typed, changes).partition("keystead restore")
    site.type(host, preparing)

    host = replaced(site, host, "keystead.backup", "medium", "passphrase", "operator_key")
    starting = printed_command(site.type(host, f"keystead restore{recovering}").rpartition("next:")[2], "keystead init")
    site.type(host, filled(starting, {"FILE": "operator_key"}) + SERVING)
    site.serve_from(host)
    _, request = pages.commands("disaster-recovery.md", "Recover")
    approve(site, host, filled(request, {"--data restored ": ""}), OPERATOR)
    old.require_decrypted()
    status_with(host, "2, 2 of them live")


def test_the_data_of_a_trial_goes_into_production_and_then_to_postgresql(site: Site) -> None:
    host = site.machine("host-a")
    host.run("systemd-run --unit=trial --same-dir keystead up")
    wait_until(lambda: host.attempt("keystead status").returncode == 0)
    host.run("systemctl stop trial")
    *moving, starting = pages.commands("systemd.md", "Use another data directory")
    site.type(host, "\n".join(moving))
    site.type(host, starting + SERVING)
    site.serve_from(host)
    old = Ciphertext(site)

    site.start_database()
    founding, *moving = pages.commands("systemd.md", "PostgreSQL")
    site.type(host, "\n".join(moving))
    printed = site.type(host, f"{founding}{SERVING} --name host-a --address host-a.example:7601")
    site.type(host, printed_command(printed, "systemctl"))
    site.serve_from(host)
    old.require_decrypted()
    approve(site, host, printed_command(printed, "keystead domain request"), OPERATOR)
    site.type(host, "keystead host invite invitation.json")
    assert "next:" not in status_with(host, "db.example")


def test_a_host_gets_an_archiver_and_an_identity_service_later(site: Site) -> None:
    host = founded(site)
    old = Ciphertext(site)

    approve(site, host, pages.commands("identity-service.md", "Under systemd")[-1], OPERATOR)
    wait_until(lambda: host.attempt("keystead health --config /etc/keystead/identity.toml").returncode == 0)

    site.type(host, pages.blocks("audit-trail.md", "Under systemd")[0])
    old.require_decrypted()
    wait_until(lambda: host.run("find /mnt/archive -type f"))
    site.type(host, pages.commands("audit-trail.md", "Archive it")[-1])

    site.type(host, "keystead host add-service events")
    assert "no alert" not in status_with(host, "keys can be used")
    for unit in ("keystead-identity", "keystead-events", "keystead-audit"):
        host.run(f"systemctl stop {unit}")
        site.type(host, printed_command(status_with(host, f"{unit} does not answer"), f"systemctl start {unit}"))
    wait_until(lambda: "next:" not in host.attempt("keystead status").stdout)
