"""Verifies the tokens of OpenID Connect issuers: JSON Web Tokens (RFC 7519) with one signature (RFC 7515).

Verification follows RFC 8725. A token's header only selects one of the issuer's known keys. It cannot choose the
algorithm, supply a key location or require extensions.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

import msgspec

from keystead.core.identities.issuers import Issuer, IssuerKey, normalize_claim_path, parse_strict_json
from keystead.core.identities.session import format_iso_time
from keystead.core.policy.condition_keys import ConditionValue, fold_case, group_by_condition_key
from keystead.errors import FormatError, ServiceError, SignatureError
from keystead.primitives.web_keys import decode_base64url, is_supported_algorithm, verify_web_signature

_MAX_CLOCK_SKEW_MS: Final = 300_000
"""How far the issuer's clock may be ahead; the same as for request signatures."""
_VERIFIED_CLAIM_KEYS: Final = ("aud", "sub")
"""Condition keys that hold the verified audience and subject rather than the raw claims of these names."""
_SURROUNDING_WHITESPACE: Final = " \t\r\n"
"""SDKs send the content of a token file as it is, including the line end that ``echo`` writes."""
_AWS_CLAIM_PREFIX: Final = "https://aws.amazon.com/"
"""Prefix of the claims with which an issuer sets session tags and a source identity on AWS."""
_JWT_PART_COUNT: Final = 3
_MAX_SUBJECT_CHARACTERS: Final = 255
_MAX_CLAIM_PATH_CHARACTERS: Final = 512
"""No policy can have a longer condition key."""
_INVALID_TOKEN_CODE: Final = "InvalidIdentityToken"  # noqa: S105 - not a secret


class UnknownIssuerKey(ServiceError):
    """None of the issuer's known keys verifies the token. The issuer may have published a new key."""

    def __init__(self, issuer: str, message: str) -> None:
        super().__init__(_INVALID_TOKEN_CODE, message)
        self.issuer = issuer
        """The issuer's URL."""


class RejectedToken(ServiceError):
    """A request failed although its token has a valid signature. The caller sees only the code and the message."""

    def __init__(self, error: ServiceError, issuer: str, subject: str, details: Mapping[str, str]) -> None:
        super().__init__(error.code, error.message)
        self.issuer = issuer
        """The issuer's name."""
        self.subject = subject
        self.details = {"reason": error.message or error.code, **details}
        """The explanation for the audit trail."""


class WebIdentity(msgspec.Struct, frozen=True, kw_only=True):
    """The subject of a verified token."""

    issuer: Issuer
    subject: str
    audience: str
    """The first of the token's audiences that is registered for the issuer."""
    conditions: Mapping[str, ConditionValue]
    """The condition keys that derive from the claims, such as ``token.actions.githubusercontent.com:sub``.

    The names of nested claims are joined by dots. Slashes within names also become dots.
    """

    def get_claims_for_condition_keys(self, keys: Iterable[str]) -> dict[str, ConditionValue]:
        """Return the token's claim values for these policy condition keys.

        A condition key may write the path of a nested claim with dots or with slashes.
        """
        prefix = fold_case(f"{self.issuer.name}:")
        own_keys = {
            key: prefix + normalize_claim_path(key.removeprefix(prefix)) for key in keys if key.startswith(prefix)
        }
        return {key: self.conditions[own] for key, own in own_keys.items() if own in self.conditions}


