"""``keystead access grant``, ``list`` and ``revoke``: who may do which job with which key."""

import json
import shlex
from collections.abc import Iterable, Mapping
from functools import partial
from itertools import filterfalse, permutations, product
from pathlib import Path
from typing import Final

import msgspec

from keystead import errors
from keystead.client.access.access_key_usage import warn_of_keys_in_use
from keystead.client.access.key_facts import fetch_key_facts
from keystead.client.access.key_lookup import KeyLookup, fetch_alias_arns, fetch_key_names
from keystead.client.access.principal_names import (
    find_principal,
    format_permissions,
    format_principal,
    warn_of_similar_names,
)
from keystead.client.access.profiles import explain_profile, issue_profile, write_profile
from keystead.client.access.store import AccessStore, Change, Outcome
from keystead.core.access.permissions import list_key_access
from keystead.core.identities import access_jobs, principals
from keystead.core.identities.access_jobs import ACCOUNT_JOBS, ALL_KEYS, CREATE_JOB, ContextPairs, Scope, is_prefix
from keystead.core.identities.iam_steps import EMPTY_TRUST_POLICY
from keystead.core.identities.principals import Identities, Identity
from keystead.host.terminal import ExitStatus, print_json, print_message
from keystead.output.coverage import Coverage, Unread
from keystead.output.formatting import create_table, format_command, format_multiline_cell
from keystead.output.printing import create_console

_SESSIONS_BY_KIND: Final = {
    "user": "sessions that an operator created for the user, and those of the roles that they assumed",
    "role": "the role's sessions, which lose only these jobs, and those of the roles that they assumed",
}
"""The sessions that do not end with a principal's access keys."""


class AccessOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options that the commands share."""

    keys: tuple[str, ...]
    jobs: tuple[str, ...] = ()


class AccessReport(msgspec.Struct, frozen=True):
    """One entry of ``keystead access list --json``."""

    principal: str
    key: str
    """The key's ARN, an alias ARN that ends in ``*`` for a prefix, or ``*`` for all keys."""
    name: str
    """A name of the key; empty if none is known."""
    jobs: list[str]
    context: dict[str, str]


def grant_access(
    store: AccessStore, name: str, options: AccessOptions, context: ContextPairs, output: Path | None, *, as_json: bool
) -> int:
    """Let a principal do jobs, creating it if needed. A user without an access key also gets a profile."""
    if output is not None and not (options.keys or options.jobs or context):
        return issue_profile(store, name, output, as_json=as_json)
    access_jobs.check_context(context, options.jobs)
    identities = store.read_identities(name, "inline policies", "access keys")
    arn = _expand_principal(identities, name)
    existing = _find_or_default(identities, Identity(arn, ""))
    lookup = store.open_lookup(existing.account)
    granted = _choose_jobs(options, context, lookup)
    if output is None and existing.kind == "user" and not any(key.active for key in existing.keys):
        output = Path(f"{existing.name[2]}.profile")
    held = access_jobs.read_access(existing)
    if output is not None and not options.jobs:  # new credentials must not widen the jobs that someone has chosen
        kept, _ = _split_access(held, [scope.resource for scope in granted], (), context)
        kept_resources = {scope.resource for scope in kept}
        granted = kept | {scope: jobs for scope, jobs in granted.items() if scope.resource not in kept_resources}
    _refuse_pointless_limits(arn, held, granted, store)
    change = Change(arn=arn, event="grant-access", decide=partial(_add_jobs, granted), may_create=True)
    profile = None
    if output is None:
        store.apply(change)
    else:
        profile = write_profile(store, output, lookup.region, change)
    if as_json:
        print_json({"principal": arn, **_build_json("granted", granted), "profile": output and str(output)})
    print_message(f"granted to {arn}:", *_format_access(granted, {}))
    _explain_prefixes(granted)
    _explain_reencrypt_job(granted)
    if context:
        print_message(f"other policies and grants can still allow other contexts; see {_format_who_command([])}")
    warn_of_similar_names(identities, existing)
    if output and profile:
        explain_profile(output, profile)
    else:
        _explain_credentials(existing, name)
    return ExitStatus.DONE


