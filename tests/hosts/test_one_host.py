"""What operators do to a single host under systemd, with the commands that pages and the program print."""

import re

import pytest

from tests.acceptance.guides.transcripts import read_transcript_steps
from tests.acceptance.probes import get_outcome, wait_until
from tests.hosts import pages
from tests.hosts.joining import approve, find_printed_command, wait_for_status
from tests.hosts.one_host import OPERATOR_KEYS, PUBLIC_LISTEN_OPTIONS, add_module, set_up_host
from tests.hosts.pages import substitute
from tests.hosts.replacement import replace_lost_host
from tests.hosts.site import DATABASE_URL, PASSWORD, Ciphertext, Site

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_200)]


def test_a_host_gets_more_cores_and_modules_and_is_restored(site: Site) -> None:
    host = set_up_host(site)
    old = Ciphertext(site)
    site.type_section(host, "systemd.md", "Cores")
    old.require_decrypted()
    add_module(site, host)
    host.lose_power()
    host.boot()
    wait_for_status(host, "3, 3 of them live")
    site.type_command(host, pages.BACKUP_COMMAND)

    host = replace_lost_host(site, host, *pages.BACKUP_FILES)
    restoring, starting = pages.read_commands("docs/reference/backups.md", "Extra copies")
    assert find_printed_command(site.type_command(host, restoring), "keystead init") == starting
    site.type_command(host, starting)
    site.add_serving_host(host)
    old.require_decrypted()
    wait_for_status(host, "3, 3 of them live")

    made = site.type_command(host, find_printed_command(site.type_command(host, "keystead env"), "keystead principal"))
    site.credentials["aws_access_key_id"] = re.findall(r"\bAKIA\w+", made)[0]
    site.credentials["aws_secret_access_key"] = re.findall(r"[\w+/]{40}", made)[0]
    old.require_decrypted()
    site.type_section(host, "users-and-roles.md", "Under systemd")


def test_a_removed_module_leaves_no_secret_on_its_host(site: Site) -> None:
    page, heading = "add-and-remove-modules.md", "With systemd or another service manager"
    host = set_up_host(site)
    old = Ciphertext(site)
    add_module(site, host)
    slots = list((host.files / "var/lib/keystead/module-3").glob("root-slot-*"))
    assert any(any(slot.read_bytes()) for slot in slots)

    site.type_command(
        host, f"{pages.find_inline_code(page, heading, 'keystead module remove')} --sign-with operator_key"
    )
    assert not any(slot.exists() and any(slot.read_bytes()) for slot in slots)
    site.type_command(host, pages.read_blocks(page, heading)[-1])
    assert "problem:" not in wait_for_status(host, "2, 2 of them live")
    old.require_decrypted()


def test_a_recovery_member_brings_back_a_host_whose_root_secrets_are_lost(site: Site) -> None:
    host = set_up_host(site)
    old = Ciphertext(site)
    preparing = "\n".join(command for command, _ in read_transcript_steps("docs/how-to/disaster-recovery.md"))
    site.type_command(host, substitute(preparing, {"keystead-data/operator/": ""}))
    site.type_command(
        host, "mkdir -p /mnt/backup && keystead backup setup --to /mnt/backup --recovery-key recovery.key"
    )

    host = replace_lost_host(site, host, "/mnt/backup", "recovery.key", "medium", "passphrase", "operator_key")
    host.run("mkdir -p /mnt && mv mnt/backup /mnt/")
    commands = pages.read_commands("disaster-recovery.md", "Recover a production host")
    *recovering, starting, marking_offline, taking_over = commands
    advice = site.type_command(host, "\n".join(recovering)).rpartition("next:")[2]
    assert substitute(find_printed_command(advice, "keystead init"), {"FILE": "recovery.key"}) == starting
    site.type_command(host, starting)
    site.add_serving_host(host)
    site.type_command(host, marking_offline)
    site.type_command(host, taking_over)
    assert "proved" not in host.run("keystead backup list")
    old.require_decrypted()
    wait_for_status(host, "2, 2 of them live")


def test_the_data_of_a_trial_goes_into_production_and_then_to_postgresql(site: Site) -> None:
    host = site.create_machine("host-a")
    host.run("systemd-run --unit=trial --same-dir keystead up")
    wait_until(lambda: host.try_run("keystead status").returncode == 0)
    host.run("systemctl stop trial")
    *moving, starting = pages.read_commands("systemd.md", "Use another data directory")
    site.type_command(host, "\n".join(moving))
    site.type_command(host, starting + PUBLIC_LISTEN_OPTIONS)
    site.add_serving_host(host)
    old = Ciphertext(site)

    site.start_database()
    site.type_command(host, pages.read_commands("systemd.md", "PostgreSQL")[-1])
    old.require_decrypted()
    link = "/var/lib/keystead/link/operator_key.pub"
    approve(site, host, f"keystead domain request add-operator host-a {link} --permission link", OPERATOR_KEYS)
    site.type_command(host, "keystead host invite invitation.json")
    assert "problem:" not in wait_for_status(host, "db.example")


def test_a_trial_on_postgresql_gets_a_new_root_key_in_production(site: Site) -> None:
    """The database has the users too, so the trial's key must not come back from there."""
    site.start_database()
    host = site.create_machine("host-a")
    host.write(".pgpass", f"*:*:*:keystead:{PASSWORD}\n", 0o600)
    starting = f"keystead up --database '{site.format_database_url()}'"
    host.run(f"systemd-run --unit=trial --same-dir --setenv=HOME=/root {starting}")
    wait_until(lambda: host.try_run("keystead status").returncode == 0)
    told = dict(re.findall(r"(AWS_\w*ACCESS_KEY\w*)='?([^'\s]+)", host.run("keystead env")))
    host.run("systemctl stop trial")
    *moving, starting = pages.read_commands("systemd.md", "Use another data directory")
    site.type_command(host, "\n".join(moving))
    site.type_command(
        host, f"{starting}{PUBLIC_LISTEN_OPTIONS} --database {DATABASE_URL} --database-password-file password"
    )
    site.add_serving_host(host)
    host.run("systemctl restart keystead-authentication")
    site.wait_until_served()

    site.credentials |= {name.lower(): value for name, value in told.items()}
    assert get_outcome(site.create_client(host.name).list_keys) == "UnrecognizedClientException"


def test_a_host_gets_an_archiver_and_an_identity_service_later(site: Site) -> None:
    host = set_up_host(site)
    old = Ciphertext(site)

    approve(site, host, pages.read_commands("identity-service.md", "Under systemd")[-1], OPERATOR_KEYS)
    wait_until(lambda: host.try_run("keystead health --config /etc/keystead/identity.toml").returncode == 0)

    site.type_command(host, pages.read_blocks("audit-trail.md", "Under systemd")[0])
    old.require_decrypted()
    wait_until(lambda: host.run("find /mnt/archive -type f"))
    site.type_command(host, pages.read_commands("audit-trail.md", "Archive the audit trails")[-1])

    site.type_command(host, "keystead host add-service events")
    assert "no alert" not in wait_for_status(host, "keys can be used")
    for unit in ("keystead-identity", "keystead-events", "keystead-audit"):
        host.run(f"systemctl stop {unit}")
        site.type_command(
            host, find_printed_command(wait_for_status(host, f"{unit} does not answer"), f"systemctl start {unit}")
        )
    wait_until(lambda: "problem:" not in host.try_run("keystead status").stdout)
