"""Stores a host's notices in its backup target, and finds those that a revert has made it forget."""

import re
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import msgspec

from keystead.backup.state import state_files
from keystead.backup.state.state_files import NewerNotice
from keystead.backup.target.targets import BackupTarget
from keystead.core.backup.notices import MAX_NOTICE_BYTES, Notice, OwnNotices, Place, SealedNotice, open_notice
from keystead.core.ports import Disk
from keystead.errors import FormatError, PeerUnavailable, SealError
from keystead.primitives.digest import sha256

NAME_PATTERN: Final = re.compile(r"settings-[0-9]{16}-[0-9a-f]{16}")
_NAME_HASH_BYTES: Final = 8


def read_latest_notice(directory: BackupTarget, notice_key: bytes, after: int = 0) -> Notice | None:
    """Return the authentic notice with the highest revision above ``after``; raises OSError, PeerUnavailable."""
    notices = []
    for name in filter(NAME_PATTERN.fullmatch, directory.list_names(_format_name_prefix(after + 1))):
        with suppress(FormatError, SealError):
            notices.append(open_notice(notice_key, directory.read(name, MAX_NOTICE_BYTES) or b""))
    # One command writes the end of the old directory and the notice of the new one. A directory with both is the new
    # one, which was also reached by the old name, or which got a copy of the old one's files.
    return max(notices, key=lambda notice: (notice.revision, notice.end is None), default=None)


def store_notice(directory: BackupTarget, notice: SealedNotice) -> None:
    """Store a notice unless it is there already; raises OSError, PeerUnavailable."""
    # Nobody can predict this name, and so take it in advance.
    name = _format_name_prefix(notice.revision) + sha256(notice.content)[:_NAME_HASH_BYTES].hex()
    try:
        if not directory.exists(name):
            directory.create(name, notice.content)
    except OSError, PeerUnavailable:
        if not directory.exists(name):  # a command and the coordinator may store it at the same time
            raise


def _format_name_prefix(revision: int) -> str:
    return f"settings-{revision:016}-"


class NoticeKeeper:
    """The coordinator's view of the notices in one target. Its methods block."""

    def __init__(self, place: Place, open_stream: Callable[[str], BackupTarget], disk: Disk) -> None:
        """``disk`` is the coordinator's directory."""
        self._place = place
        self._open_stream = open_stream
        self._disk = disk

    def read_newer_notice(self) -> NewerNotice | None:
        """Return the notice that has shown this host to be behind, until operators have set up backups again."""
        with suppress(FormatError):
            content = self._disk.read(state_files.NEWER_NOTICE_FILE) or b""
            newer = state_files.decode_state_file(state_files.NEWER_NOTICE_FILE, content, NewerNotice)
            if self._read_own_notices().is_behind(newer.notice):
                return newer
        return None

    def compare_with_target(self) -> Notice | None:
        """Replace lost notices, and return a newer one of this stream, if any; raises OSError, PeerUnavailable."""
        own = self._read_own_notices()
        for notice in own.sealed:
            if notice.place.target == self._place.target:
                with suppress(OSError, PeerUnavailable):  # the directory of an earlier stream may be gone
                    store_notice(self._open_stream(notice.place.stream_id), notice)
        latest = read_latest_notice(self._open_stream(self._place.stream_id), self._place.notice_key, own.revision)
        # Read the file again, because a command may have written this notice in the meantime.
        if latest is not None and self._read_own_notices().is_behind(latest):
            found = NewerNotice(self._place.stream_id, latest)
            if found != self.read_newer_notice():
                self._disk.write(state_files.NEWER_NOTICE_FILE, msgspec.json.encode(found))
        newer = self.read_newer_notice()
        # The host stays behind until it has written to its new stream, so the end of the old one must not stop that.
        return newer.notice if newer is not None and newer.stream_id == self._place.stream_id else None

    def _read_own_notices(self) -> OwnNotices:
        with suppress(FormatError):
            content = self._disk.read(state_files.OWN_NOTICES_FILE) or b""
            return state_files.decode_state_file(state_files.OWN_NOTICES_FILE, content, OwnNotices)
        return OwnNotices()
