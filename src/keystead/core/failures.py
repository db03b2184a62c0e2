"""The codes by which programs tell failures apart, so that rewording a message never changes what they do.

This is the only file that reads Keystead's own sentences. It does so for files that were stored without a code.
"""

import errno
import re
from contextlib import suppress
from enum import StrEnum
from typing import Final

import msgspec

from keystead.errors import ChangesMissing


class FailureCode(StrEnum):
    """A failure that some program acts on. Codes are stored and sent, so a released one never changes."""

    OTHER = "other"
    TARGET_MISSING = "target-missing"
    TARGET_FULL = "target-full"
    BUCKET_VERSIONED = "bucket-versioned"
    DATABASE_LACKS_CHANGES = "database-lacks-changes"
    RECOVERY_KEYS_CHANGING = "recovery-keys-changing"
    USERS_MISSING = "users-missing"
    USERS_OUTDATED = "users-outdated"
    USERS_FORGOTTEN = "users-forgotten"
    CUT_OFF = "cut-off"
    TRAIL_UNWRITABLE = "trail-unwritable"
    DROP_NEEDS_BACKUP = "drop-needs-backup"
    # What a front end lacks, under the names that its health check uses.
    MODULES = "modules"
    AUTHENTICATION = "authentication"
    REPOSITORY = "repository"
    CLOCK = "clock"


class Failure(msgspec.Struct, frozen=True):
    """A message for people, and its code for programs."""

    text: str
    code: FailureCode = FailureCode.OTHER


CURE_SEPARATOR: Final = "; next: "
"""Precedes what an operator has to do about an obstacle of a rotation. An obstacle without it ends by itself."""
_CODE_BY_STORED_PATTERN: Final = {
    rf"^\[Errno {errno.ENOENT}\]": FailureCode.TARGET_MISSING,
    rf"^\[Errno ({errno.ENOSPC}|{errno.EDQUOT})\]": FailureCode.TARGET_FULL,
    r"^the bucket has versioning\b": FailureCode.BUCKET_VERSIONED,
    r"\brepository losses\b": FailureCode.DATABASE_LACKS_CHANGES,
}


def split_obstacle(obstacle: str) -> tuple[str, str | None]:
    """Return why a rotation cannot drop its old keys, and the cure; None if the obstacle ends by itself."""
    cause, has_cure, cure = obstacle.rpartition(CURE_SEPARATOR)
    return (cause, cure) if has_cure else (obstacle, None)


def parse_code(name: str) -> FailureCode:
    """Return the code with this name. One that a later version has added counts as ``OTHER``."""
    with suppress(ValueError):
        return FailureCode(name)
    return FailureCode.OTHER


def parse_failure(text: str, code: str) -> Failure:
    """Return a stored failure. ``code`` is empty if its writer knew no codes."""
    if code:
        return Failure(text, parse_code(code))
    matching = (known for pattern, known in _CODE_BY_STORED_PATTERN.items() if re.search(pattern, text))
    return Failure(text, next(matching, FailureCode.OTHER))


def classify_backup_error(error: Exception) -> FailureCode:
    """Return the code of an error that has stopped a backup."""
    if isinstance(error, ChangesMissing):
        return FailureCode.DATABASE_LACKS_CHANGES
    if isinstance(error, OSError) and error.errno == errno.ENOENT:
        return FailureCode.TARGET_MISSING
    if isinstance(error, OSError) and error.errno in {errno.ENOSPC, errno.EDQUOT}:
        return FailureCode.TARGET_FULL
    return FailureCode.OTHER
