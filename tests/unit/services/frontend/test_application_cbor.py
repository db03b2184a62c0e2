"""What a front end refuses before it authenticates a request in CBOR."""

import asyncio

import cbor2
import pytest

from tests.unit.services.frontend.fakes import FrontEnd

PATH = "/service/TrentService/operation/ListKeys"
HEADERS = {"smithy-protocol": "rpc-v2-cbor", "Content-Type": "application/cbor"}


def refuse(front_end, body=b"\xa0", **changed):
    response = asyncio.run(front_end.call("", body, **{"path": PATH, "headers": HEADERS} | changed))
    headers = {name.lower(): value for name, value in response.headers.items()}
    assert (response.status, headers["smithy-protocol"], headers["content-type"]) == (400, *HEADERS.values())
    return cbor2.loads(response.body)


@pytest.mark.parametrize(
    ("changed", "code"),
    [
        ({"method": "PUT"}, "UnknownOperationException"),
        ({"path": f"{PATH}Too"}, "UnknownOperationException"),
        ({"headers": {"Content-Type": "application/cbor"}}, "UnknownOperationException"),
        ({"headers": HEADERS | {"X-Amzn-Target": "TrentService.ListKeys"}}, "UnknownOperationException"),
        ({"headers": HEADERS | {"Content-Type": "application/json"}}, "SerializationException"),
        ({"body": b"{}"}, "SerializationException"),
        ({"body": b""}, "SerializationException"),
    ],
)
def test_a_request_that_breaks_the_protocol_gets_its_error_in_cbor(changed, code):
    assert refuse(FrontEnd(), **changed)["__type"] == f"com.amazonaws.kms#{code}"


def test_the_protocols_cannot_be_mixed():
    front_end = FrontEnd()
    both = HEADERS | {"X-Amz-Target": "TrentService.ListKeys"}
    assert asyncio.run(front_end.call("", b"\xa0", path=PATH, headers=both)).error[1] == "UnknownOperationException"
    assert asyncio.run(front_end.call("ListKeys", b"\xa0")).error[1] == "SerializationException"
