"""Requests signed as an AWS client signs them, ready to be sent."""

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlencode

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from keystead.core.protocols.aws_json.model import KEYSTEAD_TARGET_PREFIX, KMS_TARGET_PREFIX


@dataclass(frozen=True, slots=True, kw_only=True)
class Signer:
    """Signs for one endpoint with one pair of credentials; signatures expire after five minutes."""

    endpoint: str
    region: str
    access_key_id: str
    secret_access_key: str
    session_token: str | None = None

    @property
    def port(self) -> int:
        """The endpoint's port."""
        return int(self.endpoint.rpartition(":")[2])

    @property
    def tls(self) -> bool:
        """Whether the endpoint speaks TLS."""
        return self.endpoint.startswith("https:")

    def sign_requests(self, operation: str, bodies: Iterable[Mapping[str, Any]]) -> list[bytes]:
        """Return a complete HTTP request for each body."""
        auth = self._make_auth("kms")
        headers = {
            "X-Amz-Target": operation
            if operation.startswith(KEYSTEAD_TARGET_PREFIX)
            else f"{KMS_TARGET_PREFIX}{operation}",
            "Content-Type": "application/x-amz-json-1.1",
        }
        return [self._build_request(auth, headers, json.dumps(body).encode()) for body in bodies]

    def sign_sts_forms(self, forms: Iterable[Mapping[str, str]], *, is_signed: bool = True) -> list[bytes]:
        """Return a complete HTTP request to AWS STS for each form."""
        auth = self._make_auth("sts") if is_signed else None
        headers = {"Content-Type": "application/x-www-form-urlencoded"}
        return [
            self._build_request(auth, headers, urlencode({**form, "Version": "2011-06-15"}).encode()) for form in forms
        ]

    def _make_auth(self, service: str) -> SigV4Auth:
        credentials = Credentials(self.access_key_id, self.secret_access_key, self.session_token)
        return SigV4Auth(credentials, service, self.region)

    def _build_request(self, auth: SigV4Auth | None, headers: Mapping[str, str], body: bytes) -> bytes:
        host = self.endpoint.rpartition("/")[2]
        request = AWSRequest(method="POST", url=f"{self.endpoint}/", data=body, headers={"Host": host, **headers})
        if auth is not None:
            auth.add_auth(request)
        lines = [f"{name}: {value}" for name, value in request.headers.items()]
        head = "\r\n".join(["POST / HTTP/1.1", *lines, f"Content-Length: {len(body)}"])
        return head.encode() + b"\r\n\r\n" + body
