"""Root users, IAM users and roles, with their policies, tags and access keys.

``Identities`` is a tuple that begins with the installation's own root user. The functions return an updated tuple, and
raise OperatorError for an invalid change.
"""

from collections.abc import Iterable, Mapping
from typing import Final, TypeAlias

import msgspec
from msgspec.structs import replace

from keystead.core.encoding import Milliseconds
from keystead.core.identities.splice import Splice
from keystead.core.policy.condition_keys import ignoring_case
from keystead.core.policy.principals import is_role, principal
from keystead.errors import ForbiddenError, FormatError, NotFoundError, UsageError
from keystead.identifiers import PARTITION, AccountId, is_alias_name, is_key_id, parse_arn

MOST_KEYS: Final = 2
"""Each identity can have a current access key and its replacement."""
MOST_TAGS: Final = 50
TAG_KEY: Final = 128
TAG_VALUE: Final = 256
POLICIES_SIZE: Final = 32_768
"""Limit for all policies of one identity, which are included in the proof of each of its requests."""
SESSION_SECONDS: Final = 3_600
"""The default MaxSessionDuration of a role, which is also the lowest allowed value."""
_LONGEST: Final = 43_200
_KINDS: Final = {"root": "", "user": "AIDA", "role": "AROA"}
_STS: Final = f"arn:{PARTITION}:sts::"
_FEDERATED_USER: Final = ":federated-user"
_NamePair: TypeAlias = tuple[str, str]


class AccessKey(msgspec.Struct, frozen=True, array_like=True):
    """An access key. ``repr`` omits the secret."""

    id: str
    secret: bytes
    """The secret access key, ASCII."""

    def __repr__(self) -> str:
        return f"AccessKey({self.id})"


class LongTermKey(AccessKey, frozen=True, array_like=True):
    """An access key that stays valid until it is deactivated or deleted."""

    created: Milliseconds = 0
    """0 if an earlier version of Keystead created the key."""
    active: bool = True
    """Requests signed with an inactive key are rejected."""
    public: bytes = b""
    """The public key of an asymmetric access key, whose secret only its owner has; otherwise empty."""


class Identity(msgspec.Struct, frozen=True, array_like=True):
    """The root user of an account, a user, or a role."""

    arn: str
    unique_id: str
    """Never reused. For a root user the account number."""
    policies: tuple[str, ...] = ()
    """Identity policies as compact JSON; for a root user the service control policies of the account."""
    boundary: str = ""
    """The permissions boundary: a JSON document, the ARN of a managed policy, or an empty string."""
    tags: Mapping[str, str] = {}
    keys: tuple[LongTermKey, ...] = ()
    default_key: str = ""
    """The KMS key for Keystead's own operations if they name none. A root user's applies to the whole account."""
    trust: str = ""
    """A role's trust policy as compact JSON, with unique ids instead of ARNs. If empty, the role cannot be assumed."""
    longest: int = SESSION_SECONDS
    """The role's MaxSessionDuration in seconds."""
    description: str = ""
    created: Milliseconds = 0
    """0 if an earlier version of Keystead created the identity."""
    policy_names: tuple[str, ...] = ()
    """The names of ``policies``, in order. Further policies are named by position: ``policy-1`` and so on."""
    managed: tuple[str, ...] = ()
    """The ARNs of the attached managed policies, in order of attachment."""

    @property
    def account(self) -> AccountId:
        """The identity's account."""
        return AccountId(self.arn.split(":")[4])

    @property
    def kind(self) -> str:
        """``root``, ``user`` or ``role``."""
        return self.arn.split(":", 5)[5].partition("/")[0]

    @property
    def inline(self) -> dict[str, str]:
        """The inline policy documents, by name."""
        unnamed = range(len(self.policy_names) + 1, len(self.policies) + 1)
        names = (*self.policy_names, *[f"policy-{place}" for place in unnamed])
        return dict(zip(names, self.policies, strict=True))

    @property
    def has_managed_boundary(self) -> bool:
        """Whether the permissions boundary is a managed policy rather than an inline document."""
        return self.boundary.startswith("arn:")

    @property
    def policies_size(self) -> int:
        """The size of the inline policies and the boundary. Resolve managed policies first to include them."""
        return sum(len(policy.encode()) for policy in (*self.policies, self.boundary))

    @property
    def name(self) -> tuple[str, str, str]:
        """Account, kind and name without the path. This must be unique, because role session ARNs omit the path."""
        _, _, _, _, account, resource = self.arn.split(":", 5)
        return account, resource.partition("/")[0], self.arn.rpartition("/")[2]


