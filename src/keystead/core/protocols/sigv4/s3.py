"""Signature Version 4 for S3 requests: any method and path, in the Authorization header or in a presigned URL.

Paths are not normalized here, and a request may leave its payload unsigned. ``Signer`` creates such signatures for the
object store behind the storage service.
"""

import re
from binascii import unhexlify
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime
from functools import lru_cache
from typing import Annotated, Any, Final
from urllib.parse import quote_from_bytes, unquote_to_bytes

import msgspec
from msgspec.structs import replace

from keystead.core.encoding import Bytes32
from keystead.core.protocols.sigv4.authorization import (
    ALGORITHM,
    Authorization,
    is_well_formed_sigv4_signature,
    parse_authorization_header,
)
from keystead.core.protocols.sigv4.canonical import derive_signing_key
from keystead.core.protocols.sigv4.query import canonicalize_query
from keystead.errors import ServiceError, SignatureError
from keystead.primitives.digest import Mac, sha256

S3_SERVICE_NAME: Final = "s3"
UNSIGNED_PAYLOAD: Final = "UNSIGNED-PAYLOAD"
PAYLOAD_HASH_HEADER: Final = "x-amz-content-sha256"
MAX_S3_TIME_SKEW_MS: Final = 900_000
MAX_PRESIGNED_URL_SECONDS: Final = 604_800
"""Maximum validity of a presigned URL, as in Amazon S3."""
_MAX_EXPIRES_DIGITS: Final = len(str(MAX_PRESIGNED_URL_SECONDS))
MAX_CHUNKS_PER_BATCH: Final = 1_000
"""Limit on the chunks that are verified in one call."""
_EMPTY_SHA256: Final = sha256().hex()
_SIGNATURE_PARAMETER: Final = b"X-Amz-Signature"
_MUST_SIGN_HEADER_PREFIX: Final = "x-amz-"
_UNESCAPED_PATH_CHARACTERS: Final = "/-_.~"
_ENCODED_SLASH_PATTERN: Final = re.compile(rb"%2[Ff]")
_HEADER_WHITESPACE: Final = " \t"
_WHITESPACE_PATTERN: Final = re.compile(f"[{_HEADER_WHITESPACE}]+")
"""Matches only space and tab. Python's wider definition would corrupt headers, whose characters here stand for raw
bytes: the second byte of ``à`` in UTF-8 would count as a no-break space.
"""
_TIMESTAMP_FORMAT: Final = "%Y%m%dT%H%M%SZ"
_WRONG_REGION_PATTERN: Final = re.compile(r"The region '.*' is wrong; expecting '([a-z0-9-]+)'", re.DOTALL)


