"""Verifies the tokens of OpenID Connect issuers: JSON Web Tokens (RFC 7519) with one signature (RFC 7515).

Verification follows RFC 8725. A token's header only selects one of the issuer's known keys. It cannot choose the
algorithm, supply a key location or require extensions.
"""

import re
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from keystead.core.identities.issuers import EMAIL_CLAIM, Issuer, IssuerKey, normalize_claim_path, parse_strict_json
from keystead.core.identities.session import format_iso_time
from keystead.core.policy.condition_keys import ConditionValue, fold_case
from keystead.core.protocols.aws_query.sts_shapes import roleSessionNameType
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
SESSION_NAME_CLAIM: Final = "https://aws.amazon.com/role_session_name"
"""The only claim with that prefix that Keystead supports."""
_JWT_PART_COUNT: Final = 3
_MAX_SUBJECT_CHARACTERS: Final = 255
_MAX_CLAIM_PATH_CHARACTERS: Final = 512
"""No policy can have a longer condition key."""
_MAX_KEYS_TRIED_PER_TOKEN: Final = 16
"""Anyone can send a token, and each key costs a signature verification on the thread that authenticates all key use."""
_ACCESS_TOKEN_TYPE_CLAIMS: Final = ("bearer", "dpop")
"""Keycloak gives every token the typ header JWT, and names the real type in a typ claim."""
_UNSUPPORTED_TYPE_CLAIMS: Final = ("logout", "offline", "refresh")
_OBJECT_CLAIM_VALUE: Final = "{}"
"""The value of the condition key of a claim that is a JSON object, so that the operator Null finds the claim."""
_OKTA_ID_TOKEN_PREFIX: Final = "ID."  # noqa: S105 - not a secret
"""Begins the jti claim of Okta's ID tokens, also under a custom domain."""
_OKTA_URL_PATTERN: Final = re.compile(r"https://[^/]+\.okta(?:preview|-emea)?\.com(?:/.*)?")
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


class _Claim(NamedTuple):
    """A claim at any depth of a token."""

    path: str
    folded_path: str
    value: str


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
    withheld_claims: frozenset[str] = frozenset()
    """The case-folded names of the claims that the subject may have, but that the issuer has left out of the token."""
    session_name: str | None = None
    """The name that the issuer demands for the role session."""

    def get_claims_for_condition_keys(self, keys: Iterable[str]) -> dict[str, ConditionValue]:
        """Return the token's claim values for these policy condition keys.

        A condition key may write the path of a nested claim with dots or with slashes.
        """
        own_keys = {key: self._prefix + path for key, path in self._find_claim_paths(keys)}
        return {key: self.conditions[own] for key, own in own_keys.items() if own in self.conditions}

    def select_withheld_keys(self, keys: Iterable[str]) -> frozenset[str]:
        """Return the policy condition keys that refer to a withheld claim, or to one of its members."""
        prefixes = tuple([f"{claim}." for claim in self.withheld_claims])
        return frozenset([key for key, path in self._find_claim_paths(keys) if f"{path}.".startswith(prefixes)])

    @property
    def _prefix(self) -> str:
        return fold_case(f"{self.issuer.name}:")

    def _find_claim_paths(self, keys: Iterable[str]) -> list[tuple[str, str]]:
        prefix = self._prefix
        return [(key, normalize_claim_path(key.removeprefix(prefix))) for key in keys if key.startswith(prefix)]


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
        _check_type(header, claims, issuer)
        _check_times(claims, now)
        if not accepted:
            raise _build_invalid_token_error("Incorrect token audience")
        accepted = _check_application(claims, issuer, accepted)
        _check_claims(claims, issuer, subject)
        session_name = _read_session_name(claims)
    except ServiceError as error:
        details = {} if accepted else {"claim:aud": ", ".join(audiences)}
        raise RejectedToken(error, issuer.name, subject, details) from None
    return WebIdentity(
        issuer=issuer,
        subject=subject,
        audience=accepted[0],
        conditions=_build_claim_conditions(issuer, claims, subject, accepted),
        withheld_claims=_find_withheld_claims(claims, issuer),
        session_name=session_name,
    )


