"""Turns what ``keystead access grant`` and ``revoke`` have done and found into their results."""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

import msgspec

from keystead.client.access.effects import (
    RemainingAccess,
    Surroundings,
    find_obstacles,
    find_remaining_access,
    is_single_key,
    is_still_allowed,
)
from keystead.client.access.named_access import Evidence
from keystead.client.access.principal_names import format_permissions, format_principal
from keystead.client.access.store import UNREAD_ACCOUNTS, UNREAD_LIMITS, UNREAD_REGIONS, UNREAD_ROLES, Outcome
from keystead.core.access.keys import ASSUMED_POLICY_NAME, KeyFacts
from keystead.core.access.permissions import PrincipalAccess
from keystead.core.identities import access_jobs
from keystead.core.identities.access_jobs import ALL_KEYS, Access, ContextPairs, Scope, is_prefix
from keystead.core.identities.ended_access import keep_denials
from keystead.core.identities.iam_steps import EMPTY_TRUST_POLICY
from keystead.core.identities.principals import Identity
from keystead.core.keys.kmip import KMIP_POLICY_NAME
from keystead.errors import OperatorError
from keystead.host.advice import format_command
from keystead.host.arguments import format_pair
from keystead.host.exit_status import ExitStatus
from keystead.output.coverage import Coverage
from keystead.output.result import Remark, Result

_SESSIONS_BY_KIND: Final = {
    "user": "sessions that an operator created for the user, and those of the roles that they assumed",
    "role": "the role's sessions, which lose only its policies, and those of the roles that they assumed",
}
"""The sessions that do not end with a principal's access keys."""
_MAX_ITEMS_IN_VERDICT: Final = 2
"""More jobs and access keys get a line each."""


class StoredGrant(msgspec.Struct, frozen=True):
    """The outcome of ``keystead access grant``."""

    identity: Identity
    granted: Access
    installation: str
    files: Mapping[str, object]
    """The members of the report that name the new profile."""
    has_changed: bool = True


class Revocation(msgspec.Struct, frozen=True, kw_only=True):
    """The request to ``keystead access revoke``, and its outcome."""

    keys: Sequence[str]
    jobs: Sequence[str]
    context: ContextPairs
    outcome: Outcome
    after: Identity
    revoked: Access
    kept: Access
    coverage: Coverage
    """The jobs and access keys that could not be read, and so were not revoked."""
    unresolved: Mapping[str, OperatorError] = {}
    """Those of ``keys`` that could not be looked up."""

    @property
    def is_total(self) -> bool:
        """Whether no option has selected some of the jobs."""
        return not (self.keys or self.jobs or self.context)


def describe_grant(grant: StoredGrant, around: Surroundings, notes: Iterable[Remark]) -> Result:
    """Say what was granted, and whether it works."""
    identity, granted = grant.identity, grant.granted
    obstacles, unknown = list(find_obstacles(identity, granted, around)), around.list_unknown()
    is_blocked = any(obstacle.is_certain for obstacle in obstacles)
    headlines, remarks = [], []
    if obstacles:
        outlook = "will not" if is_blocked else "may not"
        problems = [f"{obstacle.problem} ({format_resource(obstacle.key, {})})" for obstacle in obstacles]
        headlines.append(Remark(f"warning: the jobs are stored, but {outlook} work as granted:", problems))
    verdict = f"{'granted' if grant.has_changed else 'already granted'} to {identity.arn} at {grant.installation}"
    # What --iam can never read is in the help, and the verdict does not say that the jobs work.
    policies = [part for part in around.left_out if part not in {UNREAD_ROLES, UNREAD_LIMITS}]
    if unchecked := msgspec.structs.replace(around, left_out=policies).list_unknown():
        remarks.append(Remark("whether the jobs work was not fully checked:", unchecked))
    if grant.has_changed:
        remarks += [*_explain_reencrypt_job(granted), *_explain_missing_trust(identity)]
    report = {"principal": identity.arn, "installation": grant.installation, **_build_json("granted", granted)}
    return Result(
        report={**report, **grant.files, "obstacles": obstacles, "unknown": unknown},
        changed=grant.has_changed,
        headlines=headlines,
        lines=_format_verdict(verdict, format_access(granted, {})),
        remarks=[*remarks, *notes],
        status=ExitStatus.WAITING if is_blocked else ExitStatus.DONE,
    )


def _format_verdict(text: str, items: Sequence[str]) -> list[str]:
    if len(items) > _MAX_ITEMS_IN_VERDICT:
        return [f"{text}:", *(f"  {item}" for item in items)]
    return [f"{text}: {'; '.join(items)}"]


