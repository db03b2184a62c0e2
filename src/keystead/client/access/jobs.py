"""``keystead access grant``, ``list`` and ``revoke``: who may do which job with which key."""

from collections.abc import Iterable, Iterator
from functools import partial
from itertools import permutations, product
from pathlib import Path
from typing import Final

import msgspec

from keystead import errors
from keystead.client.access import job_results, key_revocation
from keystead.client.access.effects import DESTROYED, Surroundings, fetch_keys, is_single_key
from keystead.client.access.job_results import format_access, format_jobs, format_resource
from keystead.client.access.key_lookup import KeyLookup, fetch_alias_arns, fetch_key_names
from keystead.client.access.named_access import Evidence, NamedAccess, NamedAccessCheck
from keystead.client.access.principal_names import find_principal, format_principal, warn_of_similar_names
from keystead.client.access.profiles import (
    build_json_of_files,
    delete_unsaved_access_key,
    describe_existing_profile,
    ensure_profile,
    explain_profile,
    write_profile,
)
from keystead.client.access.store import AccessStore, Change
from keystead.client.access.unfinished_profile import find_interrupted_period
from keystead.core.access.keys import KeyFacts
from keystead.core.identities import access_jobs, principals
from keystead.core.identities.access_jobs import (
    ACCOUNT_JOBS,
    ALL_KEYS,
    CREATE_JOB,
    ERASE_JOB,
    PREFIX_JOBS,
    ContextPairs,
    Scope,
    is_prefix,
)
from keystead.core.identities.ended_access import end_access
from keystead.core.identities.principals import Identities, Identity
from keystead.host.advice import format_replacement
from keystead.output.coverage import Coverage, Unread
from keystead.output.formatting import format_command
from keystead.output.result import Remark, Result, Table

_MAX_NAMED_PRINCIPALS: Final = 10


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
    store: AccessStore, name: str, options: AccessOptions, context: ContextPairs, output: Path | None
) -> Result:
    """Let a principal do jobs, creating it if needed. A user without an access key also gets a profile."""
    if output is not None and not (options.keys or options.jobs or context):
        return ensure_profile(store, name, output)
    access_jobs.check_context(context, options.jobs)
    identities = store.read_identities(name, "inline policies", "access keys")
    arn = _expand_principal(identities, name)
    existing = _find_or_default(identities, Identity(arn, ""))
    if existing.kind == "role" and "/" not in name:
        raise errors.UsageError(
            f"nothing was granted, because {name} is a role, and all who can assume it would get this access",
            f"for a user, write user/{name}; for the role, run: {format_replacement(name, f'role/{name}')}",
        )
    lookup = store.open_lookup(existing.account)
    granted = _choose_jobs(options, context, lookup)
    path = output or Path(f"{existing.name[2]}.profile")
    held = access_jobs.read_access(existing)
    is_about_profile = output is not None or _lacks_access_key(existing) or find_interrupted_period(path)
    if is_about_profile and not options.jobs:  # new credentials must not widen the jobs that someone has chosen
        kept, _ = _split_access(held, [scope.resource for scope in granted], (), context)
        kept_resources = {scope.resource for scope in kept}
        granted = kept | {scope: jobs for scope, jobs in granted.items() if scope.resource not in kept_resources}
    _refuse_pointless_limits(arn, held, granted, store)
    _refuse_erasing_by_creator(_add_jobs(granted, existing), granted, options.keys)
    change = Change(arn=arn, event="grant-access", decide=partial(_add_jobs, granted), may_create=True)
    existing, notes = delete_unsaved_access_key(store, existing, path)
    files: dict[str, object] = {"profile": None, "files": []}
    if _lacks_access_key(existing) or (output is not None and existing.kind != "user"):  # a role is refused there
        profile, outcome = write_profile(store, path, lookup.region, change, existing)
        files = build_json_of_files(path, profile)
        notes += explain_profile(path, profile)
        notes += job_results.describe_earlier_holder(existing, granted)
    else:
        outcome = store.apply(change)
        if output is not None:
            files, notes = describe_existing_profile(existing, name, output)
    notes += warn_of_similar_names(identities, existing)
    around = _read_surroundings(store, change.decide(existing), [scope.resource for scope in granted], lookup.region)
    identity = principals.find_identity(tuple(around.directory.list_identities(())), arn)
    stored = job_results.StoredGrant(identity, granted, outcome.installation, files, outcome.has_changed)
    return job_results.describe_grant(stored, around, notes)


