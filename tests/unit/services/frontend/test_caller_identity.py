"""GetCallerIdentity of AWS STS at the front end."""

from hashlib import sha256
from typing import Any

import pytest
from msgspec.structs import replace

from keystead.core.identities.operations.caller_identity import render_caller_identity
from keystead.core.protocols.aws_query.rendering import render_error, render_response
from keystead.core.protocols.proof import read_unverified_claims
from keystead.errors import PeerUnavailable, ServiceError
from keystead.identifiers import root_arn
from keystead.services.frontend.caller_identity import reject_other_sts_operations
from tests.simulators.proofs import ClaimsProver
from tests.unit.services.frontend.fakes import ACCOUNT, PROOF, ClientResponse, FrontEnd, run_with_front_end

BODY = b"Action=GetCallerIdentity&Version=2011-06-15"
FORM = {"Content-Type": "application/x-www-form-urlencoded; charset=utf-8"}
ID = "00000000-0000-0000-0000-000000000000"
UNKNOWN_OPERATION_CODE = "UnknownOperationException"
ACTION, VERSION = BODY.split(b"&")


def assert_error_response(answer: ClientResponse, code: str, message: str) -> None:
    """Fail unless the answer is this error, with an id of its own."""
    request_id = answer.headers["x-amzn-RequestId"]
    assert answer.body == render_error("sts", code, message, request_id)
    assert request_id != ID


@pytest.mark.parametrize(
    ("context", "user_id"), [({}, ACCOUNT), ({"aws:userid": "AROAEXAMPLE:nightly"}, "AROAEXAMPLE:nightly")]
)
def test_the_caller_identity_comes_from_the_proof(context: dict[str, str], user_id: str) -> None:
    """A root user's id is the number of the account. No module is asked."""

    async def script(front_end: FrontEnd) -> None:
        proof = ClaimsProver(bytes(32)).prove(replace(read_unverified_claims(PROOF), context=context))
        front_end.authentication.authenticated = replace(front_end.authentication.authenticated, proof=proof)
        answer = await front_end.call("", BODY, headers=FORM)
        assert (answer.status, answer.headers) == (200, {"Content-Type": "text/xml", "x-amzn-RequestId": ID})
        assert answer.body == render_response(
            "sts", "GetCallerIdentity", render_caller_identity(root_arn(ACCOUNT), user_id, ACCOUNT), ID
        )
        (judged,) = front_end.authentication.asked
        assert (judged.names, judged.body_digest) == (b"content-type", sha256(BODY).digest())
        assert (judged.source, judged.secure) == ("192.0.2.7", True)
        assert front_end.modules.asked == []

    run_with_front_end(script)


def test_an_authentication_failure_gets_an_xml_error() -> None:
    """Internal errors are reported to operators, and not revealed to callers."""

    async def script(front_end: FrontEnd) -> None:
        front_end.authentication.error = ServiceError("InvalidSignatureException", "does not match")
        assert_error_response(await front_end.call("", BODY, headers=FORM), "SignatureDoesNotMatch", "does not match")
        front_end.authentication.error = PeerUnavailable("gone")
        assert (await front_end.call("", BODY, headers=FORM)).status == 503
        assert front_end.reported == []
        front_end.authentication.error = None
        front_end.authentication.authenticated = replace(front_end.authentication.authenticated, proof=b"no proof")
        answer = await front_end.call("", BODY, headers=FORM)
        assert answer.status == 500
        assert front_end.reported == [(answer.headers["x-amzn-RequestId"], "FormatError")]

    run_with_front_end(script)


def test_other_sts_operations_are_not_served() -> None:
    """Nobody is asked about it."""

    async def script(front_end: FrontEnd) -> None:
        answer = await front_end.call("", b"Action=GetSessionToken&Version=2011-06-15", headers=FORM)
        assert answer.status == 400
        assert_error_response(
            answer,
            "InvalidAction",
            "GetCallerIdentity is the only AWS STS operation at this endpoint. Send other AWS STS and AWS IAM requests "
            "to the identity service, which operators enable with --identity; see docs/how-to/identity-service.md.",
        )
        assert front_end.authentication.asked == []

    run_with_front_end(script)


def test_get_caller_identity_is_recognized_in_either_parameter_order() -> None:
    """In either order."""
    reject_other_sts_operations(ACTION + b"&" + VERSION)
    reject_other_sts_operations(VERSION + b"&" + ACTION)


@pytest.mark.parametrize(
    "body",
    [
        b"",
        ACTION,
        VERSION,
        b"&".join((ACTION, VERSION, b"")),
        b"&".join((ACTION, ACTION, VERSION)),
        b"&".join((ACTION, b"Version=2014-11-01")),
        b"&".join((b"Action=AssumeRole", VERSION, b"RoleArn=a", b"RoleSessionName=b")),
        b"&" * 1_000_000,
    ],
)
def test_any_other_body_is_an_unknown_operation(body: bytes) -> None:
    """Another operation, another version, and what is not the one form of the request."""
    with pytest.raises(ServiceError) as refused:
        reject_other_sts_operations(body)
    assert refused.value.code == "UnknownOperationException"


@pytest.mark.parametrize(
    "request_",
    [
        {"method": "GET", "headers": FORM},
        {"path": "/sts", "headers": FORM},
        {"headers": {}},
        {"headers": {**FORM, "X-Amz-Target": "AWSSecurityTokenServiceV20110615.GetCallerIdentity"}},
    ],
)
def test_a_request_outside_the_query_protocol_gets_a_json_response(request_: dict[str, Any]) -> None:
    """Another method, another path, another type, or a target."""

    async def script(front_end: FrontEnd) -> None:
        assert (await front_end.call("", BODY, **request_)).error[:2] == (400, UNKNOWN_OPERATION_CODE)
        assert front_end.authentication.asked == []

    run_with_front_end(script)