def _explain_missing_trust(identity: Identity) -> Iterator[Remark]:
    if identity.kind == "role" and json.loads(identity.trust or EMPTY_TRUST_POLICY) == json.loads(EMPTY_TRUST_POLICY):
        yield Remark("nobody can assume this role yet; see docs/how-to/assume-a-role.md")


def describe_earlier_holder(existing: Identity, granted: Access) -> Iterator[Remark]:
    """Say what a new profile shares with whoever had the name before, in case that is someone else."""
    earlier = {scope: jobs for scope, jobs in access_jobs.read_access(existing).items() if scope not in granted}
    shared = [
        *(f"access key {key.id}" for key in existing.keys),
        *(f"KMIP certificate {certificate.fingerprint.hex()}" for certificate in existing.certificates),
        *format_access(earlier, {}),
        *(f"policy {name}" for name in access_jobs.list_other_policies(existing)),
    ]
    if shared:
        yield Remark(f"{existing.arn} existed before; if the profile is for someone else, note that it keeps:", shared)


def describe_revocation(
    revocation: Revocation, around: Surroundings, names: Mapping[str, str], notes: Iterable[Remark], evidence: Evidence
) -> Result:
    """Say what was revoked, and what access remains. ``names`` has the names of keys.

    ``evidence`` is empty for a total revocation.
    """
    identity, coverage = revocation.outcome.before, revocation.coverage
    deleted = [key.id for key in identity.keys] if revocation.is_total else []
    remaining = find_remaining_access(identity, around)
    warnings = list(_warn_of_other_access(revocation, remaining.roles, around))
    gaps = list(_list_gaps(revocation, around))
    caveat = _summarize_remaining(revocation, remaining, is_uncertain=bool(warnings or gaps))
    remarks: list[Remark] = []
    doubts = [] if revocation.is_total else list(_list_doubts(revocation, around, evidence))
    is_trusted = bool(remaining.roles) or _may_keep_certificates(revocation)
    is_open = is_trusted or is_still_allowed(remaining) if revocation.is_total else bool(doubts)
    status = ExitStatus.WAITING if is_open else coverage.status
    if revocation.kept:
        remarks.append(Remark("these jobs remain:", format_access(revocation.kept, names)))
    elif not (coverage.unread or caveat):
        remarks.append(Remark("no jobs remain"))
    if caveat:
        remarks.append(_add_gaps(caveat, gaps, around))
    remarks += _describe_remaining(identity, remaining, around.keys, names)
    if doubts:
        remarks.append(_explain_doubts(revocation, doubts))
    open_sessions = ""
    if revocation.outcome.has_ended_sessions:
        remarks.append(
            Remark(f"all sessions of the {identity.kind} are revoked, with those of the roles that it assumed")
        )
    elif revocation.is_total:
        open_sessions = _SESSIONS_BY_KIND[identity.kind]
        command = format_command("principal", "end-sessions", identity.arn)
        remarks.append(Remark(f"not ended: {open_sessions}; to end them, run on the host: {command}"))
    report: dict[str, object] = {"principal": identity.arn, "installation": revocation.outcome.installation}
    report |= {**_build_json("revoked", revocation.revoked), "deleted_access_keys": deleted}
    report |= {"also_removed": _list_other_removals(revocation), "doubts": doubts}
    return Result(
        report={**report, "sessions_not_ended": open_sessions, "coverage": coverage, "remaining_access": remaining},
        changed=revocation.outcome.has_changed,
        lines=list(_describe_revoked(revocation, deleted, names)),
        remarks=[*remarks, *warnings, *_explain_reencrypt_job(revocation.kept), *notes],
        status=max(status, revocation.outcome.status),
    )


def _list_doubts(revocation: Revocation, around: Surroundings, evidence: Evidence) -> Iterator[str]:
    """Yield each reason why the access that a partial revocation names is not shown to have ended."""
    if evidence.allowed:
        yield "some of it is still allowed"
    yield from (f"{error.problem}; {error.next_step}" for error in revocation.unresolved.values())
    for arn in revocation.keys:
        key = around.keys.get(arn)
        if key and is_single_key(arn) and (key.policy is None or key.grants is None):
            yield f"the policy and grants of {arn} could not be read"
    if set(around.left_out) - {UNREAD_LIMITS, UNREAD_ACCOUNTS, UNREAD_REGIONS}:
        yield "not everything could be checked"
    if revocation.kept:
        for selector in _list_doubtful_selectors(revocation, evidence):
            yield f"{selector} matches no job, so it may be mistyped"


