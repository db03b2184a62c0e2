"""Decides whether any action of a statement can apply to any of its resources (``spec/policy.md``, New policies).

The answer errs towards yes: the actions and resources of other services always count. An action of S3, IAM or STS
counts for any resource if AWS has it.
"""

import re
from enum import Flag, auto
from typing import Final

from keystead.core.policy.aws_actions import AWS_ACTION_PREFIXES, AWS_ACTIONS
from keystead.core.policy.budget import PolicyEvaluationBudget
from keystead.core.policy.document import PolicyElementValues
from keystead.core.policy.evaluation import ACTIONS_EXEMPT_FROM_KEY_POLICIES
from keystead.core.policy.patterns import compile_matcher, parse_pattern
from keystead.identifiers import PARTITION, is_key_id


class Target(Flag):
    """The kinds of resource that a request can be about."""

    KEY = auto()
    ALIAS = auto()
    NO_RESOURCE = auto()
    """As for CreateKey. Only the resource ``*`` matches such a request."""
    OTHER_SERVICE = auto()


NOTHING: Final = Target(0)
ANYTHING: Final = ~NOTHING
KEY_ACTION_PREFIXES: Final = ("kms:", "keystead:")
_ACTIONS_ON_KEYS: Final = (
    *("kms:CancelKeyDeletion", "kms:CreateGrant", "kms:Decapsulate", "kms:Decrypt"),
    *("kms:DeleteImportedKeyMaterial", "kms:DeriveSharedSecret", "kms:DescribeKey", "kms:DisableKey"),
    *("kms:DisableKeyRotation", "kms:EnableKey", "kms:EnableKeyRotation", "kms:Encapsulate", "kms:Encrypt"),
    *("kms:GenerateDataKey", "kms:GenerateDataKeyPair", "kms:GenerateDataKeyPairWithoutPlaintext"),
    *("kms:GenerateDataKeyWithoutPlaintext", "kms:GenerateMac", "kms:GetKeyLastUsage", "kms:GetKeyPolicy"),
    *("kms:GetKeyRotationStatus", "kms:GetParametersForImport", "kms:GetPublicKey", "kms:ImportKeyMaterial"),
    *("kms:ListGrants", "kms:ListKeyPolicies", "kms:ListKeyRotations", "kms:ListResourceTags"),
    *("kms:PutKeyPolicy", "kms:ReEncryptFrom", "kms:ReEncryptTo", "kms:ReplicateKey", "kms:RetireGrant"),
    *("kms:RevokeGrant", "kms:RotateKeyOnDemand", "kms:ScheduleKeyDeletion", "kms:Sign", "kms:TagResource"),
    *("kms:UntagResource", "kms:UpdateKeyDescription", "kms:UpdatePrimaryRegion", "kms:Verify"),
    *("kms:VerifyMac",),
    *("keystead:ReKey", "keystead:ReKeyToOtherKey", "keystead:ReinstateKey", "keystead:ShredKey"),
    *("keystead:ShredAccountKey", "keystead:SuspendKey"),
)
_OWN_ACTIONS_WITHOUT_RESOURCE: Final = ("CreateKmipObjects", "DescribeDomain", "LookupEvents", "SearchKeys")
TARGETS_BY_ACTION: Final = {
    **dict.fromkeys(_ACTIONS_ON_KEYS, Target.KEY),
    **dict.fromkeys(("kms:CreateAlias", "kms:DeleteAlias", "kms:UpdateAlias"), Target.KEY | Target.ALIAS),
    **dict.fromkeys(sorted(ACTIONS_EXEMPT_FROM_KEY_POLICIES), Target.NO_RESOURCE),
    **{f"keystead:{name}": Target.NO_RESOURCE for name in _OWN_ACTIONS_WITHOUT_RESOURCE},
    "kms:ListRetirableGrants": Target.NO_RESOURCE | Target.OTHER_SERVICE,  # the retiring principal
    "keystead:RewrapObject": Target.OTHER_SERVICE,
}
"""Every action with one of ``KEY_ACTION_PREFIXES`` that Keystead checks for any request."""
_TARGETS_BY_LOWER_CASE_ACTION: Final = {
    action.lower(): targets for action, targets in (TARGETS_BY_ACTION | dict.fromkeys(AWS_ACTIONS, ANYTHING)).items()
}
_CHECKED_PREFIXES: Final = (*KEY_ACTION_PREFIXES, *AWS_ACTION_PREFIXES)
_VARIABLE: Final = re.compile(r"\$\{[^}]*\}")
_WILDCARD: Final = re.compile(r"[*?]")
_PATTERN_OF_KEY_IDS: Final = re.compile(r"(m(r(k-?)?)?)?[0-9a-f-]*[*?][0-9a-fmrk*?-]*")
_STEPS_TO_SCAN_ACTIONS: Final = 100


def find_resource_targets(resources: PolicyElementValues, budget: PolicyEvaluationBudget) -> Target:
    """Return the kinds of resource that a Resource or NotResource element may match."""
    if resources.negated:
        return NOTHING if "*" in resources.texts else ANYTHING
    targets = NOTHING
    for text in resources.texts:
        targets |= ANYTHING if text == "*" else _find_arn_targets(_VARIABLE.sub("*", text), budget)
    return targets


def has_action_for(actions: PolicyElementValues, targets: Target, budget: PolicyEvaluationBudget) -> bool:
    """Return whether an Action or NotAction element may match a request about one of these kinds of resource."""
    if not targets:
        return False
    if actions.negated:
        return "*" not in actions.texts
    return any(_is_action_for(text.lower(), targets, budget) for text in actions.texts)


def _is_action_for(pattern: str, targets: Target, budget: PolicyEvaluationBudget) -> bool:
    if not pattern.startswith(_CHECKED_PREFIXES):
        return True
    prefix = _WILDCARD.split(pattern)[0]
    if prefix == pattern:
        return bool(_TARGETS_BY_LOWER_CASE_ACTION.get(pattern, NOTHING) & targets)
    budget.spend(_STEPS_TO_SCAN_ACTIONS)
    matches = compile_matcher(parse_pattern(pattern))
    return any(
        action.startswith(prefix) and matches(action, budget) and its_targets & targets
        for action, its_targets in _TARGETS_BY_LOWER_CASE_ACTION.items()
    )


def _find_arn_targets(arn: str, budget: PolicyEvaluationBudget) -> Target:
    try:
        _, partition, service, region, account, name = arn.split(":", 5)
    except ValueError:  # the other colons are in a variable's default
        return ANYTHING
    targets = NOTHING if service == "kms" else Target.OTHER_SERVICE
    if not (region and account and _matches(partition, PARTITION, budget) and _matches(service, "kms", budget)):
        return targets
    if _may_name_key(name):
        targets |= Target.KEY
    if name.startswith("alias/") or _may_begin_with(name, "alias/"):
        targets |= Target.ALIAS
    return targets


def _may_name_key(name: str) -> bool:
    if not name.startswith("key/"):
        return _may_begin_with(name, "key/")
    key_id = name.removeprefix("key/")
    return is_key_id(key_id) or _PATTERN_OF_KEY_IDS.fullmatch(key_id) is not None


def _may_begin_with(pattern: str, beginning: str) -> bool:
    """Return whether a wildcard comes before the pattern departs from ``beginning``."""
    prefix = _WILDCARD.split(pattern)[0]
    return prefix != pattern and beginning.startswith(prefix)


def _matches(pattern: str, text: str, budget: PolicyEvaluationBudget) -> bool:
    return pattern == text or compile_matcher(parse_pattern(pattern))(text, budget)
