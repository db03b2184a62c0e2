"""The AWS query protocol, written by botocore's own serializer and read by its own parser."""

from typing import Any
from urllib.parse import urlencode

import botocore.session
import pytest
from botocore.parsers import create_parser
from botocore.serialize import create_serializer

from keystead.core.protocols.aws_query import iam_shapes, sts_shapes
from keystead.core.protocols.aws_query.decoding import convert_parameters, decode
from keystead.core.protocols.aws_query.rendering import (
    get_error_status,
    render_error,
    render_response,
    translate_authentication_error_code,
    translate_error_code,
)
from keystead.errors import ServiceError

MODELS = {name: botocore.session.get_session().get_service_model(name) for name in ("sts", "iam")}
VERSION = b"Version=2011-06-15"
ROLE = "arn:aws:iam::111122223333:role/backup"


def serialize_with_botocore(service: str, operation: str, **given: object) -> bytes:
    """Return the body that a client sends."""
    request = create_serializer("query").serialize_to_request(given, MODELS[service].operation_model(operation))
    return urlencode(request["body"]).encode()


def parse_with_botocore(
    body: bytes, status: int, service: str = "sts", operation: str = "GetCallerIdentity"
) -> dict[str, Any]:
    """Return what a client understands."""
    response = {"body": body, "status_code": status, "headers": {}}
    shape = MODELS[service].operation_model(operation).output_shape
    answer: dict[str, Any] = create_parser("query").parse(response, shape)
    return answer


def test_a_form_is_read_as_clients_write_it() -> None:
    """Structures in lists, numbers, an empty list, and text with what means something in forms."""
    tags = [{"Key": "team", "Value": "a b+c=é"}, {"Key": "empty", "Value": ""}]
    given = {"RoleSessionName": "ci", "DurationSeconds": 900, "PolicyArns": [], "Policy": "a&b=%41"}
    form = decode(serialize_with_botocore("sts", "AssumeRole", RoleArn=ROLE, Tags=tags, **given))
    assert (form.service, form.action, repr(form)) == ("sts", "AssumeRole", "Form(sts:AssumeRole)")
    request = convert_parameters(form, sts_shapes.AssumeRoleRequest)
    assert (request.role_arn, request.role_session_name, request.duration_seconds) == (ROLE, "ci", 900)
    assert [{"Key": tag.key, "Value": tag.value} for tag in request.tags or ()] == tags
    assert (request.policy, request.policy_arns, request.external_id) == ("a&b=%41", [], None)


def test_more_than_nine_members_keep_their_order() -> None:
    """Clients sort parameters by their text, so that 10 comes before 2."""
    keys = [str(number) for number in range(11)]
    sent = b"&".join(sorted(serialize_with_botocore("iam", "UntagUser", UserName="eve", TagKeys=keys).split(b"&")))
    assert convert_parameters(decode(sent), iam_shapes.UntagUserRequest).tag_keys == keys


@pytest.mark.parametrize(
    ("body", "code"),
    [
        (b"", "ValidationError"),
        (VERSION, "InvalidAction"),
        (b"Action=GetCallerIdentity", "InvalidAction"),
        (b"Action=GetCallerIdentity&Version=2014-11-01", "InvalidAction"),
        (b"Action=GetCallerIdentity&" + VERSION + b"&", "ValidationError"),
        (b"Action=GetCallerIdentity&Action=AssumeRole&" + VERSION, "ValidationError"),
        (b"Action=a&Actio%6E=b&" + VERSION, "ValidationError"),
        (b"Action=a&A=%4&" + VERSION, "ValidationError"),
        (b"Action=a&A=%FF&" + VERSION, "ValidationError"),
        (b"Action=a&A=%00&" + VERSION, "ValidationError"),
        (b"Action=a&A=b&A.c=d&" + VERSION, "ValidationError"),
        (b"Action=a&A.c=d&A=b&" + VERSION, "ValidationError"),
        (b"Action=a&A.member.2=b&" + VERSION, "ValidationError"),
        (b"Action=a&A.member.01=b&" + VERSION, "ValidationError"),
        (b"Action=a&A..B=b&" + VERSION, "ValidationError"),
        (b"Action=a&=b&" + VERSION, "ValidationError"),
        (b"Action=a&" + b".".join([b"a"] * 9) + b"=b&" + VERSION, "ValidationError"),
        (b"&" * 1_000_000, "ValidationError"),
        (b"a" * 131_073, "ValidationError"),
    ],
)
def test_an_ambiguous_or_malformed_form_is_rejected(body: bytes, code: str) -> None:
    """So is one that is too long, and one that names no operation."""
    with pytest.raises(ServiceError) as refused:
        decode(body)
    assert refused.value.code == code


