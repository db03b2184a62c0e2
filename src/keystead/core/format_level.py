"""The format level of an installation: the newest formats of records and documents that may be written.

A process rejects formats that are newer than its own version. A new format is therefore written only after every
process that reads it has reported support, and the operator has agreed (``spec/format-level.md``).
"""

from typing import Final

from keystead.errors import NeedsHigherLevel, NotReady

MIN_SUPPORTED_FORMAT_LEVEL: Final = 1
"""The formats of version 0.1.0, which predates format levels."""
MAX_SUPPORTED_FORMAT_LEVEL: Final = 4
"""The newest level that this version reads."""
VERSION_BY_LEVEL: Final = {1: "0.1.0", 2: "0.2.0", 3: "0.3.0", 4: "0.4.0"}
"""The Keystead version that introduced each format level."""
_FIRST_SCHEMA_REVISION_BY_LEVEL: Final = {2: "0007", 3: "0009", 4: "0010"}
"""The first database schema revision of each format level above the oldest."""


def get_level_of_schema_revision(revision: str) -> int:
    """Return the format level of a database, given its oldest usable schema revision."""
    return max(
        (level for level, first in _FIRST_SCHEMA_REVISION_BY_LEVEL.items() if first <= revision),
        default=MIN_SUPPORTED_FORMAT_LEVEL,
    )


def get_first_revision(level: int) -> str:
    """Return the first schema revision of a format level, which must not be the oldest level."""
    return _FIRST_SCHEMA_REVISION_BY_LEVEL[level]


def get_last_revision(level: int) -> str | None:
    """Return the last schema revision of a format level; None for the newest level, which may get more."""
    following = _FIRST_SCHEMA_REVISION_BY_LEVEL.get(level + 1)
    return None if following is None else f"{int(following) - 1:04}"


NONCE_RANDOM_BYTES: Final = 12
"""Number of random bytes in a connection's nonce. The remaining bytes report the newest format level that the client
can read.
"""
_FORMAT_LEVEL_NONCE_MARKER: Final = b"ksl"


def build_nonce_with_level(random_bytes: bytes) -> bytes:
    """Return the client's nonce for a connection, given NONCE_RANDOM_BYTES random bytes.

    As in TLS 1.3 (RFC 8446, section 4.1.3), the end of the nonce carries a signal that older peers ignore: version
    0.1.0 accepts any 16 bytes, and sends random ones.
    """
    return random_bytes + _FORMAT_LEVEL_NONCE_MARKER + bytes((MAX_SUPPORTED_FORMAT_LEVEL,))


def parse_level_from_nonce(nonce: bytes) -> int:
    """Return the newest format level that the client supports, which it signals in its nonce."""
    return nonce[-1] if nonce[NONCE_RANDOM_BYTES:-1] == _FORMAT_LEVEL_NONCE_MARKER else MIN_SUPPORTED_FORMAT_LEVEL


class PermittedFormatLevel:
    """The format level that a security module may write, as reported by coordinators.

    The level never decreases. A malicious coordinator can raise it early: older modules then reject some records and a
    downgrade becomes impossible, but no key is lost.
    """

    def __init__(self) -> None:
        self._level: int | None = None

    def raise_to(self, level: int) -> None:
        """Allow this process to write data formats up to this format level. The level never decreases."""
        self._level = max(level, self._level or MIN_SUPPORTED_FORMAT_LEVEL)

    def allows(self, level: int) -> bool:
        """Whether data formats of this level may be written.

        Until a coordinator has reported the installation's format level, only the oldest level is allowed.
        """
        return level <= (self._level or MIN_SUPPORTED_FORMAT_LEVEL)

    def require(self, level: int) -> None:
        """Raise NeedsHigherLevel unless the level is permitted, or NotReady if no coordinator has reported one yet."""
        if self._level is None:
            raise NotReady("this module has not received the format level from a coordinator yet")
        if not self.allows(level):
            raise NeedsHigherLevel(
                "This needs a data format that processes of an earlier version cannot read. "
                "Finish the upgrade of the service first: keystead upgrade finish"
            )
