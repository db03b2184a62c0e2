"""Stands in for a share that is not mounted."""

import shutil
from collections.abc import Callable
from pathlib import Path


def unmount(target: Path) -> Callable[[], None]:
    """Leave an empty mount point, and return what mounts the target again."""
    disk = target.rename(target.with_name("unmounted"))
    target.mkdir()

    def mount():
        shutil.rmtree(target)
        disk.rename(target)

    return mount
