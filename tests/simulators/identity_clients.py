"""STS and IAM clients made by botocore, whose requests go to an authentication service in memory."""

import asyncio
import json
from collections.abc import Iterator
from contextlib import AbstractContextManager
from datetime import UTC, datetime
from typing import Any
from urllib.parse import parse_qs

import botocore.session
from botocore.awsrequest import AWSPreparedRequest, AWSResponse
from botocore.config import Config

from keystead.core.identities.principals import find_identity
from keystead.core.identities.session import StsSession
from keystead.core.protocols import authentication
from keystead.core.protocols.aws_query.decoding import API_VERSIONS, IAM_SERVICE_NAME, STS_SERVICE_NAME
from keystead.identifiers import AccountId, Region
from keystead.primitives.digest import sha256
from keystead.services.authentication.audit_trail import ChangeRecorder
from keystead.services.authentication.authenticator import SignatureVerifier
from keystead.services.authentication.changes import lock_for_change
from keystead.services.authentication.credentials import CredentialStore
from keystead.services.authentication.identity_requests import IdentityRequestHandler
from tests.simulators.identity_trail import make_memory_trail
from tests.simulators.query_responses import check_response
from tests.simulators.simulated_host import MemoryDisk, MemoryLog, SeededRandomness

ACCOUNT = AccountId("111122223333")
REGION = Region("eu-central-1")
_SESSION = botocore.session.get_session()
"""Shared, so that each service model is loaded only once."""


class IdentityClients:
    """An authentication service with a root user, and clients of it."""

    def __init__(self, **options: Any) -> None:
        """Start with an empty disk; ``options`` are passed to ``IdentityRequestHandler``."""
        randomness = SeededRandomness(5, "identity clients")
        self.disk = MemoryDisk(randomness)
        self.credentials = CredentialStore(self.disk, randomness)
        self.root = self.credentials.create_root_user(ACCOUNT)
        self.reported: list[str] = []
        self.log = MemoryLog()
        self.trail = make_memory_trail(self.log)
        self.verifier = SignatureVerifier(self.credentials)

        def change(witness: ChangeRecorder) -> AbstractContextManager[CredentialStore]:
            return lock_for_change(self.disk, randomness, "", witness)

        self.requests = IdentityRequestHandler(
            self.credentials,
            self.verifier,
            frozenset({REGION}),
            change,
            self.trail,
            randomness,
            lambda _, kind: self.reported.append(kind),
            **options,
        )

    def make_client(self, service: str, key: tuple[str, ...] = (), *, check: bool = True) -> Any:
        """Return a client for an access key, by default the root user's.

        Session credentials have the token as their third item. ``check`` enables botocore's own parameter validation.
        """
        key_id, secret, token = (*(key or self.root), None)[:3]
        client = _SESSION.create_client(
            service,
            region_name=REGION,
            endpoint_url="http://identity.invalid",
            aws_access_key_id=key_id,
            aws_secret_access_key=secret,
            aws_session_token=token,
            config=Config(retries={"total_max_attempts": 1}, parameter_validation=check),
        )
        client.meta.events.register("before-send", self._handle_request)
        return client

    def create_user_with_client(self, name: str, *policies: object, path: str = "/") -> Any:
        """Create a user with these inline policies and return an IAM client with that user's access key."""
        root = self.make_client("iam")
        root.create_user(UserName=name, Path=path)
        for number, policy in enumerate(policies):
            root.put_user_policy(UserName=name, PolicyName=f"p{number}", PolicyDocument=json.dumps(policy))
        key = root.create_access_key(UserName=name)["AccessKey"]
        return self.make_client("iam", (key["AccessKeyId"], key["SecretAccessKey"]))

    def make_session_credentials(self, arn: str, **fields: Any) -> tuple[str, str, str]:
        """Return the credentials of a new session that expires in an hour."""
        now = int(datetime.now(UTC).timestamp()) * 1000
        identity = find_identity(self.credentials.identities, arn)
        made = StsSession(
            key=self.credentials.generate_access_key("ASIA"),
            arn=arn,
            unique_id=identity.unique_id,
            issued=now,
            expires=now + 3_600_000,
            **fields,
        )
        return made.key.id, made.key.secret.decode(), self.credentials.create_session_token(made)

    def _handle_request(self, request: AWSPreparedRequest, **_: object) -> AWSResponse:
        """Respond to a request instead of sending it over the network."""
        headers = {name.lower(): _to_bytes(value) for name, value in request.headers.items()} | {
            "host": b"identity.invalid"
        }
        sent = datetime.now(UTC)
        if "x-amz-date" in headers:  # as in all signed requests
            sent = datetime.strptime(headers["x-amz-date"].decode(), "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC)
        body = _to_bytes(request.body)
        received = authentication.AuthenticationRequest(
            b"", ";".join(headers).encode(), tuple(headers.values()), sha256(body), "192.0.2.7", secure=True
        )
        identity_request = authentication.IdentityRequest(1, received, body)
        answer = asyncio.run(self.requests.handle(identity_request, int(sent.timestamp()) * 1000))
        form = parse_qs(body.decode())
        service = IAM_SERVICE_NAME if form["Version"] == [API_VERSIONS[IAM_SERVICE_NAME]] else STS_SERVICE_NAME
        check_response(service, *form["Action"], answer.status, answer.body)
        return AWSResponse(request.url, answer.status, {"content-type": "text/xml"}, _Body(answer.body))


class _Body:
    """A response body with the interface that botocore reads."""

    def __init__(self, content: bytes) -> None:
        self._content = content

    def stream(self) -> Iterator[bytes]:
        """Yield the body in one chunk."""
        yield self._content


def _to_bytes(value: str | bytes) -> bytes:
    return value if isinstance(value, bytes) else value.encode()
