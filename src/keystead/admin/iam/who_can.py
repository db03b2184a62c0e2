"""``keystead access who``: everyone who can use a key, and why."""

import msgspec

from keystead.admin.iam.host_lookup import LookupOptions, open_lookup
from keystead.admin.iam.principals import read_identity_store
from keystead.admin.iam.removal import find_way_to_key
from keystead.client.access.key_facts import build_facts_of_prefix, fetch_key_facts
from keystead.client.access.principal_names import format_permissions, format_principal, join_actions
from keystead.client.key_labels import describe_needed_labels
from keystead.client.key_principals import list_principals, list_related_keys
from keystead.core.access.callers import CallerDirectory
from keystead.core.access.keys import KeyFacts
from keystead.core.access.lockout import Labels, find_needed_labels
from keystead.core.access.permissions import PrincipalAccess
from keystead.host.advice import format_command
from keystead.host.system import HostClock
from keystead.output.coverage import Coverage, Unread
from keystead.output.result import Remark, Result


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
    coverage: Coverage


def find_key_access(name: str, options: LookupOptions) -> Result:
    """Return who can use a key. The status is ``WAITING`` if the answer is incomplete."""
    stored = read_identity_store(options.data)
    lookup = open_lookup(options, stored.identities, name)
    prefix = lookup.build_prefix_arn(name)
    key = fetch_key_facts(lookup, name) if prefix is None else build_facts_of_prefix(prefix)
    found = list_principals(key, CallerDirectory(stored, HostClock().now()), shows_progress=True)
    coverage = build_coverage(key, "name one key for a complete answer" if prefix else "")
    related = list_related_keys(key)
    report = KeyAccessReport(prefix or key.arn, found, key.unread, related, find_needed_labels(key), coverage)
    has_administrator = key.policy and any("kms:PutKeyPolicy" in access.delegates_with for access in found)
    way_to_key = find_way_to_key(options.data, stored, key.arn) if key.metadata and not has_administrator else []
    return _build_result(name, key, report, way_to_key)


def _build_result(name: str, key: KeyFacts, report: KeyAccessReport, way_to_key: list[str]) -> Result:
    problems, remarks = [], report.coverage.list_remarks()
    if key.unread:
        problems.append("the answer is incomplete")
    if key.metadata is not None and key.metadata.key_state != "Enabled":
        problems.append(f"the key's state is {key.metadata.key_state}, which prevents some operations for now")
    if report.related_keys:
        problems.append("other regions have the same key material")
        commands = [format_command("access", "who", arn) for arn in report.related_keys]
        remarks.append(Remark("warning: the related keys have their own policies and grants; see:", commands))
    for remark in describe_needed_labels(report.policy_depends_on):
        problems.append("its administrators depend on a name or tag")
        remarks.append(remark)
    if way_to_key:
        problems.append("no administrator was found")
        remarks.append(Remark(way_to_key[0], way_to_key[1:]))
    count = sum(bool(access.permissions) for access in report.principals)
    verdict = f"{count} {'principal has' if count == 1 else 'principals have'} access to {name}"
    lines = [f"{verdict}, but {', and '.join(problems)}" if problems else verdict]
    for access in report.principals:
        lines += [_format_heading(access, key), *(f"  {line}" for line in format_permissions(access, key))]
    return Result(report=report, lines=lines, remarks=remarks, status=report.coverage.status)


def build_coverage(key: KeyFacts, advice: str = "") -> Coverage:
    """Return the parts of a key that could not be read, and how to read them unless ``advice`` says so."""
    if key.metadata is None:
        advice = advice or "start Keystead, or name a private certificate authority with --ca-bundle"
    advice = advice or "add --read-as with a user or role that may read this"
    return Coverage("access to the key", unread=[Unread(f"could not read {part}", advice) for part in key.unread])


def _format_heading(access: PrincipalAccess, key: KeyFacts) -> str:
    heading = format_principal(access.principal, key.account)
    if key.metadata is not None and key.policy is None:
        heading += " (may have no access: the key policy could not be read, so this assumes the default one)"
    elif access.delegates_with:
        heading += f" (can give access to others: {join_actions(access.delegates_with)})"
    return heading
