"""The jobs that ``keystead access`` grants, and how they are stored.

Each key or name prefix has one inline policy for each encryption context, with statements for each job. They are
ordinary policies, which AWS IAM can manage.
"""

import json
from collections.abc import Collection, Container, Mapping
from typing import Any, Final, NamedTuple, TypeAlias

from msgspec.structs import replace

from keystead.core.identities.principals import Identity
from keystead.core.policy.condition_keys import fold_case
from keystead.core.policy.decision import ERASE_ACTION, SHRED_ACTION
from keystead.errors import UsageError
from keystead.identifiers import parse_arn
from keystead.primitives.digest import sha256

ALL_KEYS: Final = "*"
CREATE_JOB: Final = "create"
ERASE_JOB: Final = "erase"
PREFIX_JOBS: Final = (CREATE_JOB, ERASE_JOB)
"""These jobs apply only to a name prefix."""
CONTEXT_JOBS: Final = frozenset({"encrypt", "decrypt", "reencrypt"})
"""Only the requests of these jobs have an encryption context."""
ContextPairs: TypeAlias = frozenset[tuple[str, str]]
_CONTEXT_CONDITION_PREFIX: Final = "kms:EncryptionContext:"
_MAX_CONTEXT_NAME_CHARACTERS: Final = 256
_MAX_PREFIX_CHARACTERS_IN_POLICY_NAME: Final = 64
_NAME_OPERATOR: Final = "ForAnyValue:StringLike"
_ALL_NAMES_OPERATOR: Final = "ForAllValues:StringLike"
_NAME_CONDITION_KEY: Final = "kms:ResourceAliases"
_NAMING_SID: Final = "NameNewKey"
_POLICY_NAME_PREFIX: Final = "keystead-access-"
_SEARCH_ACTIONS: Final = ("keystead:SearchKeys", "keystead:LookupEvents")
ACTIONS_BY_JOB: Final[Mapping[str, tuple[str, ...]]] = {
    "encrypt": ("kms:Encrypt", "kms:GenerateDataKey", "kms:DescribeKey"),
    "decrypt": ("kms:Decrypt", "kms:DescribeKey"),
    "reencrypt": ("kms:ReEncryptFrom", "kms:ReEncryptTo", "kms:GenerateDataKeyWithoutPlaintext", "kms:DescribeKey"),
    "sign": ("kms:Sign", "kms:GetPublicKey", "kms:DescribeKey"),
    "verify": ("kms:Verify", "kms:GetPublicKey", "kms:DescribeKey"),
    "generate-mac": ("kms:GenerateMac", "kms:DescribeKey"),
    "verify-mac": ("kms:VerifyMac", "kms:DescribeKey"),
    CREATE_JOB: ("kms:CreateAlias",),
    ERASE_JOB: (SHRED_ACTION, ERASE_ACTION, "kms:DescribeKey"),
    "view": (*_SEARCH_ACTIONS, "kms:DescribeKey", "kms:GetKey*", "kms:GetPublicKey", "kms:List*"),
    "admin": (*_SEARCH_ACTIONS, "kms:*"),
}
ACCOUNT_JOBS: Final = ("view", "admin")
"""These jobs apply to all keys of the account."""
_DEFAULT_JOBS_BY_KEY_USAGE: Final[Mapping[str, tuple[str, ...]]] = {
    "ENCRYPT_DECRYPT": ("encrypt", "decrypt"),
    "SIGN_VERIFY": ("sign", "verify"),
    "GENERATE_VERIFY_MAC": ("generate-mac", "verify-mac"),
}
GUARD_POLICY_NAME: Final = f"{_POLICY_NAME_PREFIX}guard-named-keys"
"""The Deny that comes with the job create. It outlasts the job, as do the key policies that the principal wrote."""
_GUARD_STATEMENT: Final = {
    "Sid": "GuardNamedKeys",
    "Effect": "Deny",
    "Action": [
        *(SHRED_ACTION, "keystead:SuspendKey", "kms:ScheduleKeyDeletion", "kms:DeleteImportedKeyMaterial"),
        # With these, it could lift the Deny from a key, or have someone else destroy it.
        *("kms:DeleteAlias", "kms:UpdateAlias", "kms:PutKeyPolicy"),
    ],
    "Resource": "*",
    "Condition": {"Null": {_NAME_CONDITION_KEY: "false"}},
}
_GUARD_POLICY: Final = json.dumps({"Version": "2012-10-17", "Statement": [_GUARD_STATEMENT]}, separators=(",", ":"))


