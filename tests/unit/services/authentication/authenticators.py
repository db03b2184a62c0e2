"""An authenticator in memory, and signed requests for it."""

import hashlib
from datetime import UTC, datetime

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from keystead.core.protocols.authentication import AuthenticationRequest
from keystead.core.protocols.proof import (
    AuthenticationProofIssuer,
)
from keystead.identifiers import AccountId, OperatorId, Region
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.authenticator import Authenticator, Voucher
from keystead.services.authentication.credentials import CredentialStore
from tests.simulators.front_end import split_headers
from tests.simulators.simulated_host import MemoryDisk, SeededRandomness

ACCOUNT = AccountId("123456789012")
REGION = Region("eu-central-1")
FRONT_END = OperatorId(b"front end number")
PROOF_KEY = bytes(range(32))
BODY = b'{"KeyId": "alias/one"}'


def make_disk() -> MemoryDisk:
    """Return an empty disk."""
    return MemoryDisk(SeededRandomness(7, "authentication"))


def make_authenticator(disk: MemoryDisk | None = None) -> tuple[Authenticator, Credentials]:
    """Return an authenticator that knows one root user, and that user's credentials."""
    store = CredentialStore(disk or make_disk(), SystemRandomness())
    access_key_id, secret = store.create_root_user(ACCOUNT)
    return Authenticator(store, frozenset({REGION}), SystemRandomness()), Credentials(access_key_id, secret)


def make_signed_request(
    credentials: Credentials, target: str | None = "TrentService.DescribeKey"
) -> tuple[AuthenticationRequest, int]:
    """Return a signed request and its time in milliseconds; it is for AWS STS without a target."""
    headers = {"Host": "localhost", "User-Agent": "newcomer/1"}
    if target is not None:
        headers["X-Amz-Target"] = target
    request = AWSRequest(method="POST", url="http://localhost/", data=BODY, headers=headers)
    SigV4Auth(credentials, "sts" if target is None else "kms", REGION).add_auth(request)
    names, values = split_headers(
        (name.lower().encode(), str(value).encode()) for name, value in request.headers.items()
    )
    moment = datetime.strptime(request.headers["X-Amz-Date"], "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC)
    return (
        AuthenticationRequest(b"", names, values, hashlib.sha256(BODY).digest(), "192.0.2.7", secure=True),
        int(moment.timestamp() * 1000),
    )


def make_proof_keys() -> dict[str, Voucher]:
    """Return the voucher of one region, with a known proof key."""
    return {REGION: Voucher(AuthenticationProofIssuer(PROOF_KEY), b"the operator key token", 3)}
