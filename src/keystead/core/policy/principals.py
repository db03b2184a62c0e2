"""Principals: callers, and the principals that policies name (``spec/policy.md``, Principals)."""

import re
from enum import IntEnum
from functools import lru_cache
from typing import Final

import msgspec

from keystead.core.policy.malformed import malformed
from keystead.errors import FormatError, ServiceError
from keystead.identifiers import PARTITION, AccountId, is_account_id

_NAME: Final = r"[\w+=,.@-]{1,64}"
_PATH: Final = r"(?:[!-~]{1,510}/)?"
_IAM: Final = rf"arn:{PARTITION}:iam::[0-9]{{12}}"
_STS: Final = rf"arn:{PARTITION}:sts::[0-9]{{12}}"
_SERVICE: Final = re.compile(r"[a-z0-9-]+(?:\.[a-z0-9-]+)+")
_PROVIDER: Final = re.compile(rf"{_IAM}:(?:oidc|saml)-provider/[!-~]{{1,255}}|{_SERVICE.pattern}")
_ROOT: Final = re.compile(rf"{_IAM}:root")
_USER: Final = re.compile(rf"{_IAM}:user/{_PATH}{_NAME}|{_STS}:federated-user/{_NAME}", re.ASCII)
_ROLE: Final = re.compile(rf"{_IAM}:role/{_PATH}({_NAME})", re.ASCII)
_SESSION: Final = re.compile(rf"{_STS}:assumed-role/({_NAME})/({_NAME})", re.ASCII)
_UNIQUE_ID: Final = re.compile(rf"(?:AIDA|AROA)[A-Z0-9]{{12,124}}|AROA[A-Z0-9]{{12,124}}:{_NAME}", re.ASCII)
_LISTED: Final = (_USER, _ROLE, _SESSION, _UNIQUE_ID)


class PrincipalMatch(IntEnum):
    """How directly a policy or grant names a principal, in ascending order."""

    NOT = 0
    ACCOUNT = 1
    """By account, which delegates the decision to identity policies."""
    GENERAL = 2
    """As everyone, or by the session's role or identity provider."""
    DIRECT = 3
    """By the ARN or unique id of this user or session."""


_NOT, _ACCOUNT, _GENERAL, _DIRECT = PrincipalMatch  # reading a name is faster than reading a member


class Principal(msgspec.Struct, frozen=True, gc=False):
    """A caller: a user, a session, or the root user of an account."""

    arn: str
    account: AccountId
    direct: frozenset[str] = frozenset()
    """The ARN and unique id that name only this principal. Empty for a root user, which is named by its account."""
    general: frozenset[str] = frozenset()
    """The names of the session's role and identity provider, which other sessions share."""
    bounded: bool = False
    """Whether the user or the session's role has a permissions boundary."""


@lru_cache(maxsize=4096)
def principal(
    arn: str,
    *,
    role: str | None = None,
    unique_id: str | None = None,
    provider: str | None = None,
    bounded: bool = False,
) -> Principal:
    """Build the principal for an ARN that the authentication service has authenticated.

    ``role`` is the full ARN of a session's role; it is required for sessions and forbidden otherwise. ``unique_id`` is
    the unique id of the user or of the session's role. ``provider`` is the identity provider through which the session
    was created.

    Raises:
        FormatError: the ARN is not one that can make requests, or the role does not match the session.
    """
    account = AccountId(arn.split(":", 5)[4]) if arn.count(":") > 4 else AccountId("")  # noqa: PLR2004, parts of an ARN
    if _ROOT.fullmatch(arn) and role is unique_id is provider is None:
        return Principal(arn, account)
    if _USER.fullmatch(arn) and role is None:
        return Principal(arn, account, _present(arn, unique_id), _present(_federated(provider)), bounded)
    session, behind = _SESSION.fullmatch(arn), _ROLE.fullmatch(role or "")
    if session is None or behind is None or session[1] != behind[1] or f"::{account}:" not in behind[0]:
        raise FormatError("the ARN is not a root user, a user, or a session of the given role")
    own_id = None if unique_id is None else f"{unique_id}:{session[2]}"
    general = _present(role, unique_id, _federated(provider))
    return Principal(arn, account, _present(arn, own_id), general, bounded)


