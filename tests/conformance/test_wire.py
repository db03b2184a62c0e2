"""The HTTP protocol below the SDKs, with curl, which signs with AWS Signature Version 4."""

import json
import re
import subprocess
from collections.abc import Callable
from typing import Any, NamedTuple

import pytest

from tests.conformance.requests import create_key, send

pytestmark = pytest.mark.slow

JSON_CONTENT_TYPE = "application/x-amz-json-1.1"
UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


class HttpResponse(NamedTuple):
    """An HTTP answer."""

    status: int
    headers: dict[str, str]
    body: str


def run_curl(endpoint: str, *options: str, sent: bytes = b"") -> HttpResponse:
    """Return the answer to one request."""
    command = ["curl", "--silent", "--include", *options, "--data-binary", "@-", endpoint]
    answer = subprocess.run(command, input=sent, capture_output=True, check=True).stdout.decode()
    head, _, content = answer.partition("\r\n\r\n")
    first, *lines = head.split("\r\n")
    return HttpResponse(int(first.split(" ")[1]), dict(line.split(": ", 1) for line in lines), content)


@pytest.fixture
def post(kms: Any) -> Callable[..., HttpResponse]:
    """Return a function that posts a body to an operation, signed with the client's credentials."""
    credentials = kms._request_signer._credentials.get_frozen_credentials()  # noqa: SLF001 - the same for curl
    signing = ["--aws-sigv4", f"aws:amz:{kms.meta.region_name}:kms"]
    user = ["--user", f"{credentials.access_key}:{credentials.secret_key}"]

    def posted(target: str, body: str | bytes, content_type: str = JSON_CONTENT_TYPE, *options: str) -> HttpResponse:
        headers = [f"X-Amz-Target: {target}", f"Content-Type: {content_type}"]
        if credentials.token:
            headers.append(f"X-Amz-Security-Token: {credentials.token}")
        named = [part for header in headers for part in ("--header", header)]
        sent = body if isinstance(body, bytes) else body.encode()
        return run_curl(kms.meta.endpoint_url, *options, *signing, *user, *named, sent=sent)

    return posted


def test_a_response_is_json_with_numeric_timestamps(kms: Any, post: Callable[..., HttpResponse]) -> None:
    """Seconds with at most three decimals. Missing members are left out, not null.

    Header names have the capitals of AWS, because some clients, such as MongoDB's, compare them exactly.
    """
    key = create_key(kms)["KeyId"]
    answer = post("TrentService.DescribeKey", json.dumps({"KeyId": key}))
    assert answer.status == 200
    assert answer.headers["Content-Type"] == JSON_CONTENT_TYPE
    assert UUID.fullmatch(answer.headers["x-amzn-RequestId"])
    assert answer.headers["Cache-Control"] == "no-cache, no-store, must-revalidate, private"
    response = json.loads(answer.body)["KeyMetadata"]
    assert re.fullmatch(r"1[0-9]{9}(\.[0-9]{1,3})?", json.dumps(response["CreationDate"]))
    assert None not in response.values()


@pytest.mark.parametrize("operation", ["EnableKey", "DisableKey", "TagResource"])
def test_an_operation_without_output_has_an_empty_body(
    kms: Any, post: Callable[..., HttpResponse], operation: str
) -> None:
    """Not an empty object."""
    body = {"KeyId": create_key(kms)["KeyId"], "Tags": [{"TagKey": "a", "TagValue": ""}]}
    answer = post(f"TrentService.{operation}", json.dumps(body))
    assert (answer.status, answer.body, answer.headers["Content-Length"]) == (200, "", "0")


def test_an_error_has_a_name_and_a_message(post: Callable[..., HttpResponse]) -> None:
    """And a request id. An empty message is left out."""
    answer = post("TrentService.DescribeKey", '{"KeyId": "none"}')
    assert (answer.status, answer.headers["Content-Type"]) == (400, JSON_CONTENT_TYPE)
    assert json.loads(answer.body) == {"__type": "NotFoundException", "message": "Invalid keyId 'none'"}
    assert UUID.fullmatch(answer.headers["x-amzn-RequestId"])
    silent = post("TrentService.Decrypt", '{"CiphertextBlob": "eA=="}')
    assert json.loads(silent.body) == {"__type": "InvalidCiphertextException"}


def test_the_message_of_a_denial_is_in_a_capitalized_member(kms: Any, post: Callable[..., HttpResponse]) -> None:
    """As an answer shows that users of aws-nitro-enclaves-sdk-c published in 2025."""
    arn = f"arn:aws:kms:{kms.meta.region_name}:111122223333:key/867f5ebb-d842-8939-a284-749b636cee34"
    answer = post("TrentService.DescribeKey", json.dumps({"KeyId": arn}))
    assert (answer.status, json.loads(answer.body).keys()) == (400, {"__type", "Message"})


