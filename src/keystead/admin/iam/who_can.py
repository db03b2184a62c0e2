"""``keystead access who``: everyone who can use a key, and why."""

import msgspec

from keystead.admin.iam.host_lookup import LookupOptions, open_lookup
from keystead.admin.iam.principals import read_identity_store
from keystead.admin.iam.removal import print_way_to_key
from keystead.client.access.key_facts import fetch_key_facts
from keystead.client.access.principal_names import format_permissions, format_principal, join_actions
from keystead.client.key_labels import warn_of_needed_labels
from keystead.core.access.callers import CallerDirectory
from keystead.core.access.keys import KeyFacts
from keystead.core.access.lockout import Labels, find_needed_labels
from keystead.core.access.permissions import PrincipalAccess, list_key_access
from keystead.host.advice import format_command
from keystead.host.system import HostClock
from keystead.host.terminal import ExitStatus, print_json, print_lines, print_message


class KeyAccessReport(msgspec.Struct, frozen=True):
    """The output of ``keystead access who --json``."""

    key: str
    principals: list[PrincipalAccess]
    unread: tuple[str, ...]
    """What could not be read. Unless this is empty, principals may be missing."""
    related_keys: list[str]
    """The ARNs of a multi-Region key in its other regions, whose users are not listed."""
    policy_depends_on: Labels
    """The names and tags without which nobody may be able to change the key's policy."""


def show_key_access(name: str, options: LookupOptions, *, as_json: bool) -> int:
    """Print who can use a key; return WAITING if the answer is incomplete."""
    stored = read_identity_store(options.data)
    lookup = open_lookup(options, stored.identities, name)
    prefix = lookup.build_prefix_arn(name)
    key = fetch_key_facts(lookup, name) if prefix is None else _build_facts_of_prefix(prefix)
    found = list_key_access(key, CallerDirectory(stored, HostClock().now()))
    related = _list_related_keys(key)
    if as_json:
        print_json(KeyAccessReport(prefix or key.arn, found, key.unread, related, find_needed_labels(key)))
    else:
        for access in found:
            print_lines(_format_heading(access, key), *(f"  {line}" for line in format_permissions(access, key)))
    if key.metadata is not None and key.metadata.key_state != "Enabled":
        print_message(f"the key's state is {key.metadata.key_state}, which prevents some of these operations for now")
    print_message(
        "not listed: who can assume a listed role, and who can give themselves access through IAM or on the host"
    )
    if related:
        print_message(
            "warning: other regions have the same key material with their own policies and grants; for their users:",
            *(format_command("access", "who", arn) for arn in related),
        )
    if prefix is None:
        warn_of_unread_parts(key)
        warn_of_needed_labels(key)
        has_administrator = key.policy and any("kms:PutKeyPolicy" in access.delegates_with for access in found)
        if key.metadata is not None and not has_administrator:
            print_way_to_key(options.data, stored, key.arn)
    else:
        print_message(f"this is the access that all keys named {name} share; name one key for a complete answer")
    return ExitStatus.WAITING if key.unread else ExitStatus.DONE


def _list_related_keys(key: KeyFacts) -> list[str]:
    if key.metadata is None or (regions := key.metadata.multi_region_configuration) is None:
        return []
    members = (regions.primary_key, *(regions.replica_keys or ()))
    return [member.arn for member in members if member and member.arn and member.arn != key.arn]


def _build_facts_of_prefix(prefix: str) -> KeyFacts:
    """Return a key of which only the start of its name is known."""
    start, _, alias = prefix.rpartition(":")
    return KeyFacts(arn=f"{start}:key/any", aliases=(alias,), unread=("each key's own policy, grants and names",))


def warn_of_unread_parts(key: KeyFacts) -> None:
    """Say what could not be read, if anything, and how to read it."""
    if not key.unread:
        return
    advice = "add --read-as with a user or role that may read this"
    if key.metadata is None:
        advice = "start Keystead, or name a private certificate authority with --ca-bundle"
    print_message("warning: the answer is incomplete", *(f"could not read {part}" for part in key.unread), advice)


def _format_heading(access: PrincipalAccess, key: KeyFacts) -> str:
    heading = format_principal(access.principal, key.account)
    if key.metadata is not None and key.policy is None:
        heading += " (may have no access: the key policy could not be read, so this assumes the default one)"
    elif access.delegates_with:
        heading += f" (can give access to others: {join_actions(access.delegates_with)})"
    return heading
