"""Runs ``keystead`` with the clock days ahead, to test what becomes due after days.

The first argument is the number of days; the others are those of ``keystead``.
"""

import sys

from keystead.__main__ import main
from keystead.host.system import HostClock

DAY_MS = 24 * 60 * 60 * 1000
_now = HostClock.now


def _advance_clock(days: int) -> None:
    setattr(HostClock, HostClock.now.__name__, lambda self: _now(self) + days * DAY_MS)


if __name__ == "__main__":
    _advance_clock(int(sys.argv.pop(1)))
    sys.exit(main())
