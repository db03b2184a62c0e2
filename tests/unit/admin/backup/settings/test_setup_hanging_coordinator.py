"""A command does not wait for the backup of a coordinator that hangs."""

import socket
from contextlib import ExitStack, chdir

import pytest

from keystead.admin.backup.settings import setup
from keystead.host.exit_status import ExitStatus
from keystead.host.service_names import COORDINATOR_SERVICE, format_monitoring_address, format_socket_address
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site, host = backup_host.site, backup_host.host


def test_a_backup_is_not_awaited_from_a_coordinator_that_listens_but_does_not_answer(site, host, monkeypatch):
    monkeypatch.setattr(setup, "MAX_SILENCE_SECONDS", 0)
    monkeypatch.setattr(setup, "_CHECK_INTERVAL_SECONDS", 0)
    (host.data / "run").mkdir(exist_ok=True)
    with ExitStack() as stack:
        for address in (format_socket_address(COORDINATOR_SERVICE), format_monitoring_address(COORDINATOR_SERVICE)):
            listener = stack.enter_context(socket.socket(socket.AF_UNIX))
            with chdir(host.data):
                listener.bind(address.removeprefix("unix:"))
            listener.listen()
        site.run_command("backup", "now", "--data", host.data, status=ExitStatus.UNREACHABLE)
    assert "has not answered" in site.messages
