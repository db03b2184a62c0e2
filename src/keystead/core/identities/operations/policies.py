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
from keystead.core.identities.operations.attached_policies import checked_policy
from keystead.core.identities.operations.operation import Asked, Done, IdentityOperation
from keystead.core.identities.operations.paging import number_of, numbered, page, render_page
from keystead.core.identities.operations.subjects import (
    ROLE,
    USER,
    IdentityKind,
    arn_below,
    name_in,
    of_kind,
    operation,
    own_policy,
    path_in,
    require_fitting,
)
from keystead.core.identities.register import Identity
from keystead.core.identities.sealing_keys import StoredRegister
from keystead.core.identities.session import iso_time
from keystead.core.policy.condition_keys import Values, values_by_key
from keystead.core.protocols.aws_query import iam_shapes
from keystead.core.protocols.aws_query.rendering import Content
from keystead.errors import ServiceError
from keystead.identifiers import PARTITION

_NOTHING: Final[Mapping[str, Values]] = MappingProxyType({})
_MOST: Final = 1_500
"""The same limit as in AWS IAM."""
_MOST_VERSIONS: Final = 5
_WORD: Final = "policy"
_ARN: Final = re.compile(rf"arn:{PARTITION}:iam::(?:[0-9]{{12}}|aws):policy/[!-~]+")
_PERMISSIONS: Final = "PermissionsPolicy"
_BOUNDARY: Final = "PermissionsBoundary"


def _subject(action: str, asked: Asked, arn: str, stated: Mapping[str, Values] = _NOTHING) -> ManagedPolicy:
    """Return the policy with this ARN if the caller may perform the action on it.

    Raises ServiceError AccessDenied, NoSuchEntity, or InvalidInput if the ARN is not a policy ARN.
    """
    if _ARN.fullmatch(arn) is None:
        raise ServiceError("InvalidInput", f"ARN {arn} is not valid.")
    found = own_policy(asked, arn)
    if found is not None:
        asked.judge(action, arn, {**values_by_key("aws:resourcetag/", found.tags.items()), **stated})
        return found
    if arn.startswith(arn_below(asked.signer.account, _WORD, "/", "")):
        asked.judge(action, arn, stated)
    raise ServiceError("NoSuchEntity", f"Policy {arn} was not found.")


def _of_account(asked: Asked) -> list[ManagedPolicy]:
    return [policy for policy in asked.stored.policies if policy.account == asked.signer.account]


def _users_of(asked: Asked, arn: str, usage: str | None) -> Iterator[tuple[IdentityKind, Identity]]:
    """Yield the users and roles that have the policy attached or use it as their permissions boundary."""
    for kind in (USER, ROLE):
        for identity in of_kind(asked, kind):
            is_attached, is_boundary = arn in identity.managed, arn == identity.boundary
            if (is_attached and usage != _BOUNDARY) or (is_boundary and usage != _PERMISSIONS):
                yield kind, identity


def _usages(asked: Asked) -> Counter[tuple[str, str]]:
    """Count the users and roles that use each policy, by policy ARN and type of usage."""
    counted = Counter[tuple[str, str]]()
    for identity in (*of_kind(asked, USER), *of_kind(asked, ROLE)):
        counted.update([(arn, _PERMISSIONS) for arn in identity.managed])
        counted[identity.boundary, _BOUNDARY] += 1
    return counted


def _with(asked: Asked, before: ManagedPolicy, after: ManagedPolicy) -> StoredRegister:
    """Return the identity store with a policy replaced.

    Raises ServiceError LimitExceeded if that takes a user or role over the size limit for its policies.
    """
    policies = tuple([after if one is before else one for one in asked.stored.policies])
    stored = replace(asked.stored, policies=policies)
    if after.text != before.text:
        require_fitting(stored, tuple([identity for _, identity in _users_of(asked, after.arn, None)]))
    return stored


def _listed(policy: ManagedPolicy, usages: Counter[tuple[str, str]]) -> dict[str, Content]:
    return {
        "PolicyName": name_in(policy.arn),
        "PolicyId": policy.unique_id,
        "Arn": policy.arn,
        "Path": path_in(policy.arn),
        "DefaultVersionId": f"v{policy.default}",
        "AttachmentCount": str(usages[policy.arn, _PERMISSIONS]),
        "PermissionsBoundaryUsageCount": str(usages[policy.arn, _BOUNDARY]),
        "IsAttachable": "true",
        "CreateDate": iso_time(policy.created),
        "UpdateDate": iso_time(policy.versions[-1].created),
    }


