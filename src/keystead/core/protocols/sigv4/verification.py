"""Verifies a request's signature: credential, service, time, and all headers that affect the request."""

import re
from binascii import unhexlify
from collections.abc import Collection
from datetime import UTC, datetime
from functools import lru_cache
from types import MappingProxyType
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.core.protocols.sigv4.authorization import SIGNATURE_LENGTH, Authorization, is_signature, mismatch, parse
from keystead.core.protocols.sigv4.canonical import RequestTemplate, SignedRequest, Values, headers_of, template_of
from keystead.errors import ServiceError, SignatureError
from keystead.primitives import client_keys
from keystead.primitives.digest import Mac

KMS: Final = "kms"
STS: Final = "sts"
IAM: Final = "iam"
MAX_TEMPLATES: Final = 4_096
_MAX_CACHED_SIZE: Final = 1_024
"""Longer headers are parsed on every request, so that they cannot fill the memory."""
_SIGNATURE_FIELD: Final = b"Signature="
_TARGET: Final = "x-amz-target"
_ALWAYS_SIGNED: Final = MappingProxyType(
    {KMS: ("host", _TARGET), STS: ("host", "x-amz-date"), IAM: ("host", "x-amz-date")}
)
"""By service."""
REGION_SET: Final = "x-amz-region-set"
"""The header that carries the region in Signature Version 4A."""
_SIGNED_BY_VERSION_4A: Final = ("x-amz-date", REGION_SET)
WINDOW: Final = 300_000
_TIMESTAMP: Final = "%Y%m%dT%H%M%SZ"
_BASIC_FORMAT: Final = re.compile(r"[0-9]{8}T[0-9]{6}Z")
_CACHED: Final = 64
"""All requests within one second have the same timestamp."""


class RequestTemplates:
    """Caches what the requests of a client have in common. Owned by one thread."""

    def __init__(self, regions: frozenset[str], service: str = STS) -> None:
        """Accept signatures for these regions; ``service`` is that of requests without ``X-Amz-Target``."""
        self._regions = regions
        self._service = service
        self._cache: dict[tuple[bytes, bytes, bytes], RequestTemplate] = {}

    def template_for(self, request: SignedRequest, header: bytes | None) -> tuple[RequestTemplate, bytes]:
        """Return the template and the signature of a request with this Authorization header.

        The cache key has everything that determines a template. Raises ServiceError if the header, its scope, or the
        choice of signed headers is invalid.
        """
        if header is None:
            raise _missing()
        claims, signature = header[:-SIGNATURE_LENGTH], header[-SIGNATURE_LENGTH:]
        cache_key = (claims, request.names, request.query)
        template = self._cache.get(cache_key)
        if template is None or not is_signature(signature):
            template, signature = self._parse(request, header.decode("latin-1"))
            # Signatures of Version 4A have another length. Their region would not be in the cache key.
            if claims.endswith(_SIGNATURE_FIELD) and sum(map(len, cache_key)) <= _MAX_CACHED_SIZE:
                if len(self._cache) >= MAX_TEMPLATES:
                    self._cache.clear()
                self._cache[cache_key] = template
        return template, signature

    def _parse(self, request: SignedRequest, header: str) -> tuple[RequestTemplate, bytes]:
        if b"x-amz-signature=" in request.query.lower():
            raise _missing()
        authorization, signature = parse(header)
        headers = headers_of(request.names)
        places = headers.places
        if authorization.is_asymmetric:
            _check_signed_headers(authorization.signed_headers, places, _SIGNED_BY_VERSION_4A)
            region = headers.each_once(request.values)[places[REGION_SET]].decode("latin-1")
            authorization = _in_region(authorization, region, self._regions)
            if request.query:  # the security modules verify the signature with an empty query
                raise _invalid("A request that is signed with Signature Version 4A must have no query.")
        # The request itself determines its service, so that no signature for one service is valid for the other.
        service = KMS if _TARGET in places else self._service
        _check_scope(authorization, service, self._regions)
        _check_signed_headers(authorization.signed_headers, places, _ALWAYS_SIGNED[service])
        return template_of(authorization, b"/", request.query, places), signature


def _missing() -> ServiceError:
    return ServiceError("MissingAuthenticationTokenException", "Missing Authentication Token")


def _invalid(message: str) -> ServiceError:
    return ServiceError("InvalidSignatureException", message)


def _in_region(authorization: Authorization, region: str, regions: frozenset[str]) -> Authorization:
    if region not in regions:
        raise _invalid(
            f"X-Amz-Region-Set must be exactly one region that this service serves, not '{region}'. "
            "Set AWS_SIGV4A_SIGNING_REGION_SET to it."
        )
    return replace(authorization, region=region)


