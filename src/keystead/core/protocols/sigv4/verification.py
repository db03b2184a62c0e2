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

from keystead.core.protocols.aws_json.model import GET_RESOURCES_TARGET
from keystead.core.protocols.rpc_cbor.paths import find_target
from keystead.core.protocols.sigv4.authorization import (
    SIGNATURE_HEX_DIGITS,
    Authorization,
    build_signature_mismatch_error,
    is_well_formed_sigv4_signature,
    parse_authorization_header,
)
from keystead.core.protocols.sigv4.canonical import (
    HeaderValues,
    RequestTemplate,
    SignedRequest,
    build_request_template,
    index_header_names,
)
from keystead.core.protocols.sigv4.query import canonicalize_query
from keystead.errors import ServiceError, SignatureError
from keystead.primitives import client_keys
from keystead.primitives.cache import Cache, estimate_strings_bytes
from keystead.primitives.digest import Mac

KMS_SIGNING_NAME: Final = "kms"
TAGGING_SIGNING_NAME: Final = "tagging"
STS_SIGNING_NAME: Final = "sts"
IAM_SIGNING_NAME: Final = "iam"
_MAX_CACHE_KEY_BYTES: Final = 1_024
"""Longer headers are parsed on every request, so that they cannot fill the memory."""
_SIGNATURE_FIELD: Final = b"Signature="
_TARGET_HEADER: Final = "x-amz-target"
_GET_RESOURCES_TARGET: Final = GET_RESOURCES_TARGET.encode()
_REQUIRED_SIGNED_HEADERS: Final = MappingProxyType(
    {
        KMS_SIGNING_NAME: ("host", _TARGET_HEADER),
        TAGGING_SIGNING_NAME: ("host", _TARGET_HEADER),
        STS_SIGNING_NAME: ("host", "x-amz-date"),
        IAM_SIGNING_NAME: ("host", "x-amz-date"),
    }
)
"""By service."""
REGION_SET_HEADER: Final = "x-amz-region-set"
"""The header that carries the region in Signature Version 4A."""
_SIGV4A_REQUIRED_SIGNED_HEADERS: Final = ("x-amz-date", REGION_SET_HEADER)
MAX_REQUEST_TIME_SKEW_MS: Final = 300_000
_TIMESTAMP_FORMAT: Final = "%Y%m%dT%H%M%SZ"
_TIMESTAMP_PATTERN: Final = re.compile(r"[0-9]{8}T[0-9]{6}Z")
_MAX_CACHED_TIMESTAMPS: Final = 64
"""All requests within one second have the same timestamp."""