class SignedChunks(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Consecutive chunks of a body. Each chunk's signature also covers the previous signature."""

    previous: str
    """The signature before the first of these chunks: that of the request, or of the preceding chunk."""
    digests: Annotated[tuple[Bytes32, ...], msgspec.Meta(min_length=1, max_length=MAX_CHUNKS_PER_BATCH)]
    """SHA-256 of each chunk."""
    signature: str
    """The signature of the last of these chunks."""
    is_trailer: bool = False
    """Whether this is the single chunk that holds the trailing headers."""


class S3SignatureFields(msgspec.Struct, frozen=True, gc=False):
    """The signature fields of an S3 request. They can be trusted only after ``verify``."""

    authorization: Authorization
    signature: bytes
    token: bytes | None
    """The session token, if any."""
    timestamp: str
    candidate_strings: tuple[bytes, ...]
    """The strings that the client may have signed.

    Some clients sign an encoded slash as sent, others decode it first.
    """
    payload: str
    """The SHA-256 of the body in hexadecimal, or a placeholder such as ``UNSIGNED-PAYLOAD``."""
    issued: int
    """Milliseconds since the Unix epoch."""
    is_url: bool
    """Whether the signature is in the URL."""

    @property
    def string_to_sign(self) -> bytes:
        """The string that was signed. Only meaningful after ``verify``."""
        return self.candidate_strings[0]

    def verify(self, key: Mac) -> S3SignatureFields:
        """Verify the signature against each string that the client may have signed.

        Returns a copy of this object in which ``string_to_sign`` is the string that matched. Each comparison takes
        constant time. Raises ServiceError with the code SignatureDoesNotMatch.
        """
        for candidate in self.candidate_strings[:-1]:
            with suppress(ServiceError):
                _verify_signature(key, self.signature, candidate)
                return replace(self, candidate_strings=(candidate,))
        _verify_signature(key, self.signature, self.candidate_strings[-1])
        return replace(self, candidate_strings=self.candidate_strings[-1:])

    def verify_chunks(self, key: Mac, chunks: SignedChunks) -> None:
        """Verify the signatures of chunks of the body; raises ServiceError SignatureDoesNotMatch."""
        previous, string_to_sign = chunks.previous, b""
        kind = "TRAILER" if chunks.is_trailer else f"PAYLOAD\n{_EMPTY_SHA256}"
        name, _, empty = kind.partition("\n")
        for digest in chunks.digests:
            parts = (f"{ALGORITHM}-{name}", self.timestamp, self.authorization.scope, previous, empty, digest.hex())
            string_to_sign = "\n".join([part for part in parts if part]).encode("latin-1")
            previous = key.compute_tag(string_to_sign).hex()
        signature = chunks.signature.encode("latin-1", "replace")
        if not is_well_formed_sigv4_signature(signature):
            raise _build_signature_mismatch_error()
        _verify_signature(key, signature, string_to_sign)


def _verify_signature(key: Mac, signature: bytes, string_to_sign: bytes) -> None:
    try:
        key.verify(unhexlify(signature), string_to_sign)
    except SignatureError:
        raise _build_signature_mismatch_error() from None


def _build_signature_mismatch_error() -> ServiceError:
    return ServiceError(
        "SignatureDoesNotMatch",
        "The request signature we calculated does not match the signature you provided. "
        "Check your key and signing method.",
    )


def parse_s3_signature(
    method: str,
    path: bytes,
    query: bytes,
    headers: Mapping[str, str],
    now: int,
    max_url_seconds: int = MAX_PRESIGNED_URL_SECONDS,
    max_age_ms: int = MAX_S3_TIME_SKEW_MS,
) -> S3SignatureFields:
    """Parse the signature fields of an S3 request, and perform every check that needs no secret.

    ``headers`` maps lower-case names to values, and the values of a repeated header are joined by commas.
    ``max_url_seconds`` limits the validity of a presigned URL, and ``max_age_ms`` limits the age of any other
    signature. Raises ServiceError with Amazon S3's error code.
    """
    parameters = dict(part.partition(b"=")[::2] for part in query.split(b"&") if part)
    if _SIGNATURE_PARAMETER in parameters:
        return _parse_presigned_url(method, path, query, headers, parameters, now, max_url_seconds)
    header = headers.get("authorization")
    if header is None:
        raise ServiceError("AccessDenied", "Access Denied")
    if not header.startswith(ALGORITHM):
        raise ServiceError("InvalidRequest", "Please use AWS4-HMAC-SHA256.")
    authorization, signature = _parse_authorization(header)
    payload = headers.get(PAYLOAD_HASH_HEADER)
    if payload is None:
        raise ServiceError("InvalidRequest", f"Missing required header for this request: {PAYLOAD_HASH_HEADER}")
    timestamp = headers.get("x-amz-date") or headers.get("date") or ""
    issued = _parse_timestamp(timestamp)
    if not -MAX_S3_TIME_SKEW_MS <= now - issued <= max_age_ms:
        raise _build_clock_skew_error()
    token = headers.get("x-amz-security-token")
    return S3SignatureFields(
        authorization,
        signature,
        None if token is None else token.encode("latin-1"),
        timestamp,
        _build_candidate_strings_to_sign(method, path, query, headers, authorization, timestamp, payload),
        payload,
        issued,
        is_url=False,
    )


def _parse_presigned_url(
    method: str,
    path: bytes,
    query: bytes,
    headers: Mapping[str, str],
    parameters: Mapping[bytes, bytes],
    now: int,
    max_url_seconds: int,
) -> S3SignatureFields:
    """Parse the signature fields in a presigned URL's query string, and check that the URL has not expired."""

    def get_parameter(name: str) -> str:
        return unquote_to_bytes(parameters.get(f"X-Amz-{name}".encode(), b"")).decode("latin-1")

    if "authorization" in headers:
        raise ServiceError("InvalidArgument", "Only one auth mechanism allowed.")
    signed_header_names, signature = get_parameter("SignedHeaders"), get_parameter("Signature")
    authorization, signature_bytes = _parse_authorization(
        f"{get_parameter('Algorithm')} Credential={get_parameter('Credential')}, SignedHeaders={signed_header_names}, "
        f"Signature={signature}"
    )
    timestamp, seconds = get_parameter("Date"), get_parameter("Expires")
    issued = _parse_timestamp(timestamp)
    if (
        not seconds.isdecimal()
        or len(seconds) > _MAX_EXPIRES_DIGITS
        or not 0 < int(seconds) <= MAX_PRESIGNED_URL_SECONDS
    ):
        raise ServiceError(
            "AuthorizationQueryParametersError",
            f"X-Amz-Expires must be between 1 and {MAX_PRESIGNED_URL_SECONDS} seconds",
        )
    if issued - MAX_S3_TIME_SKEW_MS > now:
        raise _build_clock_skew_error()
    if now >= issued + 1000 * min(int(seconds), max_url_seconds):
        raise ServiceError("AccessDenied", "Request has expired")
    payload = headers.get(PAYLOAD_HASH_HEADER, UNSIGNED_PAYLOAD)
    token = get_parameter("Security-Token")
    signed_query = b"&".join(part for part in query.split(b"&") if part.partition(b"=")[0] != _SIGNATURE_PARAMETER)
    return S3SignatureFields(
        authorization,
        signature_bytes,
        token.encode("latin-1") if token else None,
        timestamp,
        _build_candidate_strings_to_sign(method, path, signed_query, headers, authorization, timestamp, payload),
        payload,
        issued,
        is_url=True,
    )


def _parse_authorization(header: str) -> tuple[Authorization, bytes]:
    """Parse an Authorization header; raises ServiceError with the error code that Amazon S3 would return."""
    try:
        authorization, signature = parse_authorization_header(header)
    except ServiceError as error:
        if error.code == "UnrecognizedClientException":
            raise build_unknown_access_key_error() from None
        raise ServiceError("AuthorizationHeaderMalformed", error.message) from None
    if not is_well_formed_sigv4_signature(signature) or authorization.service != S3_SERVICE_NAME:
        raise ServiceError(
            "AuthorizationHeaderMalformed", f"The authorization is malformed; the service must be '{S3_SERVICE_NAME}'."
        )
    return authorization, signature


def build_wrong_region_error(signed_region: str, expected: str) -> ServiceError:
    """Return the error for a request that is signed for the wrong region."""
    return ServiceError(
        "AuthorizationHeaderMalformed", f"The region '{signed_region}' is wrong; expecting '{expected}'"
    )


def extract_expected_region(error: ServiceError) -> str:
    """Return the expected region from an error that says a request was signed for the wrong region.

    Returns an empty string for any other error.
    """
    found = _WRONG_REGION_PATTERN.fullmatch(error.message or "")
    return "" if found is None or error.code != "AuthorizationHeaderMalformed" else found[1]


def build_unknown_access_key_error() -> ServiceError:
    """Return the error for an access key that does not exist."""
    return ServiceError("InvalidAccessKeyId", "The AWS Access Key Id you provided does not exist in our records.")


def _build_clock_skew_error() -> ServiceError:
    return ServiceError(
        "RequestTimeTooSkewed", "The difference between the request time and the current time is too large."
    )


@lru_cache(maxsize=64)
def _parse_timestamp(timestamp: str) -> int:
    """Return milliseconds since the epoch; raises ServiceError AccessDenied."""
    try:
        return int(datetime.strptime(timestamp, _TIMESTAMP_FORMAT).replace(tzinfo=UTC).timestamp()) * 1000
    except ValueError:
        raise ServiceError(
            "AccessDenied", "AWS authentication requires a valid Date or x-amz-date header in basic format."
        ) from None


def _build_candidate_strings_to_sign(method: str, path: bytes, *rest: Any) -> tuple[bytes, ...]:  # noqa: ANN401 - see _build_string_to_sign
    """Return the strings that the client may have signed; raises as ``_build_string_to_sign`` does."""
    paths = dict.fromkeys((path, _ENCODED_SLASH_PATTERN.sub(b"/", path)))
    return tuple([_build_string_to_sign(method, variant, *rest) for variant in paths])


def _build_string_to_sign(
    method: str,
    path: bytes,
    query: bytes,
    headers: Mapping[str, str],
    authorization: Authorization,
    timestamp: str,
    payload: str,
) -> bytes:
    """Return the string to sign.

    Raises ServiceError AccessDenied if a header that affects the request is not signed.
    """
    signed = authorization.signed_headers
    unsigned = [name for name in headers if name.startswith(_MUST_SIGN_HEADER_PREFIX) and name not in signed]
    if unsigned or "host" not in signed or not headers.keys() >= set(signed):
        raise ServiceError("AccessDenied", "There were headers present in the request which were not signed")
    if timestamp[:8] != authorization.date:
        raise ServiceError(
            "AuthorizationHeaderMalformed", "The date in the credential scope does not match the request's date."
        )
    canonical = "\n".join(
        (
            method,
            _canonicalize_path(path),
            canonicalize_query(query),
            *[f"{name}:{_WHITESPACE_PATTERN.sub(' ', headers[name].strip(_HEADER_WHITESPACE))}" for name in signed],
            "",
            ";".join(signed),
            payload,
        )
    )
    digest = sha256(canonical.encode("latin-1")).hex()
    return f"{ALGORITHM}\n{timestamp}\n{authorization.scope}\n{digest}".encode("latin-1")


def _canonicalize_path(path: bytes) -> str:
    """Return the path with every reserved character encoded, and slashes left as they were sent."""
    parts = _ENCODED_SLASH_PATTERN.split(path)
    return "%2F".join([quote_from_bytes(unquote_to_bytes(part), _UNESCAPED_PATH_CHARACTERS) for part in parts])


class Signer:
    """Signs requests to the object store. Owned by one thread."""

    def __init__(self, access_key_id: str, secret_access_key: str, region: str) -> None:
        """Use these credentials of the object store."""
        self._access_key_id = access_key_id
        self._secret = secret_access_key
        self.region = region
        """The region that requests are signed for."""
        self._day = ""
        self._key = Mac(bytes(32))

    def sign_headers(
        self,
        method: str,
        path: bytes,
        query: bytes,
        headers: Mapping[str, str],
        now: int,
        payload: str = UNSIGNED_PAYLOAD,
    ) -> dict[str, str]:
        """Sign a request, and return its headers with Authorization, the date and the payload hash added.

        All headers are signed. Header names must be in lower case.
        """
        timestamp = datetime.fromtimestamp(now // 1000, UTC).strftime(_TIMESTAMP_FORMAT)
        if timestamp[:8] != self._day:
            self._day = timestamp[:8]
            self._key = derive_signing_key(self._secret.encode(), self._day, self.region, S3_SERVICE_NAME)
        complete = {**headers, "x-amz-date": timestamp, PAYLOAD_HASH_HEADER: payload}
        names = tuple(sorted(complete))
        claim = Authorization(
            access_key_id=self._access_key_id,
            date=self._day,
            region=self.region,
            service=S3_SERVICE_NAME,
            signed_headers=names,
        )
        signature = self._key.compute_tag(
            _build_string_to_sign(method, path, query, complete, claim, timestamp, payload)
        ).hex()
        credential = f"{self._access_key_id}/{claim.scope}"
        value = f"{ALGORITHM} Credential={credential}, SignedHeaders={';'.join(names)}, Signature={signature}"
        return {**complete, "authorization": value}
