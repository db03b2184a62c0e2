"""``keystead principal put``, which replaces all settings of a principal, and ``update``, which changes some."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache, partial
from pathlib import Path
from types import MappingProxyType
from typing import Final, TypeAlias

import msgspec
from msgspec.structs import replace

from keystead import errors
from keystead.admin.iam import evidence
from keystead.admin.iam.confirmed_change import Replacement, replace_principal
from keystead.admin.iam.principals import (
    IdentityChange,
    PrincipalAttachments,
    describe_identity,
    find_trust_problems,
    load_policy,
    read_identity_store,
    warn_of_misplaced_claims,
)
from keystead.client.access.principal_names import warn_of_similar_names
from keystead.client.key_names import expand_key_name
from keystead.core.identities import principals
from keystead.core.identities.access_jobs import GUARD_POLICY_NAME, keep_guard
from keystead.core.identities.principals import Identity
from keystead.core.identities.store import IdentityStore
from keystead.core.identities.trust import prepare_trust_policy, render_trust_policy
from keystead.core.policy.condition_keys import fold_case
from keystead.core.policy.document import PolicyKind
from keystead.core.policy.enforceability import has_idle_allow_list
from keystead.host import system
from keystead.host.advice import format_command
from keystead.host.arguments import parse_unique_pairs
from keystead.host.terminal import ExitStatus, print_message
from keystead.output.result import Remark, Result
from keystead.services.authentication.credentials import CredentialStore

_VALUES_THAT_CLEAR_EACH_SETTING: Final[Mapping[str, Mapping[str, object]]] = MappingProxyType(
    {
        "policies": {"policies": (), "policy_names": ()},
        "managed-policies": {"managed": ()},
        "boundary": {"boundary": ""},
        "tags": {"tags": {}},
        "default-key": {"default_key": ""},
        "trust": {"trust": ""},
    }
)
"""For each argument of ``--remove``, the fields that it clears and their empty values."""
_OptionsApplier: TypeAlias = Callable[[Identity, IdentityStore], Identity]


class PrincipalUpdate(msgspec.Struct, frozen=True, kw_only=True):
    """The options of ``keystead principal update``. Each default leaves its field as it is."""

    policies: tuple[Path, ...] = ()
    added_policies: tuple[Path, ...] = ()
    removed_policies: tuple[str, ...] = ()
    """The names of inline policies."""
    boundary: Path | None = None
    tags: tuple[str, ...] = ()
    """Tags as ``KEY=VALUE``."""
    removed_tags: tuple[str, ...] = ()
    default_key: str | None = None
    trust: Path | None = None
    max_session_seconds: int | None = None
    removed_fields: tuple[str, ...] = ()


def put_principal(data: Path, name: str, attachments: PrincipalAttachments, *, confirmed: bool = False) -> Result:
    """Create a principal, or replace its settings, and return its ARN.

    Ask before clearing a setting that the command omits, or lifting a limit, unless ``confirmed`` is set.
    """
    options = PrincipalUpdate(
        policies=attachments.policies,
        boundary=attachments.boundary,
        tags=attachments.tags,
        default_key=attachments.default_key,
        trust=attachments.trust,
        max_session_seconds=attachments.max_session_seconds,
    )
    apply_options = _prepare_update(data, name, options)
    change = IdentityChange(data, "put")
    otherwise = f"to change only some settings, use {format_command('principal', 'update', name)}"
    plan = partial(_plan_replacement, name, apply_options)
    (before, after, cleared), stored = replace_principal(change, plan, yes=confirmed, otherwise=otherwise)
    shown = () if confirmed else cleared
    remarks = [*_explain_kept_guard(after), *warn_of_similar_names(stored.identities, after)]
    return _describe_update(change, Replacement(before, after, shown), stored, remarks)


def _describe_update(
    change: IdentityChange, replacement: Replacement, stored: IdentityStore, notes: Iterable[Remark]
) -> Result:
    """``stored`` is the store before the change. What the question has shown as cleared is not repeated."""
    before, after, shown = replacement
    if not change.has_changed:
        verdict = f"{after.arn} already has these settings"
    else:
        verdict = f"{'updated' if before in stored.identities else 'created'} {after.arn}"
    removed = list(list_removals(before, after))
    remarks = []
    if unseen := [line for line in removed if line not in shown]:
        remarks.append(Remark(f"removed from {after.arn}:", unseen))
    if before.trust and before.trust != after.trust:
        command = format_command("principal", "end-sessions", before.arn)
        remarks.append(Remark(f"sessions from the former trust policy stay valid; to revoke them, run: {command}"))
    remarks += [*notes, *warn_of_misplaced_claims(after.arn, (*after.policies, after.boundary), stored.issuers)]
    # A repetition also shows whether an earlier removal has reached every host.
    status = change.status if removed or not change.has_changed else ExitStatus.DONE
    return describe_identity(verdict, after, remarks, changed=change.has_changed, status=status)


def _plan_replacement(name: str, apply_options: _OptionsApplier, credentials: CredentialStore) -> Replacement:
    arn = principals.expand_to_arn(credentials.identities, name)
    prefix = principals.get_unique_id_prefix(arn)
    unique_id = credentials.generate_id(prefix) if prefix else arn.split(":")[4]
    given = apply_options(Identity(arn, unique_id, created=system.HostClock().now()), credentials.current)
    before = next((identity for identity in credentials.identities if identity.arn == arn), given)
    after = keep_guard(before, given)
    return Replacement(before, after, _list_cleared_settings(before, after, has_policies=bool(given.policies)))


def _list_cleared_settings(before: Identity, after: Identity, *, has_policies: bool) -> list[str]:
    """Describe what ``put`` removes only because the command omits it, as opposed to what it replaces."""
    given = [field for field in ("tags", "boundary", "trust", "default_key") if getattr(after, field)]
    given += ["policies"] if has_policies else []
    if after.longest != principals.DEFAULT_MAX_SESSION_SECONDS or before.longest > after.longest:
        given.append("longest")  # the default counts as omitted only where it lifts a limit
    return list(list_removals(before, replace(after, **{field: getattr(before, field) for field in given})))


def update_principal(data: Path, name: str, options: PrincipalUpdate, *, confirmed: bool = False) -> Result:
    """Update an existing principal, and return its ARN. Only the fields set in ``options`` change.

    Ask before lifting a limit, unless ``confirmed`` is set.
    """
    if options == PrincipalUpdate():
        raise errors.UsageError("no changes were specified", "see keystead principal update --help")
    apply_options = _prepare_update(data, name, options)
    if options.removed_policies or options.removed_tags:
        _require_known_names(data, name, options)

    def plan(credentials: CredentialStore) -> Replacement:
        before = principals.find_identity(credentials.identities, name)
        reduced = _remove_policies(before, options.removed_policies)
        return Replacement(before, keep_guard(reduced, apply_options(reduced, credentials.current)))

    change = IdentityChange(data, "update")
    otherwise = "to keep the present policies, use --add-policy in place of --policy" if options.policies else ""
    (before, after, _), stored = replace_principal(change, plan, yes=confirmed, otherwise=otherwise)
    remarks = list(_report_unset_fields(before, options.removed_fields))
    if options.policies or "policies" in options.removed_fields:
        remarks += _explain_kept_guard(after)
    return _describe_update(change, Replacement(before, after), stored, remarks)


def _require_known_names(data: Path, name: str, options: PrincipalUpdate) -> None:
    """Raise NotFoundError for a policy or tag to remove that the principal neither has, nor is known to have had."""
    stored = read_identity_store(data)
    identity = principals.find_identity(stored.identities, name)
    tags = set(map(fold_case, identity.tags))
    absent = [
        ("inline", "inline policy", key) for key in options.removed_policies if key not in identity.inline_policies
    ]
    absent += [("tags", "tag", key) for key in options.removed_tags if fold_case(key) not in tags]
    for collection, noun, item in absent:
        if not evidence.has_had_item(data, stored, identity, collection, item):
            raise evidence.build_unknown_error(
                f"{identity.arn} has no {noun} {item}", "principal", "show", identity.arn
            )


def _remove_policies(identity: Identity, names: tuple[str, ...]) -> Identity:
    policies = identity.inline_policies
    if policies.keys().isdisjoint(names):
        return identity
    kept = {name: text for name, text in policies.items() if name not in names}
    return replace(identity, policies=tuple(kept.values()), policy_names=tuple(kept))


def _explain_kept_guard(identity: Identity) -> Iterator[Remark]:
    if GUARD_POLICY_NAME in identity.policy_names:
        command = format_command("principal", "update", identity.arn, "--remove-policy", GUARD_POLICY_NAME)
        yield Remark(
            f"the policy {GUARD_POLICY_NAME} stays, so that {identity.arn} cannot destroy the keys that it has created",
            [f"it goes only by its name: {command}"],
        )


def _report_unset_fields(identity: Identity, removed_fields: tuple[str, ...]) -> Iterator[Remark]:
    for field in removed_fields:
        if not any(getattr(identity, name) for name in _VALUES_THAT_CLEAR_EACH_SETTING[field]):
            yield Remark(f"{identity.arn} had no {field} to remove")


def list_removals(before: Identity, after: Identity) -> Iterator[str]:
    """Describe everything that a change removes from a principal, with the values needed to restore it."""
    kind = "service control policy" if before.kind == "root" else "policy"
    yield from (f"{kind} {name}: {text}" for name, text in before.inline_policies.items() if text not in after.policies)
    yield from (f"managed policy: {arn}" for arn in before.managed if arn not in after.managed)
    yield from (f"tag: {key}={value}" for key, value in before.tags.items() if after.tags.get(key) != value)
    for label, old, new in (
        ("permissions boundary", before.boundary, after.boundary),
        ("trust policy", before.trust, after.trust),
        ("default key", before.default_key, after.default_key),
        ("description", before.description, after.description),
    ):
        if old and old != new:
            yield f"{label}: {old}"
    if before.longest not in (after.longest, principals.DEFAULT_MAX_SESSION_SECONDS):
        yield f"maximum session duration: {before.longest} seconds"


def _read_stored_policies(data: Path, name: str, kind: PolicyKind) -> Iterator[str]:
    """Yield a principal's stored policies of one kind, if it exists."""
    identities = read_identity_store(data).identities
    arn = principals.expand_to_arn(identities, name)
    for identity in (identity for identity in identities if identity.arn == arn):
        if kind is PolicyKind.IDENTITY:
            yield from identity.policies
        elif kind is PolicyKind.BOUNDARY and identity.boundary.startswith("{"):
            yield identity.boundary
        elif kind is PolicyKind.TRUST and identity.trust:
            yield render_trust_policy(identity.trust, principals.PrincipalNameIndex(identities))


