"""Requests with an invalid signature, and the service's error for each."""

import json
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

import pytest
import urllib3
from botocore.auth import SIGV4_TIMESTAMP, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

pytestmark = pytest.mark.slow

SIGNATURE_MISMATCH_MESSAGE = (
    "The request signature we calculated does not match the signature you provided. "
    "Check your AWS Secret Access Key and signing method. Consult the service documentation for details."
)
UNKNOWN_CREDENTIALS_ERROR = ("UnrecognizedClientException", "The security token included in the request is invalid.")


class Signature(NamedTuple):
    """The parameters of a signature."""

    credentials: Credentials
    region: str
    service: str = "kms"
    late: int = 0
    """Seconds by which the client's clock is behind."""


class Signer(SigV4Auth):
    """Signs with a clock that may be wrong."""

    def __init__(self, how: Signature) -> None:
        super().__init__(how.credentials, how.service, how.region)
        self._moment = datetime.now(UTC) - timedelta(seconds=how.late)

    def sign(self, request: AWSRequest) -> None:
        """Add the headers of a signature."""
        request.context["timestamp"] = self._moment.strftime(SIGV4_TIMESTAMP)
        self._modify_request_before_signing(request)  # type: ignore[attr-defined]  # the stubs lack it
        text = self.string_to_sign(request, self.canonical_request(request))
        self._inject_signature_to_request(request, self.signature(text, request))  # type: ignore[attr-defined]


@pytest.fixture
def valid_signature(kms: Any) -> Signature:
    """Return the parameters of a valid signature."""
    found = kms._request_signer._credentials.get_frozen_credentials()  # noqa: SLF001 - the same for what is sent by hand
    return Signature(Credentials(found.access_key, found.secret_key, found.token), kms.meta.region_name)


def fetch_error(kms: Any, how: Signature, change: Callable[[str], str | None] = str) -> tuple[str, str]:
    """Return the error for a request with an altered Authorization header."""
    target = {"X-Amz-Target": "TrentService.ListKeys", "Content-Type": "application/x-amz-json-1.1"}
    request = AWSRequest("POST", kms.meta.endpoint_url, data=b"{}", headers=target)
    Signer(how).sign(request)
    headers = dict(request.headers.items())
    changed = change(headers.pop("Authorization"))
    if changed is not None:
        headers["Authorization"] = changed
    response = urllib3.request("POST", kms.meta.endpoint_url, body=b"{}", headers=headers, retries=False)
    body = json.loads(response.data)
    assert response.status == (200 if "__type" not in body else 400)
    return body.get("__type", ""), body.get("message", "")


def test_a_valid_signature_is_accepted(kms: Any, valid_signature: Signature) -> None:
    """Also with a clock four minutes behind or ahead. Otherwise the next tests would show nothing."""
    for late in (0, 240, -240):
        assert fetch_error(kms, valid_signature._replace(late=late)) == ("", "")


def test_unknown_credentials_are_refused(kms: Any, valid_signature: Signature) -> None:
    """By access key, secret and session token."""
    key, secret = valid_signature.credentials.access_key, valid_signature.credentials.secret_key
    for stranger in (Credentials("AKIANOBODYNOBODYNOBO", secret), Credentials(key, secret, "no token")):
        assert fetch_error(kms, valid_signature._replace(credentials=stranger)) == UNKNOWN_CREDENTIALS_ERROR
    forger = Credentials(key, secret[::-1], valid_signature.credentials.token)
    assert fetch_error(kms, valid_signature._replace(credentials=forger)) == (
        "InvalidSignatureException",
        SIGNATURE_MISMATCH_MESSAGE,
    )


@pytest.mark.parametrize(
    ("late", "words"), [(600, ("expired", "earlier", "-")), (-600, ("not yet current", "later", "+"))]
)
def test_a_signature_with_a_clock_wrong_by_over_five_minutes_is_refused(
    kms: Any, valid_signature: Signature, late: int, words: tuple[str, ...]
) -> None:
    """The message contains both times and the limit."""
    what, order, sign = words
    code, message = fetch_error(kms, valid_signature._replace(late=late))
    assert code == "InvalidSignatureException"
    assert message.startswith(f"Signature {what}: 20")
    assert f"Z is {'now' if late > 0 else 'still'} {order} than 20" in message
    assert message.endswith(f"Z {sign} 5 min.)")


def test_a_wrong_credential_scope_is_refused(kms: Any, valid_signature: Signature) -> None:
    """Region, service and terminator."""
    scope = "Credential should be scoped "
    for how, change, words in (
        (valid_signature._replace(region="mars-north-1"), str, "to a valid region"),
        (valid_signature._replace(service="s3"), str, "to correct service: 'kms'."),
        (valid_signature._replace(service="sts"), str, "to correct service: 'kms'."),
        (
            valid_signature,
            lambda header: header.replace("aws4_request", "aws5_request"),
            "with a valid terminator: 'aws4_request'",
        ),
    ):
        code, message = fetch_error(kms, how, change)
        assert code == "InvalidSignatureException"
        assert message.startswith(scope + words)


def test_a_missing_or_incomplete_authorization_header_is_refused(kms: Any, valid_signature: Signature) -> None:
    assert fetch_error(kms, valid_signature, lambda _: None)[0] == "MissingAuthenticationTokenException"
    cut = fetch_error(kms, valid_signature, lambda header: header.partition(", Signature=")[0])
    assert cut[0] == "IncompleteSignatureException"
    assert cut[1].startswith("Authorization header requires 'Signature' parameter.")
    bare = fetch_error(kms, valid_signature, lambda header: header.replace("Signature=", "Signature"))
    assert bare[0] == "IncompleteSignatureException"
    assert "not a valid key=value pair (missing equal-sign) in Authorization header: '" in bare[1]
