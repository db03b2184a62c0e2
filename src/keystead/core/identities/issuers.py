"""OpenID Connect issuers, whose tokens identify callers of AssumeRoleWithWebIdentity (``spec/web-identity.md``).

An issuer is identified by its keys. Its URL is not unique: every Kubernetes cluster may call itself
``https://kubernetes.default.svc.cluster.local``. Each issuer therefore gets a unique name when it is registered, and
trust policies refer to that name.
"""

import json
import re
from collections.abc import Callable, Iterable
from typing import Any, Final, TypeAlias

import msgspec
from msgspec.structs import replace

from keystead.core.identities.shared_issuers import get_tenant_claims
from keystead.core.policy.condition_keys import fold_case
from keystead.errors import ForbiddenError, FormatError, NotFoundError, UsageError
from keystead.identifiers import PARTITION
from keystead.primitives.web_keys import load_json_web_key

MAX_ISSUERS: Final = 100
MAX_ISSUER_KEYS: Final = 100
"""The same limit as in AWS IAM."""
MAX_AUDIENCES: Final = 100
_MAX_IDENTIFIER_CHARACTERS: Final = 255
"""Limit for an issuer's URL, for each audience and for each key id."""
ISSUER_NAME_PATTERN: Final = re.compile(r"[A-Za-z0-9.-]{1,200}(?::[0-9]{1,5})?(?:/[A-Za-z0-9._~/-]{0,255})?")
"""An issuer's name is normally its URL without ``https://``."""
_RESERVED_ISSUER_NAMES: Final = frozenset({"aws", "iam", "sts"})
"""Prefixes of built-in condition keys. With such a name, an issuer's claims could pose as a source IP or a tag."""
_HTTPS_PREFIX: Final = "https://"
_CLAIM_NAME_PATTERN: Final = re.compile(r"[!-~]{1,128}")
_SIGNATURE_KEY_USES: Final = ("sig", "jwt-svid")
"""Values of a key's ``use``. The second is SPIFFE's."""
_MAX_MEMBERSHIP_CLAIMS: Final = 10
EMAIL_CLAIM: Final = "email"
USER_CHOSEN_CLAIMS: Final = ("email", "family_name", "given_name", "name", "nickname", "preferred_username")
_FORBIDDEN_MEMBERSHIP_CLAIMS: Final = frozenset(
    (
        *("aud", "azp", "client_id", "email_verified", "iss", "typ", "ver"),  # strangers' tokens have the same values
        *("nonce", "scope", "scp"),  # the client chooses them
        *USER_CHOSEN_CLAIMS,
        "sub",  # trust policies check the subject separately
    )
)
LEGACY_ISSUER_FIELD_COUNT: Final = 6
"""Number of fields that every stored issuer has. Later fields are omitted if they have their defaults."""
DEFAULT_SUBJECT_CLAIM: Final = "sub"


class IssuerKey(msgspec.Struct, frozen=True, array_like=True):
    """A public key of an issuer."""

    id: str
    """The ``kid`` by which tokens refer to the key; may be empty."""
    algorithm: str
    """A signature algorithm, such as ``RS256``. A key that may be used with several has an entry for each."""
    public: bytes
    """The public key as SubjectPublicKeyInfo."""


class Issuer(msgspec.Struct, frozen=True, array_like=True, kw_only=True):
    """An OpenID Connect issuer that an operator has registered."""

    name: str
    url: str
    """The claim ``iss`` of its tokens."""
    audiences: tuple[str, ...]
    """Accepted values of the claim ``aud``. A token must have at least one of them."""
    keys: tuple[IssuerKey, ...]
    subject: str = DEFAULT_SUBJECT_CLAIM
    """The name of the claim that identifies the token's subject."""
    is_fetched: bool = False
    """Whether the keys are fetched from the issuer's URL rather than supplied by an operator."""
    membership_claims: tuple[str, ...] = ()
    """Claims that prove membership of the organization. Trust policies may rely on them instead of the subject."""
    accepts_access_tokens: bool = False
    """Whether access tokens are accepted, whichever application they were issued to."""
    accepts_unverified_email: bool = False
    """Whether an email address is accepted as the subject even if the token says that it is not verified."""

    def format_arn(self, account: str) -> str:
        """Return the ARN by which trust policies of this account refer to the issuer."""
        return f"arn:{PARTITION}:iam::{account}:oidc-provider/{self.name}"


