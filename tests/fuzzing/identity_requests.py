"""Input of the identity service: query forms, and the tokens and key sets of identity providers."""

import json
from contextlib import suppress
from urllib.parse import quote_plus

from keystead.core.identities.issuers import Issuer, parse_key_set, parse_strict_json
from keystead.core.identities.web_tokens import verify_token
from keystead.core.protocols.aws_query.decoding import API_VERSIONS, decode
from keystead.errors import FormatError, ServiceError
from tests.simulators.web_tokens import make_key_set, make_signed_token

_NOW_SECONDS = 1_790_000_000
_CLAIMS = {
    "iss": "https://issuer.example",
    "aud": "keystead",
    "sub": "ada",
    "iat": _NOW_SECONDS,
    "exp": _NOW_SECONDS + 600,
}
_ISSUER = Issuer(
    name="issuer.example",
    url="https://issuer.example",
    audiences=("keystead",),
    keys=parse_key_set(json.dumps(make_key_set()).encode()),
)

FORM_SEEDS = (
    b"Action=AssumeRole&Version=2011-06-15&RoleArn=arn%3Aaws%3Aiam&Tags.member.1.Key=a+b&Tags.member.1.Value=%C3%A9",
    b"Action=UntagUser&Version=2010-05-08&UserName=eve&TagKeys.member.2=b&TagKeys.member.1=a",
)
TOKEN_SEEDS = (
    make_signed_token(_CLAIMS).encode(),
    make_signed_token({**_CLAIMS, "aud": ["keystead"], "groups": []}).encode(),
)

_ED25519 = {"kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}
_P256 = {
    "kty": "EC",
    "crv": "P-256",
    "x": "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU",
    "y": "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0",
}
KEY_SEEDS = tuple([json.dumps({"keys": [*make_key_set()["keys"], one]}).encode() for one in (_ED25519, _P256)])


def _flatten(value, name):
    """Return the parameters of a value as a client writes them."""
    if isinstance(value, str):
        return [(name, value)]
    pairs = value.items() if isinstance(value, dict) else [(f"member.{n}", one) for n, one in enumerate(value, 1)]
    return [pair for key, one in pairs for pair in _flatten(one, f"{name}.{key}".removeprefix("."))]


def check_form(data):
    """Check that an accepted form survives a round trip."""
    with suppress(ServiceError):
        form = decode(data)
        pairs = [("Action", form.action), ("Version", API_VERSIONS[form.service]), *_flatten(form.parameters, "")]
        written = "&".join([f"{quote_plus(name)}={quote_plus(value)}" for name, value in pairs])
        assert decode(written.encode()) == form


def check_token(data):
    """Check that only the exact bytes that the issuer signed are accepted as a token."""
    with suppress(ServiceError):
        verify_token(data.decode("latin-1"), [_ISSUER], _NOW_SECONDS * 1000)
        assert data.strip(b" \t\r\n") in TOKEN_SEEDS


def check_keys(data):
    """Check that an accepted key set survives a round trip."""
    with suppress(FormatError):
        assert parse_key_set(json.dumps(parse_strict_json(data)).encode()) == parse_key_set(data)
