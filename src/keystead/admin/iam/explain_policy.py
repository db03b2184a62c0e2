"""``keystead policy explain``: evaluates a hypothetical request, and shows why it is allowed or denied."""

import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.admin.common.key_names import resolve_key_arn
from keystead.admin.iam.host_lookup import LookupOptions, open_lookup
from keystead.admin.iam.policy_review import KNOWN_ACTIONS, describe_bucket_contexts
from keystead.admin.iam.principals import (
    describe_json_error,
    read_identity_store,
    read_policy,
    read_text,
)
from keystead.admin.iam.who_can import build_coverage
from keystead.client.access.key_facts import GrantListEntry, fetch_key_facts
from keystead.client.key_names import ALIAS_PREFIX, expand_key_name
from keystead.core.access import prediction
from keystead.core.access.callers import Caller, CallerDirectory, NamedPolicy
from keystead.core.access.keys import OPERATIONS_BY_ACTION, KeyFacts
from keystead.core.identities.principals import Identities, Identity, find_identity
from keystead.core.keys.specs import SYMMETRIC_DEFAULT
from keystead.core.objects.conditions import list_policy_condition_keys
from keystead.core.policy import compiled, condition_keys, document, explanation, request
from keystead.core.policy.equivalents import get_aws_equivalent
from keystead.core.policy.evaluation import ACTIONS_EXEMPT_FROM_KEY_POLICIES
from keystead.core.policy.grants import Grant
from keystead.core.policy.known_keys import is_known_condition_key
from keystead.core.policy.principals import build_principal
from keystead.core.policy.signers import CONDITION_KEY_FOR_REQUEST_SIGNER
from keystead.errors import ForbiddenError, FormatError, NotFoundError, OperatorError, ServiceError, UsageError
from keystead.host.advice import format_command
from keystead.host.endpoint import read_endpoint_file
from keystead.host.exit_status import ExitStatus
from keystead.host.system import HostClock
from keystead.identifiers import parse_arn
from keystead.output.result import Dialog, Remark, Result

ALLOWED_VERDICT: Final = "allowed"
_UNDECIDED_VERDICT: Final = "undecided"
ENCRYPTION_CONTEXT_PREFIX: Final = "kms:encryptioncontext:"
_ACTIONS_WITHOUT_KEY: Final = ACTIONS_EXEMPT_FROM_KEY_POLICIES | {
    *("keystead:DescribeDomain", "keystead:LookupEvents", "keystead:SearchKeys")
}
_NEW_KEY_IDS: Final = (request.ANY_KEY_WILDCARD, request.WILDCARD_FOR_MULTI_REGION_KEY_IDS)
_ACTIONS_WITH_CONTEXT: Final = (
    *("kms:CreateGrant", "kms:Decrypt", "kms:Encrypt", "kms:GenerateDataKey", "kms:ReEncrypt", "keystead:ReKey"),
)
"""The beginnings of their names."""
_LINKED_CONDITION_KEYS: Final = (
    {"aws:currenttime", "aws:epochtime"},
    {"kms:keyspec", "kms:customermasterkeyspec"},
    {"kms:keyusage", "kms:customermasterkeyusage"},
)
"""In a real request, the keys of each set state the same fact."""
_OTHER_CAUSES_OF_DENIAL: Final = (
    "another permission that the request needed, a session policy, or a change of the policies, grants or tags since"
)
_SESSION_PATTERN: Final = re.compile(
    r"(arn:aws:sts::(?P<account>[0-9]+):assumed-role/|(?!user/|role/))(?P<role>[^/:]+)/(?P<name>[^/]+)"
)
"""The ARN of a role session, or ``ROLE/SESSION``."""


class ExplainOptions(msgspec.Struct, frozen=True, kw_only=True):
    """A request to explain, and the policies and grants that apply."""

    policy: Path | None
    """None to use the policy that the key has."""
    principal: str
    role: str | None
    data: Path | None
    """Data directory where the principal is registered; None if the options name the principal's policies."""
    must_be_registered: bool
    """Whether an unknown principal is an error. Otherwise only the policies named in the options apply to it."""
    action: str
    key: str
    is_key_named: bool
    """False if ``key`` is only a placeholder."""
    region: str | None
    ca_bundle: Path | None
    read_as: str | None
    grants: Path | None
    identity_policies: tuple[Path, ...]
    account_policies: tuple[Path, ...]
    conditions: Sequence[tuple[str, str]]
    """A name that is repeated has several values."""
    encryption_context: Mapping[str, str]
    was_denied: bool
    """Whether the request is known to have been denied, so that an Allow only shows that something is missing here."""


