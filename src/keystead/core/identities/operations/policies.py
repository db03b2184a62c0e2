"""IAM operations on managed policies and their versions."""

import re
from collections import Counter
from collections.abc import Iterator, Mapping
from types import MappingProxyType
from typing import Final
from urllib.parse import quote

from msgspec.structs import replace

from keystead.core.identities.managed_policies import ManagedPolicy, PolicyVersion
from keystead.core.identities.operations import tagging
from keystead.core.identities.operations.operation import IamRequestContext, IamResult, IdentityOperation
from keystead.core.identities.operations.paging import add_sort_keys, get_sort_key, render_page, select_page
from keystead.core.identities.operations.users_and_roles import (
    ROLE_KIND,
    USER_KIND,
    IdentityKind,
    check_policy_sizes,
    define_iam_operation,
    find_account_policy,
    format_iam_arn,
    get_arn_name,
    get_arn_path,
    list_account_identities,
)
from keystead.core.identities.policy_validation import validate_new_policy
from keystead.core.identities.principals import Identity
from keystead.core.identities.session import format_iso_time
from keystead.core.identities.store import IdentityStore
from keystead.core.policy.condition_keys import ConditionValue, group_by_condition_key
from keystead.core.protocols.aws_query import iam_shapes
from keystead.core.protocols.aws_query.rendering import ResponseContent
from keystead.errors import ServiceError
from keystead.identifiers import PARTITION

_EMPTY_CONDITION_CONTEXT: Final[Mapping[str, ConditionValue]] = MappingProxyType({})
_MAX_POLICIES_PER_ACCOUNT: Final = 1_500
"""The same limit as in AWS IAM."""
_MAX_POLICY_VERSIONS: Final = 5
_RESOURCE_TYPE: Final = "policy"
_POLICY_ARN_PATTERN: Final = re.compile(rf"arn:{PARTITION}:iam::(?:[0-9]{{12}}|aws):policy/[!-~]+")
_PERMISSIONS_POLICY_USAGE_TYPE: Final = "PermissionsPolicy"
_PERMISSIONS_BOUNDARY_USAGE_TYPE: Final = "PermissionsBoundary"


def _authorize_and_find_policy(
    action: str,
    context: IamRequestContext,
    arn: str,
    condition_values: Mapping[str, ConditionValue] = _EMPTY_CONDITION_CONTEXT,
) -> ManagedPolicy:
    """Return the policy with this ARN if the caller may perform the action on it.

    Raises ServiceError AccessDenied, NoSuchEntity, or InvalidInput if the ARN is not a policy ARN.
    """
    if _POLICY_ARN_PATTERN.fullmatch(arn) is None:
        raise ServiceError("InvalidInput", f"ARN {arn} is not valid.")
    policy = find_account_policy(context, arn)
    if policy is not None:
        context.authorize(
            action, arn, {**group_by_condition_key("aws:resourcetag/", policy.tags.items()), **condition_values}
        )
        return policy
    if arn.startswith(format_iam_arn(context.authenticated_caller.account, _RESOURCE_TYPE, "/", "")):
        context.authorize(action, arn, condition_values)
    raise ServiceError("NoSuchEntity", f"Policy {arn} was not found.")


def _list_account_policies(context: IamRequestContext) -> list[ManagedPolicy]:
    return [policy for policy in context.store.policies if policy.account == context.authenticated_caller.account]


def _find_identities_using_policy(
    context: IamRequestContext, arn: str, usage: str | None
) -> Iterator[tuple[IdentityKind, Identity]]:
    """Yield the users and roles that have the policy attached or use it as their permissions boundary."""
    for kind in (USER_KIND, ROLE_KIND):
        for identity in list_account_identities(context, kind):
            is_attached, is_boundary = arn in identity.managed, arn == identity.boundary
            if (is_attached and usage != _PERMISSIONS_BOUNDARY_USAGE_TYPE) or (
                is_boundary and usage != _PERMISSIONS_POLICY_USAGE_TYPE
            ):
                yield kind, identity


