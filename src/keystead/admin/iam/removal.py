"""Removes a user or role, and brings one back with the unique ID that key policies still name (ADR 0035)."""

import re
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from keystead import errors
from keystead.admin.audit.stored_trail import StoredTrail
from keystead.admin.iam.principals import (
    IdentityChange,
    lock_identity_store,
    print_identity,
    read_access_key_usage,
    read_identity_store,
)
from keystead.admin.iam.stored_policies import PolicySearch, is_mentioned
from keystead.client.access.access_key_usage import warn_of_keys_in_use
from keystead.core.access.administrators import AdministratorFinder, list_unique_ids
from keystead.core.access.callers import CallerDirectory
from keystead.core.access.keys import KeyFacts
from keystead.core.identities import principals
from keystead.core.identities.differences import AUDIT_FIELD_FOR_CHANGES, AUDIT_FIELD_FOR_UNIQUE_ID
from keystead.core.identities.principals import Identities, Identity
from keystead.core.identities.revocations import revoke_old_sessions_on_reactivation
from keystead.core.identities.store import IdentityStore
from keystead.core.keys.attachments import KeyGrant
from keystead.core.policy.named_principals import find_policy_principals
from keystead.host.advice import format_command
from keystead.host.config.schema import IAM_AUDIT_TRAIL_DIRECTORY_PREFIX
from keystead.host.service_names import AUTHENTICATION_SERVICE
from keystead.host.system import HostClock
from keystead.host.terminal import print_message
from keystead.primitives import presence


def remove_principal(data: Path, name: str, *, as_json: bool) -> int:
    """Remove a principal, and only then look for the keys that this locks, so that nothing delays a revocation."""
    usage = read_access_key_usage(data)
    change = IdentityChange(data, "remove")
    with change.lock() as credentials:
        before = credentials.current
        removed = principals.find_identity(before.identities, name)
        remaining = principals.remove_identity(before.identities, name)
        credentials.replace_identities(remaining)
    warn_of_keys_in_use(usage, removed.keys)
    print_identity(removed, as_json=as_json)
    finder = AdministratorFinder(CallerDirectory(before, HostClock().now()))

    def name_if_locked(key: KeyFacts, _grants: object) -> Iterator[str]:
        if finder.find(key, [removed]) and not finder.find(key, remaining):
            yield _format_key(key)

    search = PolicySearch(name_if_locked)
    search.run(data)
    if search.findings:
        print_message("warning: these keys have no administrator left to change their key policy:", *search.findings)
    if search.gaps:
        print_message("warning: the search for keys without an administrator is incomplete", *search.gaps)
    if search.findings or search.gaps:
        print_message(f"to bring the principal back without its credentials: {_format_way_back(removed)}")
    return change.status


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


def reinstate_principal(data: Path, name: str, unique_id: str | None, *, as_json: bool) -> int:
    """Register a removed user or role again, with nothing but its name and unique ID; raises OperatorError."""
    identities = read_identity_store(data).identities
    if unique_id is None:
        identity = _find_removed_identity(data, identities, name)
    else:
        identity = Identity(principals.expand_to_arn(identities, name), unique_id)
    with lock_identity_store(data, "reinstate") as credentials:
        stored, now = credentials.current, HostClock().now()
        _require_reinstatable(stored.identities, identity)
        identity = replace(identity, created=now)
        identities = principals.put_identity(stored.identities, identity)
        # A leaver's unexpired sessions would otherwise work again.
        ended = revoke_old_sessions_on_reactivation(stored.ended, stored.identities, identities, now)
        credentials.save_new_version(replace(stored, identities=identities, ended=ended))
    status = print_identity(identity, as_json=as_json)
    _print_returning_access(data, identities, identity)
    return status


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
    found = {identity.unique_id: identity for identity in read_removals(data) if identity.arn in arns}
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


def read_removals(data: Path) -> Iterator[Identity]:
    """Yield the ARN and unique ID of each principal whose removal this host has recorded."""
    for directory in presence.glob(data / AUTHENTICATION_SERVICE, f"{IAM_AUDIT_TRAIL_DIRECTORY_PREFIX}*"):
        for entry in StoredTrail(directory.name, directory).read_entries():
            for arn, details in zip(entry.keys, entry.use.contexts, strict=False):
                if details.get(AUDIT_FIELD_FOR_CHANGES) == "deleted" and AUDIT_FIELD_FOR_UNIQUE_ID in details:
                    yield Identity(arn, details[AUDIT_FIELD_FOR_UNIQUE_ID])


def _print_returning_access(data: Path, identities: Identities, identity: Identity) -> None:
    search = PolicySearch(partial(_list_mentions, identity))
    search.run(data)
    trusting = [f"the trust policy of {role.arn}" for role in identities if is_mentioned(identity, role.trust)]
    mentions = [*search.findings, *trusting] or [f"none was found for {identity.unique_id}"]
    print_message("these policies and grants apply again (bucket policies are not listed):", *mentions)
    if search.gaps:
        print_message("warning: this list is incomplete", *search.gaps)
    session_name = ("--name", "repair") if identity.kind == "role" else ()
    print_message(
        "its credentials, sessions, tags, permissions boundary and own policies have not returned",
        f"to act as it: {format_command('principal', 'session', identity.arn, *session_name)}",
    )


def _list_mentions(identity: Identity, key: KeyFacts, grants: tuple[KeyGrant, ...]) -> Iterator[str]:
    if is_mentioned(identity, key.assumed_policy):
        yield f"the key policy of {_format_key(key)}"
    for grant in grants:
        if identity.unique_id in list_unique_ids((grant.grantee, grant.retiring)):
            yield f"grant {grant.grant_id} ({', '.join(grant.operations)}) on {_format_key(key)}"
