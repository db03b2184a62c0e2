"""A new host that outlives the only other host before it has received the identity store."""

from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from botocore.exceptions import ClientError

from keystead.admin.iam.principals import read_identity_store
from tests.acceptance.probes import wait_until
from tests.acceptance.production_hosts import ProductionHost, retry_until_success, run_json_command
from tests.acceptance.service import read_status_json, run_keystead_command
from tests.postgresql import running_server

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


@pytest.fixture
def hosts():
    with TemporaryDirectory(ignore_cleanup_errors=True) as folder, ExitStack() as stack:
        made = [ProductionHost(Path(folder) / name) for name in "abc"]
        for host in made:
            stack.callback(host.kill)
        yield made


def run(host, *words):
    return run_keystead_command(*words[:2], "--data", str(host.state), *words[2:])


def replace_host_before_handover(first, second, operator_key):
    invitation = str(first.root / "invitation.json")
    run_json_command("host", "invite", invitation, "--root", str(first.root))
    joined = second.provision("join", invitation, "--name", "host-b", "--address", second.address)
    first.processes["authentication"].terminate()
    first.processes["authentication"].wait()
    second.start()
    request = ("domain", "request", "--yes", "--sign-with", operator_key)
    added = run(first, *request, "add-host", joined["application"])
    assert added.returncode == 0, added.stderr
    wait_until(lambda: "this host has no users" in run(second, "status", "--check").stdout)
    # The new host rejects the request until it has received the version that admits it.
    wait_until(lambda: "is refused" in run(second, *request, "remove-host", "host-a").stderr)
    wait_until(lambda: run(second, *request, "remove-host", "--lost", "host-a").returncode == 0)
    first.kill()


def test_it_is_not_healthy_until_the_whole_store_is_restored(hosts):
    first, second, foreign = hosts
    operator_key = str(first.root / "operator_key")
    with running_server() as server:
        named = ("--name", "host-a", "--address", first.address)
        root = first.provision("init", "--operator-key", operator_key, *named, "--database", server.format_url())
        first.start()
        client = first.create_client(root)
        key_id = retry_until_success(client.create_key)["KeyMetadata"]["KeyId"]
        ciphertext = client.encrypt(KeyId=key_id, Plaintext=b"kept")["CiphertextBlob"]
        run_json_command("principal", "put", "user/app", "--data", str(first.state))
        replace_host_before_handover(first, second, operator_key)

        second.wait_for_authentication_service()
        wait_until(lambda: "this host has no users" in run(second, "status", "--check").stdout)
        client = second.create_client(root)
        with pytest.raises(ClientError, match="DependencyTimeoutException"):
            client.decrypt(CiphertextBlob=ciphertext)
        wait_until(lambda: not read_status_json(second.state)["healthy"])

        foreign.provision("init", "--operator-key", str(foreign.root / "operator_key"))
        for source, reason in (
            (second.state, "has no principals"),
            (foreign.state, "another installation"),
            (operator_key, "restore a backup into a separate directory"),
        ):
            refused = run(second, "principal", "reinstate", str(source))
            assert refused.returncode != 0
            assert reason in refused.stderr

        repaired = run(second, "principal", "reinstate", "--yes", str(first.state))
        assert repaired.returncode == 0, repaired.stderr
        assert "all sessions have ended" in repaired.stderr
        assert "that the source lacks" in repaired.stderr
        assert retry_until_success(lambda: client.decrypt(CiphertextBlob=ciphertext))["Plaintext"] == b"kept"
        wait_until(lambda: read_status_json(second.state)["healthy"])
        lost, restored = read_identity_store(first.state), read_identity_store(second.state)
        assert lost.bucket_keys[0].secret in [key.secret for key in restored.bucket_keys]
        assert lost.key_store_keys[0].secret in [key.secret for key in restored.key_store_keys]
