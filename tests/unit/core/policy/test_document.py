"""The grammar of policy documents."""

import json
from typing import Any

import pytest

from keystead.core.policy.document import MAX_POLICY_BYTES, PolicyKind, parse_policy
from tests.unit.core.policy.world import (
    ALICE_ARN,
    ROOT_ARN,
    decide,
    format_policy,
    get_parse_error,
    make_key_policy,
    make_policy_request,
    make_statement,
)

MINIMAL_STATEMENT = {"Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*"}


def make_policy_document(**elements: Any) -> str:
    """Return the text of a policy with these elements added or replaced."""
    return json.dumps({"Version": "2012-10-17", "Statement": [MINIMAL_STATEMENT]} | elements)


VALID_POLICIES = {
    "a list of statements": format_policy(MINIMAL_STATEMENT, MINIMAL_STATEMENT),
    "one statement without a list": make_policy_document(Statement=MINIMAL_STATEMENT),
    "an Id": make_policy_document(Id="key-default-1"),
    "an empty Id": make_policy_document(Id=""),
    "the version of 2008": format_policy(MINIMAL_STATEMENT, version="2008-10-17"),
    "no version": json.dumps({"Statement": MINIMAL_STATEMENT}),
    "a Sid with spaces": format_policy(make_statement(Sid="Allow use of the key")),
    "one Sid twice": format_policy(make_statement(Sid="a"), make_statement(Sid="a")),
    "a list of one action": format_policy(make_statement(Action=["kms:Encrypt"])),
    "the action of all services": format_policy(make_statement(Action="*")),
    "an action of all services by parts": format_policy(make_statement(Action="*:*")),
    "an action that does not exist": format_policy(make_statement(Action="kms:Fly")),
    "an action of another service": format_policy(make_statement(Action=["kms:*", "s3:GetObject"])),
    "an action in another case": format_policy(make_statement(Action="KMS:encrypt")),
    "NotAction": format_policy(make_statement(NotAction="kms:Decrypt")),
    "NotResource": format_policy(make_statement(NotResource="arn:aws:kms:*:*:key/x")),
    "NotPrincipal": format_policy(make_statement("Deny", NotPrincipal={"AWS": ALICE_ARN})),
    "a resource that is an ARN": format_policy(make_statement(Resource="arn:aws:kms:eu-central-1:111122223333:key/*")),
    "no action": format_policy(make_statement(Action=None)),
    "no resource": format_policy(make_statement(Resource=None)),
    "white space of every kind": " \t\r\n" + format_policy(MINIMAL_STATEMENT) + "\n",
    "characters of Latin-1": format_policy(make_statement(Sid="schlüssel")).encode().decode("unicode-escape"),
    "characters beyond Latin-1 that are escaped": format_policy(make_statement(Sid="钥")),
    "bytes": format_policy(MINIMAL_STATEMENT).encode(),
    "the greatest size": format_policy(MINIMAL_STATEMENT).ljust(MAX_POLICY_BYTES),
}


@pytest.mark.parametrize("written", VALID_POLICIES.values(), ids=VALID_POLICIES.keys())
def test_valid_policies_are_accepted(written: str | bytes) -> None:
    """The text is a valid key policy."""
    assert parse_policy(written).statements


