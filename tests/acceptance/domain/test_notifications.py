"""A real coordinator reports a delayed change by status, log, webhook and metrics."""

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from queue import SimpleQueue
from threading import Thread
from typing import Any
from urllib.request import urlopen

import pytest

from keystead.core.domain.change_request import AddDomainKey
from keystead.host.terminal import ExitStatus
from tests.acceptance.domain_operator import DomainOperator
from tests.acceptance.service import run_keystead_command
from tests.acceptance.service_processes import TIMEOUT_SECONDS, find_free_port, running_services

pytestmark = [pytest.mark.real_processes("module-2"), pytest.mark.slow]


@contextmanager
def run_webhook_receiver() -> Iterator[tuple[str, SimpleQueue[dict[str, Any]]]]:
    """Run a webhook; return its URL and a queue of the notices that it receives, except low disk space."""
    posted: SimpleQueue[dict[str, Any]] = SimpleQueue()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            notice = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            if notice["event"] != "audit_disk_short":  # depends on how full the test machine's disk is
                posted.put(notice)
            self.send_response(200)
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        serving = Thread(target=server.serve_forever, args=(0.01,))
        serving.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/", posted
        finally:
            server.shutdown()
            serving.join()


def test_operators_are_notified_of_a_missing_member_and_of_its_return(tmp_path: Path) -> None:
    """Each channel names the member. When it returns, the change is installed without further action."""
    port = find_free_port()
    with (
        ThreadPoolExecutor(1) as operator,  # closed last: after a failure, the change ends only when the services stop
        run_webhook_receiver() as (url, posted),
        running_services(tmp_path / "data", notify=[url], notify_after=1, metrics_port=port) as roles,
    ):
        roles.kill("module-2")
        changing = operator.submit(DomainOperator(roles).change, AddDomainKey())
        delayed = posted.get(timeout=TIMEOUT_SECONDS)
        while len(delayed["waiting_for"]) > 1:  # on a busy machine, module-1 may be late too
            delayed = posted.get(timeout=TIMEOUT_SECONDS)
        assert (delayed["event"], [one["name"] for one in delayed["waiting_for"]]) == (
            "installation_delayed",
            ["module-2"],
        )
        assert '"event":"installation_delayed"' in (roles.data / "logs" / "coordinator.log").read_text()
        with urlopen(f"http://127.0.0.1:{port}/metrics") as metrics:
            assert 'keystead_member_waited_for{member="module-2"} 1.0' in metrics.read().decode()
        status = run_keystead_command("domain", "status", "--data", str(roles.data))
        assert status.returncode == ExitStatus.WAITING
        assert "waiting for module-2" in status.stdout
        roles.start("module-2")
        until_ended = iter(lambda: posted.get(timeout=TIMEOUT_SECONDS)["event"], "installation_delay_ended")
        assert set(until_ended) <= {"installation_delayed"}  # reported again if the reason changes
        changing.result(TIMEOUT_SECONDS)