def _count_identities_per_policy(context: IamRequestContext) -> Counter[tuple[str, str]]:
    """Count the users and roles that use each policy, by policy ARN and type of usage."""
    counts = Counter[tuple[str, str]]()
    for identity in (*list_account_identities(context, USER_KIND), *list_account_identities(context, ROLE_KIND)):
        counts.update([(arn, _PERMISSIONS_POLICY_USAGE_TYPE) for arn in identity.managed])
        counts[identity.boundary, _PERMISSIONS_BOUNDARY_USAGE_TYPE] += 1
    return counts


def _replace_policy(context: IamRequestContext, before: ManagedPolicy, after: ManagedPolicy) -> IdentityStore:
    """Return the identity store with a policy replaced.

    Raises ServiceError LimitExceeded if that takes a user or role over the size limit for its policies.
    """
    policies = tuple([after if entry is before else entry for entry in context.store.policies])
    stored = replace(context.store, policies=policies)
    if after.text != before.text:
        check_policy_sizes(
            stored, tuple([identity for _, identity in _find_identities_using_policy(context, after.arn, None)])
        )
    return stored


def _render_policy_summary(policy: ManagedPolicy, usages: Counter[tuple[str, str]]) -> dict[str, ResponseContent]:
    return {
        "PolicyName": get_arn_name(policy.arn),
        "PolicyId": policy.unique_id,
        "Arn": policy.arn,
        "Path": get_arn_path(policy.arn),
        "DefaultVersionId": f"v{policy.default}",
        "AttachmentCount": str(usages[policy.arn, _PERMISSIONS_POLICY_USAGE_TYPE]),
        "PermissionsBoundaryUsageCount": str(usages[policy.arn, _PERMISSIONS_BOUNDARY_USAGE_TYPE]),
        "IsAttachable": "true",
        "CreateDate": format_iso_time(policy.created),
        "UpdateDate": format_iso_time(policy.versions[-1].created),
    }


def _render_policy(context: IamRequestContext, policy: ManagedPolicy) -> dict[str, ResponseContent]:
    description: dict[str, ResponseContent] = {"Description": policy.description} if policy.description else {}
    return {
        "Policy": {
            **_render_policy_summary(policy, _count_identities_per_policy(context)),
            **description,
            **tagging.render_tags_if_any(policy.tags),
        }
    }


def _create_policy(context: IamRequestContext, request: iam_shapes.CreatePolicyRequest) -> IamResult:
    arn = format_iam_arn(context.authenticated_caller.account, _RESOURCE_TYPE, request.path or "/", request.policy_name)
    tags = tagging.validate_requested_tags(request.tags)
    context.authorize("iam:CreatePolicy", arn, tagging.build_request_tag_conditions(tags))
    if tags:
        context.authorize("iam:TagPolicy", arn, tagging.build_request_tag_conditions(tags))
    others = _list_account_policies(context)
    if request.policy_name.lower() in {get_arn_name(entry.arn).lower() for entry in others}:
        raise ServiceError(
            "EntityAlreadyExists",
            f"A policy called {request.policy_name} already exists. Duplicate names are not allowed.",
        )
    if len(others) >= _MAX_POLICIES_PER_ACCOUNT:
        raise ServiceError("LimitExceeded", f"Cannot exceed quota for PoliciesPerAccount: {_MAX_POLICIES_PER_ACCOUNT}")
    text = validate_new_policy(request.policy_document, is_managed=True, issuers=context.store.issuers)
    policy = ManagedPolicy(
        arn,
        context.generate_id("ANPA"),
        (PolicyVersion(1, text, context.now),),
        default=1,
        newest=1,
        created=context.now,
        description=request.description or "",
        tags=tagging.merge_tags({}, tags),
    )
    stored = replace(context.store, policies=(*context.store.policies, policy))
    return IamResult(content=_render_policy(context, policy), updated_store=stored)


def _get_policy(context: IamRequestContext, request: iam_shapes.GetPolicyRequest) -> IamResult:
    return IamResult(
        content=_render_policy(context, _authorize_and_find_policy("iam:GetPolicy", context, request.policy_arn))
    )