def verify_token(token: str, issuers: Iterable[Issuer], now: int) -> WebIdentity:
    """Verify an OpenID Connect token and return its subject; ``now`` is in milliseconds.

    Raises ServiceError with one of these codes:

    - InvalidIdentityToken unless a registered issuer signed the token for a registered audience.
    - ExpiredTokenException if the token has expired.
    - IDPRejectedClaim if the token is not valid yet or lacks a claim.

    Errors found after the signature has been verified are raised as the subclass RejectedToken, so that they can be
    audited.
    """
    try:
        header, claims, signed, signature = _parse_token(token.strip(_SURROUNDING_WHITESPACE))
    except FormatError as error:
        raise _build_invalid_token_error(f"The ID Token provided is not a valid JWT: {error}.") from None
    url = claims.get("iss")
    if not isinstance(url, str):
        raise _build_invalid_token_error("The token's iss claim must be a string.")
    # Try issuers with operator-supplied keys first. A compromised key download service (the fetcher) could list the
    # same keys under another issuer with this URL.
    matching_issuers = sorted([entry for entry in issuers if entry.url == url], key=lambda entry: entry.is_fetched)
    if not matching_issuers:
        raise _build_invalid_token_error(f"No OpenIDConnect provider found in your account for {url}")
    issuer = _verify_signature(matching_issuers, header, signed, signature)
    subject = _read_subject(claims, issuer)
    audiences = _list_strings_in_claim(claims.get("aud"))
    accepted = [audience for audience in audiences if audience in issuer.audiences]
    try:
        _check_type(header, issuer)
        _check_times(claims, now)
        if not accepted:
            raise _build_invalid_token_error("Incorrect token audience")
        _check_claims(claims, issuer, subject)
    except ServiceError as error:
        details = {} if accepted else {"claim:aud": ", ".join(audiences)}
        raise RejectedToken(error, issuer.name, subject, details) from None
    return WebIdentity(
        issuer=issuer,
        subject=subject,
        audience=accepted[0],
        conditions=_build_claim_conditions(issuer, claims, subject, accepted),
    )


def _read_subject(claims: Mapping[str, Any], issuer: Issuer) -> str:
    """Return the token's subject; empty if it is missing or invalid."""
    subject = claims.get(issuer.subject)
    is_valid = isinstance(subject, str) and len(subject) <= _MAX_SUBJECT_CHARACTERS and subject.isprintable()
    return str(subject) if is_valid else ""


def _check_type(header: Mapping[str, Any], issuer: Issuer) -> None:
    """Reject the other kinds of token that issuers sign with the same keys, such as logout tokens."""
    kind = header.get("typ")
    if isinstance(kind, str):
        kind = kind.lower().removeprefix("application/")
    if kind == "at+jwt":
        if not issuer.accepts_access_tokens:
            raise _build_invalid_token_error(
                "The token is an access token. Send an ID token, or ask an operator to register the provider with "
                "--accept-access-tokens."
            )
    elif kind not in (None, "jwt"):
        raise _build_invalid_token_error("The token's typ header names an unsupported token type.")


def _check_claims(claims: Mapping[str, Any], issuer: Issuer, subject: str) -> None:
    if not subject:
        raise _build_rejected_claim_error(
            f"The claim {issuer.subject} must be a string of 1 to {_MAX_SUBJECT_CHARACTERS} printable characters."
        )
    if any(name.startswith(_AWS_CLAIM_PREFIX) for name in claims):
        raise _build_rejected_claim_error(
            "The token asks for session tags or a source identity, which is not supported."
        )
    # Condition keys ignore case, so an attribute "Groups" that users can edit would pass for the claim "groups".
    declared = {fold_case(path): path for path in map(normalize_claim_path, issuer.membership_claims)}
    for path, _ in _flatten_claims(claims) if declared else ():
        if (expected := declared.get(fold_case(path), path)) != path:
            raise _build_rejected_claim_error(
                f"The token's claim {path} differs only in letter case from {expected}, which an operator has "
                "configured as proof of membership in the organization."
            )


def _parse_token(token: str) -> tuple[dict[str, Any], dict[str, Any], bytes, bytes]:
    """Return the header, the claims, the signed bytes and the signature; raises FormatError."""
    parts = token.split(".")
    if len(parts) != _JWT_PART_COUNT:
        raise FormatError("the token does not have three parts")
    header, claims = (parse_strict_json(decode_base64url(part)) for part in parts[:2])
    if not isinstance(header, dict) or not isinstance(claims, dict):
        raise FormatError("the token's header and claims must be JSON objects")
    if "crit" in header:
        raise FormatError("the token requires unsupported extensions")
    return header, claims, ".".join(parts[:2]).encode(), decode_base64url(parts[2])


