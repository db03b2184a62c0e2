"""Requests of our own: what we sign is what botocore signs."""

import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from keystead.core.protocols.sigv4.canonical import sign_post_request

HOST = "xks.example.org"


@pytest.mark.parametrize(
    "path",
    [
        "/kms/xks/v1/health",
        "/of//payments/kms/xks/v1/keys/a-b_c.d/encrypt",
        "/kms/xks/v1/keys/./encrypt",
        "/kms/xks/v1/keys/../encrypt",
    ],
)
def test_a_proxy_verifies_our_signature(path: str) -> None:
    """Also if an external key is called as a way up in the path."""
    request = AWSRequest(method="POST", url=f"https://{HOST}{path}", data=b"{}", headers={"Host": HOST})
    SigV4Auth(Credentials("AKIA", "secret"), "kms-xks-proxy", "eu-central-1").add_auth(request)
    ours = sign_post_request(
        path,
        {"host": HOST, "x-amz-date": request.headers["X-Amz-Date"]},
        b"{}",
        access_key_id="AKIA",
        secret_access_key="secret",
        region="eu-central-1",
        service="kms-xks-proxy",
    )
    assert ours["authorization"] == request.headers["Authorization"]