class RequestTemplateCache:
    """Caches what the requests of a client have in common. Owned by one thread."""

    def __init__(self, regions: frozenset[str], service: str = STS_SIGNING_NAME, query_method: bytes = b"POST") -> None:
        """Accept signatures for these regions; ``service`` is that of requests without ``X-Amz-Target``.

        A request with a query string must be signed for ``query_method``, and any other for POST.
        """
        self._query_method = query_method
        self._regions = regions
        self._service = service
        self._cache: Cache[tuple[bytes, bytes, bytes, bytes | str], RequestTemplate] = Cache("request_templates")

    def get_template(
        self, request: SignedRequest, header: bytes | None, target: bytes | None, path: bytes | None = None
    ) -> tuple[RequestTemplate, bytes]:
        """Return the signature in an Authorization header, and the cached template of the request's string to sign.

        The cache key has everything that determines a template. Raises ServiceError if the header, its scope, or the
        choice of signed headers is invalid.
        """
        if header is None:
            raise _build_missing_token_error()
        claims, signature = header[:-SIGNATURE_HEX_DIGITS], header[-SIGNATURE_HEX_DIGITS:]
        # The request itself determines its service, so that no signature for one service is valid for another.
        service = self._service if target is None else get_signing_name(target)
        cache_key = (claims, request.names, request.query, path or service)  # a path implies its service
        template = self._cache.get(cache_key)
        if template is None or not is_well_formed_sigv4_signature(signature):
            template, signature = self._parse(request, header.decode("latin-1"), service, path)
            # Only Version 4 requests are cached, and only their signatures have this length. Version 4A takes its
            # region from a header value, which is not part of the cache key.
            key_bytes = sum(map(len, cache_key))
            if claims.endswith(_SIGNATURE_FIELD) and key_bytes <= _MAX_CACHE_KEY_BYTES:
                names_bytes = estimate_strings_bytes(template.authorization.signed_headers)
                size = 900 + 2 * key_bytes + len(template.canonical) + names_bytes
                self._cache.put(cache_key, template, size if template.alternative is None else 2 * size)
        return template, signature

    def _parse(
        self, request: SignedRequest, header: str, service: str, path: bytes | None
    ) -> tuple[RequestTemplate, bytes]:
        if b"x-amz-signature=" in request.query.lower():
            raise _build_missing_token_error()
        authorization, signature = parse_authorization_header(header)
        headers = index_header_names(request.names)
        indexes = headers.indexes
        if authorization.is_asymmetric:
            _check_signed_headers(authorization.signed_headers, indexes, _SIGV4A_REQUIRED_SIGNED_HEADERS)
            region = headers.merge_repeated(request.values)[indexes[REGION_SET_HEADER]].decode("latin-1")
            authorization = _apply_region_set(authorization, region, self._regions)
            if request.query:  # the security modules verify the signature with an empty query
                raise _build_invalid_signature_error(
                    "A request that is signed with Signature Version 4A must not have a query string."
                )
        _check_scope(authorization, service, self._regions)
        method = self._query_method if request.query else b"POST"
        query, covered = request.query, authorization.signed_headers
        if method == b"GET":
            query = query.replace(b"+", b"%20")  # botocore sends a space in the first way, and signs it in the second
            # GDAL does not list the date as signed. The signature covers it anyway, as part of the string to sign.
            covered = (*covered, *indexes.keys() & {"x-amz-date"})
        _check_signed_headers(covered, indexes, ("host",) if path else _REQUIRED_SIGNED_HEADERS[service])
        template = build_request_template(
            authorization, path or b"/", canonicalize_query(query).encode(), indexes, method
        )
        if query:
            # Some clients sign the query as they spell it. Both spellings decode to the same parameters.
            as_sent = build_request_template(authorization, path or b"/", query, indexes, method)
            template = replace(template, alternative=as_sent)
        return template, signature


def get_signing_name(target: bytes) -> str:
    """Return the service that the credential scope must name in a request with this ``X-Amz-Target``."""
    return TAGGING_SIGNING_NAME if target == _GET_RESOURCES_TARGET else KMS_SIGNING_NAME


def require_target_in_path(path: bytes, target_header: bytes | None) -> bytes:
    """Return the target that a path names; raises ServiceError if it names none, or a header names one too."""
    target = find_target(path)
    if target is None or target_header is not None:
        raise ServiceError("UnknownOperationException", "The path must name the operation, and no header may.")
    return target


def _build_missing_token_error() -> ServiceError:
    return ServiceError("MissingAuthenticationTokenException", "Missing Authentication Token")


def _build_invalid_signature_error(message: str) -> ServiceError:
    return ServiceError("InvalidSignatureException", message)


def _apply_region_set(authorization: Authorization, region: str, regions: frozenset[str]) -> Authorization:
    if region not in regions:
        raise _build_invalid_signature_error(
            f"X-Amz-Region-Set must be exactly one region that this service serves, not '{region}'. "
            "Set AWS_SIGV4A_SIGNING_REGION_SET to a supported region."
        )
    return replace(authorization, region=region)


def _check_scope(authorization: Authorization, service: str, regions: frozenset[str]) -> None:
    if authorization.region not in regions:
        raise _build_invalid_signature_error(
            f"Credential should be scoped to a valid region, not '{authorization.region}'."
        )
    if authorization.service != service:
        raise _build_invalid_signature_error(f"Credential should be scoped to correct service: '{service}'.")


def _check_signed_headers(signed: Collection[str], sent: Collection[str], required: Collection[str]) -> None:
    for name in signed:
        if name not in sent:
            raise build_signature_mismatch_error()
    for name in required:
        if name not in signed:
            raise _build_invalid_signature_error(f"'{name}' must be a 'SignedHeader' in the AWS Authorization.")
    for name in sent:
        if name.startswith("x-amz-") and name not in signed:
            raise _build_invalid_signature_error(f"'{name}' must be a 'SignedHeader' in the AWS Authorization.")


class UnverifiedRequest(msgspec.Struct, frozen=True, gc=False):
    """A request that has passed every check except that of the signature itself."""

    template: RequestTemplate
    signature: bytes
    timestamp: bytes
    values: HeaderValues
    body_digest: bytes
    token: bytes | None
    """The session token, if any."""
    target: bytes | None
    """``X-Amz-Target``, or its equivalent in the path; None if the request is for AWS STS."""
    agent: bytes | None
    """``User-Agent``, which need not be signed."""
    path: bytes | None
    """None for ``/``."""


