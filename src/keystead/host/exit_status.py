"""The exit statuses of commands."""

from collections.abc import Mapping
from enum import IntEnum
from types import MappingProxyType
from typing import Final

from keystead import errors


class ExitStatus(IntEnum):
    """Exit statuses. A number never changes its meaning."""

    DONE = 0
    FAILED = 1
    USAGE = 2
    REFUSED = 3
    UNREACHABLE = 4
    NOT_FOUND = 5
    WAITING = 6


EXIT_STATUS_DESCRIPTIONS: Final[Mapping[ExitStatus, str]] = MappingProxyType(
    {
        ExitStatus.DONE: "success",
        ExitStatus.FAILED: "any failure without a status of its own, such as a service that cannot start",
        ExitStatus.USAGE: "the command line is wrong; nothing was done",
        ExitStatus.REFUSED: "a rule forbids it, or the evaluated request is denied; nothing was changed",
        ExitStatus.UNREACHABLE: "a module, the coordinator, the service or an agent does not respond",
        ExitStatus.NOT_FOUND: "something that you named does not exist, or cannot be read",
        ExitStatus.WAITING: "not finished yet, or the answer is incomplete: something or somebody else must act first",
    }
)

EXIT_STATUSES: Final[Mapping[type[errors.OperatorError], ExitStatus]] = MappingProxyType(
    {
        errors.OperatorError: ExitStatus.FAILED,
        errors.UsageError: ExitStatus.USAGE,
        errors.ForbiddenError: ExitStatus.REFUSED,
        errors.UnreachableError: ExitStatus.UNREACHABLE,
        errors.NotFoundError: ExitStatus.NOT_FOUND,
    }
)
"""Exit status of each kind of error."""
