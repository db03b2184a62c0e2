"""``keystead --namespace NAME restore`` after the loss of the database alone, with ``keystead up`` as the volumes."""

import pytest

from keystead.host.terminal import ExitStatus
from tests.acceptance.namespace import Namespace
from tests.acceptance.probes import wait_until
from tests.acceptance.service import get_postgresql_server, read_status_json, run_keystead_command, running_keystead
from tests.forking.programs import get_keystead_command

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


def test_a_refilled_database_gets_the_changes_since_the_backup_from_the_surviving_journal(tmp_path):
    server, data = get_postgresql_server(), tmp_path / "data"
    database = server.create_database()
    url = server.format_url(database)
    namespace = Namespace(tmp_path / "kms", data, get_keystead_command())

    def run(line: str):
        return namespace.run_in_shell(line, tmp_path)

    with running_keystead(data, environment={"KEYSTEAD_DATABASE": url}) as service:
        kms = service.create_client()
        disabled = kms.create_key()["KeyMetadata"]["KeyId"]
        run("keystead backup keygen --recovery-key recovery.key --output keys").check_returncode()
        run("mkdir files && keystead backup --data data --to files --encrypt-with keys").check_returncode()
        kms.disable_key(KeyId=disabled)
        blob = kms.encrypt(KeyId=kms.create_key()["KeyMetadata"]["KeyId"], Plaintext=b"kept")["CiphertextBlob"]
    server.reset_database(database)

    refill = "keystead --namespace kms restore --from files/*.age --recovery-key recovery.key"
    refill += f" --database '{url}'"
    namespace.put("persistentvolumeclaim", "state-keystead-module-1", {})
    namespace.add_pod("keystead-coordinator-0", "coordinator", "coordinator")
    assert "keep the volumes, stop the pods" in run(refill).stderr
    namespace.pods.clear()
    filled = run(refill)
    assert (filled.returncode, filled.stdout) == (ExitStatus.DONE, ""), filled.stderr
    assert "only the database was restored" in filled.stderr
    assert "already contains" in run(refill).stderr

    with running_keystead(data, environment={"KEYSTEAD_DATABASE": url}) as service:
        wait_until(lambda: "gone back in time" in str(read_status_json(data)["problems"]))
        run_keystead_command("repository", "recover", "--yes", "--data", str(data)).check_returncode()
        kms = service.create_client()
        wait_until(lambda: read_status_json(data)["healthy"])
        assert kms.decrypt(CiphertextBlob=blob)["Plaintext"] == b"kept"
        assert kms.describe_key(KeyId=disabled)["KeyMetadata"]["KeyState"] == "Disabled"