def _load_policy_for(data: Path, name: str, path: Path, kind: PolicyKind) -> str:
    return load_policy(path, kind, _read_stored_policies(data, name, kind))


def _prepare_update(data: Path, name: str, options: PrincipalUpdate) -> _OptionsApplier:
    """Read the files that the options name, and return a function that applies the options to an identity."""
    load = partial(_load_policy_for, data, name)
    policies = tuple(load(path, PolicyKind.IDENTITY) for path in options.policies)
    added = [load(path, PolicyKind.IDENTITY) for path in options.added_policies]
    tags = parse_unique_pairs(options.tags, "--tag")
    trust = None if options.trust is None else load(options.trust, PolicyKind.TRUST)
    fields: dict[str, object] = {}
    for field in options.removed_fields:
        fields |= _VALUES_THAT_CLEAR_EACH_SETTING[field]
    if policies:
        fields |= {"policies": policies, "policy_names": ()}
    if options.boundary is not None:
        fields["boundary"] = load(options.boundary, PolicyKind.BOUNDARY)
    default_key = options.default_key and expand_key_name(options.default_key)
    given = {"default_key": default_key, "longest": options.max_session_seconds}
    fields |= {field: value for field, value in given.items() if value is not None}

    warn_once = cache(print_message)  # the options are applied again after a question

    def apply_options(identity: Identity, stored: IdentityStore) -> Identity:
        identity = replace(identity, **fields)
        for text in added:
            identity = _add_policy(identity, text)
        _require_effective_limits(identity, stored)
        if trust is not None:
            identity = replace(identity, trust=_resolve_trust_policy(trust, identity.arn, stored))
            for problem in find_trust_problems(identity, stored.issuers):
                warn_once(f"warning: {options.trust}: {problem}")
        return _change_tags(identity, tags, options.removed_tags)

    return apply_options


