"""The audit trail contains every answered request, while the modules continue to write it."""

import json
from collections.abc import Callable
from typing import Any

import pytest
from botocore.exceptions import ClientError

from tests.acceptance.service import Service, run_keystead_command

pytestmark = pytest.mark.slow

CONTEXT = {"app": "pay"}


def find_event(service: Service, answer: dict[str, Any]) -> dict[str, Any]:
    """Return the only event with the request id of an answer."""
    request = answer["ResponseMetadata"]["RequestId"]
    shown = run_keystead_command("audit", "show", "--data", str(service.data), "--request", request, "--json")
    assert shown.returncode == 0, shown.stderr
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