Issuers: TypeAlias = tuple[Issuer, ...]
"""Sorted by name."""


def parse_strict_json(content: str | bytes) -> object:
    """Parse JSON; raises FormatError for invalid JSON, duplicate member names and invalid Unicode."""
    try:
        value = _decoder.decode(content if isinstance(content, str) else content.decode())
        # JSON can escape a lone surrogate, which could then be neither stored, logged nor put into a response.
        json.dumps(value, ensure_ascii=False).encode()
    except ValueError, RecursionError:
        raise FormatError("the JSON is malformed, has duplicate member names, or is not valid Unicode") from None
    return value


def _reject_duplicate_json_keys(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members = dict(pairs)
    if len(members) != len(pairs):
        raise ValueError("a JSON object has two members with the same name")
    return members


def _reject_nan_and_infinity(name: str) -> None:
    raise ValueError(name)


_decoder: Final = json.JSONDecoder(
    object_pairs_hook=_reject_duplicate_json_keys, parse_constant=_reject_nan_and_infinity
)


def parse_key_set(content: bytes, report_skipped: Callable[[str], object] = lambda _: None) -> tuple[IssuerKey, ...]:
    """Return the signature keys in a JSON Web Key Set (RFC 7517, section 5).

    ``report_skipped`` is called with the name of each other key and the reason why it is unusable. Raises FormatError
    if no key remains, or if the set contains a private or symmetric key.
    """
    document = parse_strict_json(content)
    entries = document.get("keys") if isinstance(document, dict) else None
    if not isinstance(entries, list) or not all(isinstance(entry, dict) for entry in entries):
        raise FormatError('not a JSON Web Key Set: it must have a "keys" array')
    if any(entry.get("kty") == "oct" or "d" in entry for entry in entries):
        raise FormatError(
            "the issuer's JWKS contains a secret key, so anyone who has read it can forge the issuer's tokens"
        )
    if len(entries) > MAX_ISSUER_KEYS:
        raise FormatError(f"the key set has more than {MAX_ISSUER_KEYS} keys")
    keys: list[IssuerKey] = []
    skipped = []
    for number, entry in enumerate(entries, 1):
        try:
            keys += _parse_key(entry)
        except FormatError as error:
            key_id = entry.get("kid")
            skipped.append(f"key {key_id if key_id and _is_valid_key_id(key_id) else f'number {number}'}: {error}")
    if not keys:
        raise FormatError("; ".join(["the key set has no key for signatures", *skipped]))
    for description in skipped:
        report_skipped(description)
    return tuple(keys)


def _parse_key(members: dict[str, Any]) -> list[IssuerKey]:
    key_id = members.get("kid", "")
    if not _is_valid_key_id(key_id):
        raise FormatError(
            f"the id of a key must be a string of up to {_MAX_IDENTIFIER_CHARACTERS} printable characters"
        )
    if members.get("use", "sig") not in _SIGNATURE_KEY_USES:
        raise FormatError('the key is not for signing tokens, according to its "use" parameter')
    algorithms, public = load_json_web_key(members)
    return [IssuerKey(key_id, algorithm, public) for algorithm in algorithms]


def _is_valid_key_id(key_id: object) -> bool:
    return isinstance(key_id, str) and len(key_id) <= _MAX_IDENTIFIER_CHARACTERS and key_id.isprintable()


def normalize_claim_path(path: str) -> str:
    """Return the path of a claim with dots in place of slashes, since both may separate nested claims."""
    return path.replace("/", ".")


def check_issuer(issuer: Issuer) -> None:
    """Raise UsageError unless the name, URL, audiences and claim names are valid."""
    if ISSUER_NAME_PATTERN.fullmatch(issuer.name) is None or issuer.name.lower() in _RESERVED_ISSUER_NAMES:
        raise UsageError(
            f"{issuer.name!r} is not a valid issuer name",
            "use the issuer's URL without https://, or choose another name",
        )
    texts = (issuer.url, *issuer.audiences)
    if not issuer.audiences or len(issuer.audiences) > MAX_AUDIENCES:
        raise UsageError(
            f"an issuer needs 1 to {MAX_AUDIENCES} audiences, so that tokens meant for other services are rejected",
            "specify each with --audience",
        )
    if any(not 0 < len(text) <= _MAX_IDENTIFIER_CHARACTERS or not text.isprintable() for text in texts):
        raise UsageError(
            "the issuer's URL or one of its audiences is empty, too long or not printable",
            f"use 1 to {_MAX_IDENTIFIER_CHARACTERS} printable characters",
        )
    if issuer.is_fetched and not issuer.url.startswith(_HTTPS_PREFIX):
        raise UsageError(
            f"keys cannot be fetched from {issuer.url}, because it is not an HTTPS URL", "specify the keys with --keys"
        )
    _check_claim_settings(issuer)


def _check_claim_settings(issuer: Issuer) -> None:
    if _CLAIM_NAME_PATTERN.fullmatch(issuer.subject) is None:
        raise UsageError(f"{issuer.subject!r} is not a valid claim name", "pass a claim such as sub to --subject-claim")
    if len(issuer.membership_claims) > _MAX_MEMBERSHIP_CLAIMS:
        raise UsageError(f"an issuer can have at most {_MAX_MEMBERSHIP_CLAIMS} membership claims", "specify fewer")
    for claim in issuer.membership_claims:
        _check_membership_claim(claim, issuer.url)


def _check_membership_claim(claim: str, url: str) -> None:
    if _CLAIM_NAME_PATTERN.fullmatch(claim) is None:
        raise UsageError(f"{claim!r} is not a valid claim name", "pass a claim such as groups to --membership-claim")
    tenant_claims = get_tenant_claims(url)
    if tenant_claims and claim not in tenant_claims:
        raise UsageError(
            f"{url} also issues tokens to other organizations, which can put any value in the claim {claim}",
            f"use --membership-claim {tenant_claims[0]}, and add a condition on {claim} to your trust policies",
        )
    if fold_case(claim) in _FORBIDDEN_MEMBERSHIP_CLAIMS:
        raise UsageError(
            f"the claim {claim} does not prove that a token's subject belongs to your organization",
            "specify a claim that only the provider's administrators control, such as groups",
        )


def put_issuer(issuers: Issuers, issuer: Issuer) -> Issuers:
    """Add or replace an issuer; raises UsageError, ForbiddenError.

    If an issuer's keys are downloaded and its URL is unchanged, it keeps its current keys until the next download.
    """
    check_issuer(issuer)
    others = [known for known in issuers if known.name != issuer.name]
    if len(others) >= MAX_ISSUERS:
        raise ForbiddenError(
            f"there are {MAX_ISSUERS} issuers already", "remove one: `keystead principal issuer remove`"
        )
    for known in others:
        if known.url == issuer.url and _have_public_key_in_common(known, issuer):
            raise ForbiddenError(
                f"the registered issuer {known.name} has the same keys and the same URL",
                f"refer to {known.name} in trust policies instead, or remove that issuer first",
            )
    if issuer.is_fetched:
        previous_keys = [
            known.keys for known in issuers if known.is_fetched and (known.name, known.url) == (issuer.name, issuer.url)
        ]
        issuer = replace(issuer, keys=previous_keys[0] if previous_keys else ())
    return _sort_by_name([*others, issuer])


def _have_public_key_in_common(first: Issuer, second: Issuer) -> bool:
    """Whether two issuers with the same URL share a key. Key ids are ignored, because tokens may omit them."""
    shared = {key.public for key in first.keys} & {key.public for key in second.keys}
    return bool(shared) or (first.is_fetched and second.is_fetched)


def apply_fetched_keys(issuers: Issuers, url: str, keys: tuple[IssuerKey, ...]) -> Issuers:
    """Return the issuers, with ``keys`` as the new keys of each one that downloads its keys from ``url``."""
    return tuple(
        [replace(issuer, keys=keys) if issuer.is_fetched and issuer.url == url else issuer for issuer in issuers]
    )


def remove_issuer(issuers: Issuers, name: str) -> Issuers:
    """Remove an issuer, which invalidates the sessions obtained with its tokens; raises NotFoundError."""
    if all(issuer.name != name for issuer in issuers):
        raise NotFoundError(f"there is no issuer {name}", "see `keystead principal issuer list`")
    return _sort_by_name(issuer for issuer in issuers if issuer.name != name)


def _sort_by_name(issuers: Iterable[Issuer]) -> Issuers:
    return tuple(sorted(issuers, key=lambda issuer: issuer.name))