def _lacks_access_key(identity: Identity) -> bool:
    return identity.kind == "user" and not any(key.active for key in identity.keys)


def _read_surroundings(store: AccessStore, changed: Identity, resources: Iterable[str], region: str) -> Surroundings:
    directory, left_out = store.read_callers(changed)
    return Surroundings(directory, left_out, fetch_keys(store.open_lookup, resources, changed.account, region))


def _refuse_pointless_limits(
    arn: str, held: access_jobs.Access, granted: access_jobs.Access, store: AccessStore
) -> None:
    """Raise ForbiddenError if the principal would have a job both with an encryption context and without it."""
    access = {scope: [*held.get(scope, ()), *granted.get(scope, ())] for scope in (*held, *granted)}
    for wide, narrow in permutations(access, 2):
        if (wide in granted or narrow in granted) and access_jobs.lifts_limit(wide, narrow, access):
            matching, coverage = _match_resources({wide.resource}, [narrow.resource], store)
            if wide.resource in matching or coverage.unread:
                wider, narrower = format_access({wide: access[wide], narrow: access[narrow]}, {})
                raise errors.ForbiddenError(
                    f"nothing was granted, because '{wider}' could lift the limit of '{narrower}'",
                    f"give both the same --context, or revoke the old one; see {format_command('access', 'list', arn)}",
                )


def _refuse_erasing_by_creator(changed: Identity, granted: access_jobs.Access, keys: Iterable[str]) -> None:
    """Raise ForbiddenError if the principal would have the job erase, and the Deny of the job create defeat it."""
    is_eraser = any(ERASE_JOB in jobs for jobs in access_jobs.read_access(changed).values())
    if not is_eraser or access_jobs.GUARD_POLICY_NAME not in changed.policy_names:
        return
    prefixes = [word for key in keys if key.endswith("*") for word in ("--key", key)]
    for job, suffix in ((ERASE_JOB, "eraser"), (CREATE_JOB, "creator")):
        if any(job in jobs for jobs in granted.values()):
            command = format_command("access", "grant", f"{changed.arn}-{suffix}", *prefixes, "--job", job)
            raise errors.ForbiddenError(
                "nothing was granted, because a principal with the job create, now or earlier, may not shred keys",
                f"give the job {job} to a separate one: {command}",
            )


def _add_jobs(granted: access_jobs.Access, identity: Identity) -> Identity:
    access = access_jobs.read_access(identity)
    for scope, jobs in granted.items():
        access.setdefault(scope, []).extend(jobs)
    identity = access_jobs.replace_access(identity, access, renewed=granted)
    if identity.total_policy_bytes > principals.MAX_TOTAL_POLICY_BYTES:
        raise errors.ForbiddenError(
            f"the policies of {identity.arn} have no room for {len(access)} keys or contexts, so nothing was granted",
            "revoke single keys, and grant a prefix of their names instead, such as --key 'tenant/*'; "
            "see docs/how-to/give-access.md#a-key-per-tenant",
        )
    return identity


def list_access(store: AccessStore, name: str | None, options: AccessOptions) -> Result:
    """Return the jobs of all principals or of one, for all keys or for some."""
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
    remarks = coverage.list_remarks()
    if not reports and not coverage.unread:
        remarks.append(Remark("keystead access has granted nothing that matches"))
    remarks += _explain_other_access(chosen, wanted)
    lines = [_build_table(reports, identities, store, lookup.region)] if reports else []
    return Result(report=reports, lines=lines, remarks=remarks, status=coverage.status)


