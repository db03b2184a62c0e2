"""Process limits of all roles."""

import asyncio
import gc
import resource

import pytest

from keystead.bootstrap.runtime import process
from keystead.bootstrap.runtime.process import MAX_FILE_DESCRIPTORS, raise_file_descriptor_limit
from keystead.errors import OperatorError
from keystead.transport.http.parsing import HttpLimits


def test_the_file_descriptor_limit_is_raised_up_to_a_maximum() -> None:
    """Idle connections use memory, so their number is limited."""
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (256, before[1]))
    try:
        raise_file_descriptor_limit()
        allowed = resource.getrlimit(resource.RLIMIT_NOFILE)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)
    assert allowed == (min(before[1], MAX_FILE_DESCRIPTORS) if before[1] >= 0 else MAX_FILE_DESCRIPTORS, before[1])
    assert 2 * HttpLimits().max_connections == MAX_FILE_DESCRIPTORS


def test_an_error_that_stops_a_service_is_not_reported_as_an_exception_group(monkeypatch: pytest.MonkeyPatch) -> None:
    """Not as a group of exceptions, which a role's tasks raise, and which nobody would understand."""
    monkeypatch.setattr(process, "_tune_garbage_collector", lambda: None)

    async def role() -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(asyncio.sleep(60))
            raise OperatorError("the address is in use", "choose another one")

    with pytest.raises(OperatorError, match="in use"):
        process.run_event_loop(role())


@pytest.mark.slow
def test_garbage_is_collected_once_a_service_runs() -> None:
    """It is not while modules are loaded."""
    thresholds, enabled = gc.get_threshold(), []

    async def role() -> None:
        enabled.append(gc.isenabled())

    gc.disable()
    try:
        process.run_event_loop(role())
    finally:
        gc.set_threshold(*thresholds)
        gc.enable()
    assert enabled == [True]
