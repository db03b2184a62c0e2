"""Grant tokens on each operation that accepts them."""

from typing import Any

import pytest
from botocore.session import get_session

from tests.conformance.requests import create_grant, create_key, expect_error, prepare_request, send

pytestmark = pytest.mark.slow

MODEL = get_session().get_service_model("kms")
GRANT_TOKEN_OPERATIONS = [
    name
    for name in MODEL.operation_names
    if "GrantTokens" in getattr(MODEL.operation_model(name).input_shape, "members", ())
]


@pytest.mark.parametrize("operation", GRANT_TOKEN_OPERATIONS)
def test_grant_tokens_are_accepted_and_invalid_ones_refused(kms_without_retries: Any, operation: str) -> None:
    """Up to ten. Tokens of other keys or of ended grants are valid, but have no effect."""
    key, members = prepare_request(kms_without_retries, operation)
    grant, other = (
        create_grant(kms_without_retries, key),
        create_grant(kms_without_retries, create_key(kms_without_retries)),
    )
    send(kms_without_retries, "RevokeGrant", KeyId=key["KeyId"], GrantId=grant["GrantId"])
    own = create_grant(kms_without_retries, key)["GrantToken"]
    send(kms_without_retries, operation, GrantTokens=[own], **members)
    again = prepare_request(kms_without_retries, operation)[1]
    send(kms_without_retries, operation, GrantTokens=[*[own] * 8, grant["GrantToken"], other["GrantToken"]], **again)
    for wrong in ("x", own[:-4], own.swapcase()):
        assert (
            expect_error(kms_without_retries, operation, GrantTokens=[own, wrong], **again)[0]
            == "InvalidGrantTokenException"
        )
