"""Rebuilds the bytes that a client must have signed, from the request that will be executed.

Steps and names are those of the Signature Version 4 documentation: canonical request, string to sign, signing key.
"""

from binascii import hexlify
from collections.abc import Callable, Mapping
from functools import lru_cache
from operator import itemgetter
from typing import Any, Final, TypeAlias

import msgspec

from keystead.core.encoding import Bytes32
from keystead.core.protocols.rpc_cbor.paths import PATH_HEADER
from keystead.core.protocols.sigv4.authorization import (
    ALGORITHM,
    SCOPE_TERMINATOR,
    Authorization,
    build_signature_mismatch_error,
)
from keystead.errors import ServiceError
from keystead.primitives.digest import Mac, sha256

HeaderValues: TypeAlias = tuple[bytes, ...]
HEADERS_READ_BY_VERIFIER: Final = (
    "authorization",
    "x-amz-date",
    "date",
    "x-amz-security-token",
    "x-amz-target",
    PATH_HEADER,
    "user-agent",
)
"""The headers that ``verification.parse_signed_request`` reads, in the order in which it unpacks them."""
_UNREPEATABLE_HEADERS: Final = frozenset({*HEADERS_READ_BY_VERIFIER, "host", "content-type", "x-amz-region-set"}) - {
    "user-agent"
}
_MAX_CACHE_ENTRIES: Final = 256
"""Limit on cached lists of header names. Clients repeat theirs, and front ends bound their length."""
_SPACE_BYTE: Final = ord(" ")
"""An integer, because ``in`` is then five times as fast as with bytes."""


def sign_post_request(
    path: str,
    headers: Mapping[str, str],
    body: bytes,
    *,
    access_key_id: str,
    secret_access_key: str,
    region: str,
    service: str,
) -> dict[str, str]:
    """Sign a POST request, and return its headers plus the new Authorization header.

    All headers are signed. Their names must be in lower case, and ``x-amz-date`` must be among them.
    """
    names = tuple(sorted(headers))
    timestamp = headers["x-amz-date"]
    claim = Authorization(
        access_key_id=access_key_id,
        date=timestamp[:8],
        region=region,
        service=service,
        signed_headers=names,
    )
    values = tuple(headers[name].encode("latin-1") for name in names)
    template = build_request_template(claim, path.encode(), b"", {name: index for index, name in enumerate(names)})
    text = template.string_to_sign(timestamp.encode(), values, sha256(body))
    signature = derive_signing_key(secret_access_key.encode(), claim.date, region, service).compute_tag(text).hex()
    credential = f"{access_key_id}/{claim.scope}"
    value = f"{ALGORITHM} Credential={credential}, SignedHeaders={';'.join(names)}, Signature={signature}"
    return {**headers, "authorization": value}


