"""``keystead access grant``, ``list`` and ``revoke``: who may do which job with which key."""

import shlex
from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import urlsplit

import msgspec

from keystead import errors
from keystead.admin.iam.key_lookup import KeyLookup
from keystead.admin.iam.principals import lock_identity_store, read_identity_store
from keystead.client.output_file import create_output_file
from keystead.client.profile_file import Profile, format_profile_file, parse_profile_file
from keystead.client.streams import read_file
from keystead.core.identities import access_jobs, principals
from keystead.core.identities.access_jobs import ACCOUNT_JOBS, ALL_KEYS, JOBS_BY_KEY_USAGE
from keystead.core.identities.principals import AccessKey, Identities, Identity
from keystead.core.key_text import normalize_key
from keystead.host.system import HostClock
from keystead.host.terminal import ExitStatus, print_json, print_message
from keystead.identifiers import is_key_id, parse_arn
from keystead.output.formatting import create_console, create_table, format_command
from keystead.primitives.certificates import extract_certificates


class AccessOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options that the commands share."""

    data: Path
    keys: tuple[str, ...]
    jobs: tuple[str, ...] = ()
    region: str | None
    ca_bundle: Path | None


class AccessReport(msgspec.Struct, frozen=True):
    """One entry of ``keystead access list --json``."""

    principal: str
    key: str
    """The key's ARN, or ``*`` for all keys."""
    name: str
    """A name of the key; empty if none is known."""
    jobs: list[str]


def grant_access(name: str, options: AccessOptions, output: Path | None, *, as_json: bool) -> int:
    """Let a principal do jobs, creating it if needed. A user without an access key also gets a profile."""
    identities = read_identity_store(options.data).identities
    arn = _expand_principal(identities, name)
    lookup = KeyLookup(options.data, arn.split(":")[4], options.region, options.ca_bundle)
    certificates = _read_certificates(lookup.ca_bundle)
    granted = _choose_jobs(options, lookup)
    existing = _find_or_default(identities, Identity(arn, ""))
    if output is None and existing.kind == "user" and not any(key.active for key in existing.keys):
        output = Path(f"{existing.name[2]}.profile")
    overwrite = output is not None and _is_revoked_profile(output, existing, identities, lookup.endpoint.url)
    with ExitStack() as files:
        # The files are opened first, so that a wrong path creates no access key whose secret nobody has.
        advice = "choose another file with --output"
        file = output and files.enter_context(create_output_file(output, overwrite=overwrite, advice=advice))
        if output and certificates:
            ca_file = create_output_file(_locate_ca_bundle(output), overwrite=True, advice=advice)
            files.enter_context(ca_file).write(certificates)
        key = _store_access(options.data, arn, granted, adds_access_key=output is not None)
        if output and file and key:
            profile = _build_profile(existing.name[2], lookup, certificates, key)
            file.write(format_profile_file(profile, _locate_ca_bundle(output)).encode())
    if as_json:
        print_json({"principal": arn, "granted": granted, "profile": output and str(output)})
    print_message(f"granted to {arn}:", *_format_access(granted))
    if output is not None:
        _explain_profile(output, existing.name[2], lookup.endpoint.url)
    elif existing.kind == "user":
        print_message(
            "the user's access key stays valid; to write a profile with another access key, add --output FILE"
        )
    elif not existing.trust:
        print_message("nobody can assume this role yet; see docs/how-to/assume-a-role.md")
    return ExitStatus.DONE


def _is_revoked_profile(path: Path, user: Identity, identities: Identities, url: str) -> bool:
    """Return whether a file is the user's profile for this host, with an access key that has been deleted."""
    try:
        profile = parse_profile_file(read_file(path).decode()) if path.is_file() else None
    except (errors.OperatorError, errors.FormatError, UnicodeDecodeError):
        return False
    if profile is None or (profile.name, profile.endpoint) != (user.name[2], url):
        return False
    return all(key.id != profile.access_key_id for identity in identities for key in identity.keys)


def _store_access(data: Path, arn: str, granted: access_jobs.Access, *, adds_access_key: bool) -> AccessKey | None:
    with lock_identity_store(data, "grant-access") as credentials:
        now = HostClock().now()
        new = Identity(arn, credentials.generate_id(principals.get_unique_id_prefix(arn)), created=now)
        identity = _find_or_default(credentials.identities, new)
        access = access_jobs.read_access(identity)
        for resource, jobs in granted.items():
            access.setdefault(resource, []).extend(jobs)
        identities = principals.put_identity(credentials.identities, access_jobs.replace_access(identity, access))
        key = credentials.generate_access_key("AKIA") if adds_access_key else None
        if key is not None:
            identities = principals.add_access_key(identities, arn, key, now)
        credentials.replace_identities(identities)
    return key


