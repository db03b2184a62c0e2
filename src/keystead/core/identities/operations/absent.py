"""Stubs for IAM features that Keystead lacks: groups, passwords, MFA devices, certificates and instance profiles.

Clients list these before they delete a user or role, and continue if the lists are empty.
"""

from collections.abc import Callable
from typing import Any, Final

from keystead.core.identities.operations.operation import Asked, Done, IdentityOperation
from keystead.core.identities.operations.subjects import ROLE, USER, operation, signer_or_subject, subject
from keystead.errors import ServiceError


def _none(name: str, members: str, check: Callable[[str, Asked, Any], object]) -> IdentityOperation:
    """Return an operation that authorizes the caller and then responds with an empty list."""

    def run(asked: Asked, request: Any) -> Done:  # noqa: ANN401, one for each operation
        check(f"iam:{name}", asked, request)
        return Done(content={members: [], "IsTruncated": "false"})

    return operation(name, run)


def _of_user(action: str, asked: Asked, request: Any) -> object:  # noqa: ANN401
    return subject(USER, action, asked, request)


def _of_role(action: str, asked: Asked, request: Any) -> object:  # noqa: ANN401
    return subject(ROLE, action, asked, request)


def _of_account(action: str, asked: Asked, _: object) -> None:
    asked.judge(action, "*")


def _login_profile(name: str) -> IdentityOperation:
    def run(asked: Asked, request: Any) -> Done:  # noqa: ANN401
        user = signer_or_subject(f"iam:{name}", asked, request)
        raise ServiceError("NoSuchEntity", f"Login Profile for User {user.name[2]} cannot be found.")

    return operation(name, run)


OPERATIONS: Final[tuple[IdentityOperation, ...]] = (
    _none("ListAccountAliases", "AccountAliases", _of_account),
    _none("ListGroupsForUser", "Groups", _of_user),
    _none("ListInstanceProfilesForRole", "InstanceProfiles", _of_role),
    _none("ListMFADevices", "MFADevices", signer_or_subject),
    _none("ListSSHPublicKeys", "SSHPublicKeys", signer_or_subject),
    _none("ListServiceSpecificCredentials", "ServiceSpecificCredentials", signer_or_subject),
    _none("ListSigningCertificates", "Certificates", signer_or_subject),
    _none("ListVirtualMFADevices", "VirtualMFADevices", _of_account),
    _login_profile("GetLoginProfile"),
    _login_profile("DeleteLoginProfile"),
)