def _explain_other_access(listed: Identities, keys: list[str]) -> Iterator[Remark]:
    """Say in one line where to find the access that a list of jobs omits."""
    others = [entry.arn for entry in listed if entry.kind != "root" and access_jobs.list_other_policies(entry)]
    if keys:  # that command also evaluates the other policies
        who = job_results.format_who_command(keys)
        yield Remark(f"these are only jobs; for everyone who can use a key, on the host run: {who}")
    elif others:
        names = ", ".join(format_principal(arn, listed[0].account) for arn in others[:_MAX_NAMED_PRINCIPALS])
        if omitted := len(others[_MAX_NAMED_PRINCIPALS:]):
            names += f" and {omitted} more"
        show = format_command("principal", "show", others[0])
        yield Remark(f"{names} {'has' if len(others) == 1 else 'have'} other policies; on the host, see {show}")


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


def _build_table(reports: list[AccessReport], identities: Identities, store: AccessStore, region: str) -> Table:
    listed = {report.principal for report in reports}
    unlisted_keys = {identity.arn: identity.keys for identity in identities if identity.arn in listed}
    usage = store.read_usage(key for keys in unlisted_keys.values() for key in keys)
    rows: list[list[str | list[str]]] = []
    for report in reports:
        key = report.name or format_resource(report.key, {})
        if report.name and (key_region := report.key.split(":")[3]) != region:
            key += f" in {key_region}"
        principal = format_principal(report.principal, identities[0].account)
        access_keys = list(map(usage.describe, unlisted_keys.pop(report.principal, ())))
        rows.append([principal, key, format_jobs(report.jobs, report.context.items()), access_keys])
    return Table(("principal", "key", "may", "access keys"), rows)


def revoke_access(store: AccessStore, names: list[str], options: AccessOptions, context: ContextPairs) -> Result:
    """Delete access keys, or take access from one principal."""
    others = [name for name in names if not key_revocation.names_access_key(store, name)]
    if others and len(names) > 1:
        raise errors.UsageError(
            f"nothing was revoked, because {others[0]} is not the ID of an access key",
            "name either one user or role, or only access keys",
        )
    if not others:
        if options.keys or options.jobs or context:
            raise errors.UsageError(
                "nothing was revoked, because an access key can only be revoked whole",
                "omit --key, --job and --context, or name its user",
            )
        return key_revocation.revoke_access_keys(store, names)
    (name,) = names
    identities = store.read_identities(name)
    arn = _expand_principal(identities, name)
    if all(known.arn != arn for known in identities) and (removal := store.confirm_removal(name)):
        removed, place = removal.before.arn, removal.installation
        report = {"principal": removed, "installation": place, "revoked": {}, "deleted_access_keys": []}
        verdict = f"{removed} is already removed at {place}"
        return Result(report=report, changed=False, lines=[verdict], status=removal.status)
    return _revoke_from_principal(store, identities, find_principal(identities, arn), options, context)