class Scope(NamedTuple):
    """The keys and the requests to which jobs apply."""

    resource: str
    """A key ARN, a name prefix (an alias ARN that ends in ``*``), or ``ALL_KEYS``."""
    context: ContextPairs = frozenset()
    """The pairs that a request's encryption context must include."""


Access: TypeAlias = Mapping[Scope, Collection[str]]


def check_context(context: ContextPairs, jobs: Collection[str]) -> None:
    """Raise UsageError unless a policy can limit these jobs to this encryption context."""
    if context and not CONTEXT_JOBS.issuperset(jobs):
        raise UsageError("--context limits only encrypt, decrypt and reencrypt", "grant other jobs separately")
    if len({fold_case(name) for name, _ in context}) < len(context):
        raise UsageError("two names in --context differ only in case, which policies ignore", "remove one of the two")
    for name, value in context:
        if len(name) > _MAX_CONTEXT_NAME_CHARACTERS or not (name + value).isprintable():
            raise UsageError(f"--context {name!r} is too long a name, or has a control character", "choose another")


def fold_names(context: ContextPairs) -> ContextPairs:
    """Return the pairs as a policy compares them: it ignores the case of names, but not of values."""
    return frozenset((fold_case(name), value) for name, value in context)


def lifts_limit(wide: Scope, narrow: Scope, access: Access) -> bool:
    """Return whether the jobs of ``wide`` make the encryption context of ``narrow`` pointless on a common key."""
    wide_pairs, narrow_pairs = fold_names(wide.context), fold_names(narrow.context)
    wide_jobs, narrow_jobs = set(access[wide]), set(access[narrow])
    if narrow_pairs <= wide_pairs:
        return False
    if wide_jobs.isdisjoint({"admin", "reencrypt"}):
        return wide_pairs < narrow_pairs and not wide_jobs.isdisjoint(narrow_jobs)
    # With reencrypt, a principal can move a ciphertext to a context that has both sets of pairs, and decrypt it there.
    combined = wide_pairs | narrow_pairs
    has_one_value_per_name = len(dict(combined)) == len(combined)
    return wide_pairs < narrow_pairs or (has_one_value_per_name and not narrow_jobs <= wide_jobs)


def is_prefix(resource: str) -> bool:
    """Return whether a resource stands for all keys that have a name with some beginning."""
    return ":alias/" in resource and resource.endswith("*")


def has_common_name(first: str, second: str) -> bool:
    """Return whether two alias ARNs, each of which may be a prefix, can stand for the same name."""
    pairs = ((first, second), (second, first))
    return first == second or any(is_prefix(wide) and narrow.startswith(wide[:-1]) for wide, narrow in pairs)


def select_jobs(usage: str, requested: Collection[str]) -> list[str]:
    """Return the requested jobs that suit a key with this usage, or its default jobs if none is requested."""
    defaults = _DEFAULT_JOBS_BY_KEY_USAGE.get(usage, ())
    if not requested:
        return list(defaults)
    suitable = (*defaults, "reencrypt") if usage == "ENCRYPT_DECRYPT" else defaults
    return [job for job in suitable if job in requested]


def read_access(identity: Identity) -> dict[Scope, list[str]]:
    """Return the jobs that a principal has been granted."""
    return dict(filter(None, (_parse_policy(name, text) for name, text in identity.inline_policies.items())))


def list_other_policies(identity: Identity) -> list[str]:
    """Return the names of the policies that ``read_access`` does not cover."""
    inline = [name for name, text in identity.inline_policies.items() if _parse_policy(name, text) is None]
    return [name for name in (*inline, *identity.managed) if name != GUARD_POLICY_NAME]


