"""``keystead policy explain``: evaluates a hypothetical request, and shows why it is allowed or denied."""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.iam.principals import (
    describe_json_error,
    parse_pairs,
    read_identities_with_managed_policies,
    read_policy,
    read_text,
)
from keystead.admin.key_names import resolve_key_arn
from keystead.core.identities import session as sessions
from keystead.core.identities.caller import build_caller_principal, list_attached_policies
from keystead.core.identities.principals import AccessKey, Identities, Identity, find_identity, index_account_policies
from keystead.core.policy import compiled, condition_keys, document, explanation, request
from keystead.core.policy.grants import ContextConstraint, Grant
from keystead.core.policy.principals import Principal, build_principal, parse_grant_principal
from keystead.errors import ForbiddenError, FormatError, NotFoundError, ServiceError, UsageError
from keystead.host.advice import format_command
from keystead.host.system import HostClock
from keystead.host.terminal import ExitStatus, print_json, print_lines, print_message
from keystead.identifiers import parse_arn

ALLOWED_VERDICT: Final = "allowed"
ENCRYPTION_CONTEXT_PREFIX: Final = "kms:encryptioncontext:"
_SESSION_PATTERN: Final = re.compile(
    r"(arn:aws:sts::(?P<account>[0-9]+):assumed-role/|(?!user/|role/))(?P<role>[^/:]+)/(?P<name>[^/]+)"
)
"""The ARN of a role session, or ``ROLE/SESSION``."""


class ExplainOptions(msgspec.Struct, frozen=True, kw_only=True):
    """A request to explain, and the policies and grants that apply."""

    policy: Path
    principal: str
    role: str | None
    data: Path | None
    """Data directory where the principal is registered; None if the options name the principal's policies."""
    must_be_registered: bool
    """Whether an unknown principal is an error. Otherwise only the policies named in the options apply to it."""
    action: str
    key: str
    grants: Path | None
    identity_policies: tuple[Path, ...]
    account_policies: tuple[Path, ...]
    conditions: tuple[str, ...]
    encryption_context: tuple[str, ...]
    as_json: bool


class GrantConstraints(msgspec.Struct, frozen=True, rename="pascal"):
    """Constraints in the output of ListGrants."""

    encryption_context_equals: dict[str, str] | None = None
    encryption_context_subset: dict[str, str] | None = None


class GrantListEntry(msgspec.Struct, frozen=True, rename="pascal"):
    """A grant in the output of ListGrants."""

    grant_id: str
    grantee_principal: str
    operations: frozenset[str]
    constraints: GrantConstraints | None = None


class ListGrantsResponse(msgspec.Struct, frozen=True, rename="pascal"):
    """The output of ListGrants."""

    grants: list[GrantListEntry]


class AuthorizationReport(msgspec.Struct, frozen=True):
    """The output of ``keystead policy explain --json``."""

    allowed: bool
    verdict: str
    reasons: list[str]
    """One line for each statement and grant."""


def explain_request(options: ExplainOptions) -> int:
    """Print a line for each statement and grant, then the verdict; return DONE if the request is allowed, else REFUSED.

    Raises OperatorError for a file that cannot be read, or a malformed policy, principal or key.
    """
    caller = _resolve_caller(options)
    policy = compiled.compile_policy(read_policy(options.policy, document.PolicyKind.KEY)[1])
    policy_files = (
        (document.PolicyKind.IDENTITY, options.identity_policies),
        (document.PolicyKind.ACCOUNT, options.account_policies),
    )
    attached = [compiled.compile_policy(read_policy(path, kind)[1]) for kind, paths in policy_files for path in paths]
    lines = explanation.explain_decision(
        _build_evaluation_request(options, caller), policy, (*caller.policies, *attached), _read_grants(options.grants)
    )
    verdict = AuthorizationReport(lines[-1] == ALLOWED_VERDICT, lines[-1], list(lines[:-1]))
    if options.as_json:
        print_json(verdict)
    else:
        print_lines(*lines)
    return ExitStatus.DONE if verdict.allowed else ExitStatus.REFUSED


class Caller(msgspec.Struct, frozen=True):
    """The principal of the request, with its policies and condition values."""

    principal: Principal
    policies: tuple[compiled.CompiledPolicy, ...] = ()
    context: Mapping[str, str] = msgspec.field(default_factory=dict)


