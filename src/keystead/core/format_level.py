"""The format level of an installation: the newest formats of records and documents that may be written.

A process rejects formats that are newer than its own version. A new format is therefore written only after every
process that reads it has reported support, and the operator has agreed (``spec/format-level.md``).
"""

from typing import Final

from keystead.errors import NeedsHigherLevel, NotReady

MIN_SUPPORTED_FORMAT_LEVEL: Final = 1
"""The formats of version 0.1.0, which predates format levels."""
MIN_WRITTEN_FORMAT_LEVEL: Final = 12
"""The floor: services never run below this level, because older data is first migrated to it."""
MAX_SUPPORTED_FORMAT_LEVEL: Final = 13
"""The newest level that this version reads."""
VERSION_BY_LEVEL: Final = {
    1: "0.1.0",
    2: "0.2.0",
    3: "0.3.0",
    4: "0.4.0",
    5: "0.5.0",
    6: "0.6.0",
    7: "0.7.0",
    8: "0.8.0",
    9: "0.9.0",
    10: "0.10.0",
    11: "0.11.0",
    12: "0.12.0",
    13: "0.13.0",
}
"""The Keystead version that introduced each format level."""
_FIRST_DB_REVISION_BY_FORMAT_LEVEL: Final = {
    2: "0007",
    3: "0009",
    4: "0010",
    5: "0012",
    6: "0015",
    7: "0016",
    8: "0017",
    9: "0018",
    10: "0019",
    11: "0020",
    12: "0021",
    13: "0022",
}
"""The first database schema revision of each format level above the oldest."""


def get_level_of_schema_revision(revision: str) -> int:
    """Return the format level (the version of the data formats) that a database schema revision belongs to.

    To get the format level of a database, pass the oldest schema revision that the database is still compatible with.
    """
    return max(
        (level for level, first in _FIRST_DB_REVISION_BY_FORMAT_LEVEL.items() if first <= revision),
        default=MIN_SUPPORTED_FORMAT_LEVEL,
    )


def get_first_schema_revision(level: int) -> str:
    """Return the first database schema revision that belongs to a format level.

    ``level`` must be greater than ``MIN_SUPPORTED_FORMAT_LEVEL``.
    """
    return _FIRST_DB_REVISION_BY_FORMAT_LEVEL[level]


def get_last_schema_revision(level: int) -> str | None:
    """Return the last database schema revision that belongs to a format level.

    Returns None for the newest level, because further revisions may still be added to it.
    """
    following = _FIRST_DB_REVISION_BY_FORMAT_LEVEL.get(level + 1)
    return None if following is None else f"{int(following) - 1:04}"


RANDOM_BYTES_IN_CONNECTION_NONCE: Final = 12
"""Number of random bytes in a connection's nonce. The remaining bytes report the newest format level that the client
can read.
"""
_FORMAT_LEVEL_PREFIX_IN_NONCE: Final = b"ksl"
"""Precedes the format level in a client's nonce, to tell it apart from a nonce that is all random."""


def build_nonce_with_format_level(random_bytes: bytes) -> bytes:
    """Build the nonce that a client sends when it connects to a security module.

    The nonce ends with the newest format level (version of the data formats) that the client can read. ``random_bytes``
    must be RANDOM_BYTES_IN_CONNECTION_NONCE long.

    TLS 1.3 embeds a version in a nonce in the same way (RFC 8446, section 4.1.3).
    """
    return random_bytes + _FORMAT_LEVEL_PREFIX_IN_NONCE + bytes((MAX_SUPPORTED_FORMAT_LEVEL,))


def parse_advertised_format_level(nonce: bytes) -> int:
    """Return the newest version of the data formats (format level) that a security module's client can read.

    The client advertises this level in the last bytes of the nonce that it sends when it connects. A client that
    advertises none counts as the oldest, so that the level cannot be raised while it is connected.
    """
    return (
        nonce[-1]
        if nonce[RANDOM_BYTES_IN_CONNECTION_NONCE:-1] == _FORMAT_LEVEL_PREFIX_IN_NONCE
        else MIN_SUPPORTED_FORMAT_LEVEL
    )


class PermittedFormatLevel:
    """The format level that a process may write: its floor, or a higher level that a coordinator has reported.

    The level never decreases. A malicious coordinator can raise it early: older modules then reject some records and a
    downgrade becomes impossible, but no key is lost.
    """

    def __init__(self, floor: int) -> None:
        """``floor`` holds until a coordinator reports a level."""
        self._level = floor
        self._is_reported = False

    @property
    def level(self) -> int:
        """The highest format level that is known to be permitted."""
        return self._level

    def raise_to(self, level: int) -> None:
        """Allow this process to write data formats up to this format level. The level never decreases."""
        self._level, self._is_reported = max(level, self._level), True

    def allows(self, level: int) -> bool:
        """Whether the process may write this version of the data formats (``level``)."""
        return level <= self._level

    def require_at_least(self, level: int) -> None:
        """Check that the module may write this version of the data formats (``level``).

        Raises NeedsHigherLevel if an upgrade must be finished first, and NotReady if the level is above the floor and
        no coordinator has reported the current one yet.
        """
        if self.allows(level):
            return
        if not self._is_reported:
            raise NotReady("no coordinator has told this security module yet which data formats it may write")
        raise NeedsHigherLevel(
            "This request needs a data format that earlier versions of Keystead cannot read. "
            "Finish the upgrade of the service first: `keystead upgrade finish`"
        )
