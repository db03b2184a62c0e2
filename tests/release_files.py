"""Finds the files of released versions (``releases/README.md``)."""

import shutil
from pathlib import Path

RELEASES = Path(__file__).parent / "releases"
_MISSING_CALLS = """
import ctypes, os
os.MFD_CLOEXEC = 1
os.memfd_create = lambda name, flags=1: ctypes.CDLL(None).memfd_create(name.encode(), flags)
os.pidfd_open = lambda pid, flags=0: ctypes.CDLL(None).syscall(434, pid, flags)
"""
"""Releases up to 0.11 ran on a distribution's Python. Portable builds, on which the tests may run, lack these calls."""


def find_last_release_file(pattern: str, releases: Path = RELEASES) -> Path:
    """Return the match of the newest release. As text, release 10 would sort before release 9."""
    return max(releases.glob(pattern), key=lambda path: int(path.parent.name))


def unpack_program(archive: Path, folder: Path) -> None:
    """Unpack a released program, so that the Python of the tests runs it with this folder on ``PYTHONPATH``."""
    shutil.unpack_archive(archive, folder)
    with (folder / "keystead" / "__init__.py").open("a") as package:
        package.write(_MISSING_CALLS)
    # Those builds also use the system call lstat, which the filter of early releases forbids.
    seccomp = folder / "keystead" / "primitives" / "seccomp.py"
    seccomp.write_text(seccomp.read_text().replace('"stat": (4, 79),', '"stat": (4, 79), "lstat": (6, 79),'))
