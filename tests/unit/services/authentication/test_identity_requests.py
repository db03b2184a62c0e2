"""Requests to AWS STS and AWS IAM at the authentication service, signed as clients do, and read by botocore."""

import asyncio
from datetime import UTC, datetime

import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from msgspec.structs import replace

from keystead.core.domain.state import Permission
from keystead.core.failures import FailureCode
from keystead.core.protocols import authentication
from keystead.errors import FormatError, RepositoryUnavailable
from tests.simulators.simulated_host import DEFAULT_TIME_MS
from tests.unit.services.authentication.identity_service import (
    ACCOUNT,
    Connection,
    Service,
    make_identity_request,
    make_signed_identity_request,
)

EVE = f"arn:aws:iam::{ACCOUNT}:user/eve"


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


def test_a_host_that_lacks_changes_accepts_no_credentials(service):
    service.credentials.is_lagging = True
    status, read = service.send_request("sts", "Action=GetCallerIdentity", service.root)
    assert (status, read["Error"]["Code"]) == (503, "ServiceUnavailable")


@pytest.mark.parametrize(
    ("api", "body"),
    [
        ("sts", "Action=GetSessionToken"),
        ("sts", "Action=AssumeRoleWithWebIdentity&RoleArn=arn:aws:iam::111122223333:role/job&RoleSessionName=job"),
        ("iam", "Action=ListUsers"),
    ],
)
def test_a_host_that_is_cut_off_refuses_sts_and_iam(service, api, body):
    service.requests.is_cut_off = lambda: True
    status, read = service.send_request(api, body, service.root)
    assert (status, read["Error"]["KeysteadReason"]) == (503, FailureCode.CUT_OFF)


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


def test_a_request_with_the_path_of_a_kms_operation_is_refused(service):
    path = {":path": "/service/TrentService/operation/Encrypt"}
    status, read = service.send_request("iam", "Action=GetUser&UserName=ben", **path)
    assert (status, read["Error"]["Code"]) == (400, "InvalidAction")


def test_parameters_in_the_url_are_refused_next_to_a_body(service):
    """A session policy there would restrict nothing."""
    request = make_signed_identity_request("sts", "Action=GetCallerIdentity")
    request = replace(request, signed=replace(request.signed, query=b"Policy=a"))
    answer = asyncio.run(service.requests.handle(request, DEFAULT_TIME_MS))
    assert (answer.status, b"ValidationError" in answer.body) == (400, True)


def send_query(service, name, signed_query, sent_query, method="GET", delay_seconds=0):
    """Return the status of a request whose parameters are in the URL. As in GDAL, the only signed header is Host."""
    signed_time, sent_time = (
        datetime.fromtimestamp(DEFAULT_TIME_MS / 1000 + delay, UTC).strftime("%Y%m%dT%H%M%SZ")
        for delay in (0, delay_seconds)
    )
    request = AWSRequest(method, f"https://localhost/?{signed_query}", {"host": "localhost"})
    request.context["timestamp"] = signed_time
    signer = SigV4Auth(Credentials(*service.root), name, "eu-central-1")
    signature = signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request)
    authorization = f"AWS4-HMAC-SHA256 Credential={signer.scope(request)},SignedHeaders=host,Signature={signature}"
    headers = {"host": "localhost", "x-amz-date": sent_time, "authorization": authorization}
    forwarded = make_identity_request(b"", headers)
    forwarded = replace(forwarded, signed=replace(forwarded.signed, query=sent_query.encode()))
    return asyncio.run(service.requests.handle(forwarded, DEFAULT_TIME_MS)).status


def test_the_signature_of_a_get_covers_its_method_time_and_parameters(service):
    identify = "Version=2011-06-15&Action=GetCallerIdentity"
    assert send_query(service, "sts", identify, identify) == 200
    assert send_query(service, "sts", identify, identify, "PUT") == 403
    assert send_query(service, "sts", identify, identify, delay_seconds=1) == 403
    create = "Action=CreateUser&Version=2010-05-08&UserName="
    assert send_query(service, "iam", f"{create}ben", f"{create}eve") == 403
    assert send_query(service, "iam", f"{create}ben", f"{create}ben&Path=%2Fa%2F") == 403
    assert send_query(service, "iam", f"{create}ben", f"{create}ben") == 200
    assert [one.name[2] for one in service.credentials.identities][1:] == ["ben"]


@pytest.mark.parametrize("spelling", ["/a:b/", "%2fa%3ab%2f", "%2F%61%3Ab%2F"])
def test_a_query_may_be_signed_in_canonical_form_or_as_it_is_sent(service, spelling):
    query = "Action=ListUsers&Version=2010-05-08&PathPrefix="
    assert send_query(service, "iam", f"{query}%2Fa%3Ab%2F", query + spelling) == 200
    assert send_query(service, "iam", query + spelling, query + spelling) == 200
    assert send_query(service, "iam", f"{query}%2Fa%253Ab%2F", query + spelling) == 403


def test_a_plus_sign_in_the_url_is_signed_as_a_space(service):
    invalid_name = "Action=GetUser&Version=2010-05-08&UserName=b%20n"
    unchanged = send_query(service, "iam", invalid_name, invalid_name)
    assert send_query(service, "iam", invalid_name, invalid_name.replace("%20", "+")) == unchanged != 403
    assert send_query(service, "iam", invalid_name, invalid_name.replace("%20", "%2B")) == 403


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