def _refuse_pointless_limits(
    arn: str, held: access_jobs.Access, granted: access_jobs.Access, store: AccessStore
) -> None:
    """Raise ForbiddenError if the principal would have a job both with an encryption context and without it."""
    access = {scope: [*held.get(scope, ()), *granted.get(scope, ())] for scope in (*held, *granted)}
    for wide, narrow in permutations(access, 2):
        if (wide in granted or narrow in granted) and access_jobs.lifts_limit(wide, narrow, access):
            matching, coverage = _match_resources({wide.resource}, [narrow.resource], store)
            if wide.resource in matching or coverage.unread:
                wider, narrower = _format_access({wide: access[wide], narrow: access[narrow]}, {})
                raise errors.ForbiddenError(
                    f"nothing was granted, because '{wider}' could lift the limit of '{narrower}'",
                    f"give both the same --context, or revoke the old one; see {format_command('access', 'list', arn)}",
                )


def _build_json(field: str, access: access_jobs.Access) -> dict[str, object]:
    """Return the jobs by resource under ``field``, and the same jobs with their encryption contexts."""
    by_resource: dict[str, list[str]] = {}
    for scope, jobs in access.items():
        by_resource[scope.resource] = list(dict.fromkeys((*by_resource.get(scope.resource, ()), *jobs)))
    return {
        field: by_resource,
        "contexts": [dict(pairs) for pairs in dict.fromkeys(s.context for s in access) if pairs],
    }


def _explain_prefixes(granted: access_jobs.Access) -> None:
    if any(is_prefix(scope.resource) for scope in granted):
        print_message("access follows the name: it begins when a key gets such a name, and ends when the key loses it")
    if any(CREATE_JOB in jobs for jobs in granted.values()):
        print_message(
            "to name a new key, the principal must allow itself kms:CreateAlias in that key's policy",
            "see docs/how-to/give-access.md#a-key-per-tenant",
        )


def _explain_reencrypt_job(access: access_jobs.Access) -> None:
    if any("reencrypt" in jobs and "decrypt" not in jobs for jobs in access.values()):
        print_message(
            "the job reencrypt can reveal data: the principal can move a ciphertext to a key with which it may decrypt",
            "that job is for the operation ReEncrypt; re-encrypting files needs the jobs encrypt and decrypt",
        )


def _explain_credentials(identity: Identity, name: str) -> None:
    if identity.kind == "user":
        issue = format_command("access", "issue", name)
        print_message(f"the user's access key stays valid; for another one, run: {issue}")
    elif not identity.trust or json.loads(identity.trust) == json.loads(EMPTY_TRUST_POLICY):
        print_message("nobody can assume this role yet; see docs/how-to/assume-a-role.md")
    if identity.kind == "role" and "/" not in name:
        print_message(f"warning: {name} is a role, so all who can assume it get this access; a user is user/{name}")


def _add_jobs(granted: access_jobs.Access, identity: Identity) -> Identity:
    access = access_jobs.read_access(identity)
    for scope, jobs in granted.items():
        access.setdefault(scope, []).extend(jobs)
    identity = access_jobs.replace_access(identity, access)
    if identity.total_policy_bytes > principals.MAX_TOTAL_POLICY_BYTES:
        raise errors.ForbiddenError(
            f"the policies of {identity.arn} have no room for {len(access)} keys or contexts, so nothing was granted",
            "revoke single keys, and grant a prefix of their names instead, such as --key 'tenant/*'; "
            "see docs/how-to/give-access.md#a-key-per-tenant",
        )
    return identity


def list_access(store: AccessStore, name: str | None, options: AccessOptions, *, as_json: bool) -> int:
    """Print the jobs of all principals or of one, for all keys or for some."""
    identities = store.read_identities(name)
    chosen = identities if name is None else (find_principal(identities, name),)
    lookup = store.open_lookup(chosen[0].account)
    wanted = [_resolve_key(key, lookup) for key in options.keys]
    rows = [
        (identity.arn, scope, jobs) for identity in chosen for scope, jobs in access_jobs.read_access(identity).items()
    ]
    coverage = Coverage("granted access")
    if wanted:
        matching, coverage = _match_resources({scope.resource for _, scope, _ in rows}, wanted, store)
        rows = [(arn, scope, jobs) for arn, scope, jobs in rows if scope.resource in matching]
    unread = store.list_unread("inline policies", "managed policies", "access keys")
    coverage = msgspec.structs.replace(coverage, unread=[*coverage.unread, *unread])
    keys = [scope.resource for _, scope, _ in rows]
    names = fetch_key_names(store.open_lookup, keys) | {
        key: key.partition(":alias/")[2] for key in keys if is_prefix(key)
    }
    reports = [
        AccessReport(arn, key, names.get(key, ""), jobs, dict(sorted(pairs))) for arn, (key, pairs), jobs in rows
    ]
    if as_json:
        print_json(reports)
    elif reports:
        _print_table(reports, identities, store, lookup.region)
    elif not coverage.unread:
        print_message("keystead access has granted nothing that matches")
    others = [
        identity.arn for identity in chosen if identity.kind != "root" and access_jobs.list_other_policies(identity)
    ]
    print_message(
        "not listed: the root user, and what key policies and grants allow",
        f"for everyone who can use a key, on the host run: {_format_who_command(wanted)}",
        *(f"{arn} has other policies; on the host, see {format_command('principal', 'show', arn)}" for arn in others),
    )
    return coverage.report()