def keep_guard(before: Identity, after: Identity) -> Identity:
    """Return the changed principal with the guard of the job create, if it had that before."""
    guard = before.inline_policies.get(GUARD_POLICY_NAME)
    if guard is None or after.inline_policies.get(GUARD_POLICY_NAME) == guard:
        return after
    policies = {name: text for name, text in after.inline_policies.items() if text != guard}
    policies[GUARD_POLICY_NAME] = guard
    return replace(after, policies=tuple(policies.values()), policy_names=tuple(policies))


def find_unguarded_prefix(identity: Identity) -> str:
    """Return a prefix for which a principal has the job create without its Deny, as earlier versions granted it."""
    # The search of the texts spares parsing the policies of every principal.
    if GUARD_POLICY_NAME in identity.policy_names or not any("kms:CreateKey" in text for text in identity.policies):
        return ""
    return next((scope.resource for scope, jobs in read_access(identity).items() if CREATE_JOB in jobs), "")


def list_wide_erase_scopes(identity: Identity) -> list[Scope]:
    """Return the scopes whose job erase also shreds keys with a name outside the prefix, as up to 0.12."""
    candidates = {name: text for name, text in identity.inline_policies.items() if ERASE_ACTION in text}
    parsed = (_parse_policy(name, text) for name, text in candidates.items() if _ALL_NAMES_OPERATOR not in text)
    return [scope for scope, _ in filter(None, parsed) if is_prefix(scope.resource)]


def build_naming_statement(creator: str, until: str) -> dict[str, Any]:
    """Return the statement of a key policy that lets the job create name the new key, or else discard it.

    ``until`` is a time in ISO 8601. Without it, the creator could take the key back whenever it loses its name.
    """
    return {
        "Sid": _NAMING_SID,
        "Effect": "Allow",
        "Principal": {"AWS": creator},
        "Action": ["kms:CreateAlias", "kms:ScheduleKeyDeletion", "kms:GetParametersForImport", "kms:ImportKeyMaterial"],
        "Resource": "*",
        "Condition": {"Null": {_NAME_CONDITION_KEY: "true"}, "DateLessThan": {"aws:CurrentTime": until}},
    }


def omit_naming_statement(key_policy: str) -> str:
    """Return a key policy without that statement, which gives no access to a key that has a name."""
    document = json.loads(key_policy)
    if not isinstance(document["Statement"], list):
        return key_policy
    lasting = [entry for entry in document["Statement"] if not _is_naming_statement(entry)]
    return json.dumps({**document, "Statement": lasting})


def _is_naming_statement(statement: Mapping[str, Any]) -> bool:
    """The creator of a key writes its policy, and can give the Sid to any statement."""
    needs_nameless_key = statement.get("Condition", {}).get("Null") == {_NAME_CONDITION_KEY: "true"}
    return statement.get("Sid") == _NAMING_SID and needs_nameless_key


def replace_access(identity: Identity, access: Access, renewed: Container[Scope] = ()) -> Identity:
    """Return the principal with exactly these jobs, and with all of its other policies.

    No policy name passes from one scope to another, because IAM changes policies one at a time. A scope whose jobs
    stay the same keeps its text unless it is ``renewed``, so a revocation needs no room or permission for it.
    """
    existing = identity.inline_policies
    parsed = {name: _parse_policy(name, text) for name, text in existing.items()}
    stored = {found[0]: (name, found[1]) for name, found in parsed.items() if found}
    policies = {}
    if any(CREATE_JOB in jobs for jobs in access.values()):
        policies[GUARD_POLICY_NAME] = _GUARD_POLICY  # first, so that the job is never stored without it
    policies |= {name: text for name, text in existing.items() if parsed[name] is None}
    for scope, jobs in access.items():
        if not jobs:
            continue
        name, stored_jobs = stored.get(scope) or (_choose_policy_name(scope, {*policies, *existing}), [])
        is_unchanged = scope not in renewed and set(stored_jobs) == set(jobs)
        policies[name] = existing[name] if is_unchanged else _format_policy(scope, jobs)
    return replace(identity, policies=tuple(policies.values()), policy_names=tuple(policies))


def _choose_policy_name(scope: Scope, taken: Container[str]) -> str:
    name = _POLICY_NAME_PREFIX + _format_policy_name(scope.resource)
    if scope.context:
        name += "-" + sha256(json.dumps(sorted(scope.context)).encode()).hex()[:8]
    while name in taken:  # edited by hand, or for a replica with the same key ID
        name += "+"
    return name


