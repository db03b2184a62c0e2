"""Parses the Authorization header: access key id, scope, signed headers, signature."""

import re
from functools import lru_cache
from typing import Final

import msgspec

from keystead.errors import ServiceError

ALGORITHM: Final = "AWS4-HMAC-SHA256"
ASYMMETRIC_ALGORITHM: Final = "AWS4-ECDSA-P256-SHA256"
"""The algorithm of Signature Version 4A."""
SCOPE_TERMINATOR: Final = "aws4_request"
_CREDENTIAL_PART_COUNT: Final = 5
SIGNATURE_HEX_DIGITS: Final = 64
_MAX_ASYMMETRIC_SIGNATURE_HEX_DIGITS: Final = 144
"""Hexadecimal digits in the longest DER-encoded ECDSA P-256 signature."""
_HEX_DIGITS: Final = b"0123456789abcdef"
_ACCESS_KEY_ID_PATTERN: Final = re.compile(r"[A-Za-z0-9_]{16,128}")
_HEADER_NAME_PATTERN: Final = re.compile(r"[a-z0-9!#$%&'*+.^_`|~-]+")
_FIELD_NAMES: Final = ("Credential", "Signature", "SignedHeaders")
_MAX_CACHE_ENTRIES: Final = 64
"""Limit on cached scopes and header lists. Clients repeat theirs; the limit is low because they can be long."""


class Authorization(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The well-formed claims of an Authorization header, not verified yet."""

    access_key_id: str
    date: str
    """Day of the scope, ``YYYYMMDD``."""
    region: str
    service: str
    signed_headers: tuple[str, ...]
    """Lower case, sorted, without repetition."""
    algorithm: str = ALGORITHM

    @property
    def is_asymmetric(self) -> bool:
        """Whether the request is signed with SigV4A. If so, the region is in a separate header, not in the scope."""
        return self.algorithm == ASYMMETRIC_ALGORITHM

    @property
    def scope(self) -> str:
        """The credential scope as it is signed."""
        region = "" if self.is_asymmetric else f"{self.region}/"
        return f"{self.date}/{region}{self.service}/{SCOPE_TERMINATOR}"


def parse_authorization_header(header: str) -> tuple[Authorization, bytes]:
    """Parse an Authorization header, and return its fields and the signature.

    A SigV4A header has no region. Raises ServiceError with one of these codes:

    - IncompleteSignatureException if the header is malformed.
    - InvalidSignatureException if the credential scope does not end in ``aws4_request``, or the signature is malformed.
    - UnrecognizedClientException if the access key id is malformed.
    """
    algorithm, _, rest = header.partition(" ")
    if algorithm not in {ALGORITHM, ASYMMETRIC_ALGORITHM}:
        raise _build_incomplete_signature_error(f"Unsupported AWS 'algorithm': '{algorithm}'.")
    fields = _parse_fields(rest, header)
    access_key_id, date, region, service = _parse_credential(fields["Credential"], algorithm)
    signature = fields["Signature"].encode("latin-1")
    if not (
        is_well_formed_sigv4_signature(signature)
        if algorithm == ALGORITHM
        else _is_well_formed_sigv4a_signature(signature)
    ):
        raise build_signature_mismatch_error()
    claims = Authorization(
        access_key_id=access_key_id,
        date=date,
        region=region,
        service=service,
        signed_headers=parse_signed_headers(fields["SignedHeaders"]),
        algorithm=algorithm,
    )
    return claims, signature


def is_well_formed_sigv4_signature(text: bytes) -> bool:
    """Whether the bytes have the format of a Version 4 signature."""
    return len(text) == SIGNATURE_HEX_DIGITS and not text.translate(None, _HEX_DIGITS)


def _is_well_formed_sigv4a_signature(text: bytes) -> bool:
    """Whether the bytes look like a hex Signature Version 4A signature, which is longer than a Version 4 one."""
    fits = SIGNATURE_HEX_DIGITS < len(text) <= _MAX_ASYMMETRIC_SIGNATURE_HEX_DIGITS and len(text) % 2 == 0
    return fits and not text.translate(None, _HEX_DIGITS)


def build_signature_mismatch_error() -> ServiceError:
    """Return the error for a wrong signature."""
    return ServiceError(
        "InvalidSignatureException",
        "The request signature we calculated does not match the signature you provided. "
        "Check your AWS Secret Access Key and signing method. Consult the service documentation for details.",
    )


def build_unrecognized_client_error() -> ServiceError:
    """Return the error for an unknown access key or session token."""
    return ServiceError("UnrecognizedClientException", "The security token included in the request is invalid.")


def _build_incomplete_signature_error(message: str) -> ServiceError:
    return ServiceError("IncompleteSignatureException", message)


def _parse_fields(text: str, header: str) -> dict[str, str]:
    fields: dict[str, str] = {}
    for part in text.split(","):
        key, equals, value = part.strip(" ").partition("=")
        if not equals:
            raise _build_incomplete_signature_error(
                f"'{key}' not a valid key=value pair (missing equal-sign) in Authorization header: '{header}'."
            )
        if key in fields or key not in _FIELD_NAMES:
            raise _build_incomplete_signature_error(
                f"Authorization header has an unexpected '{key}' parameter. Authorization={header}"
            )
        fields[key] = value
    missing = [key for key in _FIELD_NAMES if not fields.get(key)]
    if missing:
        needs = " ".join(f"Authorization header requires '{key}' parameter." for key in missing)
        raise _build_incomplete_signature_error(f"{needs} Authorization={header}")
    return fields


@lru_cache(_MAX_CACHE_ENTRIES)
def _parse_credential(credential: str, algorithm: str) -> tuple[str, str, str, str]:
    parts = credential.split("/")
    expected, form = (
        (_CREDENTIAL_PART_COUNT, "keyid/date/region/service/term")
        if algorithm == ALGORITHM
        else (_CREDENTIAL_PART_COUNT - 1, "keyid/date/service/term")
    )
    if len(parts) != expected:
        raise _build_incomplete_signature_error(
            f"Credential must have exactly {expected} slash-delimited elements, e.g. {form}, got '{credential}'"
        )
    if algorithm == ASYMMETRIC_ALGORITHM:
        parts.insert(2, "")
    access_key_id, date, region, service, terminator = parts
    if terminator != SCOPE_TERMINATOR:
        raise ServiceError(
            "InvalidSignatureException",
            f"Credential should be scoped with a valid terminator: '{SCOPE_TERMINATOR}', not '{terminator}'.",
        )
    if _ACCESS_KEY_ID_PATTERN.fullmatch(access_key_id) is None:
        raise build_unrecognized_client_error()
    return access_key_id, date, region, service


@lru_cache(_MAX_CACHE_ENTRIES)
def parse_signed_headers(text: str) -> tuple[str, ...]:
    """Return the names in a list of signed headers; raises ServiceError IncompleteSignatureException."""
    names = tuple(text.split(";"))
    if any(_HEADER_NAME_PATTERN.fullmatch(name) is None for name in names) or list(names) != sorted(set(names)):
        raise _build_incomplete_signature_error(
            "'SignedHeaders' must list lower-case header names, sorted and without duplicates."
        )
    return names
