"""Puts the errors of the operating system into words."""

import errno

from keystead import errors


def convert_os_error(error: OSError) -> errors.OperatorError:
    """Return the OperatorError for a file that cannot be used."""
    problem = f"cannot use {error.filename}: {error.strerror}" if error.filename else str(error)
    if error.errno in {errno.ENOSPC, errno.EDQUOT}:
        return errors.OperatorError(problem, "the disk is full: free some space or enlarge it, and try again")
    return errors.OperatorError(problem, "check that it exists, and that this user may use it")