def _shown(asked: Asked, policy: ManagedPolicy) -> dict[str, Content]:
    described: dict[str, Content] = {"Description": policy.description} if policy.description else {}
    return {"Policy": {**_listed(policy, _usages(asked)), **described, **tagging.shown_tags(policy.tags)}}


def _create_policy(asked: Asked, request: iam_shapes.CreatePolicyRequest) -> Done:
    arn = arn_below(asked.signer.account, _WORD, request.path or "/", request.policy_name)
    tags = tagging.requested_tags(request.tags)
    asked.judge("iam:CreatePolicy", arn, tagging.of_request(tags))
    if tags:
        asked.judge("iam:TagPolicy", arn, tagging.of_request(tags))
    others = _of_account(asked)
    if request.policy_name.lower() in {name_in(one.arn).lower() for one in others}:
        raise ServiceError(
            "EntityAlreadyExists",
            f"A policy called {request.policy_name} already exists. Duplicate names are not allowed.",
        )
    if len(others) >= _MOST:
        raise ServiceError("LimitExceeded", f"Cannot exceed quota for PoliciesPerAccount: {_MOST}")
    policy = ManagedPolicy(
        arn,
        asked.new_id("ANPA"),
        (PolicyVersion(1, checked_policy(request.policy_document), asked.now),),
        default=1,
        newest=1,
        created=asked.now,
        description=request.description or "",
        tags=tagging.with_tags({}, tags),
    )
    stored = replace(asked.stored, policies=(*asked.stored.policies, policy))
    return Done(content=_shown(asked, policy), stored=stored)


def _get_policy(asked: Asked, request: iam_shapes.GetPolicyRequest) -> Done:
    return Done(content=_shown(asked, _subject("iam:GetPolicy", asked, request.policy_arn)))


def _list_policies(asked: Asked, request: iam_shapes.ListPoliciesRequest) -> Done:
    """List the account's policies. Keystead has no AWS managed policies."""
    prefix, usage = request.path_prefix or "/", request.policy_usage_filter
    asked.judge("iam:ListPolicies", arn_below(asked.signer.account, _WORD, prefix, ""))
    found = [] if request.scope == "AWS" else [one for one in _of_account(asked) if path_in(one.arn).startswith(prefix)]
    usages = _usages(asked)
    if usage or request.only_attached:
        wanted = (usage,) if usage else (_PERMISSIONS, _BOUNDARY)
        found = [one for one in found if any(usages[one.arn, used_as] for used_as in wanted)]
    policies, following = render_page(
        request, found, lambda policy: name_in(policy.arn), lambda policy: _listed(policy, usages)
    )
    return Done(content={"Policies": policies, **following})


def _delete_policy(asked: Asked, request: iam_shapes.DeletePolicyRequest) -> Done:
    policy = _subject("iam:DeletePolicy", asked, request.policy_arn)
    if any(_users_of(asked, policy.arn, None)):
        raise ServiceError("DeleteConflict", "Cannot delete a policy attached to entities.")
    if len(policy.versions) > 1:
        raise ServiceError(
            "DeleteConflict",
            "This policy has more than one version. Before you delete a policy, you must delete the policy's versions. "
            "The default version is deleted with the policy.",
        )
    return Done(
        stored=replace(asked.stored, policies=tuple([one for one in asked.stored.policies if one is not policy]))
    )


def _shown_version(policy: ManagedPolicy, version: PolicyVersion) -> dict[str, Content]:
    return {
        "VersionId": f"v{version.number}",
        "IsDefaultVersion": "true" if version.number == policy.default else "false",
        "CreateDate": iso_time(version.created),
    }


def _version(policy: ManagedPolicy, version_id: str) -> PolicyVersion:
    """Return a version of a policy; raises ServiceError NoSuchEntity."""
    for version in policy.versions:
        if f"v{version.number}" == version_id:
            return version
    raise ServiceError("NoSuchEntity", f"Policy {policy.arn} version {version_id} does not exist or is not attachable.")


def _create_version(asked: Asked, request: iam_shapes.CreatePolicyVersionRequest) -> Done:
    policy = _subject("iam:CreatePolicyVersion", asked, request.policy_arn)
    if len(policy.versions) >= _MOST_VERSIONS:
        raise ServiceError(
            "LimitExceeded",
            f"A managed policy can have up to {_MOST_VERSIONS} versions. Before you create a new version, you must "
            "delete an existing version.",
        )
    version = PolicyVersion(policy.newest + 1, checked_policy(request.policy_document), asked.now)
    default = version.number if request.set_as_default else policy.default
    changed = replace(policy, versions=(*policy.versions, version), newest=version.number, default=default)
    return Done(content={"PolicyVersion": _shown_version(changed, version)}, stored=_with(asked, policy, changed))


