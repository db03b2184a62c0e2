"""Lists the files that the test's own process has open."""

from contextlib import suppress
from pathlib import Path


def list_open_files():
    """Return their paths, including deleted files, FIFOs and directories, which psutil leaves out."""
    paths = []
    for descriptor in Path("/proc/self/fd").iterdir():
        # The garbage collector can close an earlier test's file at any moment.
        with suppress(FileNotFoundError):
            paths.append(descriptor.readlink())
    return paths
