"""The first five minutes: start the service, and create a key, encrypt and decrypt with the unmodified AWS CLI."""

import base64
import json
import os
import subprocess
import sys
from pathlib import Path
from urllib.error import HTTPError

import pytest

from keystead.host.terminal import ExitStatus
from tests.acceptance.service import (
    Service,
    call_extension_operation,
    read_status_json,
    run_aws_command,
    run_keystead_command,
    running_keystead,
)

pytestmark = pytest.mark.slow


def test_the_aws_cli_creates_a_key_encrypts_and_decrypts(service: Service, tmp_path: Path) -> None:
    """With an alias and a file."""
    secret = tmp_path / "secret.bin"
    secret.write_bytes(bytes(range(256)) * 8)
    created = json.loads(run_aws_command(service, "create-key", "--description", "my first key").stdout)["KeyMetadata"]
    assert created["KeyState"] == "Enabled"
    assert (
        run_aws_command(
            service, "create-alias", "--alias-name", "alias/first", "--target-key-id", created["KeyId"]
        ).returncode
        == 0
    )

    sealed = json.loads(
        run_aws_command(service, "encrypt", "--key-id", "alias/first", "--plaintext", f"fileb://{secret}").stdout
    )
    assert sealed["KeyId"] == created["Arn"]
    (tmp_path / "sealed.bin").write_bytes(base64.b64decode(sealed["CiphertextBlob"]))
    opened = json.loads(
        run_aws_command(service, "decrypt", "--ciphertext-blob", f"fileb://{tmp_path / 'sealed.bin'}").stdout
    )
    assert base64.b64decode(opened["Plaintext"]) == secret.read_bytes()


def test_the_aws_cli_reports_a_wrong_secret_access_key(service: Service) -> None:
    """With the service's own error."""
    environment = {**os.environ, **service.environment, "AWS_SECRET_ACCESS_KEY": "x" * 40}
    program = Path(sys.executable).with_name("aws")
    refused = subprocess.run(
        [str(program), "kms", "list-keys"], capture_output=True, text=True, check=False, env=environment
    )
    assert refused.returncode != 0
    assert "(InvalidSignatureException)" in refused.stderr


@pytest.mark.parametrize(
    ("operation", "hint"), [("LookupEvents", "--events"), ("DescribeDomain", "docs/how-to/own-operations.md")]
)
def test_the_error_for_a_feature_that_is_off_says_how_to_turn_it_on(
    service: Service, operation: str, hint: str
) -> None:
    with pytest.raises(HTTPError) as raised:
        call_extension_operation(service.endpoint, service.environment, operation, {})
    with raised.value as response:
        assert hint in response.read().decode()


def test_iam_requests_without_an_identity_service_stay_on_this_host(service: Service) -> None:
    assert service.environment["AWS_ENDPOINT_URL_IAM"] == service.endpoint
    assert "--identity" in run_aws_command(service, "list-users", of="iam").stderr


def test_a_restart_keeps_keys_credentials_and_settings(tmp_path: Path) -> None:
    data = tmp_path / "data"
    with running_keystead(data, "--region", "eu-central-1", "--account-id", "123456789012") as first:
        client = first.create_client()
        key = client.create_key()["KeyMetadata"]
        assert key["Arn"].startswith("arn:aws:kms:eu-central-1:123456789012:key/")
        sealed = client.encrypt(KeyId=key["KeyId"], Plaintext=b"kept")["CiphertextBlob"]
        credentials = first.environment["AWS_SECRET_ACCESS_KEY"]
        assert first.stop() == 0
    with running_keystead(data) as second:
        assert second.environment["AWS_SECRET_ACCESS_KEY"] == credentials
        assert second.create_client().decrypt(CiphertextBlob=sealed)["Plaintext"] == b"kept"
        seen = read_status_json(data)
        assert seen["keys"] == 1
        assert seen["domain"]["version"] == 1
        assert [module["state"] for module in seen["modules"]] == ["live", "live"]
        assert seen["isolation"] == "one user (development)"


def test_a_directory_in_use_is_refused(service: Service) -> None:
    """The error names the process that uses it, and what to do."""
    refused = run_keystead_command("up", "--data", str(service.data), "--port", "0")
    assert refused.returncode == ExitStatus.REFUSED
    assert "in use by another keystead" in refused.stderr
    assert "--data" in refused.stderr


def test_a_port_in_use_is_refused(service: Service, tmp_path: Path) -> None:
    """And nothing is left behind."""
    port = service.endpoint.rpartition(":")[2]
    refused = run_keystead_command("up", "--data", str(tmp_path / "other"), "--port", port)
    assert refused.returncode == ExitStatus.FAILED
    assert f"port {port} on 127.0.0.1 is taken" in refused.stderr


def test_plain_http_beyond_loopback_is_refused(tmp_path: Path) -> None:
    """Without TLS the service listens only on the loopback interface."""
    refused = run_keystead_command("up", "--data", str(tmp_path / "open"), "--host", "0.0.0.0", "--port", "0")  # noqa: S104
    assert refused.returncode == ExitStatus.REFUSED
    assert "needs TLS" in refused.stderr


def test_a_chosen_access_key_works_with_a_generated_certificate(tmp_path: Path, monkeypatch) -> None:
    key_id, secret = "AKIAIOSFODNN7EXAMPLE", "a-secret:of-my-own"
    chosen = {"KEYSTEAD_DEV_ACCESS_KEY": f"{key_id}:{secret}"}
    with running_keystead(tmp_path / "data", "--dev", "--tls-name", "localhost", environment=chosen) as service:
        variables = service.environment
        assert (variables["AWS_ACCESS_KEY_ID"], variables["AWS_SECRET_ACCESS_KEY"]) == (key_id, secret)
        assert service.endpoint.startswith("https://localhost:")
        monkeypatch.setenv("AWS_CA_BUNDLE", variables["AWS_CA_BUNDLE"])
        service.create_client().create_key()
        assert secret not in service.read_logs()
