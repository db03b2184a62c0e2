"""Real services on one PostgreSQL database back up to one bucket, while hosts and domain keys come and go."""

import asyncio
from contextlib import ExitStack

import pytest

from keystead.admin.backup.settings import continuous_units, inheritance
from keystead.backup.full.recovery_keys import load_or_create_recovery_key
from keystead.host.system import HostDisk
from keystead.output.printing import TerminalDialog
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.credentials import CredentialStore
from tests.acceptance.backup.several_hosts import Installation
from tests.acceptance.production_hosts import run_json_command

pytestmark = [pytest.mark.soak, pytest.mark.slow, pytest.mark.timeout(900)]


def test_the_first_recovery_key_restores_everything_after_each_change_of_hosts(monkeypatch):
    monkeypatch.setattr(continuous_units, "check_whether_systemd_runs_services", lambda _: False)
    with ExitStack() as stack:
        site = Installation(stack)
        first = site.create_host("a")
        user = first.provision("init", "--operator-key", site.key, "--name", "a", "--database", site.database)
        identity = load_or_create_recovery_key(site.folder / "recovery.key")
        assert inheritance.enable_restored_backups(first.state, site.create_bucket(), [identity], TerminalDialog())
        first.start()
        site.retry(first.create_client(user).create_key)
        second = site.admit("b", via=first)
        site.drill(1)

        first.kill()
        site.retry(second.create_client(user).create_key)
        site.drill(2)

        site.request(second, "remove-host", "--lost", "a")
        site.replace_domain_key(second)
        site.retry(second.create_client(user).create_key)
        site.drill(3)

        third = site.admit("c", via=second)
        site.retry(lambda: run_json_command("principal", "put", "user/late", "--data", str(third.state)))
        site.retry(third.create_client(user).create_key)
        site.drill(4)
        second.kill()
        site.retry(third.create_client(user).create_key)
        site.drill(5)
        assert asyncio.run(site.list_reporting_hosts()) == {"a", "b", "c"}

        third.kill()
        site.require_restorable(5, "restore", "--data", str(site.folder / "restored"))
        users = CredentialStore(HostDisk(site.folder / "restored/authentication"), SystemRandomness())
        assert any(identity.arn.endswith("/late") for identity in users.identities)
