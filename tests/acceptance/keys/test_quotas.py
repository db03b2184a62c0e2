"""Quotas with a real client."""

import re
from pathlib import Path

import pytest
from botocore.exceptions import ClientError

from keystead.host.terminal import ExitStatus
from tests.acceptance.service import run_keystead_command, running_keystead

pytestmark = pytest.mark.slow


def test_a_client_is_throttled_at_the_configured_rate(tmp_path: Path) -> None:
    """Other quotas are not affected, and the advised setting raises the quota."""
    with running_keystead(tmp_path / "data", "--request-quota", "CreateKey=0.001") as service:
        client = service.create_client(retries={"total_max_attempts": 1})
        key = client.create_key()["KeyMetadata"]["KeyId"]
        with pytest.raises(ClientError) as refused:
            client.create_key()
        assert refused.value.response["Error"]["Code"] == "ThrottlingException"
        assert refused.value.response["ResponseMetadata"]["HTTPStatusCode"] == 400
        assert client.describe_key(KeyId=key)["KeyMetadata"]["KeyId"] == key
    message = refused.value.response["Error"]["Message"]
    assert "The request quota CreateKey allows 0.001 per second" in message
    (advice,) = re.findall(r'add "(\w+=RATE)" to request_quotas', message)
    file = tmp_path / "data/keystead.toml"
    file.write_text(file.read_text().replace("CreateKey=0.001", advice.replace("RATE", "100")))
    with running_keystead(tmp_path / "data") as service:
        client = service.create_client(retries={"total_max_attempts": 1})
        for _ in range(20):
            client.create_key()


def test_an_account_has_at_most_the_configured_number_of_keys(tmp_path: Path) -> None:
    """In any state; existing keys still work."""
    with running_keystead(tmp_path / "data", "--most-keys", "2") as service:
        client = service.create_client(retries={"total_max_attempts": 1})
        first, _ = (client.create_key()["KeyMetadata"]["KeyId"] for _ in range(2))
        client.schedule_key_deletion(KeyId=first)
        with pytest.raises(ClientError) as refused:
            client.create_key()
        assert refused.value.response["Error"]["Code"] == "LimitExceededException"
        assert len(client.list_keys()["Keys"]) == 2


def test_an_unknown_quota_is_refused_before_anything_starts(tmp_path: Path) -> None:
    """The error names it and the page that lists all quotas."""
    refused = run_keystead_command(
        "up", "--data", str(tmp_path / "data"), "--port", "0", "--request-quota", "Encrypt=5"
    )
    assert refused.returncode == ExitStatus.USAGE
    assert "there is no request quota Encrypt" in refused.stderr
    assert not (tmp_path / "data" / "installation.toml").exists()
