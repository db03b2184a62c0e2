"""File access for the authentication service, with a cache that avoids rereading an unchanged identity store."""

from pathlib import Path
from typing import Final

from keystead.host.system import HostDisk
from keystead.persistence.stores.sealed_file import FINGERPRINT_BYTES, format_sealed_file_name
from keystead.persistence.stores.shared_store import IDENTITY_STORE_NAME

_IDENTITY_STORE_FILE_NAME: Final = format_sealed_file_name(IDENTITY_STORE_NAME)


class StoreFileCache:
    """The identity store's file as this process last read or wrote it. Any thread may use it."""

    def __init__(self, directory: Path) -> None:
        """Start with an empty cache for the file in this directory."""
        self.directory: Final = directory
        self._file = directory / _IDENTITY_STORE_FILE_NAME
        self._cached: tuple[object, bytes | None] = None, None

    def read_file_version(self) -> object:
        """Return a value that changes when the file is replaced; None if the file cannot be examined."""
        try:
            status = self._file.stat()
        except OSError:
            return None
        return status.st_ino, status.st_mtime_ns, status.st_size

    def read(self) -> bytes | None:
        """Return the content of the file, or None if it does not exist; raises OSError."""
        stamp, (cached_stamp, content) = self.read_file_version(), self._cached
        # Inode numbers are reused and timestamps are coarse, so also compare the first bytes, which contain a nonce
        # that is new in every version of the file.
        if (
            content is None
            or stamp is None
            or stamp != cached_stamp
            or self._read_leading_bytes() != content[:FINGERPRINT_BYTES]
        ):
            content = HostDisk(self.directory).read(_IDENTITY_STORE_FILE_NAME)
            self._cached = stamp, content
        return content

    def record_write(self, content: bytes) -> None:
        """Cache the content that this process has just written."""
        self._cached = self.read_file_version(), content

    def _read_leading_bytes(self) -> bytes:
        with self._file.open("rb", buffering=0) as file:
            return file.read(FINGERPRINT_BYTES)


class DiskWithIdentityStoreCache(HostDisk):
    """A handle of the directory, with its own lock and a shared cache of the identity store's file."""

    def __init__(self, cache: StoreFileCache) -> None:
        """Use the directory of this cache."""
        super().__init__(cache.directory)
        self._cache = cache

    def read(self, name: str) -> bytes | None:
        """Return the content of a file; None if it does not exist."""
        return self._cache.read() if name == _IDENTITY_STORE_FILE_NAME else super().read(name)

    def write(self, name: str, content: bytes) -> None:
        """Replace a file atomically and durably; raises FileUnchanged if the write failed and left the old content."""
        super().write(name, content)
        if name == _IDENTITY_STORE_FILE_NAME:
            self._cache.record_write(content)
