"""The metrics of a whole host, as Prometheus reads them."""

import re
import tomllib
from urllib.request import urlopen

import pytest

from tests.acceptance.service import Service

pytestmark = pytest.mark.slow

PROCESSES = ["authentication", "coordinator", "cryptography", "metrics", "module-1", "module-2"]


def test_every_process_of_a_host_is_watched_in_one_place(service: Service) -> None:
    """Each reports that it can do its job, and what it did."""
    service.create_client().generate_random(NumberOfBytes=1)
    port = tomllib.loads((service.data / "run" / "metrics.toml").read_text())["port"]
    with urlopen(f"http://127.0.0.1:{port}/metrics") as response:
        page = response.read().decode()
    for metric in ("keystead_up", "keystead_ready"):
        assert sorted(re.findall(rf'^{metric}{{process="(.+)"}} 1\.0$', page, re.MULTILINE)) == PROCESSES
    for sample in (
        'keystead_requests_total{operation="GenerateRandom",outcome="success",process="cryptography"}',
        'keystead_database_duration_seconds_count{call="fetch",process="cryptography",region="us-east-1"}',
        'keystead_database_duration_seconds_count{call="write",process="coordinator",region=""}',
        'keystead_authentication_verdicts_total{process="authentication",verdict="authentic"}',
        'keystead_rotation_open{process="coordinator"}',
        'keystead_audit_trail_free_bytes{process="module-2"}',
    ):
        assert sample in page
    assert service.environment["AWS_SECRET_ACCESS_KEY"] not in page
    assert service.environment["AWS_ACCESS_KEY_ID"] not in page