@pytest.mark.parametrize(
    ("target", "body", "code"),
    [
        ("TrentService.Nothing", "{}", "UnknownOperationException"),
        ("DynamoDB_20120810.ListTables", "{}", "UnknownOperationException"),
        ("ListKeys", "{}", "UnknownOperationException"),
        ("TrentService.ListKeys", "", "SerializationException"),
        ("TrentService.ListKeys", "[]", "SerializationException"),
        ("TrentService.ListKeys", '{"Limit": "1"}', "SerializationException"),
        ("TrentService.ListKeys", '{"Limit": 1.5}', "SerializationException"),
        ("TrentService.ListKeys", '{"Limit": 1', "SerializationException"),
        ("TrentService.DescribeKey", '{"KeyId": 1}', "SerializationException"),
        ("TrentService.DescribeKey", b'{"KeyId": "\xff"}', "SerializationException"),
        ("TrentService.Decrypt", '{"CiphertextBlob": "!"}', "SerializationException"),
        ("TrentService.Encrypt", '{"KeyId": "a", "Plaintext": "YQ"}', "SerializationException"),
        ("TrentService.CreateKey", '{"MultiRegion": "true"}', "SerializationException"),
        ("TrentService.CreateKey", '{"Tags": {}}', "SerializationException"),
    ],
)
def test_an_unreadable_request_is_refused(
    post: Callable[..., HttpResponse], target: str, body: str | bytes, code: str
) -> None:
    """Before any other check."""
    answer = post(target, body)
    assert (answer.status, json.loads(answer.body)["__type"]) == (400, code)


def test_another_content_type_is_refused(post: Callable[..., HttpResponse]) -> None:
    """Parameters and upper case are allowed."""
    answer = post("TrentService.ListKeys", "{}", "application/json")
    assert (answer.status, json.loads(answer.body)["__type"]) == (400, "SerializationException")
    assert post("TrentService.ListKeys", "{}", f"{JSON_CONTENT_TYPE.upper()}; charset=utf-8").status == 200


def test_an_offer_to_upgrade_to_http_2_is_ignored(post: Callable[..., HttpResponse]) -> None:
    """Clients without TLS send it with a request, which must still be answered."""
    assert post("TrentService.ListKeys", "{}", JSON_CONTENT_TYPE, "--http2").status == 200


def test_cross_origin_requests_are_allowed(kms: Any, post: Callable[..., HttpResponse]) -> None:
    """The preflight request and the answer have the headers that browsers need."""
    origin = ("--header", "Origin: https://app.example")
    wanted = "authorization,content-type,x-amz-date,x-amz-target"
    asked = ("Access-Control-Request-Method: POST", f"Access-Control-Request-Headers: {wanted}")
    named = [part for header in asked for part in ("--header", header)]
    allowed = run_curl(kms.meta.endpoint_url, "--request", "OPTIONS", *origin, *named)
    assert (allowed.status, allowed.body) == (200, "")
    assert allowed.headers["Access-Control-Allow-Headers"] == wanted
    assert allowed.headers["Access-Control-Allow-Methods"] == "POST"
    for answer in (
        allowed,
        post("TrentService.ListKeys", "{}", JSON_CONTENT_TYPE, *origin),
        post("none", "{}", JSON_CONTENT_TYPE, *origin),
    ):
        assert answer.headers["Access-Control-Allow-Origin"] == "*"
        assert "x-amzn-RequestId" in answer.headers["Access-Control-Expose-Headers"]
    assert "Access-Control-Allow-Origin" not in post("TrentService.ListKeys", "{}").headers


def test_null_and_unknown_members_are_ignored(kms: Any, post: Callable[..., HttpResponse]) -> None:
    key = create_key(kms)["KeyId"]
    body = {"KeyId": key, "GrantTokens": None, "Unknown": {"a": [None, 1.5]}, "keyid": 7}
    assert post("TrentService.DescribeKey", json.dumps(body)).status == 200
    wrong = post("TrentService.DescribeKey", json.dumps({"KeyId": None}))
    assert "Value null at 'keyId' failed" in json.loads(wrong.body)["message"]


def test_all_violated_constraints_are_reported_together(post: Callable[..., HttpResponse]) -> None:
    """In the order of the model."""
    body = {"KeyId": "", "Policy": "x", "PolicyName": "a b"}
    response = json.loads(post("TrentService.PutKeyPolicy", json.dumps(body)).body)
    first = "Value '' at 'keyId' failed to satisfy constraint: Member must have length greater than or equal to 1"
    pattern = r"Member must satisfy regular expression pattern: [\w]+"
    second = f"Value 'a b' at 'policyName' failed to satisfy constraint: {pattern}"
    assert response["message"] == f"2 validation errors detected: {first}; {second}"


def test_boto3_describes_a_key_created_with_curl(kms: Any, post: Callable[..., HttpResponse]) -> None:
    made = json.loads(post("TrentService.CreateKey", '{"Description": "by hand"}').body)["KeyMetadata"]
    assert send(kms, "DescribeKey", KeyId=made["Arn"])["KeyMetadata"]["Description"] == "by hand"


def test_an_unknown_operation_is_named(post: Callable[..., HttpResponse]) -> None:
    target = "Kinesis_20131202.ListStreams"
    assert target in post(target, "{}").body