MALFORMED_POLICIES: dict[str, str | bytes] = {
    "nothing": "",
    "no JSON": "Allow everything",
    "a list": "[]",
    "a text": '"Allow"',
    "a number": "5",
    "null": "null",
    "an empty object": "{}",
    "JSON that is cut short": format_policy(MINIMAL_STATEMENT)[:-1],
    "something behind the JSON": format_policy(MINIMAL_STATEMENT) + "}",
    "two documents": format_policy(MINIMAL_STATEMENT) * 2,
    "a trailing comma": '{"Statement": [],}',
    "single quotes": format_policy(MINIMAL_STATEMENT).replace('"', "'"),
    "NaN": '{"Statement": NaN}',
    "a line feed in a text": format_policy(MINIMAL_STATEMENT).replace("kms:*", "kms:\n*"),
    "half a character": format_policy(make_statement(Sid="x")).replace('"x"', '"\\ud800"'),
    "bytes that are no UTF-8": format_policy(make_statement(Sid="x")).encode().replace(b"x", b"\xff"),
    "half a character in the text itself": format_policy(MINIMAL_STATEMENT) + "\ud800",
    "a character beyond Latin-1": format_policy(make_statement(Sid="x")).replace('"x"', '"钥"'),
    "a byte order mark": "\ufeff" + format_policy(MINIMAL_STATEMENT),
    "a null character": format_policy(MINIMAL_STATEMENT) + "\0",
    "a form feed": format_policy(MINIMAL_STATEMENT) + "\f",
    "lists in lists without end": "[" * 30_000,
    "an element twice": format_policy(MINIMAL_STATEMENT).replace('"Effect"', '"Effect": "Deny", "Effect"'),
    "an element twice in the document": '{"Statement": [], "Statement": []}',
    "an operator twice": format_policy(make_statement(Condition={"Bool": {"a:b": True}})).replace(
        '"Bool"', '"Bool": {"a:b": "false"}, "Bool"'
    ),
    "a version that does not exist": make_policy_document(Version="2020-01-01"),
    "a version that is a list": make_policy_document(Version=["2012-10-17"]),
    "a version that is null": make_policy_document(Version=None),
    "an Id that is a number": make_policy_document(Id=5),
    "an Id that is null": make_policy_document(Id=None),
    "an element that does not exist": make_policy_document(Comment="x"),
    "an element in another case": make_policy_document(statement=[]),
    "no statement": json.dumps({"Version": "2012-10-17"}),
    "an empty list of statements": make_policy_document(Statement=[]),
    "statements that are text": make_policy_document(Statement="Allow"),
    "a list in the list of statements": make_policy_document(Statement=[[MINIMAL_STATEMENT]]),
    "an invalid statement among others": make_policy_document(Statement=[MINIMAL_STATEMENT, None]),
    "an empty statement": make_policy_document(Statement=[{}]),
    "an element of statements that does not exist": format_policy(make_statement(Actions="kms:*")),
    "an element of statements in another case": format_policy(make_statement(resource="*")),
    "a Sid that is a number": format_policy(make_statement(Sid=5)),
    "no effect": format_policy({name: value for name, value in MINIMAL_STATEMENT.items() if name != "Effect"}),
    "an effect in another case": format_policy(make_statement("allow")),
    "an effect that does not exist": format_policy(make_statement("Permit")),
    "an effect that is a list": format_policy(MINIMAL_STATEMENT | {"Effect": ["Allow"]}),
    "neither Principal nor NotPrincipal": format_policy(make_statement(Principal=None)),
    "both Principal and NotPrincipal": format_policy(MINIMAL_STATEMENT | {"NotPrincipal": {"AWS": ROOT_ARN}}),
    "everyone excepted": format_policy(make_statement("Deny", NotPrincipal="*")),
    "everyone excepted in a list": format_policy(make_statement("Deny", NotPrincipal={"AWS": ["*"]})),
    "both Action and NotAction": format_policy(MINIMAL_STATEMENT | {"NotAction": "kms:Encrypt"}),
    "both Resource and NotResource": format_policy(MINIMAL_STATEMENT | {"NotResource": "*"}),
    "no action in a list": format_policy(make_statement(Action=[])),
    "an action that is null": format_policy(MINIMAL_STATEMENT | {"Action": None}),
    "an action that is a number": format_policy(make_statement(Action=5)),
    "one action of several that is a number": format_policy(make_statement(Action=["kms:Encrypt", 5])),
    "an action that is an object": format_policy(make_statement(Action={"kms": "*"})),
    "an action without service": format_policy(make_statement(Action="Encrypt")),
    "an empty action": format_policy(make_statement(Action="")),
    "an action of no name": format_policy(make_statement(Action="kms:")),
    "an action with two colons": format_policy(make_statement(Action="kms:a:b")),
    "an action with a space": format_policy(make_statement(Action="kms: Encrypt")),
    "a service with a wildcard": format_policy(make_statement(Action="k*:Encrypt")),
    "an invalid action among others": format_policy(make_statement(Action=["kms:Encrypt", "Decrypt"])),
    "no resource in a list": format_policy(make_statement(Resource=[])),
    "a resource that is a truth value": format_policy(make_statement(Resource=True)),
    "a resource that is a key id": format_policy(make_statement(Resource="1234abcd-12ab-34cd-56ef-1234567890ab")),
    "a resource of fewer than six parts": format_policy(make_statement(Resource="arn:aws:kms:*")),
    "a resource that begins with a wildcard": format_policy(make_statement(Resource="*:aws:kms:*:*:key/*")),
    "an empty resource": format_policy(make_statement(Resource="")),
}


@pytest.mark.parametrize("written", MALFORMED_POLICIES.values(), ids=MALFORMED_POLICIES.keys())
def test_malformed_policies_are_rejected(written: str | bytes) -> None:
    error = get_parse_error(written)
    assert error.code == "MalformedPolicyDocumentException"
    assert error.message
    assert error.message.isascii()
    assert len(error.message) < 300


