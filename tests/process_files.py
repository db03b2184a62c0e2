"""Lists and limits the files of the test's own process."""

import resource
import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path


def list_open_files():
    """Return the paths of all open files, including deleted ones, FIFOs and directories, which psutil leaves out."""
    paths = []
    for descriptor in Path("/proc/self/fd").iterdir():
        # The garbage collector can close an earlier test's file at any moment.
        with suppress(FileNotFoundError):
            paths.append(descriptor.readlink())
    return paths


@contextmanager
def limit_file_size(size: int) -> Iterator[None]:
    """Limit the size of files, as a full disk does."""
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    ignored = signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
        signal.signal(signal.SIGXFSZ, ignored)
