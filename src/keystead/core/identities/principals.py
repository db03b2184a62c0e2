"""Root users, IAM users and roles, with their policies, tags and access keys.

``Identities`` is a tuple that begins with the installation's own root user. The functions return an updated tuple, and
raise OperatorError for an invalid change.
"""

from collections.abc import Iterable, Mapping
from typing import Final, TypeAlias

import msgspec
from msgspec.structs import replace

from keystead.core.encoding import Milliseconds
from keystead.core.identities.splice import TupleDiff
from keystead.core.policy.condition_keys import fold_case
from keystead.core.policy.principals import build_principal, is_role_arn
from keystead.errors import ForbiddenError, FormatError, NotFoundError, UsageError
from keystead.identifiers import PARTITION, AccountId, is_alias_name, is_key_id, parse_arn
from keystead.primitives.digest import sha256

MAX_ACCESS_KEYS: Final = 2
"""Each identity can have a current access key and its replacement."""
MAX_TAGS: Final = 50
MAX_TAG_KEY_CHARACTERS: Final = 128
MAX_TAG_VALUE_CHARACTERS: Final = 256
MAX_TOTAL_POLICY_BYTES: Final = 32_768
"""Limit for the total size of one identity's policies. The authentication service sends them to the security module
with each of the identity's requests.
"""
DEFAULT_MAX_SESSION_SECONDS: Final = 3_600
"""The default MaxSessionDuration of a role, which is also the lowest allowed value."""
_SESSION_DURATION_CEILING_SECONDS: Final = 43_200
_ID_PREFIXES_BY_KIND: Final = {"root": "", "user": "AIDA", "role": "AROA"}
_STS_ARN_PREFIX: Final = f"arn:{PARTITION}:sts::"
_FEDERATED_USER_SUFFIX: Final = ":federated-user"
_ArnAndUniqueId: TypeAlias = tuple[str, str]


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


class ClientCertificate(msgspec.Struct, frozen=True, array_like=True):
    """A TLS certificate with which a KMIP client acts as a user."""

    der: bytes
    expires: Milliseconds

    @property
    def fingerprint(self) -> bytes:
        """The SHA-256 digest of the certificate, which identifies it."""
        return sha256(self.der)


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
    """The KMS key that Keystead's extension operations use if the request names none. The default key of a root user
    applies to the whole account.
    """
    trust: str = ""
    """A role's trust policy as compact JSON, with unique ids instead of ARNs. If empty, the role cannot be assumed."""
    longest: int = DEFAULT_MAX_SESSION_SECONDS
    """The role's MaxSessionDuration in seconds."""
    description: str = ""
    created: Milliseconds = 0
    """0 if an earlier version of Keystead created the identity."""
    policy_names: tuple[str, ...] = ()
    """The names of ``policies``, in order. Further policies are named by position: ``policy-1`` and so on."""
    managed: tuple[str, ...] = ()
    """The ARNs of the attached managed policies, in order of attachment."""
    certificates: tuple[ClientCertificate, ...] = ()
    """TLS client certificates for KMIP. Only IAM users can have them."""

    @property
    def account(self) -> AccountId:
        """The identity's account."""
        return AccountId(self.arn.split(":")[4])

    @property
    def kind(self) -> str:
        """``root``, ``user`` or ``role``."""
        return self.arn.split(":", 5)[5].partition("/")[0]

    @property
    def inline_policies(self) -> dict[str, str]:
        """The inline policy documents, by name."""
        unnamed = range(len(self.policy_names) + 1, len(self.policies) + 1)
        names = (*self.policy_names, *[f"policy-{position}" for position in unnamed])
        return dict(zip(names, self.policies, strict=True))

    @property
    def has_managed_permissions_boundary(self) -> bool:
        """Whether the permissions boundary is a managed policy rather than an inline document."""
        return self.boundary.startswith("arn:")

    @property
    def total_policy_bytes(self) -> int:
        """The combined size of the inline policies and the permissions boundary.

        To include managed policies, read this property on the result of ``resolve_managed_policies``.
        """
        return sum(len(policy.encode()) for policy in (*self.policies, self.boundary))

    @property
    def name(self) -> tuple[str, str, str]:
        """The tuple (account id, kind, friendly name), such as ``("111122223333", "role", "admin")``.

        The IAM path is not included. The tuple must be unique even so, because the ARNs of role sessions omit the path.
        """
        _, _, _, _, account, resource = self.arn.split(":", 5)
        return account, resource.partition("/")[0], self.arn.rpartition("/")[2]


Identities: TypeAlias = tuple[Identity, ...]


def expand_to_arn(identities: Identities, name: str) -> str:
    """Return the full ARN. ``root``, ``user/...`` and ``role/...`` belong to the installation's own account.

    So does a name alone, as events show it, if exactly one user or role has it.
    """
    if name.startswith("arn:") or not identities:
        return name
    if "/" not in name and name != "root":
        named = [entry.arn for entry in identities if (entry.account, entry.name[2]) == (identities[0].account, name)]
        if len(named) == 1:
            return named[0]
        if named:
            raise UsageError(f"both a user and a role are named {name}", f"specify user/{name} or role/{name}")
    return f"arn:{PARTITION}:iam::{identities[0].account}:{name}"