Register: TypeAlias = tuple[Identity, ...]


def arn_of(register: Register, name: str) -> str:
    """Return the full ARN. ``root``, ``user/...`` and ``role/...`` belong to the installation's own account."""
    if name.startswith("arn:") or not register:
        return name
    return f"arn:{PARTITION}:iam::{register[0].account}:{name}"


def find_identity(register: Register, name: str) -> Identity:
    """Return the identity with this name or ARN; raises NotFoundError."""
    arn = arn_of(register, name)
    for identity in register:
        if identity.arn == arn:
            return identity
    raise NotFoundError(
        f"{arn} is not registered", "see keystead principal list, or register it with keystead principal put"
    )


def put_identity(register: Register, identity: Identity) -> Register:
    """Add or replace an identity. An existing one keeps its unique id, access keys and creation time."""
    _check(identity)
    for before in register:
        if before.arn == identity.arn:
            kept = replace(identity, unique_id=before.unique_id, keys=before.keys, created=before.created)
            return _replaced(register, kept)
        if before.name == identity.name:
            raise ForbiddenError(
                f"{before.arn} already has this name", "choose another name: names must be unique across paths"
            )
    return (*register, identity)


def add_access_key(register: Register, arn: str, key: AccessKey, created: int = 0, public: bytes = b"") -> Register:
    """Add an access key to an identity; ``created`` may be 0 if the creation time is irrelevant.

    ``public`` is the public key of an asymmetric access key. Its owner chose the id, so the id may already be in use.
    """
    identity = find_identity(register, arn)
    if identity.kind == "role":
        raise ForbiddenError(
            f"{arn} is a role, which cannot have access keys",
            "create a session for the role: keystead principal session",
        )
    if len(identity.keys) >= MOST_KEYS:
        raise ForbiddenError(f"{arn} has {MOST_KEYS} access keys already", "revoke one with keystead principal revoke")
    if any(known.id == key.id for other in register for known in other.keys):
        raise ForbiddenError(f"access key {key.id} already exists", "create another one: keystead signer")
    added = LongTermKey(key.id, key.secret, created, public=public)
    return _replaced(register, replace(identity, keys=(*identity.keys, added)))


def remove_access_key(register: Register, key_id: str) -> Register:
    """Remove an access key."""
    for identity in register:
        left = tuple(key for key in identity.keys if key.id != key_id)
        if len(left) < len(identity.keys):
            return _replaced(register, replace(identity, keys=left))
    raise NotFoundError(f"there is no access key {key_id}", "see keystead principal list")


def remove_identity(register: Register, name: str) -> Register:
    """Remove an identity. Its access keys and sessions become invalid."""
    gone = find_identity(register, name)
    if gone is register[0]:
        raise ForbiddenError(
            "the installation's own root user cannot be removed",
            "revoke its access keys with keystead principal revoke",
        )
    left = tuple(identity for identity in register if identity is not gone)
    if gone.kind == "root" and gone.policies and any(identity.account == gone.account for identity in left):
        raise ForbiddenError(
            "this root user's policies still apply to other principals in the account",
            "remove those principals first, or put the root user without --policy",
        )
    return left


def account_policies(register: Register) -> dict[AccountId, tuple[str, ...]]:
    """Return the service control policies of each account, which are stored with its root user."""
    return {identity.account: identity.policies for identity in register if identity.kind == "root"}


def unique_id_prefix(arn: str) -> str:
    """Return the prefix of an identity's unique id, empty for a root user; raises UsageError for an invalid ARN."""
    kind = arn.partition("/")[0].rpartition(":")[2]
    try:
        if not is_role(arn):
            principal(arn)
        return _KINDS[kind]
    except (FormatError, KeyError):
        raise UsageError(
            f"{arn} is not a root user, user or role", "give root, user/NAME, role/NAME or the ARN of one"
        ) from None


