"""Lets a service keep its own run record, because it cannot ask systemd, Docker or Kubernetes how it last ended."""

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from keystead.errors import OperatorError
from keystead.host import run_record
from keystead.host.config.toml_io import read_monitoring_address
from keystead.transport.unix import is_listening


@contextmanager
def track_run(config: Path) -> Iterator[None]:
    """Record the start of a service, and its stop unless the block ends with an exception or the process is killed."""
    file = _locate_own_record(config)
    if file is None:
        yield
        return
    process_id = os.getpid()

    def record_stop() -> None:
        if os.getpid() == process_id:  # and not a worker that it has forked
            run_record.record_stop(file)

    def stop_while_starting(number: int, _frame: object) -> None:
        record_stop()
        signal.signal(number, signal.SIG_DFL)
        signal.raise_signal(number)

    signal.signal(signal.SIGTERM, stop_while_starting)  # until the service installs its own handler
    run_record.record_start(file)
    try:
        yield
    except SystemExit:
        record_stop()
        raise
    record_stop()


def _locate_own_record(config: Path) -> Path | None:
    """Return None if the service has no monitoring socket, or if another process is already running it."""
    with suppress(OperatorError):  # the service itself reports what is wrong with its configuration
        monitoring = read_monitoring_address(config)
        if monitoring is not None and not is_listening(monitoring):
            return run_record.locate_run_record(monitoring)
    return None
