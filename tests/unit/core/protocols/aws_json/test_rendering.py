"""Encoding of responses and errors."""

import pytest

from keystead.core.protocols.aws_json import shapes
from keystead.core.protocols.aws_json.rendering import encode_error_body, encode_response_body, get_error_status


@pytest.mark.parametrize("kind", [bytes, bytearray, lambda octets: memoryview(bytearray(octets))])
def test_blobs_are_encoded_from_any_buffer(kind: type[bytes]) -> None:
    """Secrets are encoded from the buffer that will be wiped, without a copy."""
    answer = shapes.DecryptResponse(key_id="arn", plaintext=kind(b"a"))
    assert encode_response_body(answer) == b'{"KeyId":"arn","Plaintext":"YQ=="}'


def test_absent_members_are_omitted_but_false_is_not() -> None:
    """JSON has the exact names of the model."""
    metadata = shapes.KeyMetadata(aws_account_id="1", key_id="k", enabled=False, creation_date=1578337600.123)
    answer = encode_response_body(shapes.DescribeKeyResponse(key_metadata=metadata))
    expected = b'{"KeyMetadata":{"AWSAccountId":"1","KeyId":"k","CreationDate":1578337600.123,"Enabled":false}}'
    assert answer == expected


def test_operations_without_output_have_an_empty_body() -> None:
    """An empty output shape is an empty object."""
    assert encode_response_body(None) == b""
    assert encode_response_body(shapes.DeleteCustomKeyStoreResponse()) == b"{}"


def test_errors_have_a_type_and_an_optional_message() -> None:
    """For AccessDeniedException the member begins with a capital letter."""
    assert encode_error_body("NotFoundException", "no\n") == b'{"__type":"NotFoundException","message":"no\\n"}'
    assert encode_error_body("AccessDeniedException", "no") == b'{"__type":"AccessDeniedException","Message":"no"}'
    assert encode_error_body("InvalidCiphertextException", None) == b'{"__type":"InvalidCiphertextException"}'


@pytest.mark.parametrize(
    ("code", "status"),
    [
        ("NotFoundException", 400),
        ("ValidationException", 400),
        ("AccessDeniedException", 400),
        ("UnknownOperationException", 400),
        ("RequestEntityTooLargeException", 400),
        ("KMSInternalException", 500),
        ("KeyUnavailableException", 500),
        ("DependencyTimeoutException", 500),
        ("InternalFailure", 500),
        ("ServiceUnavailableException", 503),
        ("NobodyKnowsThisException", 500),
    ],
)
def test_errors_have_the_expected_http_status(code: str, status: int) -> None:
    """400 for client errors; 500 or 503 for server errors, including unknown ones."""
    assert get_error_status(code) == status
