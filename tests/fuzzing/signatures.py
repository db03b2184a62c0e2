"""Signature Version 4 and 4A: without the secret, no request other than the signed ones is accepted."""

from contextlib import suppress

from keystead.core.objects import requests
from keystead.core.objects.descriptions import parse_object_metadata_headers
from keystead.core.protocols.sigv4 import canonical, s3, verification
from keystead.core.protocols.sigv4.canonical import SignedRequest, derive_signing_key
from keystead.errors import ServiceError
from keystead.primitives.digest import sha256
from tests.simulators.signers import Signer

NOW_MS = 1_790_000_000_000
_DATE, _REGION = "20260921T141320Z", "eu-central-1"
_ACCESS_KEY, _SECRET = "AKIAEXAMPLEEXAMPLE22", "of an example"
_KMS_KEY = derive_signing_key(_SECRET.encode(), _DATE[:8], _REGION, "kms")
_S3_KEY = derive_signing_key(_SECRET.encode(), _DATE[:8], _REGION, "s3")
_BODY = b'{"KeyId":"alias/one"}'
_TARGET = "TrentService.DescribeKey"
_SIGNER = Signer()
_TEMPLATES = verification.RequestTemplateCache(frozenset({_REGION}))
_DOMAIN = "objects.example"


def _serialize(first, headers):
    return b"\n".join([first, *[f"{name}:{value}".encode("latin-1") for name, value in headers.items()]])


def _parse_head(data):
    """Return the first line, and the headers of the others as an HTTP server passes them on."""
    first, *lines = data.split(b"\n")
    return first, [(name, value.strip(b" \t")) for name, _, value in (line.partition(b":") for line in lines)]


def _sign_for_kms(**more):
    headers = {"host": "kms.example", "x-amz-date": _DATE, "x-amz-target": _TARGET, **more}
    credentials = {"access_key_id": _ACCESS_KEY, "secret_access_key": _SECRET}
    return _serialize(
        b"", canonical.sign_post_request("/", headers, _BODY, region=_REGION, service="kms", **credentials)
    )


def _sign_with_private_key():
    sent = {"host": "kms.example", "x-amz-date": _DATE, "x-amz-region-set": _REGION, "x-amz-target": _TARGET}
    encoded = {name: value.encode() for name, value in sent.items()}
    authorization = _SIGNER.make_authorization_header(_ACCESS_KEY, encoded, sha256(_BODY))
    return _serialize(b"", {**sent, "authorization": authorization.decode()})


KMS_SEEDS = (
    _sign_for_kms(),
    _sign_for_kms(**{"x-amz-security-token": "a  token", "user-agent": "an example"}),
    _sign_with_private_key(),
)


def check_kms(data):
    """Check that only the signed request is accepted, and that cached request templates do not change the verdict."""
    query, headers = _parse_head(data)
    names, values = b";".join([name for name, _ in headers]), tuple([value for _, value in headers])
    request = SignedRequest(query, names, values, sha256(_BODY))
    verdict = _verify_kms_request(request, _TEMPLATES)
    assert verdict == _verify_kms_request(request, verification.RequestTemplateCache(frozenset({_REGION})))
    assert isinstance(verdict, str) or verdict == (b"TrentService.DescribeKey", b"")


def _verify_kms_request(request, templates):
    try:
        claim = verification.parse_signed_request(request, templates, NOW_MS)
        if claim.template.authorization.is_asymmetric:
            verification.verify_asymmetric(claim, _SIGNER.public)
        else:
            verification.verify(claim, _KMS_KEY)
    except ServiceError as error:
        return str(error)
    return claim.target, request.query


def _sign_for_s3(method, path, query=b"", **headers):
    signer = s3.Signer(_ACCESS_KEY, _SECRET, _REGION)
    headers = {"host": _DOMAIN, **{name.replace("_", "-"): value for name, value in headers.items()}}
    return _serialize(
        b"%b %b?%b" % (method, path, query), signer.sign_headers(method.decode(), path, query, headers, NOW_MS)
    )


def _presign(path):
    scope = f"{_ACCESS_KEY}%2F{_DATE[:8]}%2F{_REGION}%2Fs3%2Faws4_request"
    query = (
        f"X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={scope}&X-Amz-Date={_DATE}&X-Amz-Expires=60"
        "&X-Amz-SignedHeaders=host&versionId=a%20b&X-Amz-Signature="
    ).encode()
    claims = s3.parse_s3_signature("GET", path, query + b"0" * 64, {"host": _DOMAIN}, NOW_MS)
    signature = _S3_KEY.compute_tag(claims.string_to_sign).hex().encode()
    return _serialize(b"GET %b?%b%b" % (path, query, signature), {"host": _DOMAIN})


S3_SEEDS = (
    _sign_for_s3(b"GET", b"/bucket/folder/a%20name", b"versionId=1"),
    _sign_for_s3(b"PUT", b"/bucket/a", x_amz_copy_source="/other/b%2Fc?versionId=2", x_amz_meta_a="b  c"),
    _sign_for_s3(b"GET", b"/bucket", b"list-type=2&prefix=a%2Fb&delimiter=%2F"),
    _presign(b"/bucket/folder%2Fa"),
)


def check_s3(data):
    """Check that an accepted request still does exactly what was signed."""
    with suppress(ServiceError):
        parse_object_metadata_headers(_parse_s3_request(data).headers)
    verdict = _verify_s3_request(data)
    assert isinstance(verdict, str) or verdict in _SIGNED_REQUESTS


def _split_request(data):
    """Return method, path, query and headers."""
    first, lines = _parse_head(data)
    method, _, target = first.partition(b" ")
    path, _, query = target.partition(b"?")
    headers = {name.decode("latin-1"): value.decode("latin-1") for name, value in lines}
    return method.decode("latin-1"), path, query, headers


def _parse_s3_request(data):
    return requests.parse_s3_request(*_split_request(data), _DOMAIN)


def _verify_s3_request(data):
    """Return what the request does, or its error."""
    try:
        s3.parse_s3_signature(*_split_request(data), NOW_MS).verify(_S3_KEY)
        request = _parse_s3_request(data)
    except ServiceError as error:
        return str(error)
    # The signature covers runs of spaces as one.
    amz_headers = {
        name: " ".join(value.split()) for name, value in request.headers.items() if name.startswith("x-amz-")
    }
    return request.operation.name, request.target, request.source, request.parameters, amz_headers


_SIGNED_REQUESTS = tuple(map(_verify_s3_request, S3_SEEDS))
