"""OpenID Connect issuers, whose tokens identify callers of AssumeRoleWithWebIdentity (``spec/web-identity.md``).

An issuer is identified by its keys. Its URL is not unique: every Kubernetes cluster may call itself
``https://kubernetes.default.svc.cluster.local``. So each issuer has its own name, which trust policies refer to.
"""

import json
import re
from collections.abc import Iterable
from typing import Any, Final, TypeAlias

import msgspec
from msgspec.structs import replace

from keystead.errors import ForbiddenError, FormatError, NotFoundError, UsageError
from keystead.identifiers import PARTITION
from keystead.primitives.web_keys import load_web_key

MOST_ISSUERS: Final = 100
MOST_KEYS: Final = 100
"""The same limit as in AWS IAM."""
MOST_AUDIENCES: Final = 100
_LONGEST: Final = 255
NAME: Final = re.compile(r"[A-Za-z0-9.-]{1,200}(?::[0-9]{1,5})?(?:/[A-Za-z0-9._~/-]{0,255})?")
"""An issuer's name is normally its URL without ``https://``."""
_RESERVED: Final = frozenset({"aws", "iam", "sts"})
"""Prefixes of built-in condition keys. With such a name, an issuer's claims could pose as a source IP or a tag."""
_HTTPS: Final = "https://"
_CLAIM: Final = re.compile(r"[A-Za-z0-9_./-]{1,128}")
SUBJECT: Final = "sub"


class IssuerKey(msgspec.Struct, frozen=True, array_like=True):
    """A public key of an issuer."""

    id: str
    """The ``kid`` by which tokens refer to the key; may be empty."""
    algorithm: str
    """The only signature algorithm that this key may be used with, such as ``RS256``."""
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
    subject: str = SUBJECT
    """The name of the claim that identifies the token's subject."""
    is_fetched: bool = False
    """Whether the keys are fetched from the issuer's URL rather than supplied by an operator."""

    def arn(self, account: str) -> str:
        """Return the ARN by which trust policies of this account refer to the issuer."""
        return f"arn:{PARTITION}:iam::{account}:oidc-provider/{self.name}"


Issuers: TypeAlias = tuple[Issuer, ...]
"""Sorted by name."""


def strict_json(content: str | bytes) -> object:
    """Parse JSON; raises FormatError for invalid JSON, duplicate member names and invalid Unicode."""
    try:
        value = _decoder.decode(content if isinstance(content, str) else content.decode())
        # JSON can escape a lone surrogate, which could then be neither stored, logged nor put into a response.
        json.dumps(value, ensure_ascii=False).encode()
    except (ValueError, RecursionError):
        raise FormatError("not JSON in valid Unicode, or an object has duplicate member names") from None
    return value