def check_tags(tags: Mapping[str, str]) -> None:
    """Raise UsageError if the tags are not valid for a principal."""
    if len(tags) > MOST_TAGS:
        raise UsageError(f"too many tags: {len(tags)}", f"give {MOST_TAGS} at most")
    if len(set(map(ignoring_case, tags))) < len(tags):
        raise UsageError("two tag keys differ only in case", "policies ignore case, so keep only one of them")
    for key, value in tags.items():
        if not 0 < len(key) <= TAG_KEY or len(value) > TAG_VALUE or key.lower().startswith("aws:"):
            raise UsageError(
                f"tag {key!r} is not valid",
                f"use a key of 1 to {TAG_KEY} characters without the prefix aws:, and a value of up to {TAG_VALUE}",
            )


def _check(identity: Identity) -> None:
    if identity.kind == "root" and (identity.boundary or identity.tags):
        raise ForbiddenError(
            "a root user cannot have a permissions boundary or tags", "limit the whole account with --policy instead"
        )
    if identity.policies_size > POLICIES_SIZE:
        raise ForbiddenError(
            f"the policies have {identity.policies_size} bytes in total", f"shorten them to {POLICIES_SIZE} bytes"
        )
    if identity.kind != "role" and identity.trust:
        raise ForbiddenError(f"{identity.arn} is not a role", "omit --trust: only roles can be assumed")
    if not SESSION_SECONDS <= identity.longest <= _LONGEST:
        raise UsageError(
            f"a maximum session duration of {identity.longest} seconds is out of range", "give 3600 to 43200"
        )
    check_tags(identity.tags)
    _check_default_key(identity.default_key)


def _check_default_key(text: str) -> None:
    arn = parse_arn(text)
    resource = text if arn is None else arn.resource.removeprefix("key/")
    if text and not (is_key_id(resource) or is_alias_name(resource)):
        raise UsageError(f"{text!r} cannot be a default key", "give a key id, alias/NAME or the ARN of either")


def _replaced(register: Register, identity: Identity) -> Register:
    return tuple(identity if entry.arn == identity.arn else entry for entry in register)


class PrincipalNames:
    """Translates between the ARNs of principals, which can be reused, and their unique ids, which cannot."""

    def __init__(self, register: Register) -> None:
        """Index these identities."""
        everything = Splice(0, (), register)
        self._names = everything.apply_to_dict({}, _list_names)
        self._prefixes = everything.apply_to_dict({}, _list_session_prefixes)
        """Prefixes of the names of role sessions, which are not stored themselves."""
        self._accounts = everything.apply_to_totals({}, _count_for_account)

    def apply_change(self, changed: Splice[Identity]) -> "PrincipalNames":
        """Return the names after a change of the identities."""
        names = PrincipalNames(())
        names._names = changed.apply_to_dict(self._names, _list_names)
        names._prefixes = changed.apply_to_dict(self._prefixes, _list_session_prefixes)
        names._accounts = changed.apply_to_totals(self._accounts, _count_for_account)
        return names

    def existing(self, named: Iterable[str]) -> dict[str, str]:
        """Return the unique id of each named principal that exists, by ARN.

        Accounts and federated users have only one name, which is never reused.
        """
        return dict([both for name in named if (both := self._name_pair(name))])

    def _name_pair(self, name: str) -> _NamePair | None:
        if name in self._names:
            return self._names[name]
        start, mark, session = name.rpartition("/" if name.startswith(_STS) else ":")
        is_federated = start.startswith(_STS) and start.endswith(_FEDERATED_USER)
        if (start[len(_STS) : -len(_FEDERATED_USER)] if is_federated else name) in self._accounts:
            return name, name
        prefixes = self._prefixes.get(start + mark)
        return prefixes and (prefixes[0] + session, prefixes[1] + session)


def _list_names(identity: Identity) -> list[tuple[str, _NamePair]]:
    pair = identity.arn, identity.unique_id
    return [] if identity.kind == "root" else [(name, pair) for name in pair]


def _list_session_prefixes(identity: Identity) -> list[tuple[str, _NamePair]]:
    account, kind, name = identity.name
    pair = f"{_STS}{account}:assumed-role/{name}/", f"{identity.unique_id}:"
    return [(prefix, pair) for prefix in pair] if kind == "role" else []


def _count_for_account(identity: Identity) -> tuple[str, int]:
    return identity.account, 1