class ListGrantsResponse(msgspec.Struct, frozen=True, rename="pascal"):
    """The output of ListGrants."""

    grants: list[GrantListEntry]


class AuthorizationReport(msgspec.Struct, frozen=True):
    """The output of ``keystead policy explain --json``."""

    allowed: bool
    verdict: str
    reasons: list[str]
    """One line for each statement and grant."""
    depends_on: list[str]
    """What is unknown, and could change the verdict."""
    warnings: list[str]
    """Options that were not applied as given, and conditions that only Amazon S3 would meet."""


def explain_request(options: ExplainOptions, dialog: Dialog) -> Result:
    """Return the verdict, and a line for each statement and grant.

    Raises OperatorError for a file that cannot be read, or a malformed policy, principal or key.
    """
    options = replace(options, action=_resolve_action(options))
    caller = _resolve_caller(options, dialog)
    key = _load_key(options, caller, dialog)
    caller = replace(caller, policies=(*caller.policies, *_read_attached_policies(options)))
    for option, reason in _find_options_without_effect(options, caller):
        raise UsageError(f"nothing was evaluated, because {option} has no effect: {reason}", f"omit {option}")
    values = _collect_conditions(options, caller, key)
    unapplied = dict(_find_unapplied_options(options, key))
    unapplied.update(_find_unapplied_conditions(options, caller, key, values))
    return _build_result(_build_report(options, caller, key, values), key, unapplied)


def _build_result(report: AuthorizationReport, key: KeyFacts, unapplied: Mapping[str, str]) -> Result:
    """``unapplied`` has a reason for each option that the verdict does not reflect."""
    verdict = report.verdict
    if unapplied:
        verdict += f", but this does not fully reflect {', '.join(unapplied)}"
    reasons = [f"{option}: {reason}" for option, reason in unapplied.items()]
    remarks = [*build_coverage(key).list_remarks(), *map(Remark, reasons)]
    remarks += [Remark(f"warning: {warning}") for warning in report.warnings]
    if report.depends_on:
        advice = "--condition NAME=VALUE sets a condition key"
        remarks.append(Remark("the verdict depends on:", [*report.depends_on, advice]))
    status = ExitStatus.DONE if report.allowed else ExitStatus.REFUSED
    return Result(
        report=replace(report, warnings=[*reasons, *report.warnings]),
        lines=[verdict, *report.reasons],
        remarks=remarks,
        status=ExitStatus.WAITING if unapplied or report.verdict == _UNDECIDED_VERDICT else status,
    )


def _build_report(
    options: ExplainOptions, caller: Caller, key: KeyFacts, values: Mapping[str, condition_keys.ConditionValue]
) -> AuthorizationReport:
    is_live, has_key = options.policy is None, _has_key(options)
    asked = request.EvaluationRequest(
        principal=caller.principal,
        action=options.action,
        resource=key.arn if has_key or _is_about_new_key(options) else "*",
        resource_account=key.account,
        context=values,
        encryption_context=options.encryption_context,
    )
    key_policy, attached, grants = key.named_policy, caller.policies, key.grants or ()
    names = {
        compiled.compile_policy(document.parse_policy(policy.text, policy.kind)): policy.name
        for policy in (key_policy, *attached)
    }
    on_key, *on_caller = names
    *reasons, verdict = explanation.explain_decision(
        asked, on_key if has_key else None, tuple(on_caller), grants, names if is_live else None
    )
    known = _list_known_conditions(options, caller, values, is_allowed=verdict == ALLOWED_VERDICT)
    unknown = prediction.list_open_questions(asked, known, key_policy, attached, grants)
    if is_live and has_key:
        if key.policy is None or (key.grants is None and verdict != ALLOWED_VERDICT):
            unknown.append("the parts of the key that could not be read")
        if (unknown or verdict == ALLOWED_VERDICT) and (rejection := prediction.find_rejection(key, asked)):
            verdict, unknown = f"denied because {rejection}", []
        if options.action.endswith("Alias") and verdict == ALLOWED_VERDICT and caller.principal.direct:
            unknown.append("the same permission on the alias, which identity policies must give")
    if options.was_denied and verdict == ALLOWED_VERDICT:
        unknown.append(_OTHER_CAUSES_OF_DENIAL)
    if (is_live or options.was_denied) and unknown:
        verdict = _UNDECIDED_VERDICT
    warnings = _list_warnings(key_policy, *attached)
    return AuthorizationReport(verdict == ALLOWED_VERDICT, verdict, reasons, unknown, warnings)


