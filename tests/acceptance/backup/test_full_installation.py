"""Whatever Keystead writes, it can read: an aged installation on PostgreSQL with everything at its quota."""

import json
import re
import shutil
from base64 import b64decode
from contextlib import ExitStack, nullcontext

import pytest

from keystead.admin.backup.pods import objects
from keystead.admin.backup.settings import continuous_units, inheritance
from keystead.backup.full.recovery_keys import load_or_create_recovery_key
from keystead.backup.state.plan import BackupPlan
from keystead.bootstrap.pod import volumes
from keystead.cli.app import run_cli
from keystead.host.config.production import INSTALL_STAGING_DIRECTORY
from keystead.output.printing import TerminalDialog
from tests.acceptance import quotas
from tests.acceptance.aging import StoppedDomain
from tests.acceptance.backup.several_hosts import Installation, set_default
from tests.acceptance.namespace import Namespace
from tests.acceptance.production_hosts import run_json_command
from tests.acceptance.service import get_postgresql_server
from tests.acceptance.throttling import retry_when_throttled
from tests.acceptance.unbounded_domains import creating_unbounded_domains
from tests.effort import SOAK_MULTIPLIER
from tests.forking.programs import get_keystead_command

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_200)]
MODULES, ROTATIONS = (6, 100) if SOAK_MULTIPLIER else (2, 12)
"""The soak has the largest history, and the short version one with gaps."""
MAX_KUBERNETES_OBJECT_BYTES = 1024 * 1024


@pytest.fixture
def site(monkeypatch):
    monkeypatch.setattr(continuous_units, "check_whether_systemd_runs_services", lambda _: False)
    with ExitStack() as stack:
        yield Installation(stack)


def test_a_full_installation_is_backed_up_drilled_restored_joined_and_rotated(site):
    target, recovery_key = site.folder / "target", site.folder / "recovery.key"
    target.mkdir()
    init = ("init", "--operator-key", site.key, "--name", "a", "--database")
    lost = site.create_host("lost")
    with creating_unbounded_domains() if SOAK_MULTIPLIER else nullcontext():
        user = lost.provision(*init, create_database(), "--modules", str(MODULES))
    StoppedDomain(lost.state, site.key).rotate(ROTATIONS)
    user |= quotas.fill_identity_store(lost.state)
    start_without_delays(lost)
    # The grants of a full key use up the rate limit for policy evaluation, which no setting raises.
    client = retry_when_throttled(lost.create_client(user))
    site.retry(client.create_key)
    key = quotas.create_full_key(client)
    ciphertext = client.encrypt(KeyId=key, Plaintext=b"kept")["CiphertextBlob"]
    described = describe_key(client, key)

    options = ("--data", str(lost.state), "--recovery-key", str(recovery_key))
    assert run_cli(["backup", "setup", "--to", str(target), *options]) == 0
    drilled = run_json_command("backup", "drill", *options)
    assert (drilled["proof"], drilled["gaps"]) == ("proved", [])
    lost.kill()

    restored = site.create_host("a")
    data = restored.state / INSTALL_STAGING_DIRECTORY
    run_json_command("restore", "--from", str(target), "--recovery-key", str(recovery_key), "--data", str(data))
    check_restore_into_namespace(site.folder, shutil.copytree(data, site.folder / "for-pods"))
    restored.provision(*init, site.database)
    identity = load_or_create_recovery_key(recovery_key)
    assert inheritance.enable_restored_backups(restored.state, BackupPlan(str(target)), [identity], TerminalDialog())
    start_without_delays(restored)
    site.retry(restored.create_client(user).create_key)

    joined = site.admit("b", via=restored)
    site.replace_domain_key(joined, lambda: order_backup_for_drop(joined))
    client = retry_when_throttled(joined.create_client(user))
    assert site.retry(lambda: client.decrypt(CiphertextBlob=ciphertext))["Plaintext"] == b"kept"
    assert site.retry(lambda: describe_key(client, key)) == described


def create_database():
    server = get_postgresql_server()
    return server.format_url(server.create_database())


def start_without_delays(host):
    set_default(host, "coordinator", "rotation_settle", "1")
    set_default(host, "cryptography", "request_quotas", "{ all = inf }")
    host.start()


def order_backup_for_drop(host):
    """An automatic backup permits no drop, because the target is on the host's file system."""
    assert run_json_command("rotation", "status", "--data", str(host.state))["stage"] == "retired"
    run_json_command("backup", "now", "--data", str(host.state))


def describe_key(client, key):
    lists = ("list_aliases", "list_resource_tags", "list_grants", "list_key_rotations")
    entries = [client.get_paginator(name).paginate(KeyId=key).build_full_result() for name in lists]
    return client.describe_key(KeyId=key)["KeyMetadata"], client.get_key_policy(KeyId=key)["Policy"], entries


def check_restore_into_namespace(folder, data):
    """Every object fits, and a pod gets all of its files from those that the printed Helm command mounts."""
    objects.store_objects(data, objects.Objects({}, {}))
    namespace = Namespace(folder / "kms", data, get_keystead_command())
    done = namespace.run("restore", data, "--recovery-key", "recovery.key", "--database", create_database(), cwd=folder)
    assert done.returncode == 0, done.stderr
    items = {item["metadata"]["name"]: item for item in json.loads(done.stdout)["items"]}
    assert max(len(json.dumps(item)) for item in items.values()) < MAX_KUBERNETES_OBJECT_BYTES
    values = dict(re.findall(r"--set (\S+)=(\d+)", done.stderr))

    def mount(first, value, field):
        for name in (first, *(f"{first}-{number}" for number in range(2, int(values.get(value, 1)) + 1))):
            volumes.write_files(folder / first, {file: b64decode(text) for file, text in items[name][field].items()})
        return folder / first

    size = items["keystead-configuration"]["data"]["domain-size.json"]
    volumes.fill_domain_volume(folder / "documents", mount("keystead-domain", "domainConfigMaps", "binaryData"), size)
    for service in ("authentication", "authentication-1"):
        secrets = mount(f"keystead-{service}-first-files", "firstFilesSecrets", "data")
        volumes.fill_state_volume(folder / service, secrets, service, "", lambda _: False, has_peer=False)
        assert volumes.read_files(folder / service) == volumes.read_files(data / "authentication") | {"filled": b""}
