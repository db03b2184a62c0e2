"""The entry point of the two Compose containers that idle until an operator sets them up. On a host, systemd waits."""

import asyncio
import os
import signal
import sys
import time
from pathlib import Path
from typing import Final

from keystead.bootstrap.supervisor.backup_writer import POLL_INTERVAL_SECONDS, watch_backup_requests
from keystead.bootstrap.supervisor.children import KEYSTEAD_COMMAND
from keystead.host.config.production import CONFIGURATION_DIRECTORY, STATE_DIRECTORY
from keystead.host.service_names import AUDIT_ARCHIVER_SERVICE
from keystead.primitives import presence

_ARCHIVER_CONFIGURATION: Final = CONFIGURATION_DIRECTORY / f"{AUDIT_ARCHIVER_SERVICE}.toml"


def _become_archiver() -> None:
    while not presence.exists(_ARCHIVER_CONFIGURATION):
        time.sleep(POLL_INTERVAL_SECONDS)
    command = [*KEYSTEAD_COMMAND, "serve", AUDIT_ARCHIVER_SERVICE, "--config", str(_ARCHIVER_CONFIGURATION)]
    os.execv(command[0], command)  # noqa: S606 - a fixed command


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # process 1 ignores a signal that has no handler
    if sys.argv[1] == AUDIT_ARCHIVER_SERVICE:
        _become_archiver()
    else:
        asyncio.run(watch_backup_requests(STATE_DIRECTORY, Path("/dev/stdout")))
