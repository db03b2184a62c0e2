"""Reads a device's PIN from a file. A wrong PIN is tried only once, because devices lock users out."""

from pathlib import Path
from typing import Final

from keystead.core.ports import Disk
from keystead.core.text import decode_text, read_limited
from keystead.errors import FormatError, OperatorError

_REJECTED_PIN_FILE: Final = "refused-pin"


class PinFile:
    """A PIN in the first line of a file. Once the device rejects it, the file must change before it is tried again."""

    def __init__(self, path: Path, disk: Disk) -> None:
        """Rejections are recorded on ``disk``, so that a restart does not try the PIN again."""
        self._path = path
        self._disk = disk

    def read(self) -> str:
        """Return the PIN; raises OperatorError if it cannot be read or the device has rejected it."""
        try:
            with self._path.open("rb") as file:
                pin, _, _ = decode_text(read_limited(file, str(self._path))).partition("\n")
            was_refused = self._disk.read(_REJECTED_PIN_FILE) == self._read_file_version()
        except (OSError, FormatError) as error:
            reason = error.strerror if isinstance(error, OSError) else "it is neither UTF-8 nor UTF-16"
            raise OperatorError(
                f"cannot read the PIN in {self._path}: {reason}",
                "name a file in pin_file that the device service may read",
            ) from None
        if was_refused:
            raise OperatorError(
                f"the device refused the PIN in {self._path}, so it is not tried again",
                "write the right PIN to the file, or write it again once the device accepts it",
            )
        return pin.rstrip("\r")

    def mark_rejected(self) -> None:
        """Record that the device rejected this PIN, so that ``read`` does not return it again."""
        self._disk.write(_REJECTED_PIN_FILE, self._read_file_version())

    def _read_file_version(self) -> bytes:
        """Return a value that changes whenever the file is written, and reveals nothing about its content."""
        status = self._path.stat()
        return f"{status.st_ino} {status.st_mtime_ns}".encode()