def _members(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members = dict(pairs)
    if len(members) != len(pairs):
        raise ValueError("duplicate member name")
    return members


def _no_constant(name: str) -> None:
    raise ValueError(name)


_decoder: Final = json.JSONDecoder(object_pairs_hook=_members, parse_constant=_no_constant)


def read_key_set(content: bytes) -> tuple[IssuerKey, ...]:
    """Return the signature keys in a JSON Web Key Set (RFC 7517, section 5).

    Encryption keys and unsupported keys are skipped. Raises FormatError if no key remains, or if the set contains a
    private or symmetric key.
    """
    document = strict_json(content)
    listed = document.get("keys") if isinstance(document, dict) else None
    if not isinstance(listed, list) or not all(isinstance(one, dict) for one in listed):
        raise FormatError('not a JSON Web Key Set: it must have a "keys" array')
    if any(one.get("kty") == "oct" or "d" in one for one in listed):
        raise FormatError("the key set contains a secret key: anyone who has read it can forge tokens")
    if len(listed) > MOST_KEYS:
        raise FormatError(f"the key set has more than {MOST_KEYS} keys")
    keys, problem = [], "the key set has no key for signatures"
    for one in listed:
        if one.get("use", "sig") == "sig":
            try:
                keys.append(_read_key(one))
            except FormatError as error:
                problem = str(error)
    if not keys:
        raise FormatError(problem)
    return tuple(keys)


def _read_key(members: dict[str, Any]) -> IssuerKey:
    name = members.get("kid", "")
    if not isinstance(name, str) or len(name) > _LONGEST or not name.isprintable():
        raise FormatError(f"the id of a key must be a string of up to {_LONGEST} printable characters")
    return IssuerKey(name, *load_web_key(members))


def check_issuer(issuer: Issuer) -> None:
    """Raise UsageError unless the name, URL, audiences and subject claim are valid."""
    if NAME.fullmatch(issuer.name) is None or issuer.name.lower() in _RESERVED:
        raise UsageError(
            f"{issuer.name!r} is not a valid issuer name", "write its URL without https://, or a name of your own"
        )
    texts = (issuer.url, *issuer.audiences)
    if not issuer.audiences or len(issuer.audiences) > MOST_AUDIENCES:
        raise UsageError(
            f"an issuer needs 1 to {MOST_AUDIENCES} audiences, so that tokens meant for other services are rejected",
            "specify each with --audience",
        )
    if any(not 0 < len(text) <= _LONGEST or not text.isprintable() for text in texts):
        raise UsageError("a URL or an audience is empty or too long", f"write up to {_LONGEST} characters")
    if issuer.is_fetched and not issuer.url.startswith(_HTTPS):
        raise UsageError(f"keys cannot be fetched from {issuer.url}", "give them with --keys")
    if _CLAIM.fullmatch(issuer.subject) is None:
        raise UsageError(f"{issuer.subject!r} is not a valid claim name", "name one with --subject-claim, such as sub")


def put_issuer(issuers: Issuers, issuer: Issuer) -> Issuers:
    """Add or replace an issuer; raises UsageError, ForbiddenError.

    An issuer whose keys are fetched from the same URL as before keeps its keys until the next fetch.
    """
    check_issuer(issuer)
    others = [one for one in issuers if one.name != issuer.name]
    if len(others) >= MOST_ISSUERS:
        raise ForbiddenError(
            f"there are {MOST_ISSUERS} issuers already", "remove one: keystead principal issuer remove"
        )
    for one in others:
        if one.url == issuer.url and _have_same_keys(one, issuer):
            raise ForbiddenError(f"{one.name} has the same keys", f"name {one.name} in trust policies, or remove it")
    if issuer.is_fetched:
        former = [one.keys for one in issuers if one.is_fetched and (one.name, one.url) == (issuer.name, issuer.url)]
        issuer = replace(issuer, keys=former[0] if former else ())
    return _sorted([*others, issuer])


def _have_same_keys(one: Issuer, other: Issuer) -> bool:
    """Whether two issuers with the same URL share a key. Key ids are ignored, because tokens may omit them."""
    shared = {key.public for key in one.keys} & {key.public for key in other.keys}
    return bool(shared) or (one.is_fetched and other.is_fetched)


def with_fetched_keys(issuers: Issuers, url: str, keys: tuple[IssuerKey, ...]) -> Issuers:
    """Return the issuers with the keys that were fetched from a URL."""
    return tuple([replace(one, keys=keys) if one.is_fetched and one.url == url else one for one in issuers])


def remove_issuer(issuers: Issuers, name: str) -> Issuers:
    """Remove an issuer, which invalidates the sessions obtained with its tokens; raises NotFoundError."""
    if all(one.name != name for one in issuers):
        raise NotFoundError(f"there is no issuer {name}", "see keystead principal issuer list")
    return _sorted(one for one in issuers if one.name != name)


def _sorted(issuers: Iterable[Issuer]) -> Issuers:
    return tuple(sorted(issuers, key=lambda one: one.name))