def _read_subject(claims: Mapping[str, Any], issuer: Issuer) -> str:
    """Return the token's subject; empty if it is missing or invalid."""
    subject = claims.get(issuer.subject)
    is_valid = isinstance(subject, str) and len(subject) <= _MAX_SUBJECT_CHARACTERS and subject.isprintable()
    return str(subject) if is_valid else ""


def _read_session_name(claims: Mapping[str, Any]) -> str | None:
    if SESSION_NAME_CLAIM not in claims:
        return None
    try:
        name: str = msgspec.convert(claims[SESSION_NAME_CLAIM], roleSessionNameType)
    except msgspec.ValidationError, UnicodeError:
        raise _build_invalid_token_error(
            f"The claim {SESSION_NAME_CLAIM} must be a string of 2 to 64 letters, digits and characters of _+=,.@-"
        ) from None
    return name


def _check_type(header: Mapping[str, Any], claims: Mapping[str, Any], issuer: Issuer) -> None:
    """Reject the other kinds of token that issuers sign with the same keys, such as logout tokens."""
    kind = header.get("typ")
    if isinstance(kind, str):
        kind = kind.lower().removeprefix("application/")
    claimed_kind = str(claims.get("typ")).lower()
    if kind not in (None, "jwt", "at+jwt"):
        raise _build_invalid_token_error("The token's typ header names an unsupported token type.")
    if claimed_kind in _UNSUPPORTED_TYPE_CLAIMS:
        raise _build_invalid_token_error("The token's typ claim names an unsupported token type.")
    is_access_token = kind == "at+jwt" or claimed_kind in _ACCESS_TOKEN_TYPE_CLAIMS
    if is_access_token and not issuer.accepts_access_tokens:
        raise _build_invalid_token_error(
            "The token is an access token. Send an ID token, or ask an operator to register the provider with "
            "--accept-access-tokens."
        )


def _check_application(claims: Mapping[str, Any], issuer: Issuer, accepted: list[str]) -> list[str]:
    """Reject a token that was issued for use at another application, and return the audiences that count.

    Some providers list every application of a person in ``aud``. Any of them could then assume the person's roles.
    """
    application = claims.get("azp", claims.get("client_id"))
    if application is None or issuer.accepts_access_tokens:
        return accepted
    if application in accepted:
        return [application]
    # Google's service accounts and Auth0's machine clients get tokens about themselves, and act for nobody else.
    is_about_application = claims.get("sub") in (application, f"{application}@clients")
    # A token for no other audience was requested for Keystead. But scp marks the delegated access tokens of Entra ID.
    is_only_for_keystead = len(accepted) == len(_list_strings_in_claim(claims["aud"])) and "scp" not in claims
    if not is_about_application and not is_only_for_keystead:
        raise _build_invalid_token_error(
            f"The token was issued to another application, {str(application)[:_MAX_SUBJECT_CHARACTERS]!r}. Send an ID "
            "token of the client that is registered as the audience, or ask an operator to register the provider with "
            "--accept-access-tokens."
        )
    return accepted


def _find_withheld_claims(claims: Mapping[str, Any], issuer: Issuer) -> frozenset[str]:
    """Return the case-folded names of the claims whose true values the token does not tell."""
    # OpenID Connect Core 1.0, section 5.6.2. Entra ID does this for people in more than 200 groups.
    distributed = claims.get("_claim_names")
    names = list(distributed) if isinstance(distributed, dict) else []
    # Okta may move the groups to its UserInfo endpoint, and does not say so in the token.
    is_okta = _OKTA_URL_PATTERN.fullmatch(issuer.url) or str(claims.get("jti")).startswith(_OKTA_ID_TOKEN_PREFIX)
    if claims.get("hasgroups") or (is_okta and "groups" not in claims):
        names.append("groups")
    if not _may_trust_email(claims, issuer):
        names.append(EMAIL_CLAIM)
    return frozenset([fold_case(normalize_claim_path(name)) for name in names])