def _list_policies(context: IamRequestContext, request: iam_shapes.ListPoliciesRequest) -> IamResult:
    """List the account's policies. Keystead has no AWS managed policies."""
    prefix, usage = request.path_prefix or "/", request.policy_usage_filter
    context.authorize(
        "iam:ListPolicies", format_iam_arn(context.authenticated_caller.account, _RESOURCE_TYPE, prefix, "")
    )
    matching = (
        []
        if request.scope == "AWS"
        else [entry for entry in _list_account_policies(context) if get_arn_path(entry.arn).startswith(prefix)]
    )
    usages = _count_identities_per_policy(context)
    if usage or request.only_attached:
        wanted = (usage,) if usage else (_PERMISSIONS_POLICY_USAGE_TYPE, _PERMISSIONS_BOUNDARY_USAGE_TYPE)
        matching = [entry for entry in matching if any(usages[entry.arn, used_as] for used_as in wanted)]
    policies, pagination = render_page(
        request,
        matching,
        lambda policy: get_arn_name(policy.arn),
        lambda policy: _render_policy_summary(policy, usages),
    )
    return IamResult(content={"Policies": policies, **pagination})


def _delete_policy(context: IamRequestContext, request: iam_shapes.DeletePolicyRequest) -> IamResult:
    policy = _authorize_and_find_policy("iam:DeletePolicy", context, request.policy_arn)
    if any(_find_identities_using_policy(context, policy.arn, None)):
        raise ServiceError("DeleteConflict", "Cannot delete a policy attached to entities.")
    if len(policy.versions) > 1:
        raise ServiceError(
            "DeleteConflict",
            "This policy has more than one version. Before you delete a policy, you must delete the policy's versions. "
            "The default version is deleted with the policy.",
        )
    return IamResult(
        updated_store=replace(
            context.store, policies=tuple([entry for entry in context.store.policies if entry is not policy])
        )
    )


def _render_version(policy: ManagedPolicy, version: PolicyVersion) -> dict[str, ResponseContent]:
    return {
        "VersionId": f"v{version.number}",
        "IsDefaultVersion": "true" if version.number == policy.default else "false",
        "CreateDate": format_iso_time(version.created),
    }


def _find_version(policy: ManagedPolicy, version_id: str) -> PolicyVersion:
    """Return a version of a policy; raises ServiceError NoSuchEntity."""
    for version in policy.versions:
        if f"v{version.number}" == version_id:
            return version
    raise ServiceError("NoSuchEntity", f"Policy {policy.arn} version {version_id} does not exist or is not attachable.")


def _create_version(context: IamRequestContext, request: iam_shapes.CreatePolicyVersionRequest) -> IamResult:
    policy = _authorize_and_find_policy("iam:CreatePolicyVersion", context, request.policy_arn)
    if len(policy.versions) >= _MAX_POLICY_VERSIONS:
        raise ServiceError(
            "LimitExceeded",
            f"A managed policy can have up to {_MAX_POLICY_VERSIONS} versions. Before you create a new version, "
            "you must "
            "delete an existing version.",
        )
    earlier = [version.text for version in policy.versions]
    text = validate_new_policy(
        request.policy_document, is_managed=True, issuers=context.store.issuers, replaced=earlier
    )
    version = PolicyVersion(policy.newest + 1, text, context.now)
    default = version.number if request.set_as_default else policy.default
    changed = replace(policy, versions=(*policy.versions, version), newest=version.number, default=default)
    return IamResult(
        content={"PolicyVersion": _render_version(changed, version)},
        updated_store=_replace_policy(context, policy, changed),
    )


def _get_version(context: IamRequestContext, request: iam_shapes.GetPolicyVersionRequest) -> IamResult:
    policy = _authorize_and_find_policy("iam:GetPolicyVersion", context, request.policy_arn)
    version = _find_version(policy, request.version_id)
    return IamResult(
        content={"PolicyVersion": {"Document": quote(version.text, safe=""), **_render_version(policy, version)}}
    )


def _list_versions(context: IamRequestContext, request: iam_shapes.ListPolicyVersionsRequest) -> IamResult:
    policy = _authorize_and_find_policy("iam:ListPolicyVersions", context, request.policy_arn)
    versions, pagination = select_page(request, add_sort_keys(reversed(policy.versions)), get_sort_key)
    return IamResult(content={"Versions": [_render_version(policy, version) for _, version in versions], **pagination})


