"""Requests to AWS STS and AWS IAM at the authentication service, signed as clients do, and read by botocore."""

import asyncio
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any

import botocore.session
import pytest
from botocore.parsers import create_parser
from msgspec.structs import replace

from keystead.core.domain.state import Permission
from keystead.core.identities.operations.operation import IamResult, IdentityOperation
from keystead.core.identities.operations.table import OPERATIONS
from keystead.core.identities.principals import Identity, add_access_key, put_identity
from keystead.core.identities.session import StsSession
from keystead.core.protocols import authentication
from keystead.core.protocols.aws_query.iam_shapes import CreateUserRequest, GetUserRequest
from keystead.core.protocols.aws_query.sts_shapes import AssumeRoleWithWebIdentityRequest
from keystead.core.protocols.sigv4.canonical import sign_post_request
from keystead.errors import FormatError, RepositoryUnavailable, ServiceError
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
EVE = f"arn:aws:iam::{ACCOUNT}:user/eve"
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
    """Give a session to whoever asks."""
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
    """Return what an identity service sends."""
    values = tuple([value.encode() for value in headers.values()])
    received = authentication.AuthenticationRequest(
        b"", ";".join(headers).encode(), values, sha256(body), "192.0.2.7", secure=True
    )
    return authentication.IdentityRequest(number, received, body)


@pytest.fixture
def service():
    return Service()


def test_get_caller_identity_returns_the_caller(service):
    """Clients call this first, and have one address for it and for the other operations."""
    status, read = service.send_request("sts", "Action=GetCallerIdentity", service.root)
    assert (status, read["Arn"], read["UserId"]) == (200, f"arn:aws:iam::{ACCOUNT}:root", ACCOUNT)
    key = service.create_user_with_key(EVE)
    status, read = service.send_request("sts", "Action=GetCallerIdentity", key)
    assert (status, read["Arn"], read["UserId"], read["Account"]) == (200, EVE, "AIDAEVE", ACCOUNT)


def test_each_failure_has_its_own_error(service):
    """With the names and the statuses of the service models."""
    key = service.create_user_with_key(EVE)
    wrong = key[0], "x" * 40
    for expected, found in {
        (403, "SignatureDoesNotMatch"): service.send_request("sts", "Action=GetCallerIdentity", wrong),
        (403, "InvalidClientTokenId"): service.send_request(
            "sts", "Action=GetCallerIdentity", ("AKIAUNKNOWNUNKNOWN", "x")
        ),
        (403, "MissingAuthenticationToken"): service.send_request("sts", "Action=GetCallerIdentity"),
        (400, "InvalidAction"): service.send_request("sts", "Action=GetFederationToken", key),
        (404, "NoSuchEntity"): service.send_request("iam", "Action=GetUser&UserName=ben", key),
        (403, "AccessDenied"): service.send_request("iam", "Action=CreateUser&UserName=ben", key),
        (400, "ValidationError"): service.send_request("iam", "Action=CreateUser", key),
        (500, "InternalFailure"): service.send_request("iam", "Action=GetUser&UserName=bug", key),
    }.items():
        status, read = found
        assert (status, read["Error"]["Code"]) == expected
        assert read["ResponseMetadata"]["RequestId"]
    assert service.reported == ["KeyError"]


def test_a_signature_is_for_one_service(service):
    """Clients sign requests to AWS IAM for us-east-1, wherever they are; the AWS SDK for Java also for nowhere."""
    for region in ("us-east-1", "eu-central-1", "aws-global"):
        assert service.send_request("iam", "Action=GetUser&UserName=ben", service.root, region=region)[0] == 404
    assert service.send_request("sts", "Action=GetCallerIdentity", service.root, region="us-east-1")[0] == 403
    assert service.send_request("iam", "Action=GetUser&UserName=ben", service.root, signed_for="sts")[0] == 403
    target = {"x-amz-target": "TrentService.Encrypt"}
    status, read = service.send_request("iam", "Action=GetUser&UserName=ben", service.root, signed_for="kms", **target)
    assert (status, read["Error"]["Code"]) == (400, "InvalidAction")


