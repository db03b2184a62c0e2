"""Roles, and the callers who assume them."""

import asyncio
import json
from datetime import UTC, datetime
from urllib.parse import urlencode

from keystead.core.identities.principals import (
    Identity,
    PrincipalNameIndex,
    add_access_key,
)
from keystead.core.identities.trust import prepare_trust_policy
from keystead.core.protocols import authentication
from keystead.core.protocols.sigv4.canonical import sign_post_request
from keystead.errors import ServiceError
from keystead.identifiers import AccountId, Region, root_arn
from keystead.primitives.digest import sha256
from keystead.services.authentication.authenticator import SignatureVerifier
from keystead.services.authentication.changes import lock_for_change
from keystead.services.authentication.credentials import CredentialStore
from keystead.services.authentication.identity_requests import IdentityRequestHandler
from tests.simulators.identity_trail import make_memory_trail
from tests.simulators.simulated_host import DEFAULT_TIME_MS, MemoryDisk, SeededRandomness

ACCOUNT, OTHER = AccountId("111122223333"), AccountId("444455556666")
APP, DEPLOY, FOREIGN = (
    f"arn:aws:iam::{ACCOUNT}:role/team/app",
    f"arn:aws:iam::{ACCOUNT}:role/deploy",
    f"arn:aws:iam::{OTHER}:role/deploy",
)
ASSUME_ROLE_POLICY = json.dumps({"Statement": {"Effect": "Allow", "Action": "sts:*", "Resource": "*"}})


def make_user_arn(name, account=ACCOUNT):
    """Return the ARN of a user."""
    return f"arn:aws:iam::{account}:user/{name}"


def make_trust_statement(principal, *actions, effect="Allow", **conditions):
    """Return a statement of a trust policy, by default for AssumeRole."""
    one = {"Effect": effect, "Principal": {"AWS": principal}, "Action": list(actions) or "sts:AssumeRole"}
    return one | ({"Condition": conditions} if conditions else {})


class Service:
    """An authentication service with two accounts; alice and bob, who may take roles; and eve, who has no policy."""

    def __init__(self):
        dice = SeededRandomness(5, "roles")
        self.disk = MemoryDisk(dice)
        self.credentials = CredentialStore(self.disk, dice)
        self.keys = {}
        users = [
            Identity(make_user_arn(name), f"AIDA{name.upper():A>16}", (ASSUME_ROLE_POLICY,))
            for name in ("alice", "bob")
        ]
        users += [
            Identity(make_user_arn("eve"), f"AIDA{'EVE':A>16}"),
            Identity(make_user_arn("bob", OTHER), f"AIDA{'OTHER':A>16}", (ASSUME_ROLE_POLICY,)),
        ]
        register = (Identity(root_arn(ACCOUNT), ACCOUNT), Identity(root_arn(OTHER), OTHER), *users)
        for one in (register[0], *users):
            key = self.credentials.generate_access_key("AKIA")
            register = add_access_key(register, one.arn, key)
            self.keys[one.arn] = key.id, key.secret.decode(), None
        self.credentials.replace_identities(register)

        def change(witness):
            return lock_for_change(self.disk, dice, "", witness)

        nobody = lambda *_: None  # noqa: E731
        regions = frozenset({Region("eu-central-1")})
        self.requests = IdentityRequestHandler(
            self.credentials, SignatureVerifier(self.credentials), regions, change, make_memory_trail(), dice, nobody
        )

    def put_role(self, arn, *statements, **members):
        """Register a role with this trust policy."""
        register = tuple(one for one in self.credentials.identities if one.arn != arn)
        written = json.dumps({"Version": "2012-10-17", "Statement": statements}) if statements else ""
        trust = prepare_trust_policy(written, PrincipalNameIndex(register))
        unique_id = f"AROA{arn[-6:].upper().replace('/', 'A'):A>16}"
        self.credentials.replace_identities((*register, Identity(arn, unique_id, trust=trust, **members)))

    def assume_role(self, key, arn, now=DEFAULT_TIME_MS, **parameters):
        """Take a role with an access key or with credentials of a session; return these of the new one.

        Raises ServiceError with the code in the answer.
        """
        form = {"Action": "AssumeRole", "Version": "2011-06-15", "RoleArn": arn, "RoleSessionName": "web"} | parameters
        body = urlencode(form).encode()
        date = datetime.fromtimestamp(now / 1000, UTC).strftime("%Y%m%dT%H%M%SZ")
        headers = {"host": "localhost", "x-amz-date": date}
        if key[2] is not None:
            headers["x-amz-security-token"] = key[2]
        made = {"access_key_id": key[0], "secret_access_key": key[1], "region": "eu-central-1", "service": "sts"}
        headers = sign_post_request("/", headers, body, **made)
        values = tuple([value.encode() for value in headers.values()])
        received = authentication.AuthenticationRequest(
            b"", ";".join(headers).encode(), values, sha256(body), "192.0.2.7", secure=True
        )
        answer = asyncio.run(self.requests.handle(authentication.IdentityRequest(1, received, body), now))
        text = answer.body.decode()
        if answer.status != 200:
            raise ServiceError(get_element_text(text, "Code"), get_element_text(text, "Message"))
        return (
            get_element_text(text, "AccessKeyId"),
            get_element_text(text, "SecretAccessKey"),
            get_element_text(text, "SessionToken"),
        )

    def identify_caller(self, key):
        """Return whom these credentials stand for."""
        found = self.credentials.find(key[0], key[2].encode())
        assert found is not None
        return found


def get_element_text(text, name):
    """Return the text of an element."""
    return text.partition(f"<{name}>")[2].partition(f"</{name}>")[0]