def _delete_version(context: IamRequestContext, request: iam_shapes.DeletePolicyVersionRequest) -> IamResult:
    policy = _authorize_and_find_policy("iam:DeletePolicyVersion", context, request.policy_arn)
    version = _find_version(policy, request.version_id)
    if version.number == policy.default:
        raise ServiceError("DeleteConflict", "Cannot delete the default version of a policy.")
    remaining = tuple([entry for entry in policy.versions if entry is not version])
    return IamResult(updated_store=_replace_policy(context, policy, replace(policy, versions=remaining)))


def _set_default_version(context: IamRequestContext, request: iam_shapes.SetDefaultPolicyVersionRequest) -> IamResult:
    policy = _authorize_and_find_policy("iam:SetDefaultPolicyVersion", context, request.policy_arn)
    version = _find_version(policy, request.version_id)
    return IamResult(updated_store=_replace_policy(context, policy, replace(policy, default=version.number)))


def _tag_policy(context: IamRequestContext, request: iam_shapes.TagPolicyRequest) -> IamResult:
    tags = tagging.validate_requested_tags(request.tags)
    policy = _authorize_and_find_policy(
        "iam:TagPolicy", context, request.policy_arn, tagging.build_request_tag_conditions(tags)
    )
    return IamResult(
        updated_store=_replace_policy(context, policy, replace(policy, tags=tagging.merge_tags(policy.tags, tags)))
    )


def _untag_policy(context: IamRequestContext, request: iam_shapes.UntagPolicyRequest) -> IamResult:
    policy = _authorize_and_find_policy(
        "iam:UntagPolicy", context, request.policy_arn, tagging.build_tag_key_conditions(request.tag_keys)
    )
    remaining = tagging.remove_tags(policy.tags, request.tag_keys)
    return IamResult(updated_store=_replace_policy(context, policy, replace(policy, tags=remaining)))


def _list_tags(context: IamRequestContext, request: iam_shapes.ListPolicyTagsRequest) -> IamResult:
    return tagging.render_tags_page(
        request, _authorize_and_find_policy("iam:ListPolicyTags", context, request.policy_arn).tags
    )


def _list_entities(context: IamRequestContext, request: iam_shapes.ListEntitiesForPolicyRequest) -> IamResult:
    """List the users and roles that use a policy. Keystead has no groups."""
    policy = _authorize_and_find_policy("iam:ListEntitiesForPolicy", context, request.policy_arn)
    matching = [
        (kind, identity)
        for kind, identity in _find_identities_using_policy(context, policy.arn, request.policy_usage_filter)
        if request.entity_filter in (None, kind.noun)
        and get_arn_path(identity.arn).startswith(request.path_prefix or "/")
    ]
    entities, pagination = select_page(request, matching, lambda entity: "/".join(entity[1].name[1:]))
    users, roles = (
        [
            {f"{kind.noun}Name": entry.name[2], f"{kind.noun}Id": entry.unique_id}
            for entry_kind, entry in entities
            if entry_kind is kind
        ]
        for kind in (USER_KIND, ROLE_KIND)
    )
    return IamResult(content={"PolicyGroups": [], "PolicyUsers": users, "PolicyRoles": roles, **pagination})


OPERATIONS: Final[tuple[IdentityOperation, ...]] = (
    define_iam_operation("CreatePolicy", _create_policy, mutates=True),
    define_iam_operation("GetPolicy", _get_policy),
    define_iam_operation("ListPolicies", _list_policies),
    define_iam_operation("DeletePolicy", _delete_policy, mutates=True),
    define_iam_operation("CreatePolicyVersion", _create_version, mutates=True),
    define_iam_operation("GetPolicyVersion", _get_version),
    define_iam_operation("ListPolicyVersions", _list_versions),
    define_iam_operation("DeletePolicyVersion", _delete_version, mutates=True),
    define_iam_operation("SetDefaultPolicyVersion", _set_default_version, mutates=True),
    define_iam_operation("TagPolicy", _tag_policy, mutates=True),
    define_iam_operation("UntagPolicy", _untag_policy, mutates=True),
    define_iam_operation("ListPolicyTags", _list_tags),
    define_iam_operation("ListEntitiesForPolicy", _list_entities),
)
