"""Prepares this process for a service, loads its entry point, and reports why it could not start."""

import gc
import os
from contextlib import nullcontext
from importlib import import_module
from pathlib import Path

from keystead.bootstrap import ServiceName
from keystead.bootstrap.runtime.process import (
    ServiceLog,
    arm_failpoints,
    raise_file_descriptor_limit,
    request_long_scheduler_slices,
)
from keystead.bootstrap.runtime.run_tracking import track_run
from keystead.errors import OperatorError
from keystead.host.clock import HostClock
from keystead.host.memory import choose_cache_budget
from keystead.host.os_errors import convert_os_error
from keystead.host.terminal import print_message, report_startup_error
from keystead.primitives.cache import PROCESS_BUDGET
from keystead.transport.memory_budget import EVICTION_LOG


def run_service(service: str, config: Path, supervisor: int | None = None) -> int:
    """Run a service until a signal stops it, and return the exit status.

    An error is printed to standard error as one line, and also sent to the ``supervisor`` file descriptor, if given.
    """
    with track_run(config) if supervisor is None else nullcontext():  # a supervisor keeps the run record itself
        return _run_entry_point(service, config, supervisor)


def _run_entry_point(service: str, config: Path, supervisor: int | None) -> int:
    try:
        arm_failpoints(os.environ)
        request_long_scheduler_slices()
        raise_file_descriptor_limit()
        PROCESS_BUDGET.limit_bytes = choose_cache_budget(runs_alone=supervisor is None)
        EVICTION_LOG.write = ServiceLog(service, HostClock()).create_throttled_logger("connection_evicted", "warning")
        if not _wait_while_clone(service, config):
            return 0
        entry_point = import_module(f"keystead.bootstrap.{ServiceName(service).entry_point}")
        # The collection before the event loop starts would otherwise scan all loaded modules.
        gc.freeze()
        return int(entry_point.serve(config))
    except OperatorError as error:
        problem = error
    except (FileNotFoundError, IsADirectoryError, NotADirectoryError, PermissionError) as error:
        problem = convert_os_error(error)
    print_message(str(problem))
    if supervisor is not None:
        report_startup_error(supervisor, problem)
    return 1


def _wait_while_clone(service: str, config: Path) -> bool:
    if service in {ServiceName.MODULE, ServiceName.DEVICE}:  # they never wait, and load as little code as they can
        return True
    from keystead.bootstrap.runtime.clone_wait import wait_while_clone  # noqa: PLC0415 - see above

    return wait_while_clone(service, config)