def _revoke_from_principal(
    store: AccessStore, identities: Identities, identity: Identity, options: AccessOptions, context: ContextPairs
) -> Result:
    """Take some jobs away from a principal. If nothing selects some, end all of its access."""
    lookup = store.open_lookup(identity.account)
    wanted, unresolved = _resolve_revoked_keys(options, identity, lookup)
    usage = store.read_usage(identity.keys)
    revokes_all = not (wanted or options.jobs or context)
    decide = partial(_remove_jobs, wanted, options.jobs, context)
    if revokes_all:
        decide = partial(end_access, store.read_managed_policies(identity))
    # Sessions that an operator created, and those of a role, depend on no access key.
    outcome = store.apply(Change(arn=identity.arn, event="revoke-access", decide=decide, ends_sessions=revokes_all))
    identity = outcome.before
    revoked, kept = _split_access(access_jobs.read_access(identity), wanted, options.jobs, context)
    unread = store.list_unread("inline policies")
    notes = list(warn_of_similar_names(identities, identity))
    if revokes_all:
        unread += store.list_unread("access keys", "managed policies")
        notes += map(Remark, usage.list_warnings(identity.keys))
    revocation = job_results.Revocation(
        keys=wanted,
        jobs=options.jobs,
        context=context,
        outcome=outcome,
        after=decide(identity),
        revoked=revoked,
        kept=kept,
        unresolved=unresolved,
        coverage=Coverage("revoked access", (), unread),
    )
    resources = sorted({*wanted, *(scope.resource for scope in revoked)} - unresolved.keys())
    read = fetch_keys(store.open_lookup, filter(is_single_key, resources), identity.account, lookup.region)
    keys = {arn: key for arn, key in read.items() if key.unread != DESTROYED}
    if revokes_all:
        directory, left_out = store.read_callers(revocation.after)
        naming, unsearched = store.find_keys_that_name(identity)
        around = Surroundings(directory, [*left_out, *unsearched], {key.arn: key for key in naming} | keys)
        evidence = Evidence()
    else:
        regions = {lookup.region, *(resource.split(":")[3] for resource in resources if resource != ALL_KEYS)}
        around, evidence = _check_named_access(store, revocation, keys, regions)
    named = (*resources, *filter(is_single_key, evidence.allowed), *(scope.resource for scope in kept))
    return job_results.describe_revocation(
        revocation, around, fetch_key_names(store.open_lookup, named), notes, evidence
    )


def _resolve_revoked_keys(
    options: AccessOptions, identity: Identity, lookup: KeyLookup
) -> tuple[list[str], dict[str, errors.OperatorError]]:
    """Return the resource of each ``--key``, and the errors of those that stay as they were typed.

    One mistyped key must not keep the other selectors from taking effect. If there are none, its error is raised.
    """
    granted = {scope.resource for scope in access_jobs.read_access(identity)}
    wanted = []
    unresolved: dict[str, errors.OperatorError] = {}
    for key in options.keys:
        try:
            resource = _resolve_key(key, lookup)
            if not is_prefix(resource) and resource not in granted:
                lookup.describe(resource, may_be_held=True)  # a mistyped ID must not pass for revoked access
        except (errors.NotFoundError, errors.ForbiddenError, errors.UnreachableError) as error:
            resource, unresolved[key] = key, error
        wanted.append(resource)
    if unresolved and unresolved.keys() == set(wanted) and set(options.jobs).isdisjoint(ACCOUNT_JOBS):
        raise next(iter(unresolved.values()))
    return wanted, unresolved


def _check_named_access(
    store: AccessStore, revocation: job_results.Revocation, keys: dict[str, KeyFacts], regions: Iterable[str]
) -> tuple[Surroundings, Evidence]:
    directory, left_out = store.read_reachable_callers(revocation.after)
    named = NamedAccess(revocation.keys, revocation.jobs, revocation.context)
    check = NamedAccessCheck(named, revocation.after, directory, regions)
    selected, unsearched = store.search_keys(check) if check.searched else ([], [])
    # A destroyed key loses its names, but keeps its policy.
    nameless = [key.arn for key in selected if not key.aliases and key.metadata is None]
    reread = fetch_keys(store.open_lookup, nameless, revocation.after.account, "")
    evidence = check.evaluate(keys, (key for key in selected if reread.get(key.arn, key).unread != DESTROYED))
    return Surroundings(directory, [*left_out, *unsearched], {**evidence.allowed, **keys}), evidence


def _remove_jobs(keys: list[str], jobs: tuple[str, ...], context: ContextPairs, identity: Identity) -> Identity:
    _, kept = _split_access(access_jobs.read_access(identity), keys, jobs, context)
    return access_jobs.replace_access(identity, kept)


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
    for job in PREFIX_JOBS:
        if job in key_jobs and not any(map(lookup.build_prefix_arn, options.keys)):
            raise errors.UsageError(f"the job {job} needs a prefix of key names", "add one, such as --key 'tenant/*'")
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
        if not jobs or set(PREFIX_JOBS) & set(jobs) or lookup.build_arn(key) != key:
            raise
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
