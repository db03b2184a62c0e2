"""Principals: callers, and the principals that policies name (``spec/policy.md``, Principals)."""

import re
from enum import IntEnum
from sys import getsizeof
from typing import Final

import msgspec

from keystead.core.policy.malformed import (
    JsonObjectWithDuplicateKey,
    build_invalid_value_error,
    build_malformed_policy_error,
    quote_value,
)
from keystead.errors import FormatError, ServiceError
from keystead.identifiers import PARTITION, AccountId, is_account_id
from keystead.primitives.cache import cache_results

FEDERATED_PREFIX: Final = "Federated "
PROVIDER_ARN_MARKER: Final = ":oidc-provider/"
_NAME_REGEX: Final = r"[\w+=,.@-]{1,64}"
_PATH_REGEX: Final = r"(?:[!-~]{1,510}/)?"
_IAM_ARN_PREFIX: Final = rf"arn:{PARTITION}:iam::[0-9]{{12}}"
_STS_ARN_PREFIX: Final = rf"arn:{PARTITION}:sts::[0-9]{{12}}"
_SERVICE_PATTERN: Final = re.compile(r"[a-z0-9-]+(?:\.[a-z0-9-]+)+")
_PROVIDER_PATTERN: Final = re.compile(
    rf"{_IAM_ARN_PREFIX}:(?:oidc|saml)-provider/[!-~]{{1,255}}|{_SERVICE_PATTERN.pattern}"
)
_ROOT_ARN_PATTERN: Final = re.compile(rf"{_IAM_ARN_PREFIX}:root")
_USER_ARN_PATTERN: Final = re.compile(
    rf"{_IAM_ARN_PREFIX}:user/{_PATH_REGEX}{_NAME_REGEX}|{_STS_ARN_PREFIX}:federated-user/{_NAME_REGEX}", re.ASCII
)
_ROLE_ARN_PATTERN: Final = re.compile(rf"{_IAM_ARN_PREFIX}:role/{_PATH_REGEX}({_NAME_REGEX})", re.ASCII)
_SESSION_ARN_PATTERN: Final = re.compile(rf"{_STS_ARN_PREFIX}:assumed-role/({_NAME_REGEX})/({_NAME_REGEX})", re.ASCII)
_UNIQUE_ID_PATTERN: Final = re.compile(
    rf"(?:AIDA|AROA)[A-Z0-9]{{12,124}}|AROA[A-Z0-9]{{12,124}}:{_NAME_REGEX}", re.ASCII
)
_AWS_PRINCIPAL_PATTERNS: Final = (_USER_ARN_PATTERN, _ROLE_ARN_PATTERN, _SESSION_ARN_PATTERN, _UNIQUE_ID_PATTERN)
_EXPECTED_FORMAT_BY_PRINCIPAL_TYPE: Final = {
    "AWS": "an account ID, or the ARN of a root user, user, role or session without wildcards",
    "Federated": "the ARN or domain name of an identity provider",
    "Service": "the domain name of a service",
}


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
    """The names of the session's role, or of a token's identity provider, which other callers share."""
    bounded: bool = False
    """Whether the user or the session's role has a permissions boundary."""
    provider: str = ""
    """The name of the identity provider whose token began the role chain. It can only take access away."""


def build_principal(
    arn: str,
    *,
    role: str | None = None,
    unique_id: str | None = None,
    provider: str = "",
    bounded: bool = False,
) -> Principal:
    """Build the principal for an ARN that the authentication service has authenticated.

    ``role`` is the full ARN of a session's role; it is required for sessions and forbidden otherwise. ``unique_id`` is
    the unique id of the user or of the session's role. ``provider`` names the identity provider through which the
    session was created.

    Raises:
        FormatError: the ARN is not one that can make requests, or the role does not match the session.
    """
    account = AccountId(arn.split(":", 5)[4]) if arn.count(":") > 4 else AccountId("")  # noqa: PLR2004, parts of an ARN
    if _ROOT_ARN_PATTERN.fullmatch(arn) and role is unique_id is None:
        return Principal(arn, account)
    if _USER_ARN_PATTERN.fullmatch(arn) and role is None:
        return Principal(arn, account, _collect_names(arn, unique_id), bounded=bounded)
    session, role_match = _SESSION_ARN_PATTERN.fullmatch(arn), _ROLE_ARN_PATTERN.fullmatch(role or "")
    if session is None or role_match is None or session[1] != role_match[1] or f"::{account}:" not in role_match[0]:
        raise FormatError("the ARN is not a root user, a user, or a session of the given role")
    session_id = None if unique_id is None else f"{unique_id}:{session[2]}"
    general = _collect_names(role, unique_id)
    return Principal(arn, account, _collect_names(arn, session_id), general, bounded, provider)


def build_federated_principal(provider: str) -> Principal:
    """Build the principal for the holder of a token from the identity provider with this ARN.

    The principal belongs to no account. Policies can match it only by its provider's ARN or domain name.
    """
    name = provider.partition("/")[2]
    names = _collect_names(FEDERATED_PREFIX + provider, FEDERATED_PREFIX + name)
    return Principal(provider, AccountId(""), general=names, provider=name)