def _get_version(asked: Asked, request: iam_shapes.GetPolicyVersionRequest) -> Done:
    policy = _subject("iam:GetPolicyVersion", asked, request.policy_arn)
    version = _version(policy, request.version_id)
    return Done(
        content={"PolicyVersion": {"Document": quote(version.text, safe=""), **_shown_version(policy, version)}}
    )


def _list_versions(asked: Asked, request: iam_shapes.ListPolicyVersionsRequest) -> Done:
    policy = _subject("iam:ListPolicyVersions", asked, request.policy_arn)
    versions, following = page(request, numbered(reversed(policy.versions)), number_of)
    return Done(content={"Versions": [_shown_version(policy, version) for _, version in versions], **following})


def _delete_version(asked: Asked, request: iam_shapes.DeletePolicyVersionRequest) -> Done:
    policy = _subject("iam:DeletePolicyVersion", asked, request.policy_arn)
    version = _version(policy, request.version_id)
    if version.number == policy.default:
        raise ServiceError("DeleteConflict", "Cannot delete the default version of a policy.")
    left = tuple([one for one in policy.versions if one is not version])
    return Done(stored=_with(asked, policy, replace(policy, versions=left)))


def _set_default(asked: Asked, request: iam_shapes.SetDefaultPolicyVersionRequest) -> Done:
    policy = _subject("iam:SetDefaultPolicyVersion", asked, request.policy_arn)
    version = _version(policy, request.version_id)
    return Done(stored=_with(asked, policy, replace(policy, default=version.number)))


def _tag(asked: Asked, request: iam_shapes.TagPolicyRequest) -> Done:
    tags = tagging.requested_tags(request.tags)
    policy = _subject("iam:TagPolicy", asked, request.policy_arn, tagging.of_request(tags))
    return Done(stored=_with(asked, policy, replace(policy, tags=tagging.with_tags(policy.tags, tags))))


def _untag(asked: Asked, request: iam_shapes.UntagPolicyRequest) -> Done:
    policy = _subject("iam:UntagPolicy", asked, request.policy_arn, tagging.of_names(request.tag_keys))
    left = tagging.without_tags(policy.tags, request.tag_keys)
    return Done(stored=_with(asked, policy, replace(policy, tags=left)))


def _list_tags(asked: Asked, request: iam_shapes.ListPolicyTagsRequest) -> Done:
    return tagging.tags_page(request, _subject("iam:ListPolicyTags", asked, request.policy_arn).tags)


def _list_entities(asked: Asked, request: iam_shapes.ListEntitiesForPolicyRequest) -> Done:
    """List the users and roles that use a policy. Keystead has no groups."""
    policy = _subject("iam:ListEntitiesForPolicy", asked, request.policy_arn)
    found = [
        (kind, identity)
        for kind, identity in _users_of(asked, policy.arn, request.policy_usage_filter)
        if request.entity_filter in (None, kind.noun) and path_in(identity.arn).startswith(request.path_prefix or "/")
    ]
    entities, following = page(request, found, lambda entity: "/".join(entity[1].name[1:]))
    users, roles = (
        [{f"{kind.noun}Name": one.name[2], f"{kind.noun}Id": one.unique_id} for its, one in entities if its is kind]
        for kind in (USER, ROLE)
    )
    return Done(content={"PolicyGroups": [], "PolicyUsers": users, "PolicyRoles": roles, **following})


OPERATIONS: Final[tuple[IdentityOperation, ...]] = (
    operation("CreatePolicy", _create_policy, changes=True),
    operation("GetPolicy", _get_policy),
    operation("ListPolicies", _list_policies),
    operation("DeletePolicy", _delete_policy, changes=True),
    operation("CreatePolicyVersion", _create_version, changes=True),
    operation("GetPolicyVersion", _get_version),
    operation("ListPolicyVersions", _list_versions),
    operation("DeletePolicyVersion", _delete_version, changes=True),
    operation("SetDefaultPolicyVersion", _set_default, changes=True),
    operation("TagPolicy", _tag, changes=True),
    operation("UntagPolicy", _untag, changes=True),
    operation("ListPolicyTags", _list_tags),
    operation("ListEntitiesForPolicy", _list_entities),
)