def _match_resources(granted: set[str], wanted: list[str], store: AccessStore) -> tuple[set[str], Coverage]:
    """Return the resources that can stand for one of the wanted keys, or for a key with a wanted prefix."""
    pairs = [pair for pair in product(granted - {ALL_KEYS}, wanted) if any(map(is_prefix, pair))]
    keys = {resource for pair in pairs for resource in pair if not is_prefix(resource)}
    aliases = fetch_alias_arns(store.open_lookup, keys, wanted)
    advice = "check that Keystead is running, and that the key exists"
    unread = [
        Unread(f"{key} was not compared with prefixes, because its names could not be read", advice)
        for key in sorted(keys - aliases.keys())
    ]
    matching = {*wanted, ALL_KEYS}
    for resource, other in pairs:
        names = product(aliases.get(resource, [resource]), aliases.get(other, [other]))
        if any(access_jobs.has_common_name(first, second) for first, second in names):
            matching.add(resource)
    return matching, Coverage("granted access", sorted(aliases), unread)


def _print_table(reports: list[AccessReport], identities: Identities, store: AccessStore, region: str) -> None:
    listed = {report.principal for report in reports}
    unlisted_keys = {identity.arn: identity.keys for identity in identities if identity.arn in listed}
    usage = store.read_usage(key for keys in unlisted_keys.values() for key in keys)
    table = create_table("principal", "key", "may", "access keys")
    for report in reports:
        key = report.name or _format_resource(report.key, {})
        if report.name and (key_region := report.key.split(":")[3]) != region:
            key += f" in {key_region}"
        table.add_row(
            format_principal(report.principal, identities[0].account),
            key,
            _format_jobs(report.jobs, report.context.items()),
            format_multiline_cell(map(usage.describe, unlisted_keys.pop(report.principal, ()))),
        )
    create_console().print(table)


def _format_who_command(keys: list[str]) -> str:
    return format_command("access", "who", keys[0] if keys else "KEY")


def revoke_access(
    store: AccessStore, name: str, options: AccessOptions, context: ContextPairs, *, as_json: bool
) -> int:
    """Take some jobs away from a principal. If nothing selects some, take all, and a user's credentials."""
    identities = store.read_identities(name)
    identity = find_principal(identities, _expand_principal(identities, name))
    lookup = store.open_lookup(identity.account)
    wanted = [_resolve_key(key, lookup) for key in options.keys]
    for key in set(filterfalse(is_prefix, wanted)) - {scope.resource for scope in access_jobs.read_access(identity)}:
        lookup.describe(key, may_be_held=True)  # a mistyped ID must not pass for access that is already revoked
    usage = store.read_usage(identity.keys)
    revokes_all = not (wanted or options.jobs or context)
    remove_jobs = partial(_remove_jobs, wanted, options.jobs, context)
    # Sessions that an operator created depend on no access key, and could still assume roles.
    ends_sessions = revokes_all and identity.kind == "user"
    outcome = store.apply(
        Change(arn=identity.arn, event="revoke-access", decide=remove_jobs, ends_sessions=ends_sessions)
    )
    identity = outcome.before
    revoked, remaining = _split_access(access_jobs.read_access(identity), wanted, options.jobs, context)
    deleted = [key.id for key in identity.keys] if revokes_all else []
    unread = store.list_unread("inline policies")
    if revokes_all:
        unread += store.list_unread("access keys")
    open_sessions = _SESSIONS_BY_KIND[identity.kind] if revokes_all and not outcome.has_ended_sessions else ""
    if as_json:
        report = {"principal": identity.arn, **_build_json("revoked", revoked), "deleted_access_keys": deleted}
        print_json({**report, "sessions_not_ended": open_sessions, "coverage": Coverage("revoked access", (), unread)})
    if unread:
        reasons = [f"{place.what}; {place.next_step}" for place in unread]
        print_message(f"the revocation is not complete, so {identity.arn} may keep its access", *reasons)
    revoked_keys = [scope.resource for scope in revoked]
    names = fetch_key_names(store.open_lookup, (*wanted, *revoked_keys, *(scope.resource for scope in remaining)))
    if revoked or deleted:
        lines = (*_format_access(revoked, names), *(f"access key {key}" for key in deleted))
        print_message(f"revoked from {identity.arn}:", *lines)
    _explain_sessions(outcome, open_sessions)
    matched = {*revoked_keys, *(job for jobs in revoked.values() for job in jobs)}
    unmatched = [option for option in (*wanted, *options.jobs) if option not in matched]
    if not unread and (unmatched or not (revoked or deleted)):
        print_message(
            f"keystead access had granted {identity.arn} nothing for {_format_jobs(unmatched or ['any key'], context)}",
            f"see {format_command('access', 'list', name)}",
        )
    warn_of_keys_in_use(usage, identity.keys if deleted else ())
    warn_of_similar_names(identities, identity)
    if remaining or not unread:
        print_message("these jobs remain:" if remaining else "no jobs remain", *_format_access(remaining, names))
    _explain_reencrypt_job(remaining)
    _warn_of_other_access(identity, revoked, remaining)
    _print_remaining_access(remove_jobs(identity), sorted({*wanted, *revoked_keys} - {ALL_KEYS}), store, names)
    return ExitStatus.WAITING if unread else ExitStatus.DONE


