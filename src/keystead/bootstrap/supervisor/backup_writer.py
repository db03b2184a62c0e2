"""Starts the backup writer whenever a coordinator asks for it, as ``keystead-backup.path`` does under systemd."""

import asyncio
import os
import signal
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from keystead.bootstrap.supervisor import children
from keystead.host import service_names
from keystead.host.data_directory import LOG_DIRECTORY
from keystead.primitives import presence

POLL_INTERVAL_SECONDS: Final = 0.5
REQUEST_PATTERN: Final = f"{service_names.COORDINATOR_SERVICE}/full-backups/*.request"
"""Spelled out here, because importing the coordinator's files would slow every start."""


async def watch_backup_requests(data: Path, log_file: Path | None = None) -> None:
    """Serve the requests in one region's directory until cancelled. By default, the log is in that directory."""
    while True:
        await asyncio.sleep(POLL_INTERVAL_SECONDS)
        with suppress(OSError):  # the coordinator reports a writer that does not start
            if any(presence.glob(data, REQUEST_PATTERN, skips_forbidden=True)):
                await _run_writer(data, log_file or data / LOG_DIRECTORY / "backup.log")


async def _run_writer(data: Path, log_file: Path) -> None:
    with log_file.open("ab") as log:
        process = await asyncio.create_subprocess_exec(
            *(*children.KEYSTEAD_COMMAND, "backup", "write", "--data", str(data)),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            # SIGTERM lets the writer remove the secrets in its scratch directory.
            preexec_fn=partial(children.set_parent_death_signal, signal.SIGTERM, os.getpid()),
            start_new_session=True,
        )
    try:
        await process.wait()
    finally:
        if process.returncode is None:
            process.terminate()
            await process.wait()