def find_identity(identities: Identities, name: str) -> Identity:
    """Return the identity with this name or ARN; raises NotFoundError."""
    arn = expand_to_arn(identities, name)
    for identity in identities:
        if identity.arn == arn:
            return identity
    raise NotFoundError(
        f"{arn} is not registered", "see `keystead principal list`, or register it with `keystead principal put`"
    )


def put_identity(identities: Identities, identity: Identity) -> Identities:
    """Add or replace an identity. An existing one keeps its unique id, credentials and creation time."""
    _check_identity(identity)
    for existing in identities:
        if existing.arn == identity.arn:
            updated = replace(identity, unique_id=existing.unique_id, keys=existing.keys, created=existing.created)
            return _replace_identity_with_same_arn(identities, replace(updated, certificates=existing.certificates))
        if existing.name == identity.name:
            raise ForbiddenError(
                f"{existing.arn} already has this name", "choose another name: names must be unique across paths"
            )
    for existing in identities:  # only for a new name, because earlier versions have stored such pairs
        if tuple(map(str.lower, existing.name)) == tuple(map(str.lower, identity.name)):
            raise ForbiddenError(
                f"{existing.arn} has a name that differs only in case", "use its spelling, or choose another name"
            )
    return (*identities, identity)


def add_access_key(
    identities: Identities, arn: str, key: AccessKey, created: int = 0, public: bytes = b""
) -> Identities:
    """Add an access key to an identity; ``created`` may be 0 if the creation time is irrelevant.

    ``public`` is the public key of an asymmetric access key. Users choose the ids of such keys themselves, so this
    function rejects an id that is already in use.
    """
    identity = find_identity(identities, arn)
    require_room_for_access_key(identity)
    if any(known.id == key.id for other in identities for known in other.keys):
        raise ForbiddenError(
            f"access key {key.id} already exists", "run `keystead signer` to generate a new asymmetric access key"
        )
    added = LongTermKey(key.id, key.secret, created, public=public)
    return _replace_identity_with_same_arn(identities, replace(identity, keys=(*identity.keys, added)))


def require_room_for_access_key(identity: Identity) -> None:
    """Raise ForbiddenError unless an identity can have another access key."""
    if identity.kind == "role":
        raise ForbiddenError(
            f"{identity.arn} is a role, which cannot have access keys",
            "create a session for the role: `keystead principal session`",
        )
    if len(identity.keys) >= MAX_ACCESS_KEYS:
        raise ForbiddenError(
            f"{identity.arn} has {MAX_ACCESS_KEYS} access keys already", "revoke one with `keystead access revoke`"
        )


def remove_access_key(identities: Identities, key_id: str) -> Identities:
    """Remove an access key."""
    for identity in identities:
        remaining = tuple(key for key in identity.keys if key.id != key_id)
        if len(remaining) < len(identity.keys):
            return _replace_identity_with_same_arn(identities, replace(identity, keys=remaining))
    raise NotFoundError(f"there is no access key {key_id}", "see `keystead principal list`")


def remove_identity(identities: Identities, name: str) -> Identities:
    """Remove an identity. Its access keys, certificates and sessions become invalid."""
    removed = find_identity(identities, name)
    if removed is identities[0]:
        raise ForbiddenError(
            "the root user of the first account, which Keystead created during setup, cannot be removed",
            "revoke its access keys with `keystead access revoke`",
        )
    remaining = tuple(identity for identity in identities if identity is not removed)
    others = [identity.arn for identity in remaining if identity.account == removed.account]
    if removed.kind == "root" and others:
        raise ForbiddenError(
            f"nothing was removed, because its account's users and roles ({len(others)}) would keep their access",
            f"remove each of them first, beginning with: `keystead principal remove {others[0]}`",
        )
    return remaining


def index_account_policies(identities: Identities) -> dict[AccountId, tuple[str, ...]]:
    """Return the service control policies of each account, which are stored with its root user."""
    return {identity.account: identity.policies for identity in identities if identity.kind == "root"}


def get_unique_id_prefix(arn: str) -> str:
    """Return the prefix of an identity's unique id, empty for a root user; raises UsageError for an invalid ARN."""
    kind = arn.partition("/")[0].rpartition(":")[2]
    try:
        if not is_role_arn(arn):
            build_principal(arn)
        return _ID_PREFIXES_BY_KIND[kind]
    except FormatError, KeyError:
        raise UsageError(
            f"{arn} is not a root user, user or role", "give root, user/NAME, role/NAME or the ARN of one"
        ) from None


