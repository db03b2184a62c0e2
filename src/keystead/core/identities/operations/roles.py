"""IAM operations on roles and their trust policies."""

from typing import Final
from urllib.parse import quote

from msgspec.structs import replace

from keystead.core.identities.operations.operation import Asked, Done, IdentityOperation
from keystead.core.identities.operations.paging import render_page
from keystead.core.identities.operations.subjects import (
    ROLE,
    arn_below,
    new_identity,
    of_kind,
    operation,
    path_in,
    subject,
    with_identity,
)
from keystead.core.identities.operations.tagging import shown_tags
from keystead.core.identities.operations.users import shown_boundary
from keystead.core.identities.register import SESSION_SECONDS, Identity, PrincipalNames
from keystead.core.identities.session import iso_time
from keystead.core.identities.trust import shown_trust_policy, trust_policy
from keystead.core.protocols.aws_query import iam_shapes
from keystead.core.protocols.aws_query.rendering import Content
from keystead.errors import ServiceError


def _listed(role: Identity, names: PrincipalNames) -> dict[str, Content]:
    trust: dict[str, Content] = (
        {"AssumeRolePolicyDocument": quote(shown_trust_policy(role.trust, names), safe="")} if role.trust else {}
    )
    return {
        "Path": path_in(role.arn),
        "RoleName": role.name[2],
        "RoleId": role.unique_id,
        "Arn": role.arn,
        "CreateDate": iso_time(role.created),
        **trust,
        **({"Description": role.description} if role.description else {}),
        "MaxSessionDuration": str(role.longest),
    }


def _shown(role: Identity, names: PrincipalNames, **more: Content) -> dict[str, Content]:
    return {"Role": {**_listed(role, names), **shown_boundary(role), **shown_tags(role.tags), **more}}


def _refuse_sign_in(seconds: int | None) -> None:
    """Raise ServiceError InvalidInput if MaxSigninSessionDuration is set, because it would have no effect."""
    if seconds is not None:
        raise ServiceError(
            "InvalidInput", "MaxSigninSessionDuration is not supported: Keystead has no AWS console sign-in."
        )


def _create_role(asked: Asked, request: iam_shapes.CreateRoleRequest) -> Done:
    _refuse_sign_in(request.max_signin_session_duration)
    names = asked.index.names
    role = replace(
        new_identity(ROLE, asked, request),
        trust=trust_policy(request.assume_role_policy_document, names, asked.signer.account),
        description=request.description or "",
        longest=request.max_session_duration or SESSION_SECONDS,
    )
    return Done(content=_shown(role, names), stored=with_identity(asked.stored, None, role))


def _get_role(asked: Asked, request: iam_shapes.GetRoleRequest) -> Done:
    role = subject(ROLE, "iam:GetRole", asked, request)
    use = asked.last_uses.get(role.unique_id)
    last_used = {} if use is None else {"LastUsedDate": iso_time(use.time), "Region": use.region}
    return Done(content=_shown(role, asked.index.names, RoleLastUsed=last_used))


def _list_roles(asked: Asked, request: iam_shapes.ListRolesRequest) -> Done:
    prefix = request.path_prefix or "/"
    asked.judge("iam:ListRoles", arn_below(asked.signer.account, ROLE.word, prefix, ""))
    found = [role for role in of_kind(asked, ROLE) if path_in(role.arn).startswith(prefix)]
    names = asked.index.names
    roles, following = render_page(request, found, lambda role: role.name[2], lambda role: _listed(role, names))
    return Done(content={"Roles": roles, **following})


def _update_role(asked: Asked, request: iam_shapes.UpdateRoleRequest) -> Done:
    """Update a role. Omitting MaxSessionDuration resets it to one hour, as AWS IAM documents."""
    role = subject(ROLE, "iam:UpdateRole", asked, request)
    _refuse_sign_in(request.max_signin_session_duration)
    description = role.description if request.description is None else request.description
    changed = replace(role, description=description, longest=request.max_session_duration or SESSION_SECONDS)
    return Done(content={}, stored=with_identity(asked.stored, role, changed))


def _update_description(asked: Asked, request: iam_shapes.UpdateRoleDescriptionRequest) -> Done:
    role = subject(ROLE, "iam:UpdateRoleDescription", asked, request)
    changed = replace(role, description=request.description)
    names = asked.index.names
    return Done(content=_shown(changed, names), stored=with_identity(asked.stored, role, changed))


def _update_trust(asked: Asked, request: iam_shapes.UpdateAssumeRolePolicyRequest) -> Done:
    role = subject(ROLE, "iam:UpdateAssumeRolePolicy", asked, request)
    trust = trust_policy(request.policy_document, asked.index.names, role.account)
    return Done(stored=with_identity(asked.stored, role, replace(role, trust=trust)))


OPERATIONS: Final[tuple[IdentityOperation, ...]] = (
    operation("CreateRole", _create_role, changes=True),
    operation("GetRole", _get_role),
    operation("ListRoles", _list_roles),
    operation("UpdateRole", _update_role, changes=True),
    operation("UpdateRoleDescription", _update_description, changes=True),
    operation("UpdateAssumeRolePolicy", _update_trust, changes=True),
)