@pytest.mark.parametrize(
    ("given", "message"),
    [
        (b"", "2 validation errors detected: Value null at 'roleArn' failed to satisfy constraint: Member must not"),
        (b"&RoleArn=" + ROLE.encode() + b"&RoleSessionName=a/b", "Value 'a/b' at 'roleSessionName' failed to satisfy"),
        (b"&RoleArn=" + ROLE.encode() + b"&RoleSessionName=ab&DurationSeconds=1", "greater than or equal to 900"),
        (b"&RoleArn=" + ROLE.encode() + b"&RoleSessionName=ab&DurationSeconds=x", "Member must be a number"),
        (b"&RoleArn=" + ROLE.encode() + b"&RoleSessionName=ab&Tags.member.1.Key=a", "null at 'tags.1.member.value'"),
        (b"&RoleArn=" + ROLE.encode() + b"&RoleSessionName=ab&Policies=a", "AssumeRole has no parameter Policies."),
        (
            b"&RoleArn=" + ROLE.encode() + b"&RoleSessionName=ab&PolicyArns=null",
            "Numeric parameters and list parameters must not have the value 'null'.",
        ),
    ],
)
def test_parameters_are_those_of_the_service_model(given: bytes, message: str) -> None:
    """An unknown one might restrict what is asked, so it is not ignored."""
    with pytest.raises(ServiceError) as refused:
        convert_parameters(decode(b"Action=AssumeRole&" + VERSION + given), sts_shapes.AssumeRoleRequest)
    assert refused.value.code == "ValidationError"
    assert message in str(refused.value)


def test_a_response_contains_all_its_members() -> None:
    """Names may have characters that mean something in XML, and text keeps its line ends."""
    content = {"User": {"UserName": "<a>&b", "Path": "/\r\n/", "Tags": [{"Key": "a", "Value": "1"}]}}
    answer = parse_with_botocore(render_response("iam", "GetUser", content, "id"), 200, "iam", "GetUser")
    assert answer == {**content, "ResponseMetadata": {"RequestId": "id", "HTTPStatusCode": 200, "HTTPHeaders": {}}}
    answer = parse_with_botocore(render_response("iam", "DeleteUser", None, "id"), 200, "iam", "DeleteUser")
    assert answer["ResponseMetadata"]["RequestId"] == "id"


@pytest.mark.parametrize(
    ("code", "status", "name", "fault"),
    [
        ("UnknownOperationException", 400, "InvalidAction", "Sender"),
        ("IncompleteSignatureException", 400, "IncompleteSignature", "Sender"),
        ("MissingAuthenticationTokenException", 403, "MissingAuthenticationToken", "Sender"),
        ("InvalidSignatureException", 403, "SignatureDoesNotMatch", "Sender"),
        ("UnrecognizedClientException", 403, "InvalidClientTokenId", "Sender"),
        ("ExpiredTokenException", 403, "ExpiredToken", "Sender"),
        ("DependencyTimeoutException", 503, "ServiceUnavailable", "Receiver"),
        ("KMSInternalException", 500, "InternalFailure", "Receiver"),
    ],
)
def test_errors_have_the_names_of_this_protocol(code: str, status: int, name: str, fault: str) -> None:
    """And its statuses; what the caller sent comes back as text."""
    assert translate_authentication_error_code(code) == name
    assert get_error_status(name) == status
    answer = parse_with_botocore(render_error("sts", name, "'<\u00e9>' & more", "id"), status)
    assert answer["Error"] == {"Type": fault, "Code": name, "Message": "'<\u00e9>' & more"}
    assert answer["ResponseMetadata"]["RequestId"] == "id"


def test_errors_of_the_models_have_their_status() -> None:
    """A token of an identity provider that has expired is another error than an expired session."""
    assert (translate_error_code("ExpiredTokenException"), get_error_status("ExpiredTokenException")) == (
        "ExpiredTokenException",
        400,
    )
    for model in MODELS.values():
        for shape in model.error_shapes:
            name = shape.metadata.get("error", {}).get("code", shape.name)
            if translate_error_code(name) == name:
                assert get_error_status(name) == shape.metadata["error"]["httpStatusCode"]


@pytest.mark.parametrize(
    ("parameters", "location", "constraint"),
    [
        ("Tags.member.1.Key=a", "null at 'tags.1.member.value'", "not be null"),
        ("Tags.member.1.Key=a&Tags.member.1.Value=%21", "'!' at 'tags.1.member.value'", "satisfy regular expression"),
        ("Tags.member.1=a", "at 'tags.1.member'", "be a structure"),
        ("Tags=a", "at 'tags'", "be a list"),
        ("TransitiveTagKeys.member.1=%21", "'!' at 'transitiveTagKeys.1.member'", "satisfy regular expression"),
        ("&".join(f"TransitiveTagKeys.member.{n}=a" for n in range(1, 52)), "at 'transitiveTagKeys'", "have length"),
        ("ExternalId.Name=a", "at 'externalId'", "be a string"),
        ("DurationSeconds=-1", "'-1' at 'durationSeconds'", "have value greater than or equal to 900"),
        ("DurationSeconds=0900", "at 'durationSeconds'", "be a number"),
    ],
)
def test_violations_are_reported_in_the_words_of_aws(parameters: str, location: str, constraint: str) -> None:
    required = "Action=AssumeRole&Version=2011-06-15&RoleArn=arn:aws:iam::111122223333:role/a&RoleSessionName=web"
    with pytest.raises(ServiceError) as caught:
        convert_parameters(decode(f"{required}&{parameters}".encode()), sts_shapes.AssumeRoleRequest)
    expected = f"1 validation error detected: Value {location} failed to satisfy constraint: Member must {constraint}"
    assert str(caught.value.message).startswith(expected)
