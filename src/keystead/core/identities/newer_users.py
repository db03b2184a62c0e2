"""The users that a backup target has and a reverted host has forgotten (``spec/identity-store.md``, section 6)."""

from contextlib import suppress
from typing import Final

import msgspec

from keystead.core.encoding import StrictCodec
from keystead.core.ports import Disk

FORGOTTEN_USERS_PROBLEM: Final = (
    "this host has gone back in time, and cannot read the newer users in its backup target, so it authenticates nobody"
)
_RECORD_FILE: Final = "newer-users.json"


class StoreVersion(msgspec.Struct, frozen=True, array_like=True):
    """The last identity store in one chain of segments."""

    generation: int
    sealed: bytes
    """Empty if its segment has expired."""


class NewerUsers(msgspec.Struct, frozen=True, array_like=True):
    """What the coordinator has found in its target."""

    versions: tuple[StoreVersion, ...]
    is_reverted: bool
    """Whether the host is known to lack these versions, however many changes it has made since."""

    @property
    def generation(self) -> int:
        """The highest generation, which identifies the notice."""
        return max((version.generation for version in self.versions), default=0)


NEWER_USERS_CODEC: Final[StrictCodec[NewerUsers]] = StrictCodec(NewerUsers, "a notice of newer users")


class NoticeRecord(msgspec.Struct, frozen=True):
    """The last notice that this host has dealt with."""

    generation: int = 0
    is_missing: bool = False
    """Whether the host still lacks those users, and no operator has given them up."""


def read_notice_record(disk: Disk) -> NoticeRecord:
    """Return the record in the service's directory; raises OSError. Without one, the notice is read again."""
    with suppress(msgspec.DecodeError):
        return msgspec.json.decode(disk.read(_RECORD_FILE) or b"{}", type=NoticeRecord)
    return NoticeRecord()


def write_notice_record(disk: Disk, record: NoticeRecord) -> None:
    """Replace the record durably. The directory must be locked."""
    disk.write(_RECORD_FILE, msgspec.json.encode(record))
