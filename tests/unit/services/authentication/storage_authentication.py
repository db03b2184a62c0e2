"""An authentication service in memory that decides requests to Amazon S3."""

import json
from datetime import UTC, datetime
from hashlib import sha256
from urllib.parse import urlsplit

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from msgspec.structs import replace

from keystead.core.identities.principals import Identity, add_access_key, put_identity
from keystead.core.protocols.authentication import RequestFailure, S3AuthorizationSuccess, StorageRequest
from keystead.core.protocols.proof import AuthenticationProofIssuer
from keystead.core.protocols.sigv4.canonical import derive_signing_key
from keystead.core.protocols.sigv4.s3 import SignedChunks
from keystead.identifiers import AccountId, OperatorId
from keystead.services.authentication.authenticator import SignatureVerifier, Voucher
from keystead.services.authentication.credentials import CredentialStore
from keystead.services.authentication.storage_requests import StorageAuthorizer
from tests.simulators.simulated_host import MemoryDisk, SeededRandomness

OWNER, STRANGER = AccountId("111111111111"), AccountId("222222222222")
REGION = "us-east-1"
STORAGE = OperatorId(b"storage service!")
PROOF_KEY = bytes(range(32))
PROOF_KEYS = {REGION: Voucher(AuthenticationProofIssuer(PROOF_KEY), b"token", 0)}


class Service:
    """An authentication service with a root user in each of two accounts, and a user without permissions."""

    def __init__(self):
        randomness = SeededRandomness(7, "storage")
        self.credentials = CredentialStore(MemoryDisk(randomness), randomness)
        self.callers = {one: Credentials(*self.credentials.create_root_user(one)) for one in (OWNER, STRANGER)}
        self.verifier = SignatureVerifier(self.credentials)
        self.reported = []
        self.authorizer = StorageAuthorizer(
            self.credentials,
            self.verifier,
            lambda: self.credentials.keys_and_settings.bucket_keys,
            [REGION, "eu-west-1"],
            randomness,
            report=self.reported.append,
        )
        self.record = self.expect_allowed("PUT", "/bucket").record

    def create_user(self, name, *policies):
        """Register a user of the owner's account, and return its credentials."""
        arn = f"arn:aws:iam::{OWNER}:user/{name}"
        key = self.credentials.generate_access_key("AKIA")
        identity = Identity(arn, self.credentials.generate_id("AIDA"), tuple(map(json.dumps, policies)))
        register = add_access_key(put_identity(self.credentials.identities, identity), arn, key)
        self.credentials.replace_identities(register)
        return Credentials(key.id, key.secret.decode())

    def authorize(
        self, method, target, caller=OWNER, *, body=b"", headers=None, region=REGION, late=0, signed_chunk=None, **found
    ):
        """Return the verdict on a signed request, which comes ``late`` by some milliseconds."""
        credentials = caller if isinstance(caller, Credentials) else self.callers[caller]
        request = AWSRequest(method=method, url=f"http://localhost{target}", data=body, headers=headers or {})
        S3SigV4Auth(credentials, "s3", region).add_auth(request)
        parts = urlsplit(request.url)
        given = {name.lower(): str(value).encode().decode("latin-1") for name, value in request.headers.items()}
        given["host"] = "localhost"
        self.now = int(datetime.strptime(given["x-amz-date"], "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC).timestamp() * 1000)
        found.setdefault("record", getattr(self, "record", b""))
        asked = StorageRequest(
            method=method,
            path=parts.path.encode(),
            query=parts.query.encode(),
            headers=given,
            domain="localhost",
            source="192.0.2.1",
            secure=True,
            body=body,
            **found,
        )
        if signed_chunk is not None:
            asked = replace(asked, chunks=self.make_signed_chunk(credentials, given["x-amz-date"], signed_chunk))
        return self.authorizer.authorize(asked, STORAGE, PROOF_KEYS, self.now + late)

    def make_signed_chunk(self, credentials, timestamp, content):
        """Return a signed chunk of a body."""
        scope, previous, digest = f"{timestamp[:8]}/{REGION}/s3/aws4_request", "0" * 64, sha256(content)
        parts = ("AWS4-HMAC-SHA256-PAYLOAD", timestamp, scope, previous, sha256().hexdigest(), digest.hexdigest())
        key = derive_signing_key(credentials.secret_key.encode(), timestamp[:8], REGION, "s3")
        return SignedChunks(previous, (digest.digest(),), key.compute_tag("\n".join(parts).encode()).hex())

    def expect_allowed(self, *asked, **found):
        """Return a verdict that permits the request."""
        verdict = self.authorize(*asked, **found)
        assert isinstance(verdict, S3AuthorizationSuccess), verdict
        return verdict

    def expect_denied(self, *asked, **found):
        """Return the code of a verdict that refuses the request."""
        verdict = self.authorize(*asked, **found)
        assert isinstance(verdict, RequestFailure), verdict
        return verdict.code


def make_policy(action, resource, effect="Allow", **more):
    """Return a policy of one statement, with ``more`` elements."""
    statement = {"Effect": effect, "Action": action, "Resource": resource} | more
    return {"Version": "2012-10-17", "Statement": [statement]}