def _find_options_without_effect(options: ExplainOptions, caller: Caller) -> Iterator[tuple[str, str]]:
    """Yield each option that is a mistake, with the reason."""
    principal = caller.principal
    role_name = principal.arn.partition(":assumed-role/")[2].partition("/")[0]
    if options.grants and not _has_key(options):
        yield "--grants", f"{options.action} is not about a key"
    if options.read_as and not (options.data and options.is_key_named and _has_key(options)):
        yield "--read-as", "no key is read from the installation"
    if options.role and options.role.rpartition("/")[2] != role_name:
        yield "--role", f"{options.principal} is not a session of {options.role}"
    if options.identity_policies and not principal.direct:
        yield "--identity-policy", "a root user has no identity policies, only those of --account-policy"


def _find_unapplied_options(options: ExplainOptions, key: KeyFacts) -> Iterator[tuple[str, str]]:
    """Yield each detail of the request that does not fit the action or the key, with the reason.

    These are not refused, because the console copies them from an event, whose request may have needed several actions.
    """
    if options.is_key_named and not _has_key(options) and not _is_about_new_key(options):
        yield "--key", f"{options.action} is not about a key"
    if options.region and options.region != key.arn.split(":")[3]:
        yield "--region", f"the key is {key.arn}"
    if options.encryption_context and not options.action.startswith(_ACTIONS_WITH_CONTEXT):
        yield "--encryption-context", f"no real request for {options.action} has one, so the verdict may differ"


def _find_unapplied_conditions(
    options: ExplainOptions, caller: Caller, key: KeyFacts, values: Mapping[str, condition_keys.ConditionValue]
) -> Iterator[tuple[str, str]]:
    """Yield each ``--condition`` that the evaluation of ``values`` ignores or applies in part, with the reason."""
    given = condition_keys.group_by_condition_key("", dict.fromkeys(options.conditions))
    documents = [document.parse_policy(policy.text, policy.kind) for policy in (key.named_policy, *caller.policies)]
    tested = {condition_keys.fold_case(name) for parsed in documents for name in list_policy_condition_keys(parsed)}
    for name in dict(options.conditions):
        option, folded = f"--condition {name}", condition_keys.fold_case(name)
        linked = {other for keys in _LINKED_CONDITION_KEYS if folded in keys for other in keys}
        # Other prefixes name the claims of identity providers.
        may_be_claim = ":" in folded and not folded.startswith(("aws:", "keystead:", "kms:"))
        if not is_known_condition_key(folded) and not (may_be_claim and folded in tested):
            hint = "check its spelling" if ":" in name else "for an encryption context, use --encryption-context"
            yield option, f"no real request has the condition key {name}, so the verdict may differ; {hint}"
        elif folded.startswith("kms:encryptioncontext"):
            yield option, "grants and the other context keys do not see it; use --encryption-context"
        elif values[folded] != given[folded]:
            yield option, f"the principal and kms:ViaService decide it, so it is {values[folded]}"
        elif unset := (linked & tested) - given.keys():
            yield option, f"a policy tests {unset.pop()}, so give that too"
        elif folded == "kms:viaservice" and options.policy and "aws:viaawsservice" in tested:
            yield option, "with a policy file, aws:ViaAWSService stays false"


def _list_warnings(*policies: NamedPolicy) -> list[str]:
    return [
        f"{policy.name}: {warning}"
        for policy in policies
        for warning in describe_bucket_contexts(document.parse_policy(policy.text, policy.kind))
    ]


