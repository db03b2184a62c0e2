"""All processes are killed at once, as by a power cut, under load and during changes: acknowledged changes survive.

Modules restart from their encrypted files, and the coordinator from the token repository. ``tests/simulation`` covers
the loss of unsynced writes.
"""

import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from urllib.parse import urlsplit

import psutil
import pytest

from keystead.core.domain.change_request import AddDomainKey
from keystead.core.protocols.coordination import RotationAction
from keystead.errors import KeysteadError
from tests.acceptance.domain_operator import DomainOperator
from tests.acceptance.faults.chaos import kill_process_tree, list_process_tree
from tests.acceptance.faults.client_load import run_client_load
from tests.acceptance.observed_modules import read_audit_trails
from tests.acceptance.service import Service, running_keystead
from tests.forking.programs import allow_forked_services
from tests.simulators.history import History
from tests.simulators.invariants import check_invariants

pytestmark = [pytest.mark.real_processes, pytest.mark.slow]

RECOVERY_TIMEOUT_SECONDS = 60.0


def add_key(domain_operator: DomainOperator) -> None:
    """Request another domain key."""
    domain_operator.change(AddDomainKey())


def rotate(domain_operator: DomainOperator) -> None:
    """Order a rotation, unless a key is still being added: it would take that one for its own."""
    if domain_operator.read_installation_status().in_flight is None:
        domain_operator.send_command(RotationAction.BEGIN)


POWER_CUT_CASES: dict[str, tuple[str, Callable[[DomainOperator], None]]] = {
    "the members are about to promise": ("before-module-file", add_key),
    "one member has promised it": ("after-promise", add_key),
    "all have, and none has it": ("after-stage", add_key),
    "some keys are rewrapped": ("after-resealing", rotate),
}
"""Where processes stand still when the power is cut, and what is asked for until then.

Modules come first: with a change under way they would stand still before the service is ready.
"""


def wait_until_stopped(service: Service, ask: Callable[[DomainOperator], None]) -> None:
    """Request a change until a process stops at its failpoint."""

    def asking() -> None:
        with suppress(KeysteadError, OSError):
            ask(DomainOperator(service))

    limit = time.monotonic() + RECOVERY_TIMEOUT_SECONDS
    asked = threading.Thread(target=asking, daemon=True)
    asked.start()
    while not any(one.status() == psutil.STATUS_STOPPED for one in list_process_tree(service)):
        assert time.monotonic() < limit, service.read_logs()
        if not asked.is_alive():
            asked = threading.Thread(target=asking, daemon=True)
            asked.start()
        time.sleep(0.02)


@pytest.mark.timeout(600)
def test_acknowledged_changes_survive_power_cuts(tmp_path: Path) -> None:
    """After each restart the interrupted change continues, and in the end all changes are made."""
    data, history = tmp_path / "data", History()
    with ExitStack() as stack:
        service = stack.enter_context(running_keystead(data))
        same_port = ("--port", str(urlsplit(service.endpoint).port))
        with run_client_load(service, history):
            for place, ask in POWER_CUT_CASES.values():
                kill_process_tree(service)
                armed = {"KEYSTEAD_UNSAFE_FAILPOINTS": "1", "KEYSTEAD_FAILPOINT": f"{place}:stop"}
                service = stack.enter_context(running_keystead(data, *same_port, environment=armed))
                wait_until_stopped(service, ask)
            kill_process_tree(service)
            with allow_forked_services():
                service = stack.enter_context(running_keystead(data, *same_port))
            domain_operator, limit = DomainOperator(service), time.monotonic() + RECOVERY_TIMEOUT_SECONDS
            while (
                domain_operator.read_installation_status().in_flight is not None
                or domain_operator.read_rotation_status().stage
                not in {
                    "resealed",
                    "retired",
                }
            ):
                assert time.monotonic() < limit, service.read_logs()
                time.sleep(0.1)
        assert domain_operator.read_rotation_status().left == 0
        assert len(domain_operator.state.domain_keys) >= 3
    read_audit_trails(data, history)
    check_invariants(history).require("I1", "I3", "I7", "I9")