def _remove_jobs(keys: list[str], jobs: tuple[str, ...], context: ContextPairs, identity: Identity) -> Identity:
    _, kept = _split_access(access_jobs.read_access(identity), keys, jobs, context)
    identity = access_jobs.replace_access(identity, kept)
    return identity if keys or jobs or context else msgspec.structs.replace(identity, keys=())


def _explain_sessions(outcome: Outcome, open_sessions: str) -> None:
    if outcome.has_ended_sessions:
        print_message("all sessions of the user are revoked, with those of the roles that it assumed")
    elif open_sessions:
        command = format_command("principal", "end-sessions", outcome.before.arn)
        print_message(f"not ended: {open_sessions}", f"to end them, run on the host: {command}")


def _warn_of_other_access(identity: Identity, revoked: access_jobs.Access, remaining: access_jobs.Access) -> None:
    if "admin" in remaining.get(Scope(ALL_KEYS), ()):
        print_message("warning: the job admin still lets it use all keys")
    # The job create may have been revoked earlier, so this applies to every prefix.
    if any(is_prefix(scope.resource) for scope in revoked):
        print_message(
            "warning: it keeps what the keys' own policies allow: it may still destroy keys that it created (ShredKey)",
            f"to end that, delete its access keys, or remove it: {format_command('principal', 'remove', identity.arn)}",
        )
    if others := access_jobs.list_other_policies(identity):
        print_message(f"warning: these policies remain, and may still allow access: {', '.join(others)}")
    if identity.certificates and not remaining:
        command = format_command("kmip", "revoke", identity.arn, "--all")
        print_message(f"warning: its KMIP certificates stay valid; to revoke them, run: {command}")


def _print_remaining_access(identity: Identity, keys: list[str], store: AccessStore, names: Mapping[str, str]) -> None:
    """Say what all policies and grants still allow on these keys. A failure must not look like a failed revocation."""
    directory, left_out = store.read_callers(identity)
    if left_out:
        print_message(f"not read, so the remaining access may differ: {', '.join(left_out)}")
    for arn in filterfalse(is_prefix, keys):
        region, account = arn.split(":")[3:5]
        try:
            key = fetch_key_facts(store.open_lookup(account, region), arn)
        except errors.OperatorError as error:
            print_message(f"the remaining access to {arn} was not checked: {error.problem}")
            continue
        for access in list_key_access(key, directory, only=identity.arn):
            name = format_principal(access.principal, identity.account)
            print_message(
                f"{name} still has access to {_format_resource(arn, names)}:", *format_permissions(access, key)
            )
        if key.unread:
            print_message(f"more access to {arn} may remain", *(f"could not read {part}" for part in key.unread))
        if key.metadata is None:  # every further key would wait for the same timeout
            break
    print_message(f"the policies and grants of other keys were not checked; on the host, see {_format_who_command([])}")


def _split_access(
    access: access_jobs.Access, keys: list[str], jobs: tuple[str, ...], context: ContextPairs
) -> tuple[dict[Scope, list[str]], dict[Scope, list[str]]]:
    """Return the jobs that the options select, and the others. An option that is not given selects everything."""
    selected: dict[Scope, list[str]] = {}
    others: dict[Scope, list[str]] = {}
    for scope, granted in access.items():
        has_context = access_jobs.fold_names(context) <= access_jobs.fold_names(scope.context)
        for job in granted:
            is_named_account_job = scope.resource == ALL_KEYS and job in jobs
            is_selected = (not keys or scope.resource in keys) and (not jobs or job in jobs) and has_context
            (selected if is_selected or is_named_account_job else others).setdefault(scope, []).append(job)
    return selected, others