def _list_known_conditions(
    options: ExplainOptions, caller: Caller, values: Mapping[str, condition_keys.ConditionValue], *, is_allowed: bool
) -> frozenset[str]:
    """Return the condition keys, and prefixes of keys, whose value or absence the verdict may rely on."""
    is_surprising = is_allowed and options.was_denied
    known = (prediction.RECORDED_CONDITION_KEYS if is_surprising else prediction.OPTIONAL_CONDITION_KEYS).union(values)
    if is_allowed and not options.was_denied:
        return known
    return known - _list_session_choices(options, caller, known)


def _list_session_choices(options: ExplainOptions, caller: Caller, known: frozenset[str]) -> set[str]:
    """Return the condition keys that whoever assumes the caller's role can choose, unless the options set them."""
    if ":assumed-role/" not in caller.principal.arn:
        return set()
    # A session's tags also replace those of its role.
    choices = {name for name in known if name.startswith(("aws:principaltag/", "aws:sourceidentity"))}
    if not _SESSION_PATTERN.fullmatch(options.principal):
        choices.add("aws:userid")  # which ends in the session's name
    return choices.difference(condition_keys.fold_case(name) for name, _ in options.conditions)


def _has_key(options: ExplainOptions) -> bool:
    return options.policy is not None or not (options.action in _ACTIONS_WITHOUT_KEY or _is_about_new_key(options))


def _is_about_new_key(options: ExplainOptions) -> bool:
    """Whether this is the check of a new key's tags, in which a wildcard takes the place of the key's ID."""
    return options.action == "kms:TagResource" and options.key in _NEW_KEY_IDS


def _resolve_action(options: ExplainOptions) -> str:
    """Return the action as the service spells it, because grants compare it exactly; raises UsageError."""
    actions = [*OPERATIONS_BY_ACTION, *_ACTIONS_WITHOUT_KEY]
    if options.policy is not None:
        actions += sorted(KNOWN_ACTIONS)
    for action in actions:
        if options.action.lower() not in {action.lower(), action.lower().partition(":")[2]}:
            continue
        if options.policy is None and action in OPERATIONS_BY_ACTION and not options.is_key_named:
            raise UsageError(f"{action} needs a key", "add --key NAME, or name a file with a key policy")
        return action
    raise UsageError(
        f"cannot explain the action {options.action}",
        "name one that policies decide, such as kms:Decrypt, kms:ReEncryptFrom or kms:CreateKey",
    )


def _load_key(options: ExplainOptions, caller: Caller, dialog: Dialog) -> KeyFacts:
    """Return the key as the service has it, with the policy and the grants that the options put in their place."""
    if options.data is not None and not _has_key(options):
        region = options.region or read_endpoint_file(options.data).region
        key_id = options.key if _is_about_new_key(options) else request.ANY_KEY_WILDCARD
        return KeyFacts(arn=f"arn:aws:kms:{region}:{caller.principal.account}:key/{key_id}")
    policy = options.policy and read_policy(options.policy, document.PolicyKind.KEY)[0]
    if options.data is None or not options.is_key_named:
        key = KeyFacts(arn=options.key)
    else:
        key = _fetch_key(options, options.data, options.key, dialog)
    if parse_arn(key.arn) is None:
        raise UsageError(f"{options.key} is not the ARN of a key", "to look up a name or an ID, add --data")
    grants = key.grants if options.grants is None else _read_grants(options.grants)
    return replace(key, policy=policy or key.policy, grants=grants)


def _fetch_key(options: ExplainOptions, data: Path, name: str, dialog: Dialog) -> KeyFacts:
    reach = LookupOptions(data=data, region=options.region, ca_bundle=options.ca_bundle, read_as=options.read_as)
    try:
        return fetch_key_facts(open_lookup(reach, read_identity_store(data).identities, name), name)
    except OperatorError as error:
        if options.policy is None or options.region or options.read_as:
            raise
        arn = resolve_key_arn(data, name)
        dialog.report_progress(f"evaluating without the key's tags, aliases and stored grants: {error.problem}")
        return KeyFacts(arn=arn)


def _read_attached_policies(options: ExplainOptions) -> list[NamedPolicy]:
    files = {
        document.PolicyKind.IDENTITY: options.identity_policies,
        document.PolicyKind.ACCOUNT: options.account_policies,
    }
    return [NamedPolicy(str(path), kind, read_policy(path, kind)[0]) for kind, paths in files.items() for path in paths]


