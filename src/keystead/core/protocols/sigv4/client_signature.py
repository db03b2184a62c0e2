"""A client's signature that security modules verify themselves (``spec/signed-requests.md``).

The authentication service forwards the signature to the module, with the headers that it covers. That service can
neither forge such a signature nor reuse it for another operation, body or region.
"""

import re
from typing import Annotated, Final

import msgspec

from keystead.core.encoding import StrictCodec
from keystead.core.protocols.aws_json.model import get_operation_name
from keystead.core.protocols.rpc_cbor.paths import PATH_HEADER, find_target
from keystead.core.protocols.sigv4.authorization import ASYMMETRIC_ALGORITHM, Authorization, parse_signed_headers
from keystead.core.protocols.sigv4.canonical import HeaderValues, build_request_template
from keystead.core.protocols.sigv4.verification import (
    MAX_REQUEST_TIME_SKEW_MS,
    REGION_SET_HEADER,
    UnverifiedRequest,
    get_signing_name,
    parse_signing_time,
)
from keystead.errors import FormatError, ProofExpired, ServiceError, SignatureError, WrongSignature
from keystead.primitives import client_keys
from keystead.primitives.digest import sha256

_DATE_CHARACTER_COUNT: Final = 8
"""Characters of the date at the start of a timestamp."""
_REQUEST_ID_BYTES: Final = 16
_CONTROL_CHARACTERS: Final = re.compile(rb"[\x00-\x1f\x7f]")
_REQUIRED_HEADERS: Final = frozenset(("host", "x-amz-date", REGION_SET_HEADER))
_TARGET_HEADER: Final = "x-amz-target"


class ClientSignature(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An unverified Version 4A signature, with everything that it covers except the body."""

    public: Annotated[bytes, msgspec.Meta(max_length=client_keys.PUBLIC_KEY_BYTES)]
    """The client's public key."""
    signature: Annotated[bytes, msgspec.Meta(max_length=72)]
    """In DER."""
    names: str
    """Names of the signed headers in lower case, sorted, joined by semicolons.

    ``PATH_HEADER`` precedes them if the path names the operation.
    """
    values: HeaderValues
    """The values of the signed headers, in the order of ``names``."""


CLIENT_SIGNATURE_CODEC: Final[StrictCodec[ClientSignature]] = StrictCodec(ClientSignature, "the signature of a client")


class VerifiedSignature(msgspec.Struct, frozen=True, gc=False):
    """The facts that a client's verified signature establishes on its own."""

    signer: bytes
    """SHA-256 of the public key."""
    id: bytes
    """Identifies the signed request. A replay has the same ID, and any other request has a different one."""
    action: str
    region: str
    expires: int
    """The time after which no module on any host accepts the signature, in milliseconds since the epoch."""
    signed_at: int
    """The ``X-Amz-Date`` of the request in milliseconds: a whole second, by the client's clock."""


def extract_client_signature(claim: UnverifiedRequest, public: bytes) -> ClientSignature:
    """Collect what a security module needs to verify a request's SigV4A signature itself.

    The result has the signature, the signed headers, and the client's public key (``public``).
    """
    template = claim.template
    names, values = template.authorization.signed_headers, template.select_signed(claim.values)
    if claim.path is not None:
        names, values = (PATH_HEADER, *names), (claim.path, *values)
    return ClientSignature(public, bytes.fromhex(claim.signature.decode()), ";".join(names), values)


def verify_client_signature(signature: ClientSignature, body_digest: bytes, now: int) -> VerifiedSignature:
    """Verify a client's signature over a request with this body; ``now`` is in milliseconds.

    Raises FormatError, ProofExpired, WrongSignature.
    """
    headers = _parse_signed_header_values(signature)
    path = headers.pop(PATH_HEADER, None)
    target = _require_one_target(path, headers.get(_TARGET_HEADER))
    timestamp = headers["x-amz-date"]
    date, region = timestamp[:_DATE_CHARACTER_COUNT].decode("latin-1"), headers[REGION_SET_HEADER].decode("latin-1")
    try:
        signed = parse_signing_time(timestamp, date)
    except ServiceError:
        raise FormatError("the client signature has an invalid timestamp") from None
    if not -MAX_REQUEST_TIME_SKEW_MS <= now - signed <= MAX_REQUEST_TIME_SKEW_MS:
        raise ProofExpired("the client signed the request too long ago, or in the future")
    claims = Authorization(
        access_key_id="",  # not signed: the public key identifies the signer
        date=date,
        region=region,
        service=get_signing_name(target),
        signed_headers=tuple(headers),
        algorithm=ASYMMETRIC_ALGORITHM,
    )
    template = build_request_template(claims, path or b"/", b"", {name: index for index, name in enumerate(headers)})
    text = template.string_to_sign(timestamp, tuple(headers.values()), body_digest)
    try:
        client_keys.verify(signature.public, text, signature.signature)
    except SignatureError as error:
        raise WrongSignature(str(error)) from None
    return VerifiedSignature(
        signer=sha256(signature.public),
        id=sha256(text)[:_REQUEST_ID_BYTES],
        action=get_operation_name(target.decode("latin-1")),
        region=region,
        # Twice the allowed skew, because another host's clock may be behind by that much and still accept the
        # signature.
        expires=signed + 2 * MAX_REQUEST_TIME_SKEW_MS,
        signed_at=signed,
    )


def _require_one_target(path: bytes | None, header: bytes | None) -> bytes:
    """Return the target that either the path or the header names; raises FormatError."""
    target = header if path is None else find_target(path)
    if target is None or None not in (path, header):
        raise FormatError("the client signature does not name its operation in exactly one place")
    return target


def _parse_signed_header_values(signature: ClientSignature) -> dict[str, bytes]:
    """Return the values of the signed headers, by name.

    Raises FormatError if a required header is missing, or unless the headers can be parsed in exactly one way.
    """
    headers = signature.names.removeprefix(f"{PATH_HEADER};")
    try:
        names = parse_signed_headers(headers)
    except ServiceError:
        raise FormatError("the client signature has malformed header names") from None
    if headers != signature.names:
        names = (PATH_HEADER, *names)
    if len(names) != len(signature.values) or not _REQUIRED_HEADERS.issubset(names):
        raise FormatError("the client signature does not cover all required headers")
    if any(map(_CONTROL_CHARACTERS.search, signature.values)):  # a line break would allow header injection
        raise FormatError("a header in the client signature contains control characters")
    return dict(zip(names, signature.values, strict=True))