def _verify_signature(
    matching_issuers: Sequence[Issuer], header: Mapping[str, Any], signed: bytes, signature: bytes
) -> Issuer:
    """Verify the token's signature, and return the issuer whose key made it; raises ServiceError.

    ``matching_issuers`` are the registered issuers whose URL equals the token's ``iss`` claim.
    """
    if not is_supported_algorithm(header.get("alg")):
        raise _build_invalid_token_error("The token does not name a supported public-key signature algorithm.")
    url = matching_issuers[0].url
    candidates = [
        (issuer, key) for issuer in matching_issuers for key in issuer.keys if _is_key_for_header(key, header)
    ]
    if not candidates:
        raise UnknownIssuerKey(url, "The identity provider has no key that matches the token's kid and alg.")
    for issuer, key in candidates:
        try:
            verify_web_signature(key.algorithm, key.public, signed, signature)
        except SignatureError:
            continue
        return issuer
    raise UnknownIssuerKey(url, "The token's signature does not match any key of the identity provider.")


def _is_key_for_header(key: IssuerKey, header: Mapping[str, Any]) -> bool:
    return header.get("alg") == key.algorithm and key.id in ("", header.get("kid", key.id))


def _check_times(claims: Mapping[str, Any], now: int) -> None:
    expires = _parse_time_claim(claims, "exp")
    if expires is None:
        raise _build_rejected_claim_error("The token has no expiry time.")
    if expires <= now:
        raise ServiceError(
            "ExpiredTokenException",
            f"Token expired: current date/time {format_iso_time(now)} must be before the expiration date/time "
            f"{format_iso_time(expires)}",
        )
    if any((_parse_time_claim(claims, name) or 0) > now + _MAX_CLOCK_SKEW_MS for name in ("nbf", "iat")):
        raise _build_rejected_claim_error("The token is not valid yet.")


def _parse_time_claim(claims: Mapping[str, Any], name: str) -> int | None:
    """Return a time claim in milliseconds; None if the claim is absent."""
    seconds = claims.get(name)
    if seconds is None:
        return None
    if isinstance(seconds, bool) or not isinstance(seconds, int | float) or not 0 <= seconds < 2**40:
        raise _build_rejected_claim_error(f"The claim {name} is not a valid timestamp.")
    return int(seconds * 1000)


def _build_claim_conditions(
    issuer: Issuer, claims: Mapping[str, Any], subject: str, audiences: Iterable[str]
) -> dict[str, ConditionValue]:
    others = _flatten_claims(
        {name: value for name, value in claims.items() if fold_case(name) not in _VERIFIED_CLAIM_KEYS}
    )
    verified = [("sub", subject), *(("aud", audience) for audience in audiences)]
    return group_by_condition_key(fold_case(f"{issuer.name}:"), [*verified, *others])


def _list_strings_in_claim(value: object) -> tuple[str, ...]:
    items = value if isinstance(value, list) else [value]
    return tuple([item for item in items if isinstance(item, str)])


def _flatten_claims(claims: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield the path and text of each string, number and boolean, at any depth. Arrays add nothing to a path."""
    pending: deque[tuple[str, object]] = deque(claims.items())  # no recursion: the provider chooses the depth
    while pending:
        path, value = pending.popleft()
        if len(path) > _MAX_CLAIM_PATH_CHARACTERS:
            continue
        if isinstance(value, dict):
            pending += [(f"{path}.{name}", member) for name, member in value.items()]
        elif isinstance(value, list):
            pending += [(path, item) for item in value]
        elif value is not None:
            yield normalize_claim_path(path), str(value).lower() if isinstance(value, bool) else str(value)


def _build_invalid_token_error(message: str) -> ServiceError:
    return ServiceError(_INVALID_TOKEN_CODE, message)


def _build_rejected_claim_error(message: str) -> ServiceError:
    return ServiceError("IDPRejectedClaim", message)