SECOND_STATEMENTS = {
    'Effect must be Allow or Deny, not "allow".': {"Effect": "allow"},
    'unknown element "Conditions"': {"Conditions": {}},
    "Each value of Action must be a string, not 5.": {"Action": ["kms:Sign", 5]},
    "Each value of Action must be a string, not an empty list.": {"Action": []},
    'such as kms:Encrypt, not "Decrypt".': {"Action": ["kms:Sign", "Decrypt"]},
    'A resource must be * or an ARN, not "alias/app".': {"Resource": "alias/app"},
    'resource, not "arn:aws:kms:*".': {"Resource": "arn:aws:kms:*"},
    'principals: "alice" is not an account ID': {"Principal": {"AWS": [ROOT_ARN, "alice"]}},
    'principals: "User" is not AWS': {"Principal": {"User": ALICE_ARN}},
    "principals: null is not a string": {"Principal": {"AWS": None}},
    "Condition must be a JSON object, not true.": {"Condition": True},
    'operator "StringEqual" is unknown': {"Condition": {"StringEqual": {"a:b": "c"}}},
    'prefix:Name, not "username".': {"Condition": {"StringEquals": {"username": "c"}}},
    'condition key "A:B" twice': {"Condition": {"StringEquals": {"a:b": "c", "A:B": "c"}}},
    'CIDR range, not "10.0.0.0/33".': {"Condition": {"IpAddress": {"aws:SourceIp": ["::1", "10.0.0.0/33"]}}},
    'true or false, not "yes".': {"Condition": {"Null": {"a:b": "yes"}}},
    'not "${aws:username".': {"Condition": {"StringEquals": {"a:b": "home/${aws:username"}}},
    'not "${name}".': {"Condition": {"StringEquals": {"a:b": "${name}"}}},
    'not "\\u001b[2J\\u202e".': {"Action": "\x1b[2J\u202e"},
    'not "' + "x" * 199 + "....": {"Action": "x" * 5_000},
}


@pytest.mark.parametrize(("problem", "elements"), SECOND_STATEMENTS.items(), ids=range(len(SECOND_STATEMENTS)))
def test_an_error_names_the_statement_and_the_value(problem: str, elements: dict[str, Any]) -> None:
    message = (
        get_parse_error(
            make_policy_document(Statement=[MINIMAL_STATEMENT, MINIMAL_STATEMENT | {"Sid": "Use"} | elements])
        ).message
        or ""
    )
    assert message.startswith('Statement 2 ("Use"): ')
    assert problem in message


@pytest.mark.parametrize("name", ["Effect", "AWS", "Bool", "a:b"])
def test_a_duplicate_member_is_named_at_every_depth(name: str) -> None:
    text = format_policy(MINIMAL_STATEMENT | {"Principal": {"AWS": "*"}, "Condition": {"Bool": {"a:b": True}}})
    error = get_parse_error(text.replace(f'"{name}"', f'"{name}": "*", "{name}"'))
    assert error.message == f'Statement 1: A JSON object has the member "{name}" twice.'


def test_a_syntax_error_has_its_position() -> None:
    assert get_parse_error('{\n  "Statement" []}').message == "The policy is not valid JSON at line 2, column 15."


def test_a_policy_has_a_maximum_size() -> None:
    """32,768 bytes, whatever the text."""
    assert (
        get_parse_error(format_policy(MINIMAL_STATEMENT).ljust(MAX_POLICY_BYTES + 1)).code == "LimitExceededException"
    )
    assert get_parse_error('"' + "ü" * (MAX_POLICY_BYTES // 2) + '"').code == "LimitExceededException"


def test_identity_policies_need_action_and_resource_but_no_principal() -> None:
    """In each statement."""
    bare = {"Effect": "Allow", "Action": "kms:*", "Resource": "*"}
    assert parse_policy(format_policy(bare), PolicyKind.IDENTITY).statements[0].principals is None
    assert (
        get_parse_error(format_policy(MINIMAL_STATEMENT), PolicyKind.IDENTITY).message
        == "Statement 1: Policy document should not specify a principal."
    )
    for missing in ("Action", "Resource"):
        shorter = {name: value for name, value in bare.items() if name != missing}
        assert get_parse_error(format_policy(shorter), PolicyKind.SESSION).code == "MalformedPolicyDocumentException"


@pytest.mark.parametrize("missing", ["Action", "Resource"])
@pytest.mark.parametrize("effect", ["Allow", "Deny"])
def test_a_statement_without_action_or_resource_matches_nothing(effect: str, missing: str) -> None:
    """A key policy with one is valid."""
    policy = make_key_policy(make_statement(effect, **{missing: None}), make_statement(Action="kms:Decrypt"))
    assert decide(policy, make_policy_request(action="kms:Encrypt")) == "KEY"
    assert decide(policy, make_policy_request(action="kms:Decrypt")) == "allowed"


def test_deeply_nested_lists_are_refused_before_their_statement_is_read():
    assert "nested too deeply" in get_parse_error('{"Statement": ' + "[" * 16_000 + "]" * 16_000 + "}").message


def test_brackets_in_a_text_are_no_nesting():
    assert parse_policy(make_policy_document(Id="[" * 16_000)).statements