def _list_doubtful_selectors(revocation: Revocation, evidence: Evidence) -> Iterator[str]:
    """Yield the selectors that match no job, unless an existing key shows that their access had ended before."""
    revoked = revocation.revoked
    matched = {name for scope, jobs in revoked.items() for name in (scope.resource, *jobs)}
    for key in revocation.keys:
        if key not in matched and key not in evidence.denied and key not in revocation.unresolved:
            yield f"--key {key}"
    if not evidence.denied:
        yield from (f"--job {job}" for job in revocation.jobs if job not in matched)
    # Every key is denied for a mistyped context.
    if revocation.context and not (any(scope.context for scope in revoked) or evidence.is_denied_in_any_context):
        yield " ".join(f"--context {format_pair(name, value)}" for name, value in sorted(revocation.context))


def _explain_doubts(revocation: Revocation, doubts: Sequence[str]) -> Remark:
    listing, ending = (format_command("access", verb, revocation.after.arn) for verb in ("list", "revoke"))
    steps = (f"to see the jobs that you can select: {listing}", f"to end all of its access: {ending}")
    return Remark("warning: the access that you named is not shown to have ended:", [*doubts, *steps])


def _may_keep_certificates(revocation: Revocation) -> bool:
    # Through IAM, only the policy that comes with certificates shows that there are any.
    outcome = revocation.outcome
    return revocation.is_total and outcome.is_remote and KMIP_POLICY_NAME in outcome.before.policy_names


def _list_other_removals(revocation: Revocation) -> list[str]:
    """Name what was removed besides jobs and access keys. Documents are quoted, because no other copy may exist."""
    before, after = revocation.outcome.before, revocation.after
    if not revocation.is_total:
        return []
    others = set(access_jobs.list_other_policies(before))
    documents = {f"policy {name}": text for name, text in before.inline_policies.items() if name in others}
    documents |= {"the trust policy": before.trust} if before.trust else {}
    allowing = {name: text for name, text in documents.items() if keep_denials(text) != text}
    return [
        *(f"the Allows of {name}: {json.dumps(json.loads(text))}" for name, text in allowing.items()),
        *(f"the Allows of {arn}" for arn in before.managed if arn not in after.managed),
        *(f"KMIP certificate {certificate.fingerprint.hex()}" for certificate in before.certificates),
    ]


def _summarize_remaining(revocation: Revocation, remaining: RemainingAccess, *, is_uncertain: bool) -> str:
    """Say whether access remains; empty if none does."""
    identity = revocation.after
    if not (remaining.by_key or remaining.unknown or is_uncertain):
        return ""
    if revocation.outcome.has_ended_sessions and (remaining.by_key or remaining.roles):
        remove = format_command("principal", "remove", identity.arn)
        return f"warning: it has no credentials, but new ones would get the access below; to end that, run: {remove}"
    roles = {access.role for found in remaining.by_key.values() for access in found} - {"", identity.arn}
    if roles:
        return f"warning: it still has access through {_join_principals(roles, identity)}"
    return "warning: some access remains" if remaining.by_key else "other access may remain"


def _list_gaps(revocation: Revocation, around: Surroundings) -> Iterator[str]:
    """Yield what was not checked, apart from the parts of single keys."""
    outcome = revocation.outcome
    yield from (part for part in around.left_out if part != UNREAD_LIMITS)
    if not outcome.has_asked_other_hosts:
        yield "whether every host has the change"


def _add_gaps(caveat: str, gaps: Sequence[str], around: Surroundings) -> Remark:
    unread_parts = msgspec.structs.replace(around, left_out=[]).list_unknown()
    if gaps:
        caveat += f". Not checked: {'; '.join(gaps)}"
    if gaps or unread_parts:
        caveat += f". On the host, see {format_who_command(list(filter(is_single_key, around.keys)))}"
    return Remark(caveat, unread_parts)


def _describe_remaining(
    identity: Identity, remaining: RemainingAccess, keys: Mapping[str, KeyFacts], names: Mapping[str, str]
) -> Iterator[Remark]:
    for arn, found in remaining.by_key.items():
        for access in found:
            who = format_principal(access.principal, identity.account)
            if access.role in remaining.roles:
                who += ", which it can assume,"
            lines = format_permissions(access, keys[arn]) if is_single_key(arn) else _list_own_sources(access)
            yield Remark(f"{who} still has access to {format_resource(arn, names)}:", lines)


def _list_own_sources(access: PrincipalAccess) -> list[str]:
    """Name the statements that allow a stand-in for many keys, apart from those of its assumed key policy."""
    sources = dict.fromkeys(source for permission in access.permissions for source in permission.allowed_by)
    return [f"allowed by {source}" for source in sources if not source.startswith(ASSUMED_POLICY_NAME)]