def _may_trust_email(claims: Mapping[str, Any], issuer: Issuer) -> bool:
    """At many providers, people can enter someone else's address. Some send ``email_verified`` as a string."""
    verified = claims.get("email_verified")
    return issuer.accepts_unverified_email or verified is True or verified == "true"


def _check_claims(claims: Mapping[str, Any], issuer: Issuer, subject: str) -> None:
    if not subject:
        raise _build_rejected_claim_error(
            f"The claim {issuer.subject} must be a string of 1 to {_MAX_SUBJECT_CHARACTERS} printable characters."
        )
    if issuer.subject == EMAIL_CLAIM and not _may_trust_email(claims, issuer):
        raise _build_rejected_claim_error(
            "The token does not say that its email address is verified (email_verified). Verify it at the provider. "
            "For a provider that verifies no addresses, an operator can set --accept-unverified-email."
        )
    if any(name.startswith(_AWS_CLAIM_PREFIX) for name in claims.keys() - {SESSION_NAME_CLAIM}):
        raise _build_rejected_claim_error(
            "The token asks for session tags or a source identity, which is not supported."
        )
    # Condition keys ignore case, so an attribute "Groups" that users can edit would pass for the claim "groups".
    declared = {fold_case(path): path for path in map(normalize_claim_path, issuer.membership_claims)}
    for path, folded_path, _ in _flatten_claims(claims) if declared else ():
        if (expected := declared.get(folded_path, path)) != path:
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
    # Keys with the token's kid come before keys without an ID. The sort is stable, so supplied keys stay first.
    candidates.sort(key=lambda candidate: (candidate[0].is_fetched, not candidate[1].id))
    for issuer, key in candidates[:_MAX_KEYS_TRIED_PER_TOKEN]:
        try:
            verify_web_signature(key.algorithm, key.public, signed, signature)
        except SignatureError:
            continue
        return issuer
    if len(candidates) > _MAX_KEYS_TRIED_PER_TOKEN:
        raise UnknownIssuerKey(
            url, f"More than {_MAX_KEYS_TRIED_PER_TOKEN} keys match the token's kid and alg. Give each key its own kid."
        )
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
    values = defaultdict(list, {"sub": [subject], "aud": list(audiences)})
    for claim in others:
        values[claim.folded_path].append(claim.value)
    prefix = fold_case(f"{issuer.name}:")
    return {prefix + path: found[0] if len(found) == 1 else tuple(found) for path, found in values.items()}


def _list_strings_in_claim(value: object) -> tuple[str, ...]:
    items = value if isinstance(value, list) else [value]
    return tuple([item for item in items if isinstance(item, str)])


def _flatten_claims(claims: Mapping[str, Any]) -> Iterator[_Claim]:
    """Yield each object, string, number and boolean, at any depth. Arrays add nothing to a path."""
    pending = deque(_list_members("", "", claims))  # no recursion: the provider chooses the depth
    while pending:
        path, folded_path, value = pending.popleft()
        if len(path) > _MAX_CLAIM_PATH_CHARACTERS:
            continue
        if isinstance(value, dict):
            pending += _list_members(f"{path}.", f"{folded_path}.", value)
            yield _Claim(path, folded_path, _OBJECT_CLAIM_VALUE)
        elif isinstance(value, list):
            pending += [(path, folded_path, item) for item in value]
        elif value is not None:
            yield _Claim(path, folded_path, str(value).lower() if isinstance(value, bool) else str(value))


def _list_members(prefix: str, folded_prefix: str, members: Mapping[str, object]) -> list[tuple[str, str, object]]:
    # Each name is folded only once. Folding whole paths would cost a long name again for each of its values.
    names = map(normalize_claim_path, members)
    return [
        (prefix + name, folded_prefix + fold_case(name), value)
        for name, value in zip(names, members.values(), strict=True)
    ]


def _build_invalid_token_error(message: str) -> ServiceError:
    return ServiceError(_INVALID_TOKEN_CODE, message)


def _build_rejected_claim_error(message: str) -> ServiceError:
    return ServiceError("IDPRejectedClaim", message)
