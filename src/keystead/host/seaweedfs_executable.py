"""Checks ``weed``, the SeaweedFS executable, before it runs on stored objects. Operators may supply their own build."""

import re
import subprocess
from pathlib import Path
from typing import Final

import msgspec

from keystead.errors import ForbiddenError, NotFoundError, UsageError
from keystead.primitives import presence

TESTED_VERSION: Final = (4, 48)
MIN_VERSION: Final = (4, 18)
"""Older versions lack the options that restrict who can reach the object store."""
_VERSION_LINE_PATTERN: Final = re.compile(r"^version (30GB|8000GB) (\d{1,4})\.(\d{1,4})\b", re.MULTILINE)
_OPTION_LINE_PATTERN: Final = re.compile(r"^\s+(-[\w.]+)", re.MULTILINE)
_VERSION_DEPENDENT_OPTIONS: Final = ("-s3.port.lance", "-s3.autoCreateBucket")
"""Options that we pass, and that the oldest accepted version does not know."""
_BYTES_PER_OFFSET_IN_LARGE_DISK_BUILD: Final = 5
_BYTES_PER_OFFSET_IN_DEFAULT_BUILD: Final = 4
_SUBPROCESS_TIMEOUT_SECONDS: Final = 60.0


class SeaweedFsBuild(msgspec.Struct, frozen=True):
    """A SeaweedFS executable, and the properties that differ between builds."""

    path: str
    version: tuple[int, int] = TESTED_VERSION
    offset_bytes: int = _BYTES_PER_OFFSET_IN_LARGE_DISK_BUILD
    """Size of an offset in the index of a volume. It is chosen when the program is compiled."""
    unknown_options: tuple[str, ...] = ()

    @property
    def warning(self) -> str:
        """A warning for the operator if the version is older than the tested one; otherwise empty."""
        if self.version >= TESTED_VERSION:
            return ""
        return (
            f"{self.path} is SeaweedFS {_format_version(self.version)}, older than the tested "
            f"{_format_version(TESTED_VERSION)}: it may ignore lifecycle rules and mishandle versions of objects"
        )


class _VolumeInfo(msgspec.Struct, rename="camel"):
    """The part of a volume's ``.vif`` file that matters here."""

    bytes_offset: int = 0


def inspect_build(path: Path) -> SeaweedFsBuild:
    """Query a program for its version and options; raises OperatorError unless it is a usable SeaweedFS."""
    found = _VERSION_LINE_PATTERN.search(_run_weed(path, "version"))
    if found is None:
        raise UsageError(
            f"{path} does not report a version of SeaweedFS", "pass the path of SeaweedFS's weed executable to --weed"
        )
    version = (int(found[2]), int(found[3]))
    if version < MIN_VERSION:
        raise UsageError(
            f"{path} is SeaweedFS {_format_version(version)}, which is too old",
            f"use version {_format_version(TESTED_VERSION)} or newer",
        )
    known = (
        _VERSION_DEPENDENT_OPTIONS
        if version >= TESTED_VERSION
        else _OPTION_LINE_PATTERN.findall(_run_weed(path, "server", "-h"))
    )
    offset_bytes = _BYTES_PER_OFFSET_IN_LARGE_DISK_BUILD if found[1] == "8000GB" else _BYTES_PER_OFFSET_IN_DEFAULT_BUILD
    return SeaweedFsBuild(
        str(path), version, offset_bytes, tuple([name for name in _VERSION_DEPENDENT_OPTIONS if name not in known])
    )


def require_compatible_volumes(build: SeaweedFsBuild, directory: Path) -> None:
    """Raise ForbiddenError if this SeaweedFS build cannot read the index format of the volumes in ``directory``."""
    for file in presence.glob(directory, "*.vif"):
        try:
            offset_bytes = msgspec.json.decode(file.read_bytes(), type=_VolumeInfo).bytes_offset
        except OSError, msgspec.DecodeError:
            continue  # the program reports or repairs this itself
        if offset_bytes not in (0, build.offset_bytes):
            needed = (
                'the program of the storage extra, or another large_disk build: "weed version" shows 8000GB'
                if offset_bytes == _BYTES_PER_OFFSET_IN_LARGE_DISK_BUILD
                else 'a build without large_disk: "weed version" shows 30GB'
            )
            raise ForbiddenError(
                f"{build.path} cannot read the objects in {directory}, "
                "because they were written by a SeaweedFS build with another index format",
                f"use {needed}",
            )


def _run_weed(path: Path, *arguments: str) -> str:
    try:
        result = subprocess.run(  # noqa: S603 - the operator chose this program
            [path, *arguments],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            env={},
            timeout=_SUBPROCESS_TIMEOUT_SECONDS,
            check=False,
        )
    except OSError as error:
        raise NotFoundError(f"cannot run {path}: {error.strerror}", "check the path and its permissions") from None
    except subprocess.TimeoutExpired:
        raise UsageError(
            f"{path} did not exit in time, so it may not be SeaweedFS",
            "pass the path of SeaweedFS's weed executable to --weed",
        ) from None
    return result.stdout.decode(errors="replace")


def _format_version(version: tuple[int, int]) -> str:
    return f"{version[0]}.{version[1]:02}"