def _require_effective_limits(identity: Identity, stored: IdentityStore) -> None:
    """Raise ForbiddenError if an account gets a list of allowed actions beside a policy that allows everything."""
    before = next((known.policies for known in stored.identities if known.arn == identity.arn), ())
    if identity.kind == "root" and has_idle_allow_list(identity.policies) and not has_idle_allow_list(before):
        raise errors.ForbiddenError(
            f"one policy of {identity.arn} would allow everything, so the Allows of the others would limit nothing",
            "leave out the Allow of *. If a stored policy has it, save its Denies in a file, "
            "and add --remove-policy NAME --add-policy FILE. "
            f"To see the present ones: {format_command('principal', 'show', identity.arn)}",
        )


def _add_policy(identity: Identity, text: str) -> Identity:
    """Return the identity with one more inline policy, unless it has this one already."""
    if text in identity.policies:
        return identity
    names, number = tuple(identity.inline_policies), len(identity.policies) + 1
    if f"policy-{number}" not in names:  # the name that an unnamed policy gets by its position
        return replace(identity, policies=(*identity.policies, text))
    while f"policy-{number}" in names:
        number += 1
    return replace(identity, policies=(*identity.policies, text), policy_names=(*names, f"policy-{number}"))


def _change_tags(identity: Identity, added: Mapping[str, str], removed: tuple[str, ...]) -> Identity:
    replaced = set(map(fold_case, (*added, *removed)))
    remaining = {key: value for key, value in identity.tags.items() if fold_case(key) not in replaced}
    return replace(identity, tags={**remaining, **added})


def _resolve_trust_policy(policy: str, arn: str, stored: IdentityStore) -> str:
    """Validate a trust policy and return it in its stored format; raises ForbiddenError."""
    names = principals.PrincipalNameIndex(stored.identities)
    replaced = next((identity.trust for identity in stored.identities if identity.arn == arn), "")
    try:
        return prepare_trust_policy(policy, names, issuers=stored.issuers, replaced=replaced)
    except errors.ServiceError as error:
        raise errors.ForbiddenError(f"the trust policy is invalid: {error.message}", "correct the policy") from None