def _check_scope(authorization: Authorization, service: str, regions: frozenset[str]) -> None:
    if authorization.region not in regions:
        raise _invalid(f"Credential should be scoped to a valid region, not '{authorization.region}'.")
    if authorization.service != service:
        raise _invalid(f"Credential should be scoped to correct service: '{service}'.")


def _check_signed_headers(signed: Collection[str], sent: Collection[str], always: Collection[str]) -> None:
    for name in signed:
        if name not in sent:
            raise mismatch()
    for name in always:
        if name not in signed:
            raise _invalid(f"'{name}' must be a 'SignedHeader' in the AWS Authorization.")
    for name in sent:
        if name.startswith("x-amz-") and name not in signed:
            raise _invalid(f"'{name}' must be a 'SignedHeader' in the AWS Authorization.")


class Claimed(msgspec.Struct, frozen=True, gc=False):
    """A request that has passed every check except that of the signature itself."""

    template: RequestTemplate
    signature: bytes
    timestamp: bytes
    values: Values
    body_digest: bytes
    token: bytes | None
    """The session token, if any."""
    target: bytes | None
    """``X-Amz-Target``; None if the request is for AWS STS."""
    agent: bytes | None
    """``User-Agent``, which need not be signed."""


def claimed(request: SignedRequest, forms: RequestTemplates, now: int) -> Claimed:
    """Make every check that needs no secret, and return the request's claims.

    ``now`` is in milliseconds. Raises ServiceError: MissingAuthenticationTokenException, IncompleteSignatureException,
    InvalidSignatureException (scope, time, an unsigned header that must be signed), UnrecognizedClientException.
    """
    headers = headers_of(request.names)
    values = headers.each_once(request.values)
    authorization, date, other_date, token, target, agent = headers.read((*values, None))
    template, signature = forms.template_for(request, authorization)
    timestamp = date or other_date
    late = now - moment_of(timestamp, template.authorization.date)
    if not -WINDOW <= late <= WINDOW:
        raise _clock_error(timestamp.decode(), late, now)
    return Claimed(template, signature, timestamp, values, request.body_digest, token, target, agent)


def verify(claim: Claimed, key: Mac) -> None:
    """Verify the signature, in constant time.

    Raises ServiceError InvalidSignatureException.
    """
    text = claim.template.string_to_sign(claim.timestamp, claim.values, claim.body_digest)
    try:
        key.verify(unhexlify(claim.signature), text)
    except SignatureError:
        raise mismatch() from None


def verify_asymmetric(claim: Claimed, public: bytes) -> None:
    """Verify a Version 4A signature with the client's public key; raises ServiceError InvalidSignatureException."""
    text = claim.template.string_to_sign(claim.timestamp, claim.values, claim.body_digest)
    try:
        client_keys.verify(public, text, unhexlify(claim.signature))
    except SignatureError:
        raise mismatch() from None


def _incomplete(message: str) -> ServiceError:
    return ServiceError("IncompleteSignatureException", message)


@lru_cache(_CACHED)
def moment_of(timestamp: bytes | None, date: str) -> int:
    """Parse a UTC time in ISO 8601 basic format into milliseconds since the epoch.

    Raises ServiceError if it is missing, malformed, or not on the date of the credential scope.
    """
    if timestamp is None:
        raise _incomplete("Authorization header requires existence of either a 'X-Amz-Date' or a 'Date' header.")
    text = timestamp.decode("latin-1")
    moment = _milliseconds(text) if _BASIC_FORMAT.fullmatch(text) is not None else None
    if moment is None:
        raise _incomplete(
            f"Date must be in ISO-8601 'basic format'. Got '{text}'. See http://en.wikipedia.org/wiki/ISO_8601"
        )
    if date != text[:8]:
        raise _invalid(
            "Date in Credential scope does not match YYYYMMDD from ISO-8601 version of date from HTTP: "
            f"'{date}' != '{text[:8]}', from '{text}'."
        )
    return moment


def _milliseconds(text: str) -> int | None:
    try:
        return int(datetime.fromisoformat(text).timestamp()) * 1000
    except ValueError:
        return None


def _clock_error(timestamp: str, late: int, now: int) -> ServiceError:
    if late > 0:
        limits = f"{_written(now - WINDOW)} ({_written(now)} - 5 min.)"
        return _invalid(f"Signature expired: {timestamp} is now earlier than {limits}")
    limits = f"{_written(now + WINDOW)} ({_written(now)} + 5 min.)"
    return _invalid(f"Signature not yet current: {timestamp} is still later than {limits}")


def _written(moment: int) -> str:
    return datetime.fromtimestamp(moment / 1000, UTC).strftime(_TIMESTAMP)
