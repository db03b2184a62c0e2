"""Client load for tests that kill processes at their durable steps."""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

from tests.acceptance.probes import wait_until
from tests.acceptance.recorded_client import RunningService, Worker
from tests.simulators.history import History


@contextmanager
def run_client_load(roles: RunningService, history: History) -> Iterator[None]:
    """Run a client that uses, creates and changes keys for the duration of the block; then check all answers again."""
    stop, worker = threading.Event(), Worker(roles, history, 0, 1)
    working = threading.Thread(target=worker.run, args=(stop,))
    working.start()
    try:
        # Otherwise kills can follow each other so quickly that no key is ever created.
        wait_until(lambda: any(call.operation == "CreateKey" and call.answer for call in history.calls))
        yield
    finally:
        stop.set()
        working.join()
    history.closing = time.monotonic()
    worker.decrypt_acknowledged_ciphertexts()
