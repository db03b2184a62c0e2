"""Puts the errors of the operating system into words."""

import errno

from keystead import errors


def convert_os_error(error: OSError) -> errors.OperatorError:
    """Return the OperatorError for a file that cannot be used."""
    problem = f"cannot use {error.filename}: {error.strerror}" if error.filename else str(error)
    return errors.OperatorError(problem, advise_on_os_error(error))


def advise_on_os_error(error: OSError) -> str:
    """Say how to repair a file or directory. Using another one is no cure, because it would lack the keys."""
    if error.errno in {errno.ENOSPC, errno.EDQUOT}:
        return "the disk is full: free some space or enlarge it, and try again"
    if error.errno in {errno.EROFS, errno.EIO}:
        guide = "docs/how-to/troubleshooting.md#a-disk-is-read-only"
        return f"repair the disk, mount it for writing, and try again. Keep its files ({guide})"
    return "check that it exists, and that this user may use it"
