"""The form in which every topic reports its problems to ``keystead status``."""

import msgspec


class Problem(msgspec.Struct, frozen=True):
    """A problem in the JSON output."""

    what: str
    next_step: str
    """A command to run, or something to check."""
