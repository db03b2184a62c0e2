"""Modules join and leave a running domain without a failed request."""

import time
from pathlib import Path

import psutil
import pytest

from keystead.host.terminal import ExitStatus
from tests.acceptance.domain.module_commands import run_module_command, wait_for_states
from tests.acceptance.faults.chaos import SEED, run_load
from tests.acceptance.marked_secrets import running_marked_service
from tests.acceptance.observed_modules import record_installed_states
from tests.acceptance.service import run_keystead_command, running_keystead
from tests.simulators.history import CallOutcome

pytestmark = [pytest.mark.real_processes, pytest.mark.slow]


@pytest.mark.timeout(300)
@pytest.mark.soak  # test_documents.py adds and removes a module without load
def test_no_request_fails_while_modules_are_added_and_removed(tmp_path: Path) -> None:
    """A third module is created, approved and added; then the first is removed."""
    with running_marked_service(tmp_path) as service:
        key = str(service.data / "operator" / "operator_key")
        with run_load(service, SEED) as load:
            load.wait_until_served(time.monotonic())
            record_installed_states(service.data, load.history)
            refused = run_keystead_command("module", "add", "--data", str(service.data), "--sign-with", key)
            assert refused.returncode == ExitStatus.REFUSED
            shown = refused.stderr.split("its fingerprint is ")[1].splitlines()[0]
            assert shown in (service.data / "logs" / "module-3.log").read_text()
            wrong = run_keystead_command(
                "module", "add", "--data", str(service.data), "--sign-with", key, "--fingerprint", "0000"
            )
            assert wrong.returncode == ExitStatus.REFUSED
            assert "does not match" in wrong.stderr
            run_module_command(service, "add", "--sign-with", key, "--fingerprint", shown)
            wait_for_states(service, {"module-1": "live", "module-2": "live", "module-3": "live"})
            record_installed_states(service.data, load.history)
            former = service.find_process("module-1")
            run_module_command(service, "remove", "module-1", "--sign-with", key)
            wait_for_states(service, {"module-2": "live", "module-3": "live"})
            psutil.wait_procs([former], timeout=30)
            assert not former.is_running()
            load.wait_until_served(time.monotonic())
        assert all(call.fate is not CallOutcome.UNKNOWN for call in load.history.calls)
        assert service.stop() == 0
    with running_keystead(tmp_path / "data") as service:
        wait_for_states(service, {"module-2": "live", "module-3": "live"})
        with pytest.raises(AssertionError, match="no process is running"):
            service.find_process("module-1")
