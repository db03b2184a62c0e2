"""The options of client commands. The command line declares them without loading the client."""

from pathlib import Path

import msgspec


class ConnectionOptions(msgspec.Struct, frozen=True):
    """The options that all client commands share. None means that an option was not given."""

    profile: str | None = None
    region: str | None = None
    data: Path | None = None
