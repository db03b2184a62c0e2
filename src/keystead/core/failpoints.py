"""Failpoints before and after every durable step, where tests kill or stop a process.

Failpoints are inactive unless two environment variables are set (``bootstrap.runtime.process``), which production
never does. The hook is global to the process, like a signal handler, so that no constructor has to pass it on.
"""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from enum import StrEnum, unique
from typing import Final

import msgspec


@unique
class DurableWriteKind(StrEnum):
    """The kinds of write that must survive a crash."""

    DECISION = "decision"
    """The coordinator stores its decision about a submitted token."""
    PROMISE = "promise"
    """The coordinator stores a member's promise to install a domain token."""
    INSTALLATION = "installation"
    """The coordinator stores that a member installed a token."""
    ABANDONMENT = "abandonment"
    """The coordinator stores a request to abandon a token."""
    RELEASE = "release"
    """The coordinator stores a module's statement that it will not install an abandoned token."""
    BURIAL = "burial"
    """The coordinator marks a token as abandoned."""
    PRUNING = "pruning"
    """The coordinator deletes a pruned token from the database."""
    STAGE = "stage"
    """The coordinator stores the stage of an installation."""
    ADMISSION = "admission"
    """The key repository starts to accept records under a domain key."""
    FENCE = "fence"
    """The key repository stops accepting records under a domain key."""
    KEY_CHANGE = "key-change"
    """The key repository stores a change of a customer's key."""
    JOURNAL = "journal"
    """A coordinator moves pending changes into the change journal."""
    ROTATION = "rotation"
    """The coordinator stores a new rotation."""
    ROTATION_CHANGE = "rotation-change"
    """The coordinator stores a change of a rotation."""
    RESEALING = "resealing"
    """The key repository stores a batch of rewrapped records."""
    USAGE = "usage"
    """The coordinator stores a module's usage of its domain keys."""
    REGISTER = "register"
    """A host stores its identity store or key store registry in the shared database."""
    FORMAT_LEVEL = "format-level"
    """The coordinator raises the format level."""
    MODULE_FILE = "module-file"
    """A module replaces its sealed state file."""
    AUDIT = "audit"
    """A module or the authentication service writes its audit trail, before it responds to the request."""
    AUDIT_REMOVAL = "audit-removal"
    """A module deletes an archived audit file."""
    SLOT_PREPARATION = "slot-preparation"
    """A module stores a new version of the root secret that protects its private keys."""
    SLOT_DESTRUCTION = "slot-destruction"
    """A module destroys the previous version of its root secret."""
    FILE_REPLACEMENT = "file-replacement"
    """A file is atomically replaced by a new version."""
    FILE_REMOVAL = "file-removal"
    """A file is overwritten and removed."""


@unique
class FailpointPosition(StrEnum):
    """The position of a failpoint relative to its step."""

    BEFORE = "before"
    AFTER = "after"
    """The result is durable, but the caller does not know yet."""


class Failpoint(msgspec.Struct, frozen=True):
    """A point in the code at which a test can kill or stop the process."""

    side: FailpointPosition
    step: DurableWriteKind

    def __str__(self) -> str:
        """Return the name that tests use, such as ``before-promise``."""
        return f"{self.side}-{self.step}"


FAILPOINTS: Final = {
    str(point): point for step in DurableWriteKind for side in FailpointPosition for point in (Failpoint(side, step),)
}
"""All failpoints by name."""

_hook: Callable[[Failpoint], None] | None = None
_NO_FAILPOINTS: Final = nullcontext()


def mark_durable_write(step: DurableWriteKind) -> AbstractContextManager[None]:
    """Mark the block as a write that must survive a crash, so that tests can kill the process before or after it.

    If the block raises, the failpoint after it is skipped.
    """
    # This runs for every batch of requests, so skip the generator-based context manager when failpoints are off.
    return _NO_FAILPOINTS if _hook is None else _wrap_write_in_failpoints(step)


def set_failpoint_hook(hook: Callable[[Failpoint], None] | None) -> None:
    """Call ``hook`` at every failpoint from now on; None disables failpoints."""
    global _hook  # noqa: PLW0603 - global to the process, see above
    _hook = hook


@contextmanager
def _wrap_write_in_failpoints(step: DurableWriteKind) -> Iterator[None]:
    _trigger_failpoint(step, FailpointPosition.BEFORE)
    yield
    _trigger_failpoint(step, FailpointPosition.AFTER)


def _trigger_failpoint(step: DurableWriteKind, side: FailpointPosition) -> None:
    if _hook is not None:
        _hook(Failpoint(side, step))
