"""Questions that stand before a step at which something is at stake. No answer means no."""

from collections.abc import Collection

from keystead.errors import ForbiddenError
from keystead.host import terminal
from keystead.host.advice import format_repetition


def require_yes(question: str, *, yes: bool, outcome: str = "nothing was changed", otherwise: str = "") -> None:
    """Raise ForbiddenError unless the command has ``--yes``, or a user at a terminal agrees.

    ``outcome`` says what a refusal leaves undone, and ``otherwise`` what to do if the answer is no.
    """
    if not (yes or terminal.confirm(question)):
        raise ForbiddenError(
            f"{outcome}, because you did not confirm this: {question}",
            f"if the answer is yes, run: {format_repetition('--yes')}",
            details=(otherwise,) if otherwise else (),
        )


def require_matching_fingerprints(fingerprints: Collection[str], *, yes: bool = False) -> None:
    """Raise ForbiddenError unless the user has compared the fingerprints that the command has just printed."""
    if fingerprints and not (yes or terminal.confirm("Do the fingerprints match?")):
        options = [word for fingerprint in fingerprints for word in ("--fingerprint", fingerprint)]
        raise ForbiddenError(
            "nothing was signed, because you did not confirm that the fingerprints match",
            f"compare them, and if they match, run: {format_repetition(*options)}",
            details=("if they differ, something was modified in transit: find out by whom, and copy it again",),
        )