def parse_signed_request(request: SignedRequest, templates: RequestTemplateCache, now: int) -> UnverifiedRequest:
    """Parse a SigV4 request, and run all checks that do not need the secret key.

    ``now`` is in milliseconds. Raises ServiceError with the code InvalidSignatureException if the credential scope or
    the time is wrong, or if a required header is not signed. The other codes are MissingAuthenticationTokenException,
    IncompleteSignatureException and UnrecognizedClientException.
    """
    headers = index_header_names(request.names)
    values = headers.merge_repeated(request.values)
    authorization, date, other_date, token, target, path, agent = headers.extract((*values, None))
    if path is not None:
        target = require_target_in_path(path, target)
    template, signature = templates.get_template(request, authorization, target, path)
    timestamp = date or other_date
    age_ms = now - parse_signing_time(timestamp, template.authorization.date)
    if not -MAX_REQUEST_TIME_SKEW_MS <= age_ms <= MAX_REQUEST_TIME_SKEW_MS:
        raise _build_clock_skew_error(timestamp.decode(), age_ms, now)
    return UnverifiedRequest(template, signature, timestamp, values, request.body_digest, token, target, agent, path)


def verify(claim: UnverifiedRequest, key: Mac) -> None:
    """Verify the signature, in constant time.

    Raises ServiceError InvalidSignatureException.
    """
    text = claim.template.string_to_sign(claim.timestamp, claim.values, claim.body_digest)
    try:
        key.verify(unhexlify(claim.signature), text)
    except SignatureError:
        if claim.template.alternative is None:
            raise build_signature_mismatch_error() from None
        verify(replace(claim, template=claim.template.alternative), key)


def verify_asymmetric(claim: UnverifiedRequest, public: bytes) -> None:
    """Verify a Version 4A signature with the client's public key; raises ServiceError InvalidSignatureException."""
    text = claim.template.string_to_sign(claim.timestamp, claim.values, claim.body_digest)
    try:
        client_keys.verify(public, text, unhexlify(claim.signature))
    except SignatureError:
        raise build_signature_mismatch_error() from None


def _build_incomplete_signature_error(message: str) -> ServiceError:
    return ServiceError("IncompleteSignatureException", message)


@lru_cache(_MAX_CACHED_TIMESTAMPS)
def parse_signing_time(timestamp: bytes | None, date: str) -> int:
    """Parse a UTC time in ISO 8601 basic format into milliseconds since the epoch.

    Raises ServiceError if it is missing, malformed, or not on the date of the credential scope.
    """
    if timestamp is None:
        raise _build_incomplete_signature_error(
            "Authorization header requires existence of either a 'X-Amz-Date' or a 'Date' header."
        )
    text = timestamp.decode("latin-1")
    moment = _parse_milliseconds(text) if _TIMESTAMP_PATTERN.fullmatch(text) is not None else None
    if moment is None:
        raise _build_incomplete_signature_error(
            f"Date must be in ISO-8601 'basic format'. Got '{text}'. See http://en.wikipedia.org/wiki/ISO_8601"
        )
    if date != text[:8]:
        raise _build_invalid_signature_error(
            "Date in Credential scope does not match YYYYMMDD from ISO-8601 version of date from HTTP: "
            f"'{date}' != '{text[:8]}', from '{text}'."
        )
    return moment


def _parse_milliseconds(text: str) -> int | None:
    try:
        return int(datetime.fromisoformat(text).timestamp()) * 1000
    except ValueError:
        return None


def _build_clock_skew_error(timestamp: str, age_ms: int, now: int) -> ServiceError:
    if age_ms > 0:
        limits = f"{_format_timestamp(now - MAX_REQUEST_TIME_SKEW_MS)} ({_format_timestamp(now)} - 5 min.)"
        return _build_invalid_signature_error(f"Signature expired: {timestamp} is now earlier than {limits}")
    limits = f"{_format_timestamp(now + MAX_REQUEST_TIME_SKEW_MS)} ({_format_timestamp(now)} + 5 min.)"
    return _build_invalid_signature_error(f"Signature not yet current: {timestamp} is still later than {limits}")


def _format_timestamp(moment: int) -> str:
    return datetime.fromtimestamp(moment / 1000, UTC).strftime(_TIMESTAMP_FORMAT)
