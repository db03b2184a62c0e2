"""The format level of an installation: the newest forms of records and documents that may be written.

A process refuses forms that came after its own version. So a new one is written only once every process that reads it
has said so, and the operator has agreed (``spec/format-level.md``).
"""

from typing import Final

from keystead.errors import NeedsHigherLevel, NotReady

OLDEST: Final = 1
"""The forms of version 0.1.0, which knows no levels."""
NEWEST: Final = 4
"""The newest level that this version reads."""
VERSIONS: Final = {1: "0.1.0", 2: "0.2.0", 3: "0.3.0", 4: "0.4.0"}
"""The version that brought each level."""
_FIRST_REVISIONS: Final = {2: "0007", 3: "0009", 4: "0010"}
"""The first revision of the database that came with each later level."""


def level_of_revision(revision: str) -> int:
    """Return the format level of a database whose oldest usable revision is this one."""
    return max((level for level, first in _FIRST_REVISIONS.items() if first <= revision), default=OLDEST)


def first_revision(level: int) -> str:
    """Return the first revision that came with a level above the oldest."""
    return _FIRST_REVISIONS[level]


def last_revision(level: int) -> str | None:
    """Return the last revision before the next level; None for the newest level, whose revisions may go on."""
    following = _FIRST_REVISIONS.get(level + 1)
    return None if following is None else f"{int(following) - 1:04}"


FRESH: Final = 12
"""Random bytes in a connection's nonce, which also tells a module the level that its client reads."""
_MARK: Final = b"ksl"


def nonce_with_level(fresh: bytes) -> bytes:
    """Return the client's nonce for a connection, from FRESH random bytes.

    As in TLS 1.3 (RFC 8446, section 4.1.3), the end of a nonce carries what the other side might not expect: version
    0.1.0 takes any 16 bytes, and sends random ones.
    """
    return fresh + _MARK + bytes((NEWEST,))


def level_in_nonce(nonce: bytes) -> int:
    """Return the newest level that the client of a connection reads."""
    return nonce[-1] if nonce[FRESH:-1] == _MARK else OLDEST


class PermittedLevel:
    """The format level that a security module may write, as coordinators tell it.

    It never goes down. A coordinator that lies can raise it early: then older modules refuse some records, and the way
    back is closed, but no key is lost.
    """

    def __init__(self) -> None:
        self._level: int | None = None

    def use(self, level: int) -> None:
        """Permit the forms up to this level."""
        self._level = max(level, self._level or OLDEST)

    def allows(self, level: int) -> bool:
        """Whether the level is permitted; only the oldest one is until a coordinator has told."""
        return level <= (self._level or OLDEST)

    def require(self, level: int) -> None:
        """Raise NeedsHigherLevel unless the level is permitted, NotReady if no coordinator has told yet."""
        if self._level is None:
            raise NotReady("no coordinator has told this module the format level yet")
        if not self.allows(level):
            raise NeedsHigherLevel(
                "This needs a form of data that processes of an earlier version cannot read. "
                "Finish the upgrade of the service first: keystead upgrade finish"
            )
