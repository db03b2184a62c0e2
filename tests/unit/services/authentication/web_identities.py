"""An issuer in memory, its tokens, and a role that trusts it."""

import asyncio
import json
from typing import Any
from urllib.parse import urlencode

import pytest
from botocore.exceptions import ClientError
from msgspec.structs import replace

from keystead.core.identities.issuers import Issuer, parse_key_set, put_issuer
from keystead.core.protocols.authentication import AuthenticationRequest, IdentityRequest, IdentityResponse
from keystead.host.system import HostClock
from keystead.primitives.digest import sha256
from tests.simulators.identity_clients import ACCOUNT, IdentityClients
from tests.simulators.identity_trail import read_audit_trail
from tests.simulators.web_tokens import make_key_set, make_signed_token

GITHUB = "token.actions.githubusercontent.com"
ARN = f"arn:aws:iam::{ACCOUNT}:role/deploy"
SUBJECT = "repo:acme/app:ref:refs/heads/main"


def make_trust_policy(subject: str = "repo:acme/*", provider: str = GITHUB, **statement: Any) -> str:
    """Return a trust policy for tokens with this subject."""
    conditions = {"StringEquals": {f"{provider}:aud": "keystead"}, "StringLike": {f"{provider}:sub": subject}}
    written = {
        "Effect": "Allow",
        "Principal": {"Federated": f"arn:aws:iam::{ACCOUNT}:oidc-provider/{provider}"},
        "Action": "sts:AssumeRoleWithWebIdentity",
        "Condition": conditions,
    }
    return json.dumps({"Version": "2012-10-17", "Statement": written | statement})


def make_github_token(**claims: Any) -> str:
    """Return a token of GitHub Actions for a job that runs now."""
    now = HostClock().now() // 1000
    standard = {"iss": f"https://{GITHUB}", "aud": "keystead", "sub": SUBJECT, "iat": now, "exp": now + 300}
    return make_signed_token({**standard, **claims})


class World(IdentityClients):
    """A service that knows GitHub Actions, with a role for a repository."""

    def __init__(self) -> None:
        """Register both."""
        super().__init__()
        self.start = HostClock().now()
        keys = parse_key_set(json.dumps(make_key_set()).encode())
        self.issuer = Issuer(name=GITHUB, url=f"https://{GITHUB}", audiences=("keystead",), keys=keys)
        self.set_issuers(put_issuer((), self.issuer))
        self.iam = self.make_client("iam")
        self.iam.create_role(RoleName="deploy", AssumeRolePolicyDocument=make_trust_policy())

    def set_issuers(self, issuers: tuple[Issuer, ...]) -> None:
        """Store other issuers."""
        self.credentials.save_new_version(replace(self.credentials.current, issuers=issuers))

    def assume_role(self, shown: str | None = None, role: str = ARN, **parameters: Any) -> dict[str, Any]:
        """Take the role with a token."""
        answer: dict[str, Any] = self.make_client("sts").assume_role_with_web_identity(
            RoleArn=role, RoleSessionName="ci", WebIdentityToken=shown or make_github_token(), **parameters
        )
        return answer

    def expect_error(self, shown: str | None = None, role: str = ARN, **parameters: Any) -> tuple[str, str]:
        """Return the error that the request fails with."""
        with pytest.raises(ClientError) as error:
            self.assume_role(shown, role, **parameters)
        found = error.value.response["Error"]
        return found["Code"], found["Message"]

    def send(self, query: dict[str, str], body: dict[str, str], later_seconds: int = 0) -> IdentityResponse:
        """Send an unsigned request with these parameters in its URL and its body."""
        content = urlencode(body).encode()
        signed = AuthenticationRequest(urlencode(query).encode(), b"host", (b"sts",), sha256(content), "", secure=True)
        return asyncio.run(self.requests.handle(IdentityRequest(1, signed, content), self.start + later_seconds * 1000))

    def list_rejections(self) -> list[tuple[str, str, dict[str, str]]]:
        """Return the principal, error code and details of each failure in the audit trail."""
        entries = [entry for entry in read_audit_trail(self.log)[1] if entry.use.code]
        return [(entry.standing.principal, entry.use.code, dict(entry.use.contexts[0])) for entry in entries]
