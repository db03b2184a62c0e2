"""OpenID Connect issuers, whose tokens show who asks for a role (``spec/web-identity.md``).

An issuer is known by its keys. Its URL alone says nothing: every Kubernetes cluster may call itself
``https://kubernetes.default.svc.cluster.local``. So each has a name of its own, by which trust policies know it.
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
"""Limit for the keys of an issuer, as in AWS IAM."""
MOST_AUDIENCES: Final = 100
_LONGEST: Final = 255
NAME: Final = re.compile(r"[A-Za-z0-9.-]{1,200}(?::[0-9]{1,5})?(?:/[A-Za-z0-9._~/-]{0,255})?")
"""Of an issuer: normally its URL without ``https://``."""
_RESERVED: Final = frozenset({"aws", "iam", "sts"})
"""Begin condition keys, as names of issuers do. Claims would pass for the address of the client, or for a tag."""
_HTTPS: Final = "https://"
_CLAIM: Final = re.compile(r"[A-Za-z0-9_./-]{1,128}")
SUBJECT: Final = "sub"


class IssuerKey(msgspec.Struct, frozen=True, array_like=True):
    """A public key of an issuer."""

    id: str
    """By which tokens name it; may be empty."""
    algorithm: str
    """The only one that it verifies, such as ``RS256``."""
    public: bytes
    """SubjectPublicKeyInfo."""


class Issuer(msgspec.Struct, frozen=True, array_like=True, kw_only=True):
    """An issuer that operators have registered."""

    name: str
    url: str
    """The claim ``iss`` of its tokens."""
    audiences: tuple[str, ...]
    """Values of the claim ``aud``, one of which a token must have."""
    keys: tuple[IssuerKey, ...]
    subject: str = SUBJECT
    """The claim that says who the token is about."""
    is_fetched: bool = False
    """Whether its keys are fetched from its URL, and not those that an operator gave."""

    def arn(self, account: str) -> str:
        """Return the ARN by which trust policies of an account name it."""
        return f"arn:{PARTITION}:iam::{account}:oidc-provider/{self.name}"


Issuers: TypeAlias = tuple[Issuer, ...]
"""Sorted by name."""


def strict_json(content: str | bytes) -> object:
    """Return a JSON value; raises FormatError for any other text, duplicate member names and invalid Unicode."""
    try:
        value = _decoder.decode(content if isinstance(content, str) else content.decode())
        # JSON can escape a lone surrogate, which could then be neither stored, logged nor put into a response.
        json.dumps(value, ensure_ascii=False).encode()
    except (ValueError, RecursionError):
        raise FormatError("not JSON in valid Unicode, or an object has two members of one name") from None
    return value


def _members(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members = dict(pairs)
    if len(members) != len(pairs):
        raise ValueError("two members of one name")
    return members


def _no_constant(name: str) -> None:
    raise ValueError(name)


_decoder: Final = json.JSONDecoder(object_pairs_hook=_members, parse_constant=_no_constant)


def read_key_set(content: bytes) -> tuple[IssuerKey, ...]:
    """Return the keys for signatures in a JSON Web Key Set (RFC 7517, section 5).

    Those for encryption, and keys that cannot be used here, are left out. Raises FormatError if none is left, and for a
    secret key, which must not be in such a set.
    """
    document = strict_json(content)
    listed = document.get("keys") if isinstance(document, dict) else None
    if not isinstance(listed, list) or not all(isinstance(one, dict) for one in listed):
        raise FormatError('not a JSON Web Key Set, which has a list "keys"')
    if any(one.get("kty") == "oct" or "d" in one for one in listed):
        raise FormatError("there is a secret key in it: whoever has read this file can make tokens")
    if len(listed) > MOST_KEYS:
        raise FormatError(f"there are more than {MOST_KEYS} keys in it")
    keys, problem = [], "there is no key for signatures in it"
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
    """Raise UsageError unless the name, the URL, the audiences and the claim of the subject are usable."""
    if NAME.fullmatch(issuer.name) is None or issuer.name.lower() in _RESERVED:
        raise UsageError(
            f"{issuer.name!r} cannot be the name of an issuer", "write its URL without https://, or a name of your own"
        )
    texts = (issuer.url, *issuer.audiences)
    if not issuer.audiences or len(issuer.audiences) > MOST_AUDIENCES:
        raise UsageError(
            "tokens are for an audience, which tells them from those for others", "name it with --audience"
        )
    if any(not 0 < len(text) <= _LONGEST or not text.isprintable() for text in texts):
        raise UsageError("a URL or an audience is empty or too long", f"write up to {_LONGEST} characters")
    if issuer.is_fetched and not issuer.url.startswith(_HTTPS):
        raise UsageError(f"keys cannot be fetched from {issuer.url}", "give them with --keys")
    if _CLAIM.fullmatch(issuer.subject) is None:
        raise UsageError(f"{issuer.subject!r} cannot be a claim", "name one with --subject-claim, such as sub")


def put_issuer(issuers: Issuers, issuer: Issuer) -> Issuers:
    """Add or replace an issuer; raises UsageError, ForbiddenError.

    If its keys are fetched from where they came from before, it keeps them until then.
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
    """Whether two issuers of one URL have a key in common, under whatever id: tokens need not name one."""
    shared = {key.public for key in one.keys} & {key.public for key in other.keys}
    return bool(shared) or (one.is_fetched and other.is_fetched)


def with_fetched_keys(issuers: Issuers, url: str, keys: tuple[IssuerKey, ...]) -> Issuers:
    """Return the issuers with the keys that were fetched from a URL."""
    return tuple([replace(one, keys=keys) if one.is_fetched and one.url == url else one for one in issuers])


def remove_issuer(issuers: Issuers, name: str) -> Issuers:
    """Remove an issuer. Sessions that its tokens led to end."""
    if all(one.name != name for one in issuers):
        raise NotFoundError(f"there is no issuer {name}", "see keystead principal issuer list")
    return _sorted(one for one in issuers if one.name != name)


def _sorted(issuers: Iterable[Issuer]) -> Issuers:
    return tuple(sorted(issuers, key=lambda one: one.name))