def test_parameters_in_the_url_are_refused(service):
    """A session policy there would restrict nothing."""
    request = make_signed_identity_request("sts", "Action=GetCallerIdentity")
    request = replace(request, signed=replace(request.signed, query=b"Policy=a"))
    answer = asyncio.run(service.requests.handle(request, DEFAULT_TIME_MS))
    assert (answer.status, b"ValidationError" in answer.body) == (400, True)


def test_a_change_is_stored_before_the_response(service):
    """Under the lock of the register. Policies decide who may make it."""
    allow = '{"Statement":{"Effect":"Allow","Action":"iam:CreateUser","Resource":"arn:aws:iam::*:user/b*"}}'
    key = service.create_user_with_key(EVE, allow)
    assert service.send_request("iam", "Action=CreateUser&UserName=ben", key)[0] == 200
    assert service.send_request("iam", "Action=CreateUser&UserName=kim", key)[0] == 403
    names = [one.name[2] for one in service.credentials.identities]
    assert names == [f"arn:aws:iam::{ACCOUNT}:root", "eve", "ben"]
    service.failure = RepositoryUnavailable("gone")
    assert service.send_request("iam", "Action=CreateUser&UserName=bob", key)[0] == 503
    assert (
        service.send_request("iam", "Action=CreateUser&UserName=kim", key)[0] == 403
    )  # without a look at the register


def test_a_change_is_authorized_against_the_store_that_it_changes(service):
    """Whoever loses his access key makes no user after that, though he asked before."""
    key = service.create_user_with_key(EVE, '{"Statement":{"Effect":"Allow","Action":"iam:CreateUser","Resource":"*"}}')
    requests = (
        make_signed_identity_request("iam", f"Action=DeleteAccessKey&UserName=eve&AccessKeyId={key[0]}", service.root),
        make_signed_identity_request("iam", "Action=CreateUser&UserName=ben", key),
    )

    async def at_once():
        return await asyncio.gather(*[service.requests.handle(request, DEFAULT_TIME_MS) for request in requests])

    assert [answer.status for answer in asyncio.run(at_once())] == [200, 403]
    assert [one.name[2] for one in service.credentials.identities[1:]] == ["eve"]


def test_a_session_comes_with_credentials_that_work(service):
    """Nobody signs this operation: a token in it shows who asks."""
    role = f"arn:aws:iam::{ACCOUNT}:role/backup"
    body = f"Action=AssumeRoleWithWebIdentity&RoleArn={role}&RoleSessionName=ci&WebIdentityToken=token"
    status, read = service.send_request("sts", body)
    assert (status, read["Provider"]) == (200, "local")
    assert read["Credentials"]["Expiration"] == datetime.fromtimestamp(DEFAULT_TIME_MS // 1000 + 900, UTC)
    assert set(read["Credentials"]) == {"AccessKeyId", "SecretAccessKey", "SessionToken", "Expiration"}


def test_a_body_altered_in_transit_is_rejected(service):
    request = make_identity_request(b"Action=GetCallerIdentity&Version=2011-06-15", {"host": "a"})
    with pytest.raises(FormatError):
        asyncio.run(service.requests.handle(replace(request, body=b"Action=CreateAccessKey"), DEFAULT_TIME_MS))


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


def test_only_identity_services_may_send_identity_requests(service):
    """A captured front end gets no session, and a removed identity service none from then on."""
    asking = make_identity_request(b"Action=GetCallerIdentity&Version=2011-06-15", {"host": "a"}, number=7)

    async def script() -> None:
        front_end = Connection(service.requests, Permission.SERVE)
        front_end.send_to_service(asking)
        assert not front_end.is_open
        identity = Connection(service.requests, Permission.IDENTIFY)
        identity.send_to_service(asking)
        await identity.answered.wait()
        answer = authentication.decode_message_to_identity_service(identity.sent[0])
        assert isinstance(answer, authentication.IdentityResponse)
        assert (answer.number, answer.status) == (7, 403)
        identity.operators.clear()
        identity.send_to_service(asking)
        assert not identity.is_open

    asyncio.run(script())


def test_identity_services_get_no_proofs(service):
    """Their operator may not use keys for anybody."""
    identity = Connection(service.requests, Permission.IDENTIFY)
    identity.send_to_service(authentication.AuthenticationBatch(1, ()))
    assert not identity.is_open
