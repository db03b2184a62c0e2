"""The names of principals in the output of commands."""

from keystead.core.identities.principals import Identities, Identity
from keystead.host.terminal import print_message


def format_principal(arn: str, own_account: str) -> str:
    """Return a name such as ``user/ada`` or ``ROLE/SESSION``, with the account if it is another one."""
    account, name = arn.split(":", 5)[4:]
    name = name.removeprefix("assumed-role/")
    return name if account == own_account else f"{name} of account {account}"


def warn_of_similar_names(identities: Identities, identity: Identity) -> None:
    """Warn if the name of another user or role in the account differs only in case."""
    account, _, name = identity.name
    for other in identities:
        other_account, _, other_name = other.name
        if other_account == account and other_name != name and other_name.lower() == name.lower():
            names = [format_principal(entry.arn, identities[0].account) for entry in (identity, other)]
            print_message(f"warning: {names[0]} and {names[1]} are different principals; this changed only {names[0]}")
