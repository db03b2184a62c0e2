"""An authentication service in memory that answers AWS STS and AWS IAM."""

import asyncio
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any

import botocore.session
from botocore.parsers import create_parser
from msgspec.structs import replace

from keystead.core.identities.operations.operation import IamResult, IdentityOperation
from keystead.core.identities.operations.table import OPERATIONS
from keystead.core.identities.principals import Identity, add_access_key, put_identity
from keystead.core.identities.session import StsSession
from keystead.core.protocols import authentication
from keystead.core.protocols.aws_query.iam_shapes import CreateUserRequest, GetUserRequest
from keystead.core.protocols.aws_query.sts_shapes import AssumeRoleWithWebIdentityRequest
from keystead.core.protocols.sigv4.canonical import sign_post_request
from keystead.errors import ServiceError
from keystead.identifiers import AccountId, Region
from keystead.primitives.digest import sha256
from keystead.primitives.labels import DomainSeparationLabel
from keystead.services.authentication.authenticator import SignatureVerifier
from keystead.services.authentication.changes import lock_for_change
from keystead.services.authentication.credentials import CredentialStore
from keystead.services.authentication.identity_requests import IdentityRequestHandler
from keystead.services.authentication.server import ClientConnection
from tests.simulators.identity_trail import make_memory_trail
from tests.simulators.parties import make_person
from tests.simulators.simulated_host import DEFAULT_TIME_MS, MemoryDisk, MemoryLog, SeededRandomness, SettableClock

ACCOUNT = AccountId("111122223333")
MODELS = {name: botocore.session.get_session().get_service_model(name) for name in ("sts", "iam")}
VERSIONS = {"sts": "2011-06-15", "iam": "2010-05-08"}


def create_user(asked, request):
    """Make a user, if the caller may."""
    arn = f"arn:aws:iam::{asked.authenticated_caller.account}:user/{request.user_name}"
    asked.authorize("iam:CreateUser", arn)
    user = Identity(arn, asked.generate_id("AIDA"))
    return IamResult(
        content={"User": {"Arn": arn}},
        updated_store=replace(asked.store, identities=put_identity(asked.store.identities, user)),
    )


def get_user(_asked, request):
    """Fail as operations do."""
    if request.user_name == "bug":
        raise KeyError(request.user_name)
    raise ServiceError("NoSuchEntity", f"The user with name {request.user_name} cannot be found.")


def assume_role(asked, request):
    """Give a session to any caller."""
    key = asked.generate_access_key("ASIA")
    session = StsSession(key=key, arn=request.role_arn, unique_id="AROA", issued=asked.now, expires=asked.now + 900_000)
    return IamResult(content={"Provider": "local"}, session=session)


class Service:
    """The authentication service's part for identity services, with a root user and eve."""

    def __init__(self):
        dice = SeededRandomness(5, "identity requests")
        disk = MemoryDisk(dice)
        self.credentials = CredentialStore(disk, dice)
        self.root = self.credentials.create_root_user(ACCOUNT)
        self.failure: Exception | None = None
        self.reported: list[str] = []
        self.log = MemoryLog()
        operations = (
            IdentityOperation(
                name="CreateUser", service="iam", parameters=CreateUserRequest, run=create_user, mutates=True
            ),
            IdentityOperation(name="GetUser", service="iam", parameters=GetUserRequest, run=get_user),
            IdentityOperation(
                name="AssumeRoleWithWebIdentity",
                service="sts",
                parameters=AssumeRoleWithWebIdentityRequest,
                run=assume_role,
                is_signed=False,
            ),
        )
        known = {(one.service, one.name): one for one in operations}

        def change(witness):
            if self.failure is not None:
                raise self.failure
            return lock_for_change(disk, dice, "", witness)

        self.requests = IdentityRequestHandler(
            self.credentials,
            SignatureVerifier(self.credentials),
            frozenset({Region("eu-central-1")}),
            change,
            make_memory_trail(self.log),
            dice,
            lambda _, kind: self.reported.append(kind),
            {**OPERATIONS, **known},
        )

    def create_user_with_key(self, arn, *policies):
        """Register a user, and return an access key."""
        key = self.credentials.generate_access_key("AKIA")
        users = put_identity(self.credentials.identities, Identity(arn, "AIDAEVE", policies))
        self.credentials.replace_identities(add_access_key(users, arn, key))
        return key.id, key.secret.decode()

    def send_request(self, service, body, key=None, **options):
        """Return the status and what a client reads of the answer."""
        request = make_signed_identity_request(service, body, key, **options)
        answer = asyncio.run(self.requests.handle(request, DEFAULT_TIME_MS))
        operation = request.body.decode().partition("&")[0].removeprefix("Action=")
        model = MODELS[service]
        shape = model.operation_model(operation).output_shape if operation in model.operation_names else None
        response = {"status_code": answer.status, "headers": {}, "body": answer.body}
        read: Any = create_parser("query").parse(response, shape)
        return answer.status, read


def make_signed_identity_request(
    service, body, key=None, *, region="eu-central-1", signed_for=None, now=DEFAULT_TIME_MS, **more
):
    """Return a request to a service, signed with an access key if there is one."""
    body = f"{body}&Version={VERSIONS[service]}".encode()
    headers = {"host": "localhost", "content-type": "application/x-www-form-urlencoded", **more}
    if key is not None:
        date = datetime.fromtimestamp(now / 1000, UTC).strftime("%Y%m%dT%H%M%SZ")
        headers = sign_post_request(
            "/",
            {**headers, "x-amz-date": date},
            body,
            access_key_id=key[0],
            secret_access_key=key[1],
            region=region,
            service=signed_for or service,
        )
    return make_identity_request(body, headers)


def make_identity_request(body, headers, number=1):
    """Return the request that an identity service sends."""
    values = tuple([value.encode() for value in headers.values()])
    received = authentication.AuthenticationRequest(
        b"", ";".join(headers).encode(), values, sha256(body), "192.0.2.7", secure=True
    )
    return authentication.IdentityRequest(number, received, body)


class Connection:
    """The connection of an operator with these permissions, who has introduced himself."""

    def __init__(self, requests, *permissions):
        self.sent: list[bytes] = []
        self.is_open = True
        self.answered = asyncio.Event()
        one = make_person("somebody", *permissions)
        self.operators = {one.operator.id: one.operator}
        nobody: Any = None
        state: Any = SimpleNamespace(find_operator=self.operators.get)
        self.served = ClientConnection(
            nobody, nobody, nobody, lambda: state, nobody, SettableClock(), SeededRandomness(1, "a"), requests
        )
        self.served.on_channel_open(self)
        challenge: Any = authentication.decode_message_to_identity_service(self.sent.pop())
        signature = one.key.sign_ed25519(DomainSeparationLabel.AUTHENTICATION_CHALLENGE, challenge.nonce)
        self.send_to_service(authentication.ChallengeResponse(one.operator.id, signature))
        self.answered.clear()

    def send(self, message):
        """Take a message of the service."""
        self.sent.append(message)
        self.answered.set()

    def close(self):
        """Close the connection."""
        self.is_open = False

    def send_to_service(self, message):
        """Have the service receive a message."""
        self.served.on_channel_message(authentication.encode(message))