def _resolve_caller(options: ExplainOptions, dialog: Dialog) -> Caller:
    if options.data is None:
        return _build_caller_from_arn(options)
    try:
        return _load_registered_caller(options.data, options, dialog)
    except NotFoundError as error:
        if options.must_be_registered:
            raise
        dialog.report_progress(f"evaluating only the policies given as options: {error.problem}")
        return _build_caller_from_arn(options)


def _build_caller_from_arn(options: ExplainOptions) -> Caller:
    try:
        return Caller(build_principal(options.principal, role=options.role))
    except FormatError:
        raise UsageError(
            f"{options.principal} cannot send requests",
            "specify the ARN of a user or a root user, or the ARN of a role session together with --role",
        ) from None


def _load_registered_caller(data: Path, options: ExplainOptions, dialog: Dialog) -> Caller:
    """Return a stored principal, without the policies that the options replace, as ``principal update`` would.

    A role is represented by a session that starts now.
    """
    name = options.principal
    stored = read_identity_store(data)
    identity, session_name = _find_identity_and_session_name(stored.identities, name)
    if options.identity_policies and identity.policies and identity.kind != "root":
        dialog.report_progress(
            f"--identity-policy replaces the inline policies of {name}: {', '.join(identity.inline_policies)}"
        )
        identity = replace(identity, policies=(), policy_names=())
    caller = CallerDirectory(stored, HostClock().now()).build_caller(identity, session_name)
    kept = tuple(policy for policy in caller.policies if policy.kind is not document.PolicyKind.ACCOUNT)
    if options.account_policies and kept != caller.policies:
        dialog.report_progress(f"--account-policy replaces the policies of the account {identity.account}")
        return replace(caller, policies=kept)
    return caller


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


def _collect_conditions(
    options: ExplainOptions, caller: Caller, key: KeyFacts
) -> dict[str, condition_keys.ConditionValue]:
    values: dict[str, condition_keys.ConditionValue] = {
        **caller.context,
        **get_aws_equivalent(options.action).conditions,
    }
    if options.policy is None or key.metadata is not None:
        values |= _predict_conditions(options, caller, key)
    given = condition_keys.group_by_condition_key("", dict.fromkeys(options.conditions))
    values |= given
    if context := options.encryption_context:
        values["kms:encryptioncontextkeys"] = tuple(context)
        values |= condition_keys.group_by_condition_key(ENCRYPTION_CONTEXT_PREFIX, context.items())
    values |= request.get_principal_conditions(caller.principal)
    if options.policy is None and "kms:viaservice" in given:
        values["aws:viaawsservice"] = "true"
    return values


def _predict_conditions(
    options: ExplainOptions, caller: Caller, key: KeyFacts
) -> dict[str, condition_keys.ConditionValue]:
    """Return the condition values of a request that is sent now, and names the key as the options do."""
    values = {**key.build_conditions(), **request.get_time_conditions(HostClock().now())}
    operation = OPERATIONS_BY_ACTION.get(options.action)
    is_use = operation is not None and operation.effect == "use"
    if is_use and values.get("kms:keyspec") == SYMMETRIC_DEFAULT:
        values["kms:encryptionalgorithm"] = SYMMETRIC_DEFAULT
    name = expand_key_name(options.key).split(":", 5)[-1]
    if name.startswith(ALIAS_PREFIX) and (is_use or options.action in {"kms:DescribeKey", "kms:GetPublicKey"}):
        values["kms:requestalias"] = name
    for signer in caller.signers:
        if signer in key.assumed_policy:
            values[CONDITION_KEY_FOR_REQUEST_SIGNER] = signer
    return values


def _read_grants(path: Path) -> tuple[Grant, ...]:
    text = read_text(path)
    try:
        listed = msgspec.json.decode(text, type=ListGrantsResponse)
        return tuple(grant.to_grant() for grant in listed.grants)
    except msgspec.DecodeError, ServiceError:
        where = describe_json_error(text)
        raise ForbiddenError(
            f"{path} does not contain grants{where and ': '}{where}", "create it with aws kms list-grants --output json"
        ) from None
