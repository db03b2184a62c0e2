"""Principals and their permissions in the output of commands."""

from collections.abc import Iterator, Sequence
from typing import Final

from keystead.core.access.keys import OPERATIONS_BY_ACTION, KeyFacts
from keystead.core.access.permissions import PrincipalAccess
from keystead.core.identities.principals import Identities, Identity, find_identity
from keystead.errors import NotFoundError
from keystead.host.advice import format_command
from keystead.output.result import Remark

_MAX_EXCEPTIONS: Final = 8
"""With more missing actions than this, the allowed ones are listed."""


def format_principal(arn: str, own_account: str) -> str:
    """Return a name such as ``user/ada`` or ``ROLE/SESSION``, with the account if it is another one."""
    account, name = arn.split(":", 5)[4:]
    name = name.removeprefix("assumed-role/")
    return name if account == own_account else f"{name} of account {account}"


def find_principal(identities: Identities, name: str) -> Identity:
    """Return a principal; raises NotFoundError, which names those that differ only in their path or case."""
    try:
        return find_identity(identities, name)
    except NotFoundError as error:
        wanted = name.rpartition("/")[2].lower()
        similar = " or ".join(identity.arn for identity in identities if identity.name[2].lower() == wanted)
        advice = (
            f"did you mean {similar}?" if similar else f"it may already be gone; see {format_command('access', 'list')}"
        )
        raise NotFoundError(error.problem, advice) from None


def warn_of_similar_names(identities: Identities, identity: Identity) -> Iterator[Remark]:
    """Warn if the name of another user or role in the account differs only in case."""
    account, _, name = identity.name
    for other in identities:
        other_account, _, other_name = other.name
        if other_account == account and other_name != name and other_name.lower() == name.lower():
            names = [format_principal(entry.arn, identities[0].account) for entry in (identity, other)]
            yield Remark(f"warning: {names[0]} and {names[1]} are different principals; this changed only {names[0]}")


def format_permissions(access: PrincipalAccess, key: KeyFacts) -> list[str]:
    """Return a line for each group of actions, followed by indented lines with its reasons."""
    lines = []
    for permission in access.permissions:
        lines.append(_format_actions(permission.actions, key) + (" (conditional)" if permission.depends_on else ""))
        lines += [f"  allowed by {source}" for source in permission.allowed_by]
        lines += [f"  depends on: {dependency}" for dependency in permission.depends_on]
    if access.assumed_by:
        names = [format_principal(name, key.account) if name.startswith("arn:") else name for name in access.assumed_by]
        lines.append(f"can be assumed by {', '.join(names)}")
    return lines or ["nothing, unlike the other sessions of its role"]


def _format_actions(actions: Sequence[str], key: KeyFacts) -> str:
    possible = [action for action in OPERATIONS_BY_ACTION if not key.find_obstacle(action, key.account)]
    missing = [action for action in possible if action not in actions]
    if len(missing) > _MAX_EXCEPTIONS:
        return join_actions(actions)
    return f"all operations other than {join_actions(missing)}" if missing else "all operations"


def join_actions(actions: Sequence[str]) -> str:
    """Return actions without the prefix that most of them share."""
    return ", ".join(action.removeprefix("kms:") for action in actions)


def format_grant_command(principal: str, prefix: str, job: str) -> str:
    """Return the command that grants a job for a prefix, which is given as an alias ARN."""
    options = ("--key", prefix.partition(":alias/")[2], "--region", prefix.split(":")[3], "--job", job)
    return format_command("access", "grant", principal, *options)