def visitor(provider: str) -> Principal:
    """Build the principal for the holder of a token from the identity provider with this ARN.

    The principal belongs to no account. Policies can match it only by its provider's ARN or domain name.
    """
    names = _present(_federated(provider), _federated(provider.partition("/")[2]))
    return Principal(provider, AccountId(""), general=names)


def is_role(arn: str) -> bool:
    """Whether this is the ARN of a role. A role makes requests only through its sessions."""
    return _ROLE.fullmatch(arn) is not None


def _present(*names: str | None) -> frozenset[str]:
    return frozenset(name for name in names if name is not None)


def _federated(provider: str | None) -> str | None:
    return None if provider is None else f"Federated {provider}"


class Principals(msgspec.Struct, frozen=True, gc=False):
    """The principals in a Principal or NotPrincipal element, or in a grant."""

    everyone: bool
    accounts: frozenset[str]
    names: frozenset[str]
    """ARNs and unique ids. Identity providers and services have their kind as a prefix."""

    @property
    def identities(self) -> frozenset[str]:
        """The principals that must exist: accounts by number, users, roles and sessions by ARN or unique id."""
        return self.accounts | {name for name in self.names if " " not in name}

    def principal_match(self, caller: Principal) -> PrincipalMatch:
        """Return how directly these principals name the caller."""
        if self.names:
            if not self.names.isdisjoint(caller.direct):
                return _DIRECT
            if not self.names.isdisjoint(caller.general):
                return _GENERAL
        if self.everyone:
            return _GENERAL
        return _ACCOUNT if caller.account in self.accounts else _NOT

    def lists_wholly(self, caller: Principal) -> bool:
        """Whether the set lists every identity of the caller: its account, and its user or its session and role."""
        return caller.account in self.accounts and all(
            not acts_as or not self.names.isdisjoint(acts_as) for acts_as in (caller.direct, caller.general)
        )


def principals(element: object) -> Principals:
    """Parse a Principal or NotPrincipal element.

    Raises:
        ServiceError: MalformedPolicyDocumentException unless it lists valid principals.
    """
    if element == "*":
        return _listing("*")
    if not isinstance(element, dict) or not element:
        raise invalid_principals()
    names: list[str] = []
    for kind, written in element.items():
        texts = written if isinstance(written, list) else [written]
        if not texts:
            raise invalid_principals()
        names += [_listed(kind, text) for text in texts]
    return _listing(*names)


@lru_cache(maxsize=4096)
def grantee(text: str) -> Principals:
    """Parse the grantee or retiring principal of a grant: an account, a user, a role or a session.

    Raises:
        ServiceError: MalformedPolicyDocumentException if the string is not a principal, or is ``*``.
    """
    if text == "*":
        raise invalid_principals()
    return _listing(_listed("AWS", text))


def invalid_principals() -> ServiceError:
    """Return the error for an invalid principal."""
    return malformed("Policy contains a statement with one or more invalid principals.")


def _listing(*names: str) -> Principals:
    accounts = frozenset(name for name in names if is_account_id(name))
    return Principals("*" in names, accounts, frozenset(names) - accounts - {"*"})


def _listed(kind: str, text: object) -> str:
    if type(text) is not str:
        raise invalid_principals()
    match kind:
        case "AWS" if _ROOT.fullmatch(text):
            return text.split(":")[4]
        case "AWS" if text == "*" or is_account_id(text) or any(form.fullmatch(text) for form in _LISTED):
            return text
        case "Federated" if _PROVIDER.fullmatch(text):
            return f"Federated {text}"
        case "Service" if _SERVICE.fullmatch(text):
            return f"Service {text}"
    raise invalid_principals()