class SignedRequest(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A request as received, and not verified yet. ``RequestTemplateCache`` infers its method.

    Its path is ``/``, unless the headers include ``PATH_HEADER``.
    """

    query: bytes
    """As received, without the question mark."""
    names: bytes
    """Names of all headers as received, in lower case, joined by semicolons."""
    values: HeaderValues
    """The header values, in the order of ``names``."""
    body_digest: Bytes32
    """SHA-256 of the body as received."""


class HeaderLayout(msgspec.Struct, frozen=True, gc=False):
    """The positions of the headers, shared by all requests with the same header names in the same order."""

    names: tuple[str, ...]
    """As received."""
    indexes: dict[str, int]
    """Index of each name in the result of ``merge_repeated``."""
    extract: Callable[[tuple[bytes | None, ...]], Any]
    """Picks ``HEADERS_READ_BY_VERIFIER`` from the merged values. The caller appends a None for missing headers."""

    def merge_repeated(self, values: HeaderValues) -> HeaderValues:
        """Return one value per name, joining those of a repeated header with commas as the canonical request does.

        Raises ServiceError InvalidSignatureException unless there is one value for each received name.
        """
        if len(values) != len(self.names):
            raise build_signature_mismatch_error()
        if len(values) == len(self.indexes):
            return values
        joined: dict[str, bytes] = {}
        for name, value in zip(self.names, values, strict=True):
            joined[name] = b"%b,%b" % (joined[name], value) if name in joined else value
        return tuple(joined.values())


@lru_cache(_MAX_CACHE_ENTRIES)
def index_header_names(names: bytes) -> HeaderLayout:
    """Work out where each header is in a request with these header names, and which headers are repeated.

    Raises ServiceError IncompleteSignatureException if a header that must be unambiguous is repeated: another parser
    could read a different value from the signed one.
    """
    received = tuple(names.decode("latin-1").split(";")) if names else ()
    indexes: dict[str, int] = {}
    for name in received:
        if name in indexes and name in _UNREPEATABLE_HEADERS:
            raise ServiceError("IncompleteSignatureException", f"Header '{name}' must not be repeated.")
        indexes.setdefault(name, len(indexes))
    return HeaderLayout(received, indexes, itemgetter(*[indexes.get(name, -1) for name in HEADERS_READ_BY_VERIFIER]))


class RequestTemplate(msgspec.Struct, frozen=True, gc=False):
    """The canonical request without time, header values and body digest, which many requests share."""

    authorization: Authorization
    algorithm: bytes
    scope: bytes
    canonical: bytes
    """The canonical request with ``%b`` for the value of each signed header, and for the body digest."""
    select_signed: Callable[[HeaderValues], HeaderValues]
    """Returns the values of the signed headers."""
    alternative: RequestTemplate | None = None
    """The same request with another spelling of its query, which the client may have signed instead."""

    def string_to_sign(self, timestamp: bytes, values: HeaderValues, body_digest: bytes) -> bytes:
        """Return the string to sign."""
        parts = (*self.select_signed(values), hexlify(body_digest))
        canonical = self.canonical % parts
        if _SPACE_BYTE in canonical:
            canonical = self.canonical % tuple(
                [_collapse_spaces(part) if _SPACE_BYTE in part else part for part in parts]
            )
        return b"\n".join((self.algorithm, timestamp, self.scope, hexlify(sha256(canonical))))


def build_request_template(
    authorization: Authorization, path: bytes, query: bytes, indexes: Mapping[str, int], method: bytes = b"POST"
) -> RequestTemplate:
    """Precompute the constant parts of the SigV4 string to sign, for reuse across similar requests.

    ``indexes`` has the position of each signed header.
    """
    names = [_escape_percent(name.encode("ascii")) for name in authorization.signed_headers]
    target = b"\n".join((method, _canonicalize_path(path), _sort_query(query)))
    headers = b"".join([name + b":%b\n" for name in names])
    positions = [indexes[name] for name in authorization.signed_headers]
    # With a single index, itemgetter would return the value instead of a tuple.
    select_signed = itemgetter(*positions) if len(positions) > 1 else itemgetter(slice(positions[0], positions[0] + 1))
    return RequestTemplate(
        authorization=authorization,
        algorithm=authorization.algorithm.encode(),
        scope=authorization.scope.encode("latin-1"),
        canonical=b"\n".join((_escape_percent(target), headers, b";".join(names), b"%b")),
        select_signed=select_signed,
    )


def derive_signing_key(secret_access_key: bytes, date: str, region: str, service: str) -> Mac:
    """Derive the SigV4 signing key for a date, region and service."""
    key = b"AWS4" + secret_access_key
    for part in (date, region, service, SCOPE_TERMINATOR):
        key = Mac(key).compute_tag(part.encode("ascii"))
    return Mac(key)


def _escape_percent(text: bytes) -> bytes:
    return text.replace(b"%", b"%%")


def _collapse_spaces(value: bytes) -> bytes:
    """Trim a header value, and collapse each run of spaces into one."""
    return b" ".join([part for part in value.split(b" ") if part])


def _canonicalize_path(path: bytes) -> bytes:
    """Remove empty segments and resolve ``.`` and ``..`` in a path.

    The caller must pass a path that needs no percent-encoding. A trailing slash is not preserved.
    """
    segments: list[bytes] = []
    for segment in path.split(b"/"):
        if segment == b"..":
            del segments[-1:]
        elif segment not in (b"", b"."):
            segments.append(segment)
    return b"/" + b"/".join(segments)


def _sort_query(query: bytes) -> bytes:
    if not query:
        return b""
    pairs = [pair.partition(b"=")[::2] for pair in query.split(b"&")]
    return b"&".join([b"%b=%b" % pair for pair in sorted(pairs)])
