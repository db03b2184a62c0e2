"""Requests that are signed with an asymmetric access key."""

import hashlib
from datetime import UTC, datetime

import botocore.auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.crt.auth import CrtSigV4AsymAuth

from keystead.core.protocols.authentication import AuthenticationRequest
from keystead.core.protocols.aws_json.model import GET_RESOURCES_TARGET
from keystead.identifiers import Region
from tests.simulators.front_end import split_headers

REGION = Region("eu-central-1")
BODY = b'{"KeyId": "alias/one"}'


def make_signed_request(
    owner: Credentials,
    version: type[botocore.auth.BaseSigner] = CrtSigV4AsymAuth,
    region: str = REGION,
    target: str = "TrentService.DescribeKey",
    path: str = "",
) -> tuple[AuthenticationRequest, int]:
    """Return a request as the client signs it, and its time in milliseconds.

    It is for AWS STS without a target. With a path, the target only selects the service.
    """
    headers = {"Host": "localhost"} | ({"X-Amz-Target": target} if target and not path else {})
    request = AWSRequest(method="POST", url=f"http://localhost{path or '/'}", data=BODY, headers=headers)
    service = "tagging" if target == GET_RESOURCES_TARGET else "kms" if target else "sts"
    version(owner, service, region).add_auth(request)  # type: ignore[call-arg]
    names, values = split_headers(
        (name.lower().encode(), str(value).encode()) for name, value in request.headers.items()
    )
    if path:
        names, values = b":path;" + names, (path.encode(), *values)
    moment = datetime.strptime(request.headers["X-Amz-Date"], "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC)
    digest = hashlib.sha256(BODY).digest()
    return AuthenticationRequest(b"", names, values, digest, "192.0.2.7", secure=True), int(moment.timestamp() * 1000)