def _describe_revoked(revocation: Revocation, deleted: Sequence[str], names: Mapping[str, str]) -> Iterator[str]:
    installation = revocation.outcome.installation
    arn, revoked, unread = revocation.outcome.before.arn, revocation.revoked, revocation.coverage.unread
    if unread:
        yield f"the revocation at {installation} is not complete, so {arn} may keep its access"
        yield from (f"  {place.what}; {place.next_step}" for place in unread)
    lines = [
        *format_access(revoked, names),
        *(f"access key {key}" for key in deleted),
        *_list_other_removals(revocation),
    ]
    if lines:
        yield from _format_verdict(f"revoked from {arn} at {installation}", lines)
    matched = {name for scope, jobs in revoked.items() for name in (scope.resource, *jobs)}
    unmatched = [option for option in (*revocation.keys, *revocation.jobs) if option not in matched]
    if not unread and (unmatched or not lines):
        selection = format_jobs(unmatched or ["any key"], revocation.context)
        yield f"the jobs of {arn} at {installation} include nothing for {selection}"


def _warn_of_other_access(revocation: Revocation, roles: Sequence[str], around: Surroundings) -> Iterator[Remark]:
    """Yield the ways to keys that the evaluation of single keys does not show."""
    identity, resources = revocation.after, [scope.resource for scope in revocation.revoked]
    if "admin" in revocation.kept.get(Scope(ALL_KEYS), ()):
        yield Remark("warning: the job admin still lets it use all keys")
    if (
        any(map(is_prefix, resources))
        and not revocation.is_total
        and access_jobs.GUARD_POLICY_NAME in identity.policy_names
    ):
        yield Remark(
            "warning: it keeps what it has allowed itself in the policies of the keys that it created",
            [f"to end that, run: {format_command('access', 'revoke', identity.arn)}"],
        )
    is_about_single_keys = revocation.keys and all(map(is_single_key, (*revocation.keys, *resources)))
    if not is_about_single_keys or around.list_unknown():
        if not revocation.is_total and (others := access_jobs.list_other_policies(identity)):
            yield Remark(f"warning: these policies remain, and may still allow access: {', '.join(others)}")
        if roles:
            yield Remark(f"warning: it can still assume {_join_principals(roles, identity)}, which may allow access")
    if _may_keep_certificates(revocation):
        command = format_command("kmip", "revoke", identity.arn, "--all")
        yield Remark(f"warning: its KMIP certificates stay valid; to revoke them, run on the host: {command}")


def _explain_reencrypt_job(access: Access) -> Iterator[Remark]:
    if any("reencrypt" in jobs and "decrypt" not in jobs for jobs in access.values()):
        yield Remark(
            "the job reencrypt can reveal data: the principal can move a ciphertext to a key with which it may decrypt",
            ["that job is for the operation ReEncrypt; re-encrypting files needs the jobs encrypt and decrypt"],
        )


def _build_json(field: str, access: Access) -> dict[str, object]:
    """Return the jobs by resource under ``field``, and the same jobs with their encryption contexts."""
    by_resource: dict[str, list[str]] = {}
    for scope, jobs in access.items():
        by_resource[scope.resource] = list(dict.fromkeys((*by_resource.get(scope.resource, ()), *jobs)))
    return {
        field: by_resource,
        "contexts": [dict(pairs) for pairs in dict.fromkeys(s.context for s in access) if pairs],
    }


def _join_principals(arns: Iterable[str], beside: Identity) -> str:
    return ", ".join(format_principal(arn, beside.account) for arn in sorted(arns))


def format_who_command(keys: Sequence[str]) -> str:
    """Return the command that lists everyone who can use the first of these keys, or any key."""
    return format_command("access", "who", keys[0] if keys else "KEY")


def format_access(access: Access, names: Mapping[str, str]) -> list[str]:
    """Return a line for each scope."""
    return [f"{format_jobs(jobs, pairs)} on {format_resource(key, names)}" for (key, pairs), jobs in access.items()]


def format_jobs(jobs: Iterable[str], context: Iterable[tuple[str, str]]) -> str:
    """Return jobs with their encryption context."""
    pairs = " ".join(format_pair(name, value) for name, value in sorted(context))
    return ", ".join(jobs) + (f" with the context {pairs}" if pairs else "")


def format_resource(resource: str, names: Mapping[str, str]) -> str:
    """Return the keys of a scope in words."""
    if ":alias/" in resource:
        return f"keys named {resource.partition(':alias/')[2]} in {resource.split(':')[3]}"
    if name := names.get(resource):
        return f"{name} ({resource})"
    return "all keys" if resource == ALL_KEYS else resource
