"""The program that Patroni runs to make this host's server a standby: sets its data aside and clones the primary.

Patroni runs it for a new host, for a server whose history has diverged from the primary's, and for ``patronictl
reinit``. Patroni deletes the data directory whenever this program fails. So the directory is moved away first, and the
clone is renamed into place only when it is complete, which also makes a power cut harmless.
"""

import argparse
import re
import shutil
import subprocess
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from keystead.bootstrap.runtime.process import ServiceLog
from keystead.host.system import HostClock, fsync_directory
from keystead.primitives import presence
from keystead.services.database import files, former_data

RETRY_INTERVAL_SECONDS: Final = 5.0
MIN_FREE_BYTES_AFTER_CLONE: Final = 128 << 20
"""Space that a new copy must leave free, for its write-ahead log and for the other services of the host."""
_CONNECTION_TIMEOUTS: Final = "connect_timeout=30 keepalives_idle=5 keepalives_interval=5 tcp_user_timeout=30000"
"""By default, a copy waits for two hours if the primary's host vanishes."""
_REDO_WAL_FILE_PATTERN: Final = re.compile(r"REDO WAL file: +([0-9A-F]{24})$", re.MULTILINE)


def clone_data_directory(data: Path, programs: Path, connection: str) -> int:
    """Replace a data directory with a copy of the database server at ``connection``; return the exit code."""
    clock = HostClock()
    log = ServiceLog("database", clock)
    folder, incoming = data.with_name(files.OLD_DATA_DIRECTORY), data.with_name(f"{data.name}.new")
    if presence.exists(data):
        _move_data_directory_aside(
            data, folder / former_data.format_old_data_directory_name(clock.now()), programs, log
        )
    shutil.rmtree(incoming, ignore_errors=True)
    # Check the free space first. Otherwise each attempt would briefly fill the disk, and this host's services could not
    # write their audit trails.
    copies = former_data.list_old_data_directories(folder)
    needed = MIN_FREE_BYTES_AFTER_CLONE + (
        former_data.measure_directory_size(copies[-1].path / "base") if copies else 0
    )
    if (free := shutil.disk_usage(data.parent).free) < needed:
        log.log_throttled("error", "no_space_to_copy_database", free_bytes=free, needed_bytes=needed)
        return 1
    # With a replication slot, the primary could count pg_basebackup as a synchronous standby, and acknowledge commits
    # that exist only in a copy that may never be complete.
    options = ["--wal-method=stream", "--no-slot", "--no-password"]
    options.append("--checkpoint=fast")  # a spread checkpoint takes minutes
    options.append(f"--dbname={connection} {_CONNECTION_TIMEOUTS}")
    command = [str(programs / "pg_basebackup"), f"--pgdata={incoming}", *options]
    if code := subprocess.call(command):  # noqa: S603 - no shell
        shutil.rmtree(incoming, ignore_errors=True)
        return code
    incoming.rename(data)
    fsync_directory(data.parent)
    return 0


def _move_data_directory_aside(data: Path, target: Path, programs: Path, log: ServiceLog) -> None:
    """Move a PostgreSQL data directory to ``target`` unless it is empty.

    Retries until the move succeeds. If this program failed instead, Patroni would delete the directory and its data.
    """
    while True:
        try:
            if not any(data.iterdir()):
                return
            target.parent.mkdir(mode=0o700, exist_ok=True)
            data.rename(target)
            break
        except OSError as error:
            log.log_throttled("error", "former_data_not_set_aside", reason=str(error))
            time.sleep(RETRY_INTERVAL_SECONDS)
    fsync_directory(target.parent)
    fsync_directory(data.parent)
    log.log_throttled("warning", "former_data_set_aside", path=str(target))
    with suppress(OSError, subprocess.CalledProcessError):  # a damaged directory stays as it is
        _trim_write_ahead_log(target, programs)


def _trim_write_ahead_log(data: Path, programs: Path) -> None:
    """Delete write-ahead log files that are older than the last checkpoint.

    They take up to a gigabyte, and were kept only for standbys.
    """
    if presence.exists(data / "backup_label"):  # then recovery begins earlier
        return
    control = subprocess.check_output([programs / "pg_controldata", data], env={"LC_ALL": "C"}, text=True)  # noqa: S603
    if found := _REDO_WAL_FILE_PATTERN.search(control):
        subprocess.check_call([programs / "pg_archivecleanup", data / "pg_wal", found[1]])  # noqa: S603


def main(arguments: Sequence[str] | None = None) -> int:
    """Clone the database for a new standby. Patroni runs this program as one of its ``create_replica_methods``."""
    parser = argparse.ArgumentParser()
    for name in ("--datadir", "--programs", "--connstring"):
        parser.add_argument(name, required=True)
    options, _ = parser.parse_known_args(arguments)
    return clone_data_directory(Path(options.datadir), Path(options.programs), options.connstring)


if __name__ == "__main__":
    raise SystemExit(main())
