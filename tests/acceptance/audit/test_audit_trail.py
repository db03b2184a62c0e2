"""The audit trail contains every answered request, while the modules continue to write it."""

import json
import shlex
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError

from tests.acceptance.service import Service, run_keystead_command, running_keystead

pytestmark = pytest.mark.slow

CONTEXT = {"app": "pay"}


def find_event(service: Service, answer: dict[str, Any]) -> dict[str, Any]:
    """Return the only event with the request id of an answer."""
    request = answer["ResponseMetadata"]["RequestId"]
    shown = run_keystead_command("audit", "show", "--data", str(service.data), "--request", request, "--json")
    assert shown.returncode == (6 if "files were removed" in shown.stderr else 0), shown.stderr
    found: dict[str, Any] = json.loads(shown.stdout)
    assert found["requestID"] == request
    return found


def expect_error(call: Callable[..., Any], **members: Any) -> dict[str, Any]:
    """Return the error of a call that fails."""
    with pytest.raises(ClientError) as caught:
        call(**members)
    return dict(caught.value.response)


def test_each_request_is_found_by_its_request_id(service: Service) -> None:
    """Whether it created a key, used one or failed. All trails are intact."""
    kms = service.create_client()
    made = kms.create_key()
    arn = made["KeyMetadata"]["Arn"]
    sealed = kms.encrypt(KeyId=arn, Plaintext=b"plain", EncryptionContext=CONTEXT)
    failed = expect_error(kms.decrypt, CiphertextBlob=sealed["CiphertextBlob"])
    for answer, name, code in (
        (made, "CreateKey", None),
        (sealed, "Encrypt", None),
        (failed, "Decrypt", "InvalidCiphertextException"),
    ):
        found = find_event(service, answer)
        assert (found["eventName"], found.get("errorCode")) == (name, code)
        assert [resource["ARN"] for resource in found["resources"]] == [arn]
    assert find_event(service, sealed)["requestParameters"] == {"encryptionContext": CONTEXT}
    verified = run_keystead_command("audit", "verify", "--data", str(service.data), "--json")
    assert verified.returncode == 0, verified.stderr
    assert sum(trail["uses"] for trail in json.loads(verified.stdout)) >= len((made, sealed, failed))


def test_the_deleted_trail_of_a_stopped_module_does_not_pass_as_unused(tmp_path: Path) -> None:
    data = tmp_path / "data"
    with running_keystead(data) as service:
        service.create_client().create_key()
    verifying = ("audit", "verify", "--data", str(data))
    assert run_keystead_command(*verifying).returncode == 0
    trail = next(data.glob("module-*/audit"))
    shutil.rmtree(trail)
    trail.with_name(".audit.extent.json").unlink()
    verified = run_keystead_command(*verifying)
    assert (verified.returncode, "verdict: partial" in verified.stdout) == (6, True)


def test_the_events_of_a_grant_name_its_id_but_not_its_token(service: Service) -> None:
    kms = service.create_client()
    key = kms.create_key()["KeyMetadata"]
    grantee = f"arn:aws:iam::{key['AWSAccountId']}:root"
    grant = kms.create_grant(KeyId=key["Arn"], GranteePrincipal=grantee, Operations=["Decrypt"])
    retired = kms.retire_grant(GrantToken=grant["GrantToken"])
    assert find_event(service, grant)["responseElements"] == {"grantId": grant["GrantId"]}
    assert find_event(service, retired)["requestParameters"] == {"grantId": grant["GrantId"]}


@pytest.mark.real_processes("module")
def test_removed_audit_files_fail_both_checks_until_the_advised_command_is_run(tmp_path) -> None:
    def run(*arguments):
        return run_keystead_command(*arguments, "--data", str(tmp_path / "data"))

    def list_reported_breaks():
        failures = json.loads(run("status", "--check", "--json").stdout)["failed_checks"]
        return [failure for failure in failures if failure.startswith("audit files of")]

    with running_keystead(tmp_path / "data") as service:
        kms = service.create_client()
        kms.create_key()
        for name in ("user/ada", "user/bob"):
            run("principal", "put", name)
        files = list(service.data.glob("*/*/[0-9].log"))
        for file in files:
            file.unlink()

        assert find_event(service, kms.create_key())["eventName"] == "CreateKey"
        reported = list_reported_breaks()
        assert len(reported) == len({file.parent for file in files}) >= 2
        assert run("audit", "verify").returncode == 1

        acknowledged = run_keystead_command(*shlex.split(reported[0].partition("then run keystead ")[2]))
        assert acknowledged.returncode == 0, acknowledged.stderr
        assert (list_reported_breaks(), run("audit", "verify").returncode) == ([], 0)