def check_tags(tags: Mapping[str, str]) -> None:
    """Raise UsageError if the tags are not valid for a principal."""
    if len(tags) > MAX_TAGS:
        raise UsageError(f"too many tags: {len(tags)}", f"give {MAX_TAGS} at most")
    if len(set(map(fold_case, tags))) < len(tags):
        raise UsageError("two tag keys differ only in case", "policies ignore case, so keep only one of them")
    for key, value in tags.items():
        if (
            not 0 < len(key) <= MAX_TAG_KEY_CHARACTERS
            or len(value) > MAX_TAG_VALUE_CHARACTERS
            or key.lower().startswith("aws:")
        ):
            raise UsageError(
                f"tag {key!r} is not valid",
                f"use a key of 1 to {MAX_TAG_KEY_CHARACTERS} characters without the prefix aws:, "
                f"and a value of up to {MAX_TAG_VALUE_CHARACTERS} characters",
            )


def _check_identity(identity: Identity) -> None:
    if identity.kind == "root" and (identity.boundary or identity.tags):
        raise ForbiddenError(
            "a root user cannot have a permissions boundary or tags", "limit the whole account with --policy instead"
        )
    if identity.total_policy_bytes > MAX_TOTAL_POLICY_BYTES:
        raise ForbiddenError(
            f"the principal's policies are too large: {identity.total_policy_bytes} bytes in total",
            f"shorten them to {MAX_TOTAL_POLICY_BYTES} bytes",
        )
    if identity.kind != "role" and identity.trust:
        raise ForbiddenError(f"{identity.arn} is not a role", "omit --trust: only roles can be assumed")
    if not DEFAULT_MAX_SESSION_SECONDS <= identity.longest <= _SESSION_DURATION_CEILING_SECONDS:
        raise UsageError(
            f"a maximum session duration of {identity.longest} seconds is out of range", "specify 3600 to 43200 seconds"
        )
    check_tags(identity.tags)
    _check_default_kms_key(identity.default_key)


def _check_default_kms_key(text: str) -> None:
    arn = parse_arn(text)
    resource = text if arn is None else arn.resource.removeprefix("key/")
    if text and not (is_key_id(resource) or is_alias_name(resource)):
        raise UsageError(f"{text!r} cannot be a default key", "give a key id, alias/NAME or the ARN of either")


def _replace_identity_with_same_arn(identities: Identities, identity: Identity) -> Identities:
    return tuple(identity if entry.arn == identity.arn else entry for entry in identities)


class PrincipalNameIndex:
    """Translates between the ARNs of principals, which can be reused, and their unique ids, which cannot."""

    def __init__(self, identities: Identities) -> None:
        """Index these identities."""
        everything = TupleDiff(0, (), identities)
        self._names = everything.apply_to_dict({}, _index_by_arn_and_unique_id)
        self._prefixes = everything.apply_to_dict({}, _list_session_arn_and_id_prefixes)
        """Role sessions are not stored, so their ARNs and ids are matched by these prefixes, which identify the role.
        """
        self._accounts = everything.apply_to_totals({}, _get_account_and_count)

    def apply_change(self, changed: TupleDiff[Identity]) -> PrincipalNameIndex:
        """Return this index of principal names, updated for a change to the identities."""
        names = PrincipalNameIndex(())
        names._names = changed.apply_to_dict(self._names, _index_by_arn_and_unique_id)
        names._prefixes = changed.apply_to_dict(self._prefixes, _list_session_arn_and_id_prefixes)
        names._accounts = changed.apply_to_totals(self._accounts, _get_account_and_count)
        return names

    def find_existing(self, names: Iterable[str]) -> dict[str, str]:
        """Return the unique id of each named principal that exists, by ARN.

        Accounts and federated users have no separate unique id, and their names are never reused, so they map to
        themselves.
        """
        return dict([pair for name in names if (pair := self._find_arn_and_unique_id(name))])

    def _find_arn_and_unique_id(self, name: str) -> _ArnAndUniqueId | None:
        if name in self._names:
            return self._names[name]
        start, separator, session = name.rpartition("/" if name.startswith(_STS_ARN_PREFIX) else ":")
        is_federated = start.startswith(_STS_ARN_PREFIX) and start.endswith(_FEDERATED_USER_SUFFIX)
        if (start[len(_STS_ARN_PREFIX) : -len(_FEDERATED_USER_SUFFIX)] if is_federated else name) in self._accounts:
            return name, name
        prefixes = self._prefixes.get(start + separator)
        return prefixes and (prefixes[0] + session, prefixes[1] + session)


def _index_by_arn_and_unique_id(identity: Identity) -> list[tuple[str, _ArnAndUniqueId]]:
    pair = identity.arn, identity.unique_id
    return [] if identity.kind == "root" else [(name, pair) for name in pair]


def _list_session_arn_and_id_prefixes(identity: Identity) -> list[tuple[str, _ArnAndUniqueId]]:
    account, kind, name = identity.name
    pair = f"{_STS_ARN_PREFIX}{account}:assumed-role/{name}/", f"{identity.unique_id}:"
    return [(prefix, pair) for prefix in pair] if kind == "role" else []


def _get_account_and_count(identity: Identity) -> tuple[str, int]:
    return identity.account, 1
