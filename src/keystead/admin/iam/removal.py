"""Removes a user or role, and brings one back with the unique ID that key policies still name (ADR 0035)."""

import re
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from keystead import errors
from keystead.admin.iam import evidence
from keystead.admin.iam.principals import (
    IdentityChange,
    describe_identity,
    lock_identity_store,
    read_access_key_usage,
    read_identity_store,
)
from keystead.admin.iam.stored_policies import PolicySearch, is_mentioned
from keystead.core.access.administrators import AdministratorFinder, list_unique_ids
from keystead.core.access.callers import CallerDirectory
from keystead.core.access.keys import KeyFacts
from keystead.core.identities import principals
from keystead.core.identities.principals import Identities, Identity
from keystead.core.identities.revocations import revoke_old_sessions_on_reactivation
from keystead.core.identities.store import IdentityStore
from keystead.core.keys.attachments import KeyGrant
from keystead.core.policy.named_principals import find_policy_principals
from keystead.host.advice import format_command
from keystead.host.system import HostClock
from keystead.output.result import Remark, Result


def remove_principal(data: Path, name: str) -> Result:
    """Remove a principal, and only then look for the keys that this locks, so that nothing delays a revocation."""
    usage = read_access_key_usage(data)
    earlier = evidence.find_removed_principal(data, read_identity_store(data), name)
    change = IdentityChange(data, "remove")
    with change.lock() as credentials:
        before = credentials.current
        try:
            removed = principals.find_identity(before.identities, name)
        except errors.NotFoundError as error:
            if earlier is None:
                raise evidence.build_unknown_error(error.problem, "principal", "list") from None
            removed = earlier
        else:
            change.save(credentials, identities=principals.remove_identity(before.identities, name))
    if not change.has_changed:
        return describe_identity(f"{removed.arn} is already removed", removed, changed=False, status=change.status)
    remarks = [*map(Remark, usage.list_warnings(removed.keys)), *_warn_of_locked_keys(data, before, removed)]
    return describe_identity(f"removed {removed.arn}", removed, remarks, changed=True, status=change.status)


def _warn_of_locked_keys(data: Path, before: IdentityStore, removed: Identity) -> Iterator[Remark]:
    remaining = principals.remove_identity(before.identities, removed.arn)
    finder = AdministratorFinder(CallerDirectory(before, HostClock().now()))

    def name_if_locked(key: KeyFacts, _grants: object) -> Iterator[str]:
        if finder.find(key, [removed]) and not finder.find(key, remaining):
            yield _format_key(key)

    search = PolicySearch(name_if_locked)
    search.run(data)
    if search.findings:
        yield Remark("warning: these keys have no administrator left to change their key policy:", search.findings)
    if search.gaps:
        yield Remark("warning: the search for keys without an administrator is incomplete", search.gaps)
    if search.findings or search.gaps:
        yield Remark(f"to bring the principal back without its credentials: {_format_way_back(removed)}")


def _format_way_back(identity: Identity) -> str:
    if identity.kind == "root":  # whose unique ID is the account's
        return format_command("principal", "put", identity.arn)
    return format_command("principal", "reinstate", identity.arn, "--unique-id", identity.unique_id)


def _format_key(key: KeyFacts) -> str:
    names = ", ".join(alias.removeprefix("alias/") for alias in key.aliases or ())
    # A key's state is sealed, and a deleted key keeps its policy.
    return f"{names} ({key.arn})" if names else f"{key.arn}, unless it is deleted"


def find_way_to_key(data: Path, stored: IdentityStore, arn: str) -> list[str]:
    """Say who can change a key's policy, or else which removed principals the policy names."""
    finder = AdministratorFinder(CallerDirectory(stored, HostClock().now()))

    def advise(key: KeyFacts, _grants: object) -> Iterator[str]:
        if key.arn != arn:  # a replica
            return
        if administrator := finder.find(key, stored.identities):
            yield f"the stored key policy lets {administrator.arn} change it"
            return
        yield "no principal can change this key's policy; see docs/how-to/users-and-roles.md#unlock-a-key"
        named = list_unique_ids(find_policy_principals(key.assumed_policy))
        for unique_id in sorted(named - {identity.unique_id for identity in stored.identities}):
            kind = "role" if unique_id.startswith("AROA") else "user"
            command = _format_way_back(Identity(f"arn:aws:iam::{key.account}:{kind}/NAME", unique_id))
            yield f"it names a removed {kind}, which you can bring back under any free name: {command}"

    search = PolicySearch(advise, arn.rpartition("/")[2])
    search.run(data)
    command = format_command("principal", "reinstate", "user/NAME")
    return search.findings or [f"if the key's administrator was removed, bring it back: {command}"]


