"""A disk for stored objects that can lose its power."""

import os
import struct
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from fcntl import ioctl
from pathlib import Path

OPTIONS = ("--storage", "--storage-port", "0")
FS_IOC_SHUTDOWN = 0x8004587D
SHUTDOWN_WITHOUT_LOG_FLUSH = 2
DISK_BYTES = 2 * 1024**3


class Disk:
    """An ext4 image that can lose power."""

    def __init__(self, image: Path, folder: Path) -> None:
        self._image, self._folder = image, folder
        with image.open("wb") as file:
            file.truncate(DISK_BYTES)
        subprocess.run(["mkfs.ext4", "-q", image], check=True)
        folder.mkdir(mode=0o700)

    @contextmanager
    def mount(self) -> Iterator[None]:
        """Mount the image, which replays its journal."""
        # A mount namespace made meanwhile, as for a test host, keeps the dead file system of the old image alive.
        copy = self._image.with_suffix(".copy")
        subprocess.run(["cp", "--sparse=always", self._image, copy], check=True)
        copy.replace(self._image)
        subprocess.run(["mount", "-o", "loop,noinit_itable", self._image, self._folder], check=True)
        try:
            yield
        finally:
            subprocess.run(["umount", self._folder], check=True)

    def lose_power(self) -> None:
        """Discard what has not reached the device, and fail all further writes."""
        descriptor = os.open(self._folder, os.O_RDONLY)
        try:
            ioctl(descriptor, FS_IOC_SHUTDOWN, struct.pack("I", SHUTDOWN_WITHOUT_LOG_FLUSH))
        finally:
            os.close(descriptor)
