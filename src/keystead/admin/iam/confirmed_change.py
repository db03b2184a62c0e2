"""The question before a command takes a Deny or a permissions boundary from a principal that remains."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from keystead.admin.iam.principals import IdentityChange
from keystead.core.identities import principals
from keystead.core.identities.lifted_limits import list_lifted_limits
from keystead.core.identities.principals import Identity
from keystead.core.identities.store import IdentityStore
from keystead.host.questions import require_yes
from keystead.host.terminal import print_message
from keystead.services.authentication.credentials import CredentialStore


class Replacement(NamedTuple):
    """What a command would do to one principal."""

    before: Identity
    """The same as ``after`` if the principal is new."""
    after: Identity
    cleared: Sequence[str] = ()
    """Other losses about which the command asks."""


def confirm_losses(
    lifted: Sequence[str], others: Sequence[str], heading: str, *, yes: bool, otherwise: str = ""
) -> None:
    """Raise ForbiddenError unless the user accepts the result of ``list_lifted_limits``, and the other losses."""
    if yes or not (lifted or others):
        return
    if others:
        print_message(f"{heading}:", *others)
    if lifted:
        print_message("this lifts limits, so that what they forbid may become possible:", *lifted)
    require_yes("Make these changes?", yes=False, otherwise=otherwise)


def replace_principal(
    change: IdentityChange, plan: Callable[[CredentialStore], Replacement], *, yes: bool, otherwise: str = ""
) -> tuple[Replacement, IdentityStore]:
    """Store a principal once the user has accepted its losses. Return the change, and the store before it."""
    accepted: set[str] = set()
    while True:
        with change.lock() as credentials:
            stored, planned = credentials.current, plan(credentials)
            identities = principals.put_identity(stored.identities, planned.after)
            lifted = list_lifted_limits(stored, replace(stored, identities=identities))
            if yes or accepted.issuperset((*lifted, *planned.cleared)):
                change.save(credentials, identities=identities)
                return planned._replace(after=principals.find_identity(identities, planned.after.arn)), stored
        # Revocations need the lock, so it is released while the user answers. The next round checks for further losses.
        confirm_losses(
            lifted, planned.cleared, f"this removes from {planned.after.arn}", yes=False, otherwise=otherwise
        )
        accepted = {*lifted, *planned.cleared}
