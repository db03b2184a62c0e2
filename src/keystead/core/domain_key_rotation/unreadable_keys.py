"""Finds keys that no module can decrypt, because their domain key was retired or dropped.

A rotation never leaves such keys behind. They appear when the database is restored to a point before a rotation.
"""

from collections.abc import Callable, Collection, Iterator

from keystead.core.domain.state import DomainState

_SHORT_ID_HEX_DIGITS = 16


def _mark_command(*words: str) -> str:
    """Return a command in backticks, so that the command line that prints it adds the installation."""
    return f"`keystead {' '.join(words)}`"


def report_unreadable_keys(
    used_domain_keys: Collection[bytes], state: DomainState, format_command: Callable[..., str] = _mark_command
) -> Iterator[tuple[str, str]]:
    """Yield a problem and its remedy for each domain key that stored keys need but that modules cannot use.

    ``used_domain_keys`` are the domain keys that encrypt the stored keys. A domain key is unusable if it is retired
    (disabled, which can be undone) or dropped (destroyed).
    """
    known = {entry.id for entry in state.domain_keys}
    for domain_key in sorted(used_domain_keys):
        name = domain_key.hex()[:_SHORT_ID_HEX_DIGITS]
        if domain_key in state.retired_key_ids:
            reinstate = format_command("domain", "request", "reinstate-domain-key", name)
            step = f"{reinstate}, then {format_command('rotation', 'begin')}"
            yield f"some keys need the domain key {name}, which is retired", step
        elif domain_key not in known:
            yield f"some keys need the domain key {name}, which was dropped", "restore a newer copy of the database"