def reinstate_principal(data: Path, name: str, unique_id: str | None) -> Result:
    """Register a removed user or role again, with nothing but its name and unique ID; raises OperatorError."""
    identities = read_identity_store(data).identities
    if unique_id is None:
        identity = _find_removed_identity(data, identities, name)
    else:
        identity = Identity(principals.expand_to_arn(identities, name), unique_id)
    with lock_identity_store(data, "reinstate") as credentials:
        stored, now = credentials.current, HostClock().now()
        for existing in stored.identities:
            if (existing.arn, existing.unique_id) == (identity.arn, identity.unique_id):
                return describe_identity(f"{existing.arn} already has this unique ID", existing, changed=False)
        _require_reinstatable(stored.identities, identity)
        identity = replace(identity, created=now)
        identities = principals.put_identity(stored.identities, identity)
        # A leaver's unexpired sessions would otherwise work again.
        ended = revoke_old_sessions_on_reactivation(stored.ended, stored.identities, identities, now)
        credentials.save_new_version(replace(stored, identities=identities, ended=ended))
    remarks = _describe_returning_access(data, identities, identity)
    return describe_identity(f"reinstated {identity.arn}", identity, remarks, changed=True)


def _require_reinstatable(identities: Identities, identity: Identity) -> None:
    prefix = principals.get_unique_id_prefix(identity.arn)
    if not prefix or not re.fullmatch(rf"{prefix}[A-Z2-7]{{16}}", identity.unique_id):
        raise errors.UsageError(
            f"{identity.unique_id!r} cannot be the unique ID of {identity.arn}",
            "give all 20 characters, which start with AIDA for a user and with AROA for a role",
        )
    for existing in identities:
        # With the ID of an existing principal, a second one would share its access.
        if existing.unique_id == identity.unique_id:
            raise errors.ForbiddenError(f"{existing.arn} has the unique ID {identity.unique_id}", "use that principal")
    if any(existing.name == identity.name for existing in identities):
        renamed = replace(identity, arn=f"{identity.arn}-former")
        raise errors.ForbiddenError(
            f"a new principal has the name of {identity.arn}", f"choose another name: {_format_way_back(renamed)}"
        )


def _find_removed_identity(data: Path, identities: Identities, name: str) -> Identity:
    """Return the only principal of this name whose removal the host has recorded; raises OperatorError."""
    names = [name] if "/" in name else [f"user/{name}", f"role/{name}"]
    arns = {principals.expand_to_arn(identities, entry) for entry in names}
    found = {identity.unique_id: identity for identity in evidence.read_removals(data) if identity.arn in arns}
    if not found:
        raise errors.NotFoundError(
            f"{name} is not a data directory, and this host's audit trail has no unique ID of such a removed principal",
            f"add --unique-id with the ID that {format_command('access', 'who', 'KEY')} prints for a locked key",
        )
    if len(found) > 1:
        raise errors.UsageError(
            f"several principals named {name} were removed: {', '.join(found)}", "choose one with --unique-id"
        )
    return found.popitem()[1]


def _describe_returning_access(data: Path, identities: Identities, identity: Identity) -> Iterator[Remark]:
    search = PolicySearch(partial(_list_mentions, identity))
    search.run(data)
    trusting = [f"the trust policy of {role.arn}" for role in identities if is_mentioned(identity, role.trust)]
    mentions = [*search.findings, *trusting] or [f"none was found for {identity.unique_id}"]
    yield Remark("these policies and grants apply again (bucket policies are not listed):", mentions)
    if search.gaps:
        yield Remark("warning: this list is incomplete", search.gaps)
    session_name = ("--name", "repair") if identity.kind == "role" else ()
    yield Remark(
        "its credentials, sessions, tags, permissions boundary and own policies have not returned",
        [f"to act as it: {format_command('principal', 'session', identity.arn, *session_name)}"],
    )


def _list_mentions(identity: Identity, key: KeyFacts, grants: tuple[KeyGrant, ...]) -> Iterator[str]:
    if is_mentioned(identity, key.assumed_policy):
        yield f"the key policy of {_format_key(key)}"
    for grant in grants:
        if identity.unique_id in list_unique_ids((grant.grantee, grant.retiring)):
            yield f"grant {grant.grant_id} ({', '.join(grant.operations)}) on {_format_key(key)}"
