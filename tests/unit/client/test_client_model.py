"""botocore makes clients of the model of Keystead's own operations."""

import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
from botocore import xform_name
from botocore.awsrequest import AWSResponse
from botocore.session import Session

from keystead.client.client_model import build_service_model, write_model
from keystead.core.protocols.aws_json.extension import KEYSTEAD_OPERATIONS
from keystead.core.protocols.aws_json.model import KEYSTEAD_TARGET_PREFIX


@pytest.fixture
def client(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Return a client that botocore made of the written model; it connects to nobody."""
    write_model(tmp_path)
    monkeypatch.setenv("AWS_DATA_PATH", str(tmp_path))
    keys = {"aws_access_key_id": "a", "aws_secret_access_key": "b"}
    return Session().create_client("keystead", region_name="us-east-1", endpoint_url="http://localhost:1", **keys)


def test_the_model_has_every_operation_with_all_members(client: Any) -> None:
    """As the service decodes them."""
    model = client.meta.service_model
    assert {f"{KEYSTEAD_TARGET_PREFIX}{name}" for name in model.operation_names} == set(KEYSTEAD_OPERATIONS)
    for name in model.operation_names:
        found, operation = model.operation_model(name), KEYSTEAD_OPERATIONS[f"{KEYSTEAD_TARGET_PREFIX}{name}"]
        fields = {field.encode_name: field.required for field in msgspec.structs.fields(operation.input)}
        assert {member: member in found.input_shape.required_members for member in found.input_shape.members} == fields
        assert set(found.output_shape.members) == {
            field.encode_name
            for field in msgspec.structs.fields(operation.output)  # type: ignore[arg-type]
        }


def test_requests_are_signed_and_encoded_as_the_service_expects(client: Any) -> None:
    """Blobs in base64, and the signature for the service kms."""
    sent = []

    def stop(request: Any, **_: Any) -> None:
        sent.append(request)
        raise InterruptedError

    client.meta.events.register("before-send", stop)
    with pytest.raises(InterruptedError):
        client.encrypt_batch(KeyId="alias/a", Items=[{"Plaintext": b"x", "EncryptionContext": {"a": "b"}}])
    (request,) = sent
    assert request.headers["X-Amz-Target"] == b"Keystead.EncryptBatch"
    assert b"/us-east-1/kms/aws4_request" in request.headers["Authorization"]
    item = {"Plaintext": "eA==", "EncryptionContext": {"a": "b"}}
    assert json.loads(request.body) == {"KeyId": "alias/a", "Items": [item]}


def stub_responses(client: Any, *answers: dict[str, Any]) -> list[str]:
    """Have the client get these answers one after another; return the list that will have the bodies of requests."""
    rest, bodies = iter(answers), list[str]()

    def answer(request: Any, **_: Any) -> AWSResponse:
        bodies.append(request.body.decode())
        raw = SimpleNamespace(stream=lambda **_: [json.dumps(next(rest)).encode()])
        return AWSResponse("http://localhost:1", 200, {}, raw)

    client.meta.events.register("before-send", answer)
    return bodies


def test_structures_without_a_docstring_are_documented() -> None:
    assert build_service_model()["shapes"]["Tag"]["documentation"] == "<p>Tag of the service model.</p>"


def test_clients_get_all_pages(client: Any) -> None:
    """Of every operation that has pages."""
    paged = {
        operation.name.removeprefix(KEYSTEAD_TARGET_PREFIX)
        for operation in KEYSTEAD_OPERATIONS.values()
        if operation.paginated
    }
    assert paged == {
        name for name in client.meta.service_model.operation_names if client.can_paginate(xform_name(name))
    }
    first = {"Materials": [{"KeyMaterialId": "a"}], "Truncated": True, "NextMarker": "more"}
    bodies = stub_responses(client, first, {"Materials": [{"KeyMaterialId": "b"}], "Truncated": False})
    pages = client.get_paginator("list_key_materials").paginate(KeyId="alias/a").build_full_result()
    assert [one["KeyMaterialId"] for one in pages["Materials"]] == ["a", "b"]
    assert json.loads(bodies[1]) == {"KeyId": "alias/a", "Marker": "more"}


@pytest.mark.parametrize(
    ("waiter", "pending", "complete"),
    [
        ("key_shredded", {"ShreddingStatus": "SHRED_PENDING"}, {"ShreddingStatus": "SHRED_COMPLETE"}),
        ("key_suspended", {"SuspensionStatus": "SUSPEND_PENDING"}, {"SuspensionStatus": "SUSPEND_COMPLETE"}),
        (
            "key_materials_ended",
            {"Materials": [{"MaterialStatus": "END_PENDING"}, {"MaterialStatus": "CURRENT"}]},
            {"Materials": [{"MaterialStatus": "END_COMPLETE"}, {"MaterialStatus": "CURRENT"}]},
        ),
    ],
)
def test_clients_wait_for_states(client: Any, waiter: str, pending: dict[str, Any], complete: dict[str, Any]) -> None:
    """That the operators bring about when they drop domain keys."""
    bodies = stub_responses(client, pending, complete)
    client.get_waiter(waiter).wait(KeyId="a", WaiterConfig={"Delay": 0})
    assert len(bodies) == 2
    assert waiter in client.waiter_names
