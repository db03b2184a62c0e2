"""The report of who can use a key: that of ``keystead access who``, from what the viewer may read through IAM."""

from collections.abc import Collection, Iterator, Sequence

import msgspec
from msgspec.structs import replace

from keystead.client.access.key_facts import fetch_key_facts
from keystead.client.access.key_lookup import KeyLookup
from keystead.client.access.principal_names import format_permissions, format_principal, join_actions
from keystead.client.key_principals import list_principals, list_related_keys
from keystead.client.kms_client import KmsClient
from keystead.client.web_console.identities import AccountCache
from keystead.core.access.callers import CallerDirectory
from keystead.core.access.keys import KeyFacts
from keystead.core.access.permissions import PrincipalAccess
from keystead.core.identities.principals import Identity
from keystead.core.identities.store import IdentityStore
from keystead.core.policy.document import Effect, parse_policy
from keystead.core.policy.named_principals import find_policy_principals
from keystead.core.policy.principals import parse_grant_principal
from keystead.host.advice import format_remote_command
from keystead.host.clock import HostClock
from keystead.identifiers import is_account_id, root_arn
from keystead.output.coverage import Unread


class ShownPermission(msgspec.Struct, frozen=True):
    """Operations that are allowed for the same reasons, in the words of ``keystead access who``."""

    operations: str
    reasons: Sequence[str]


class ShownPrincipal(msgspec.Struct, frozen=True):
    """One user, role, session or root user."""

    arn: str
    name: str
    permissions: Sequence[ShownPermission]
    delegates_with: str
    assumed_by: Sequence[str]


class AccessReport(msgspec.Struct, frozen=True):
    """Who can use a key. It has no policy document, and nobody who lacks access."""

    principals: Sequence[ShownPrincipal]
    unread: Sequence[Unread]
    """Unless this is empty, principals and permissions may be missing."""
    related_keys: Sequence[str]
    command: str
    """Gives the whole answer on a host."""
    reused_from: float | None
    """When the users and roles were read, in seconds, unless that was done for this report."""


def fetch_access_report(client: KmsClient, account: AccountCache, name: str, *, must_be_new: bool) -> AccessReport:
    """Return who can use a key; raises ServiceError and OperatorError if the key cannot be found."""
    key = fetch_key_facts(KeyLookup(client.endpoint, client.region, client.account, lambda: client), name)
    reading, is_reused = account.read(must_be_new=must_be_new)
    identities, named = list(reading.identities), _list_named_principals(key)
    if reading.unread:
        identities += _build_stand_ins(named, client.account, identities)
    root = Identity(root_arn(client.account), client.account)
    directory = CallerDirectory(IdentityStore((root, *identities), policies=reading.policies), HostClock().now())
    unread = [Unread(f"could not read {part}", "ask for the job view") for part in key.unread]
    return AccessReport(
        [_describe_principal(access, key) for access in list_principals(key, directory, shows_progress=False)],
        [*unread, *reading.unread, *_find_other_accounts(key, named, client.account)],
        list_related_keys(key),
        format_remote_command("access", "who", key.arn),
        reading.time / 1000 if is_reused else None,
    )


def _list_named_principals(key: KeyFacts) -> list[str]:
    grantees = (parse_grant_principal(grant.grantee).identities for grant in key.grants or ())
    return sorted(find_policy_principals(key.assumed_policy).union(*grantees))


def _get_account(principal: str) -> str:
    """Return the account of an ARN or account ID; empty for the unique ID of a deleted principal."""
    if principal.startswith("arn:"):
        return principal.split(":")[4]
    return principal if is_account_id(principal) else ""


def _build_stand_ins(named: Collection[str], account: str, known: Collection[Identity]) -> list[Identity]:
    """Return an identity without policies for each unread user and role that the key's policy or grants name."""
    stand_ins: dict[tuple[str, str, str], Identity] = {}
    for principal in named:
        if principal.startswith("arn:") and _get_account(principal) == account:
            kind, *path = principal.split(":", 5)[5].split("/")
            arn = f"arn:aws:iam::{account}:role/{path[0]}" if kind == "assumed-role" else principal
            identity = Identity(arn, unique_id=arn)
            if identity.kind in {"user", "role"}:
                stand_ins.setdefault(identity.name, identity)
    known_names = {identity.name for identity in known}
    return [identity for name, identity in stand_ins.items() if name not in known_names]


def _find_other_accounts(key: KeyFacts, named: Collection[str], account: str) -> Iterator[Unread]:
    """Yield the accounts whose users and roles may have access, but which IAM does not show to the viewer."""
    step = "ask an operator"
    for other in sorted({key.account, *map(_get_account, named)} - {account, ""}):
        arns = [name for name in named if name != other and _get_account(name) == other]
        names = f", of which the key names {', '.join(arns)}" if arns else ""
        yield Unread(f"you cannot read the users and roles of account {other}{names}", step)
    allowed = [
        entry.principals for entry in parse_policy(key.assumed_policy).statements if entry.effect is Effect.ALLOW
    ]
    if any(principals and principals.everyone for principals in allowed):
        yield Unread("the key policy allows everyone, and you cannot read the users and roles of other accounts", step)


def _describe_principal(access: PrincipalAccess, key: KeyFacts) -> ShownPrincipal:
    permissions = []
    for group in [[permission] for permission in access.permissions] or [[]]:
        operations, *reasons = format_permissions(replace(access, permissions=group, assumed_by=()), key)
        permissions.append(ShownPermission(operations, [reason.strip() for reason in reasons]))
    return ShownPrincipal(
        access.principal,
        _format_name(access.principal, key),
        permissions,
        join_actions(access.delegates_with),
        [_format_name(name, key) if name.startswith("arn:") else name for name in access.assumed_by],
    )


def _format_name(arn: str, key: KeyFacts) -> str:
    """Name a session with its kind too, or one of a role named ``user`` would pass for a user."""
    prefix = "assumed-role/" if ":assumed-role/" in arn else ""
    return prefix + format_principal(arn, key.account)
