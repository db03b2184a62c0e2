"""An installation that trusts a Kubernetes cluster and an identity provider, and their clients' environments."""

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import msgspec

from tests.acceptance.probes import wait_until
from tests.acceptance.service import Service, run_keystead_command, running_keystead
from tests.certificates import create_localhost_certificate
from tests.simulators.identity_provider import IdentityProvider
from tests.simulators.web_tokens import make_key_set, make_signed_token

ISSUER_URL = "https://kubernetes.default.svc.cluster.local"
AUDIENCE = "https://keys.example.com"
SUBJECT = "system:serviceaccount:shop:payments"
ACCOUNT_ARN_PREFIX = "arn:aws:iam::000000000000"
PAYMENTS_ROLE_ARN = f"{ACCOUNT_ARN_PREFIX}:role/payments"
_POLICY = {"Statement": {"Effect": "Allow", "Action": "kms:*", "Resource": "*"}}


class Cluster(msgspec.Struct, frozen=True):
    """The installation, the identity provider, and a directory that client programs can read."""

    service: Service
    provider: IdentityProvider
    folder: Path

    def make_pod_environment(self) -> dict[str, str]:
        """Return the environment of a new pod."""
        return self.make_token_environment(make_signed_token(make_pod_claims()), PAYMENTS_ROLE_ARN)

    def make_token_environment(self, token: str, role: str) -> dict[str, str]:
        """Return the environment of a program with a token."""
        file = self.folder / "token"
        file.write_text(token)
        mine = {"AWS_ROLE_ARN": role, "AWS_WEB_IDENTITY_TOKEN_FILE": str(file), "AWS_EC2_METADATA_DISABLED": "true"}
        given = {name: value for name, value in self.service.environment.items() if "ACCESS_KEY" not in name}
        return given | mine | {"HOME": str(self.folder)}  # where the AWS CLI caches sessions


def make_pod_claims(**changed: Any) -> dict[str, Any]:
    """Return the token claims of a pod that starts now; ``changed`` overrides them."""
    now = int(time.time())
    return {"iss": ISSUER_URL, "aud": [AUDIENCE], "sub": SUBJECT, "iat": now, "nbf": now, "exp": now + 600, **changed}


def make_trust_policy(issuer: str, subject: str) -> str:
    """Return a trust policy for tokens of an issuer about a subject."""
    statement = {
        "Effect": "Allow",
        "Principal": {"Federated": f"{ACCOUNT_ARN_PREFIX}:oidc-provider/{issuer}"},
        "Action": "sts:AssumeRoleWithWebIdentity",
        "Condition": {"StringEquals": {f"{issuer}:aud": AUDIENCE, f"{issuer}:sub": subject}},
    }
    return json.dumps({"Statement": statement})


@contextmanager
def running_cluster(folder: Path) -> Iterator[Cluster]:
    """Run an installation in which a service account may assume one role, and the provider's user another."""
    certificate = create_localhost_certificate(folder)
    provider = IdentityProvider(certificate)
    host = provider.url.removeprefix("https://")
    for name, content in {
        "keys": json.dumps(make_key_set()),
        "policy": json.dumps(_POLICY),
        "payments": make_trust_policy("shop", SUBJECT),
        "people": make_trust_policy(host, provider.claims["sub"]),
    }.items():
        (folder / name).write_text(content)
    role = ("--policy", str(folder / "policy"), "--trust")
    commands = (
        ("issuer", "put", "shop", "--keys", str(folder / "keys"), "--url", ISSUER_URL, "--audience", AUDIENCE),
        ("issuer", "put", host, "--audience", AUDIENCE),
        *(("put", f"role/{name}", *role, str(folder / name)) for name in ("payments", "people")),
    )
    options = ("--identity", "--identity-port", "0", "--issuer-host", host)
    try:
        with running_keystead(folder / "data", *options, environment={"SSL_CERT_FILE": str(certificate[0])}) as service:
            for command in commands:
                ended = run_keystead_command("principal", *command, "--data", str(service.data))
                assert ended.returncode == 0, ended.stderr
            # A token that came before the first regular fetch would start the cooldown of fetches on demand.
            wait_until(lambda: provider.asked)
            yield Cluster(service, provider, folder)
    finally:
        provider.close()