def list_access(name: str | None, options: AccessOptions, *, as_json: bool) -> int:
    """Print the jobs of all principals or of one, for all keys or for some."""
    identities = read_identity_store(options.data).identities
    chosen = identities if name is None else (principals.find_identity(identities, name),)
    lookup = KeyLookup(options.data, chosen[0].account, options.region, options.ca_bundle)
    wanted = [_resolve_key(key, lookup, chosen[0].account) for key in options.keys]
    rows = [
        (identity.arn, resource, jobs)
        for identity in chosen
        for resource, jobs in access_jobs.read_access(identity).items()
        if not wanted or resource in (*wanted, ALL_KEYS)
    ]
    names = lookup.fetch_names() if rows else {}
    reports = [AccessReport(arn, key, names.get(key.rpartition("/")[2], ""), jobs) for arn, key, jobs in rows]
    if as_json:
        print_json(reports)
    elif reports:
        table = create_table("principal", "key", "may")
        for report in reports:
            principal = report.principal.removeprefix(f"arn:aws:iam::{identities[0].account}:")
            table.add_row(principal, report.name or _format_resource(report.key), ", ".join(report.jobs))
        create_console().print(table)
    else:
        print_message("keystead access has granted nothing that matches")
    others = [
        identity.arn for identity in chosen if identity.kind != "root" and access_jobs.list_other_policies(identity)
    ]
    print_message(
        "not listed: the root user, and what key policies and grants allow",
        *(f"{arn} has other policies; see {format_command('principal', 'show')}" for arn in others),
    )
    return ExitStatus.DONE


def revoke_access(name: str, options: AccessOptions, *, as_json: bool) -> int:
    """Take some jobs away from a principal. Without keys and jobs, take all of them and delete its access keys."""
    identities = read_identity_store(options.data).identities
    identity = principals.find_identity(identities, _expand_principal(identities, name))
    lookup = KeyLookup(options.data, identity.account, options.region, options.ca_bundle)
    wanted = [_resolve_key(key, lookup, identity.account) for key in options.keys]
    for key in set(wanted) - access_jobs.read_access(identity).keys():
        lookup.describe(key)  # a mistyped ID must not pass for access that is already revoked
    with lock_identity_store(options.data, "revoke-access") as credentials:
        identity = principals.find_identity(credentials.identities, identity.arn)
        revoked, remaining = _split_access(access_jobs.read_access(identity), wanted, options.jobs)
        deleted = [] if wanted or options.jobs else [key.id for key in identity.keys]
        identities = principals.put_identity(credentials.identities, access_jobs.replace_access(identity, remaining))
        for key_id in deleted:
            identities = principals.remove_access_key(identities, key_id)
        credentials.replace_identities(identities)
    if as_json:
        print_json({"principal": identity.arn, "revoked": revoked, "deleted_access_keys": deleted})
    if revoked or deleted:
        lines = (*_format_access(revoked), *(f"access key {key}" for key in deleted))
        print_message(f"revoked from {identity.arn}:", *lines)
    matched = {*revoked, *(job for jobs in revoked.values() for job in jobs)}
    unmatched = [option for option in (*wanted, *options.jobs) if option not in matched]
    if unmatched or not (revoked or deleted):
        print_message(
            f"keystead access had granted {identity.arn} nothing for {', '.join(unmatched) or 'any key'}",
            f"see {format_command('access', 'list', name, data=options.data)}",
        )
    if "admin" in remaining.get(ALL_KEYS, ()):
        print_message("warning: the job admin still lets it use all keys")
    if others := access_jobs.list_other_policies(identity):
        print_message(f"warning: these policies remain, and may still allow access: {', '.join(others)}")
    return ExitStatus.DONE


def _split_access(
    access: access_jobs.Access, keys: list[str], jobs: tuple[str, ...]
) -> tuple[dict[str, list[str]], dict[str, list[str]]]:
    """Return the jobs that the options select, and the others. An option that is not given selects everything."""
    selected: dict[str, list[str]] = {}
    others: dict[str, list[str]] = {}
    for resource, granted in access.items():
        for job in granted:
            is_named_account_job = resource == ALL_KEYS and job in jobs
            is_selected = (not keys or resource in keys) and (not jobs or job in jobs)
            (selected if is_selected or is_named_account_job else others).setdefault(resource, []).append(job)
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


