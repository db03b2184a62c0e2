"""After a crash between a module's answer and the write to the database, the audit trail does not show ``ok``."""

from pathlib import Path

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from keystead.core.audit.unstored_changes import UNCONFIRMED_CODE
from tests.acceptance.service import run_keystead_command
from tests.acceptance.service_processes import ServiceProcesses, running_services

pytestmark = [pytest.mark.slow, pytest.mark.real_processes("cryptography", "module")]


def list_outcomes(services: ServiceProcesses, key: str) -> list[tuple[str, str]]:
    shown = run_keystead_command("audit", "show", "--key", key, "--data", str(services.data))
    assert "NotStored: the change was authorized, but the database" in shown.stderr
    assert "MaybeStored: the change was authorized, but storing it was not confirmed" in shown.stderr
    return [(fields[1], fields[4]) for fields in map(str.split, shown.stdout.splitlines())]


def test_a_change_whose_front_end_was_killed_is_unconfirmed(tmp_path: Path) -> None:
    with running_services(tmp_path / "data") as services:
        client = services.create_client(retries={"total_max_attempts": 1})
        key, other = (client.create_key()["KeyMetadata"]["KeyId"] for _ in range(2))
        client.create_alias(AliasName="alias/free", TargetKeyId=key)
        client.create_alias(AliasName="alias/taken", TargetKeyId=other)
        with pytest.raises(ClientError, match="AlreadyExistsException"):
            client.create_alias(AliasName="alias/taken", TargetKeyId=key)
        services.kill("cryptography")
        services.start("cryptography", "before-key-change:kill")
        services.wait_until_served()
        with pytest.raises(BotoCoreError):
            client.disable_key(KeyId=key)
        services.wait_until_killed("cryptography")
        expected = [
            ("CreateKey", "ok"),
            ("CreateAlias", "ok"),
            ("CreateAlias", "NotStored:AlreadyExistsException"),
            ("DisableKey", UNCONFIRMED_CODE),
        ]
        assert list_outcomes(services, key) == expected

        services.kill_all()
        services.start_all()
        assert list_outcomes(services, key) == expected
        assert client.describe_key(KeyId=key)["KeyMetadata"]["Enabled"]
