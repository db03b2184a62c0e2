"""Stubs for IAM features that Keystead lacks: groups, passwords, MFA devices, certificates and instance profiles.

Clients list these before they delete a user or role, and continue if the lists are empty.
"""

from collections.abc import Callable
from typing import Any, Final

from keystead.core.identities.operations.operation import IamRequestContext, IamResult, IdentityOperation
from keystead.core.identities.operations.users_and_roles import (
    ROLE_KIND,
    USER_KIND,
    authorize_and_find_identity,
    authorize_and_find_user,
    define_iam_operation,
)
from keystead.errors import ServiceError


def _define_empty_list_operation(
    name: str, list_name: str, authorize: Callable[[str, IamRequestContext, Any], object]
) -> IdentityOperation:
    """Return an operation that authorizes the caller and then responds with an empty list."""

    def run(context: IamRequestContext, request: Any) -> IamResult:  # noqa: ANN401, one for each operation
        authorize(f"iam:{name}", context, request)
        return IamResult(content={list_name: [], "IsTruncated": "false"})

    return define_iam_operation(name, run)


def _authorize_action_on_user(action: str, context: IamRequestContext, request: Any) -> object:  # noqa: ANN401
    return authorize_and_find_identity(USER_KIND, action, context, request)


def _authorize_action_on_role(action: str, context: IamRequestContext, request: Any) -> object:  # noqa: ANN401
    return authorize_and_find_identity(ROLE_KIND, action, context, request)


def _authorize_action_on_account(action: str, context: IamRequestContext, _: object) -> None:
    context.authorize(action, "*")


def _define_login_profile_stub(name: str) -> IdentityOperation:
    def run(context: IamRequestContext, request: Any) -> IamResult:  # noqa: ANN401
        user = authorize_and_find_user(f"iam:{name}", context, request)
        raise ServiceError("NoSuchEntity", f"Login Profile for User {user.name[2]} cannot be found.")

    return define_iam_operation(name, run)


OPERATIONS: Final[tuple[IdentityOperation, ...]] = (
    _define_empty_list_operation("ListAccountAliases", "AccountAliases", _authorize_action_on_account),
    _define_empty_list_operation("ListGroupsForUser", "Groups", _authorize_action_on_user),
    _define_empty_list_operation("ListInstanceProfilesForRole", "InstanceProfiles", _authorize_action_on_role),
    _define_empty_list_operation("ListMFADevices", "MFADevices", authorize_and_find_user),
    _define_empty_list_operation("ListSSHPublicKeys", "SSHPublicKeys", authorize_and_find_user),
    _define_empty_list_operation(
        "ListServiceSpecificCredentials", "ServiceSpecificCredentials", authorize_and_find_user
    ),
    _define_empty_list_operation("ListSigningCertificates", "Certificates", authorize_and_find_user),
    _define_empty_list_operation("ListVirtualMFADevices", "VirtualMFADevices", _authorize_action_on_account),
    _define_login_profile_stub("GetLoginProfile"),
    _define_login_profile_stub("DeleteLoginProfile"),
)
