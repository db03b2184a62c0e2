"""A front end's pod waits for the database instead of crashing."""

import asyncio

from keystead.bootstrap.pod import waiting
from keystead.host.config.pod_values import PodValues, configure_pod
from keystead.persistence.engines.engine import upgrade
from tests.postgresql import running_server
from tests.unit.bootstrap.pod.mounts import build_initial_files


def test_a_front_end_waits_until_the_coordinator_has_created_the_schema(monkeypatch):
    messages = []
    with running_server() as server:

        def create_schema(message):
            messages.append(message)
            asyncio.run(upgrade(server.format_url()))

        monkeypatch.setattr(waiting, "print_message", create_schema)
        files = configure_pod("cryptography", PodValues(database_url=server.format_url()), build_initial_files())
        waiting.wait_for_schema(files["role"])
    (message,) = messages
    assert "no schema yet" in message