def _choose_jobs(options: AccessOptions, lookup: KeyLookup) -> dict[str, list[str]]:
    """Return the jobs to grant, by resource; raises OperatorError unless every option contributes one."""
    account_jobs = [job for job in options.jobs if job in ACCOUNT_JOBS]
    key_jobs = [job for job in options.jobs if job not in ACCOUNT_JOBS]
    if not options.keys and (key_jobs or not account_jobs):
        raise errors.UsageError("no key was specified", "add --key NAME; only view and admin need none")
    if options.keys and account_jobs and not key_jobs:
        raise errors.UsageError(
            f"the job {account_jobs[0]} applies to all keys", "omit --key, or add a job for it, such as --job decrypt"
        )
    granted = dict(_choose_jobs_for_key(key, key_jobs, lookup) for key in options.keys)
    for job in key_jobs:
        if not any(job in jobs for jobs in granted.values()):
            raise errors.UsageError(
                f"none of the keys can {job}", f"see their usage with {format_command('key', 'show')}"
            )
    return granted | ({ALL_KEYS: account_jobs} if account_jobs else {})


def _choose_jobs_for_key(key: str, jobs: list[str], lookup: KeyLookup) -> tuple[str, list[str]]:
    try:
        arn, usage = lookup.describe(key)
    except errors.UnreachableError:
        if not (jobs and _is_key_arn(key)):
            raise
        print_message(f"warning: {lookup.endpoint.url} cannot be reached from here, so {key} was not checked")
        return key, jobs
    suitable = [job for job in JOBS_BY_KEY_USAGE.get(usage, ()) if not jobs or job in jobs]
    if not suitable:
        raise errors.UsageError(
            f"the key {key} has the usage {usage}, which suits none of the jobs",
            "choose another job with --job, or write a policy as in docs/how-to/users-and-roles.md",
        )
    return arn, suitable


def _resolve_key(key: str, lookup: KeyLookup, account: str) -> str:
    """Return a key's ARN. An ID or ARN needs no request, so that access to a deleted key can be revoked too."""
    if is_key_id(key):
        return f"arn:aws:kms:{lookup.region}:{account}:key/{key}"
    return key if _is_key_arn(key) else lookup.describe(key)[0]


def _is_key_arn(key: str) -> bool:
    return parse_arn(key) is not None and "*" not in key and is_key_id(key.partition(":key/")[2])


def _read_certificates(ca_bundle: str) -> bytes:
    """Return only the certificates of a PEM file, so that a private key in it never reaches a profile."""
    if not ca_bundle:
        return b""
    try:
        return extract_certificates(normalize_key(read_file(Path(ca_bundle)), "CERTIFICATE"))
    except errors.FormatError:
        raise errors.ForbiddenError(f"{ca_bundle} has no certificate", "name a PEM file with --ca-bundle") from None


def _locate_ca_bundle(profile: Path) -> Path:
    return Path(f"{profile.absolute()}.ca.pem")


def _build_profile(name: str, lookup: KeyLookup, certificates: bytes, key: AccessKey) -> Profile:
    endpoint = lookup.endpoint
    services = {"sts": endpoint.identity, "iam": endpoint.identity, "s3": endpoint.storage}
    return Profile(
        name=name,
        region=lookup.region,
        endpoint=endpoint.url,
        services={service: url for service, url in services.items() if url},
        certificates=certificates,
        access_key_id=key.id,
        secret_access_key=key.secret.decode(),
    )


def _explain_profile(path: Path, name: str, url: str) -> None:
    print_message(
        f"wrote {path}, which contains a secret access key: pass it on privately",
        f"for an application: export AWS_CONFIG_FILE={shlex.quote(str(path.absolute()))} AWS_PROFILE={name}",
        f"on another computer: {format_command('access', 'import', path.name)}",
    )
    if urlsplit(url).hostname in {"localhost", "127.0.0.1", "::1"}:
        print_message(f"{url} can be reached only from this host; for other computers, see docs/how-to/tls.md")


def _format_access(access: access_jobs.Access) -> Iterable[str]:
    return (f"{', '.join(jobs)}: {_format_resource(resource)}" for resource, jobs in access.items())


def _format_resource(resource: str) -> str:
    return "all keys" if resource == ALL_KEYS else resource