def _resolve_caller(options: ExplainOptions) -> Caller:
    if options.data is None:
        return _build_caller_from_arn(options)
    try:
        return _load_registered_caller(options.data, options.principal, options.role)
    except NotFoundError as error:
        if options.must_be_registered:
            raise
        print_message(f"evaluating only the policies given as options: {error.problem}")
        return _build_caller_from_arn(options)


def _build_caller_from_arn(options: ExplainOptions) -> Caller:
    try:
        return Caller(build_principal(options.principal, role=options.role))
    except FormatError:
        raise UsageError(
            f"{options.principal} cannot send requests",
            "specify the ARN of a user or a root user, or the ARN of a role session together with --role",
        ) from None


def _load_registered_caller(data: Path, name: str, role: str | None) -> Caller:
    """Return a principal from the identity store. A role is represented by a session that starts now."""
    identities, now = read_identities_with_managed_policies(data), HostClock().now()
    identity, session_name = _find_identity_and_session_name(identities, name)
    if role is not None and identity.name[1:] != ("role", role.rpartition("/")[2]):
        print_message(f"warning: --role has no effect, because {name} is not a session of {role}")
    session = sessions.StsSession(
        key=AccessKey("", b""),
        arn=identity.arn,
        unique_id=identity.unique_id,
        name=session_name,
        issued=now,
        expires=now,
    )
    role_session = session if identity.kind == "role" else None
    attached = sessions.collect_caller_id_and_policies(identity, role_session)
    policies = list_attached_policies(attached, index_account_policies(identities).get(identity.account, ()))
    return Caller(
        build_caller_principal(sessions.format_principal_arn(identity, role_session), attached),
        tuple(compiled.compile_policy(document.parse_policy(text, kind)) for kind, text in policies),
        sessions.build_credential_conditions(identity, role_session),
    )


def _find_identity_and_session_name(identities: Identities, name: str) -> tuple[Identity, str]:
    """Return the principal with this name, or the role of the session with this name; raises NotFoundError."""
    session = _SESSION_PATTERN.fullmatch(name)
    if session is None:
        return find_identity(identities, name), "explained"
    for identity in identities:
        if identity.name == (session["account"] or identities[0].account, "role", session["role"]):
            return identity, session["name"]
    raise NotFoundError(
        f"the role of the session {name} is not registered", f"see {format_command('principal', 'list')}"
    )


def _build_evaluation_request(options: ExplainOptions, caller: Caller) -> request.EvaluationRequest:
    key = options.key if options.data is None else resolve_key_arn(options.data, options.key)
    arn = parse_arn(key)
    if arn is None:
        raise UsageError(f"{options.key} is not the ARN of a key", "to look up a name or an ID, add --data")
    context = parse_pairs(options.encryption_context)
    values: dict[str, condition_keys.ConditionValue] = {**caller.context}
    values |= condition_keys.group_by_condition_key("", parse_pairs(options.conditions).items())
    if context:
        values["kms:encryptioncontextkeys"] = tuple(context)
        values |= condition_keys.group_by_condition_key(ENCRYPTION_CONTEXT_PREFIX, context.items())
    values |= dict(request.get_principal_conditions(caller.principal))
    return request.EvaluationRequest(
        principal=caller.principal,
        action=options.action,
        resource=key,
        resource_account=arn.account,
        context=values,
        encryption_context=context,
    )


def _read_grants(path: Path | None) -> tuple[Grant, ...]:
    if path is None:
        return ()
    text = read_text(path)
    try:
        listed = msgspec.json.decode(text, type=ListGrantsResponse)
        return tuple(_parse_list_grants_entry(grant) for grant in listed.grants)
    except (msgspec.DecodeError, ServiceError):
        where = describe_json_error(text)
        raise ForbiddenError(
            f"{path} does not contain grants{where and ': '}{where}", "create it with aws kms list-grants --output json"
        ) from None


def _parse_list_grants_entry(listed: GrantListEntry) -> Grant:
    parse_grant_principal(listed.grantee_principal)
    constraint = None
    if listed.constraints is not None and listed.constraints.encryption_context_equals is not None:
        constraint = ContextConstraint("Equals", listed.constraints.encryption_context_equals)
    elif listed.constraints is not None and listed.constraints.encryption_context_subset is not None:
        constraint = ContextConstraint("Subset", listed.constraints.encryption_context_subset)
    return Grant(
        id=listed.grant_id, grantee=listed.grantee_principal, operations=listed.operations, constraint=constraint
    )