def is_role_arn(arn: str) -> bool:
    """Whether this is the ARN of a role. A role makes requests only through its sessions."""
    return _ROLE_ARN_PATTERN.fullmatch(arn) is not None


def _collect_names(*names: str | None) -> frozenset[str]:
    return frozenset(name for name in names if name is not None)


class PrincipalSet(msgspec.Struct, frozen=True, gc=False):
    """The principals in a Principal or NotPrincipal element, or in a grant."""

    everyone: bool
    accounts: frozenset[str]
    names: frozenset[str]
    """ARNs and unique ids. Identity providers and services have their kind as a prefix."""

    @property
    def identities(self) -> frozenset[str]:
        """The listed principals whose existence must be checked.

        Accounts appear as account IDs. Users, roles and sessions appear as ARNs or unique IDs.
        """
        return self.accounts | {name for name in self.names if " " not in name}

    @property
    def providers(self) -> frozenset[str]:
        """The names of the listed identity providers. All accounts share them, so an ARN's account is ignored."""
        listed = [name.removeprefix(FEDERATED_PREFIX) for name in self.names if name.startswith(FEDERATED_PREFIX)]
        return frozenset(name.partition(PROVIDER_ARN_MARKER)[2] or name for name in listed)

    def match_caller(self, caller: Principal) -> PrincipalMatch:
        """Return how specifically these principals match the caller, such as by account or by exact ARN."""
        if self.names:
            if not self.names.isdisjoint(caller.direct):
                return _DIRECT
            if not self.names.isdisjoint(caller.general):
                return _GENERAL
        if self.everyone:
            return _GENERAL
        return _ACCOUNT if caller.account in self.accounts else _NOT

    def lists_all_identities_of(self, caller: Principal) -> bool:
        """Whether the set names the caller at every level: its account, and either its user or its role and session."""
        return caller.account in self.accounts and all(
            not acts_as or not self.names.isdisjoint(acts_as) for acts_as in (caller.direct, caller.general)
        )


def parse_principals(element: object) -> PrincipalSet:
    """Parse a Principal or NotPrincipal element.

    Raises:
        ServiceError: MalformedPolicyDocumentException unless it lists valid principals.
    """
    if element == "*":
        return _build_principal_set("*")
    if isinstance(element, JsonObjectWithDuplicateKey):
        raise build_invalid_value_error("Principal must be a JSON object", element)
    if not isinstance(element, dict) or not element:
        raise build_invalid_principals_error(element, 'is neither "*" nor an object such as {"AWS": ARN}')
    names: list[str] = []
    for kind, value in element.items():
        texts = value if isinstance(value, list) and value else [value]
        names += [_normalize_principal(kind, text) for text in texts]
    return _build_principal_set(*names)


@cache_results("principals", lambda _principals, text: 700 + getsizeof(text))
def parse_grant_principal(text: str) -> PrincipalSet:
    """Parse the grantee or retiring principal of a grant: an account, a user, a role or a session.

    Raises:
        ServiceError: MalformedPolicyDocumentException if the string is not a principal, or is ``*``.
    """
    if text == "*":
        raise build_invalid_principals_error(text, "is not allowed in a grant")
    return _build_principal_set(_normalize_principal("AWS", text))


def build_invalid_principals_error(value: object, problem: str) -> ServiceError:
    """Return the error for an invalid principal; ``problem`` completes a sentence whose subject is ``value``.

    The message starts with AWS's wording, because some tools recognize that wording and retry.
    """
    return build_malformed_policy_error(
        f"Policy contains a statement with one or more invalid principals: {quote_value(value)} {problem}."
    )


def _build_principal_set(*names: str) -> PrincipalSet:
    accounts = frozenset(name for name in names if is_account_id(name))
    return PrincipalSet("*" in names, accounts, frozenset(names) - accounts - {"*"})


def _normalize_principal(kind: str, text: object) -> str:
    if kind not in _EXPECTED_FORMAT_BY_PRINCIPAL_TYPE:
        raise build_invalid_principals_error(kind, "is not AWS, Federated or Service")
    if type(text) is not str:
        raise build_invalid_principals_error(text, "is not a string")
    match kind:
        case "AWS" if _ROOT_ARN_PATTERN.fullmatch(text):
            return text.split(":")[4]
        case "AWS" if (
            text == "*" or is_account_id(text) or any(pattern.fullmatch(text) for pattern in _AWS_PRINCIPAL_PATTERNS)
        ):
            return text
        case "Federated" if _PROVIDER_PATTERN.fullmatch(text):
            return FEDERATED_PREFIX + text
        case "Service" if _SERVICE_PATTERN.fullmatch(text):
            return f"Service {text}"
    raise build_invalid_principals_error(text, f"is not {_EXPECTED_FORMAT_BY_PRINCIPAL_TYPE[kind]}")