def _format_policy_name(resource: str) -> str:
    if is_prefix(resource):
        prefix = resource.partition(":alias/")[2].removesuffix("*").replace("/", ".")
        return f"names-{prefix[:_MAX_PREFIX_CHARACTERS_IN_POLICY_NAME]}"
    return resource.rpartition("/")[2].replace(ALL_KEYS, "account")


def _format_policy(scope: Scope, jobs: Collection[str], *, has_wide_erase: bool = False) -> str:
    statements = []
    for job in filter(jobs.__contains__, ACTIONS_BY_JOB):
        built = _build_statements(scope.resource, job)
        is_limited = job == ERASE_JOB and is_prefix(scope.resource) and not has_wide_erase
        statements += _require_all_names(*built) if is_limited else built
    if scope.context and statements:
        # An unescaped $ could start a policy variable.
        tests = {_CONTEXT_CONDITION_PREFIX + name: value.replace("$", "${$}") for name, value in sorted(scope.context)}
        describing = {**statements[0], "Sid": "Describe", "Action": "kms:DescribeKey"}  # which has no context
        for statement in statements:
            statement["Condition"] = {**statement.get("Condition", {}), "StringEquals": tests}
        statements.append(describing)
    return json.dumps({"Version": "2012-10-17", "Statement": statements}, separators=(",", ":"))


def _build_statements(resource: str, job: str) -> list[dict[str, Any]]:
    statement = {"Sid": _format_sid(job), "Effect": "Allow", "Action": ACTIONS_BY_JOB[job], "Resource": resource}
    arn = parse_arn(resource)
    if arn is None or not is_prefix(resource):
        return [statement]
    if job == CREATE_JOB:
        # CreateAlias also needs a permission on the key, which only that key's policy may give. With one here, the
        # principal could give any key of the account a name with the prefix, and then use it.
        in_region = {"StringEquals": {"aws:RequestedRegion": arn.region}}
        return [statement, {"Effect": "Allow", "Action": "kms:CreateKey", "Resource": "*", "Condition": in_region}]
    keys = f"{resource.removesuffix(arn.resource)}key/*"
    return [{**statement, "Resource": keys, "Condition": {_NAME_OPERATOR: {_NAME_CONDITION_KEY: arn.resource}}}]


def _require_all_names(statement: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Limit a job that destroys to the keys that have no name outside its prefix. It can still describe the others."""
    # ForAllValues alone would match every key without a name.
    any_name = statement["Condition"]
    all_names = {**any_name, _ALL_NAMES_OPERATOR: any_name[_NAME_OPERATOR]}
    destroying = [action for action in statement["Action"] if action != "kms:DescribeKey"]
    return [
        {**statement, "Action": destroying, "Condition": all_names},
        {"Effect": "Allow", "Action": "kms:DescribeKey", "Resource": statement["Resource"], "Condition": any_name},
    ]


def _format_sid(job: str) -> str:
    return job.title().replace("-", "")


def _parse_policy(name: str, text: str) -> tuple[Scope, list[str]] | None:
    """Return the scope and jobs of a policy; None if someone else wrote or edited it."""
    if not name.startswith(_POLICY_NAME_PREFIX):
        return None
    document = json.loads(text)
    statements = document.get("Statement")
    if not isinstance(statements, list) or not statements:
        return None
    resource = str(statements[0].get("Resource"))
    conditions = statements[0].get("Condition", {})
    if names := conditions.get(_NAME_OPERATOR, {}).get(_NAME_CONDITION_KEY):
        resource = f"{resource.removesuffix('key/*')}{names}"
    tests = conditions.get("StringEquals", {}).items()
    pairs = [(key.removeprefix(_CONTEXT_CONDITION_PREFIX), str(value).replace("${$}", "$")) for key, value in tests]
    scope = Scope(resource, frozenset(pairs))
    sids = [statement.get("Sid") for statement in statements]
    jobs = [job for job in ACTIONS_BY_JOB if _format_sid(job) in sids]
    forms = (_format_policy(scope, jobs, has_wide_erase=is_wide) for is_wide in (False, True))
    return (scope, jobs) if document in map(json.loads, forms) else None
