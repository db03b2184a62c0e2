"""Audit records of changes that were approved, but then not stored (``spec/audit-trail.md``, section 2).

A change is recorded before it is stored. Unless the front end then confirms it, a *correction* follows: a copy of the
record with a code.
"""

from typing import Final

from keystead import errors

NOT_STORED_PREFIX: Final = "NotStored:"
"""Precedes the error code of a change that the database refused."""
MAYBE_STORED_PREFIX: Final = "MaybeStored:"
"""Precedes the error code of a change whose commit was not confirmed."""
IDENTITY_CONFLICT_CODE: Final = "ConcurrentModification"
"""The code with which an authentication service corrects a change that lost against another host's."""
CORRECTION_WINDOW_MS: Final = 60_000
"""How long after a change readers wait for a correction."""
UNCONFIRMED_CODE: Final = f"{MAYBE_STORED_PREFIX}Unconfirmed"
"""The code of a change whose result nobody reported, for example because the front end crashed."""


def choose_correction_code(error: errors.KeysteadError) -> str:
    """Return the code with which to report an error that occurred while a change was being stored."""
    if isinstance(error, errors.ServiceError):
        return NOT_STORED_PREFIX + error.code
    if isinstance(error, errors.DuplicateError):
        return f"{NOT_STORED_PREFIX}AlreadyExistsException"
    if isinstance(error, errors.ChangesStopped | errors.KeyRolledBack | errors.ConflictError | errors.FencedError):
        return NOT_STORED_PREFIX + type(error).__name__
    # The connection may have failed after the commit.
    return MAYBE_STORED_PREFIX + type(error).__name__


def is_correction(code: str) -> bool:
    """Whether an audit record with this code corrects an earlier record of the same request."""
    return code.startswith((NOT_STORED_PREFIX, MAYBE_STORED_PREFIX, IDENTITY_CONFLICT_CODE))
