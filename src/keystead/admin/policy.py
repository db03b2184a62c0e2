"""``keystead policy explain``: evaluates a hypothetical request, and shows why it is allowed or denied."""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.principal import json_problem, parse_pairs, read_effective, read_policy, read_text
from keystead.core.identities import session as sessions
from keystead.core.identities.caller import attached_policies, caller_of
from keystead.core.identities.register import AccessKey, account_policies, find_identity
from keystead.core.policy import compiled, condition_keys, document, explanation, request
from keystead.core.policy.grants import ContextConstraint, Grant
from keystead.core.policy.principals import Principal, grantee, principal
from keystead.errors import ForbiddenError, FormatError, NotFoundError, ServiceError, UsageError
from keystead.host.system import HostClock
from keystead.host.terminal import Exit, print_message, show, show_json
from keystead.identifiers import parse_arn

ALLOWED: Final = "allowed"
CONTEXT: Final = "kms:encryptioncontext:"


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


class ListedConstraints(msgspec.Struct, frozen=True, rename="pascal"):
    """Constraints in the output of ListGrants."""

    encryption_context_equals: dict[str, str] | None = None
    encryption_context_subset: dict[str, str] | None = None


class ListedGrant(msgspec.Struct, frozen=True, rename="pascal"):
    """A grant in the output of ListGrants."""

    grant_id: str
    grantee_principal: str
    operations: frozenset[str]
    constraints: ListedConstraints | None = None


class ListedGrants(msgspec.Struct, frozen=True, rename="pascal"):
    """The output of ListGrants."""

    grants: list[ListedGrant]


class Verdict(msgspec.Struct, frozen=True):
    """The output of ``keystead policy explain --json``."""

    allowed: bool
    verdict: str
    reasons: list[str]
    """One line for each statement and grant."""


def explain_request(options: ExplainOptions) -> int:
    """Print a line for each statement and grant, then the verdict; return DONE if the request is allowed, else REFUSED.

    Raises OperatorError for a file that cannot be read, or a malformed policy, principal or key.
    """
    caller = _caller(options)
    policy = compiled.compile_policy(read_policy(options.policy, document.PolicyKind.KEY)[1])
    listed = (
        (document.PolicyKind.IDENTITY, options.identity_policies),
        (document.PolicyKind.ACCOUNT, options.account_policies),
    )
    attached = [compiled.compile_policy(read_policy(path, kind)[1]) for kind, paths in listed for path in paths]
    lines = explanation.explain(
        _request(options, caller), policy, (*caller.policies, *attached), _grants(options.grants)
    )
    verdict = Verdict(lines[-1] == ALLOWED, lines[-1], list(lines[:-1]))
    if options.as_json:
        show_json(verdict)
    else:
        show(*lines)
    return Exit.DONE if verdict.allowed else Exit.REFUSED


class Caller(msgspec.Struct, frozen=True):
    """The principal of the request, with its policies and condition values."""

    principal: Principal
    policies: tuple[compiled.CompiledPolicy, ...] = ()
    context: Mapping[str, str] = msgspec.field(default_factory=dict)


def _caller(options: ExplainOptions) -> Caller:
    if options.data is None:
        return _unregistered_caller(options)
    try:
        return _registered_caller(options.data, options.principal)
    except NotFoundError as error:
        if options.must_be_registered:
            raise
        print_message(f"evaluating only the policies given as options: {error.problem}")
        return _unregistered_caller(options)


def _unregistered_caller(options: ExplainOptions) -> Caller:
    try:
        return Caller(principal(options.principal, role=options.role))
    except FormatError:
        raise UsageError(
            f"{options.principal} cannot send requests", "give a user, a session with --role, or root"
        ) from None


def _registered_caller(data: Path, name: str) -> Caller:
    """Return a principal from the identity store. A role is represented by a session that starts now."""
    register, now = read_effective(data), HostClock().now()
    identity = find_identity(register, name)
    session = sessions.StsSession(
        key=AccessKey("", b""),
        arn=identity.arn,
        unique_id=identity.unique_id,
        name="explained",
        issued=now,
        expires=now,
    )
    used = session if identity.kind == "role" else None
    attached = sessions.attached_claims(identity, used)
    policies = attached_policies(attached, account_policies(register).get(identity.account, ()))
    return Caller(
        caller_of(sessions.session_principal(identity, used), attached),
        tuple(compiled.compile_policy(document.parse(text, kind)) for kind, text in policies),
        sessions.request_context(identity, used),
    )


def _request(options: ExplainOptions, caller: Caller) -> request.EvaluationRequest:
    arn = parse_arn(options.key)
    if arn is None:
        raise UsageError(f"{options.key} is not the ARN of a key", "give it as aws kms describe-key prints it")
    context = parse_pairs(options.encryption_context)
    values: dict[str, condition_keys.Values] = {**caller.context}
    values |= condition_keys.values_by_key("", parse_pairs(options.conditions).items())
    if context:
        values["kms:encryptioncontextkeys"] = tuple(context)
        values |= condition_keys.values_by_key(CONTEXT, context.items())
    values |= dict(request.of_principal(caller.principal))
    return request.EvaluationRequest(
        principal=caller.principal,
        action=options.action,
        resource=options.key,
        resource_account=arn.account,
        context=values,
        encryption_context=context,
    )


def _grants(path: Path | None) -> tuple[Grant, ...]:
    if path is None:
        return ()
    text = read_text(path)
    try:
        listed = msgspec.json.decode(text, type=ListedGrants)
        return tuple(_grant(grant) for grant in listed.grants)
    except (msgspec.DecodeError, ServiceError):
        where = json_problem(text)
        raise ForbiddenError(
            f"{path} does not contain grants{where and ': '}{where}", "create it with aws kms list-grants --output json"
        ) from None


def _grant(listed: ListedGrant) -> Grant:
    grantee(listed.grantee_principal)
    constraint = None
    if listed.constraints is not None and listed.constraints.encryption_context_equals is not None:
        constraint = ContextConstraint("Equals", listed.constraints.encryption_context_equals)
    elif listed.constraints is not None and listed.constraints.encryption_context_subset is not None:
        constraint = ContextConstraint("Subset", listed.constraints.encryption_context_subset)
    return Grant(
        id=listed.grant_id, grantee=listed.grantee_principal, operations=listed.operations, constraint=constraint
    )