def _expand_principal(identities: Identities, name: str) -> str:
    """Return the ARN of a user or role. A name that nobody has yet is a user's."""
    arn = principals.expand_to_arn(identities, name)
    if "/" not in arn and name != "root" and not name.startswith("arn:"):
        arn = principals.expand_to_arn(identities, f"user/{name}")
    if not principals.get_unique_id_prefix(arn):
        raise errors.UsageError("a root user always has access to its account's keys", "name a user or a role")
    return arn


def _find_or_default(identities: Identities, default: Identity) -> Identity:
    return next((identity for identity in identities if identity.arn == default.arn), default)


def _choose_jobs(options: AccessOptions, context: ContextPairs, lookup: KeyLookup) -> dict[Scope, list[str]]:
    """Return the jobs to grant, by scope; raises OperatorError unless every option contributes one."""
    account_jobs = [job for job in options.jobs if job in ACCOUNT_JOBS]
    key_jobs = [job for job in options.jobs if job not in ACCOUNT_JOBS]
    if not options.keys and (key_jobs or not account_jobs):
        raise errors.UsageError("no key was specified", "add --key NAME; only view and admin need none")
    if options.keys and account_jobs and not key_jobs:
        raise errors.UsageError(
            f"the job {account_jobs[0]} applies to all keys", "omit --key, or add a job for it, such as --job decrypt"
        )
    if CREATE_JOB in key_jobs and not any(map(lookup.build_prefix_arn, options.keys)):
        raise errors.UsageError("the job create needs a prefix of key names", "add one, such as --key 'tenant/*'")
    granted = dict(_choose_jobs_for_key(key, key_jobs, context, lookup) for key in options.keys)
    for job in key_jobs:
        if not any(job in jobs for jobs in granted.values()):
            raise errors.UsageError(
                f"none of the keys can {job}", f"see their usage with {format_command('key', 'show')}"
            )
    return granted | ({Scope(ALL_KEYS): account_jobs} if account_jobs else {})


def _choose_jobs_for_key(
    key: str, jobs: list[str], context: ContextPairs, lookup: KeyLookup
) -> tuple[Scope, list[str]]:
    if prefix := lookup.build_prefix_arn(key):
        return Scope(prefix, context), jobs or access_jobs.select_jobs("ENCRYPT_DECRYPT", ())
    try:
        metadata = lookup.describe(key)
    except errors.UnreachableError:
        if not jobs or CREATE_JOB in jobs or lookup.build_arn(key) != key:
            raise
        print_message(f"warning: {lookup.url} cannot be reached from here, so {key} was not checked")
        return Scope(key, context), jobs
    arn, usage = metadata["Arn"], metadata["KeyUsage"]
    if context and metadata["KeySpec"] != "SYMMETRIC_DEFAULT":
        raise errors.UsageError(f"{key} is not a symmetric encryption key, so it takes no context", "omit --context")
    suitable = access_jobs.select_jobs(usage, jobs)
    if not suitable:
        raise errors.UsageError(
            f"the key {key} has the usage {usage}, which suits none of the jobs",
            "choose another job with --job, or write a policy as in docs/how-to/users-and-roles.md",
        )
    return Scope(arn, context), suitable


def _resolve_key(key: str, lookup: KeyLookup) -> str:
    """Return a key's ARN. An ID or ARN needs no request, so that access to a deleted key can be revoked too."""
    return lookup.build_prefix_arn(key) or lookup.build_arn(key) or lookup.describe(key, may_be_held=True)["Arn"]


def _format_access(access: access_jobs.Access, names: Mapping[str, str]) -> Iterable[str]:
    return (f"{_format_jobs(jobs, pairs)}: {_format_resource(key, names)}" for (key, pairs), jobs in access.items())


def _format_jobs(jobs: Iterable[str], context: Iterable[tuple[str, str]]) -> str:
    pairs = shlex.join(f"{name}={value}" for name, value in sorted(context))
    return ", ".join(jobs) + (f" with the context {pairs}" if pairs else "")


def _format_resource(resource: str, names: Mapping[str, str]) -> str:
    if is_prefix(resource):
        return f"keys named {resource.partition(':alias/')[2]} in {resource.split(':')[3]}"
    if name := names.get(resource):
        return f"{name} ({resource})"
    return "all keys" if resource == ALL_KEYS else resource
