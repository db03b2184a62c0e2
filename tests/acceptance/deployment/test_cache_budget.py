"""The memory budget of the caches, in real services."""

import re
from pathlib import Path
from urllib.request import urlopen

import pytest

from keystead.core.policy.key_policy import build_default_policy
from keystead.identifiers import AccountId
from tests.acceptance.service import change_settings, running_keystead
from tests.acceptance.service_processes import find_free_port

pytestmark = pytest.mark.slow


def test_services_stay_within_a_configured_budget_and_report_it(tmp_path: Path) -> None:
    data, port = tmp_path / "data", find_free_port()
    with running_keystead(data):
        pass
    names = ("module-1", "module-2", "authentication", "cryptography")
    change_settings(data, overrides={name: {"cache_mib": 1} for name in names})
    policy = build_default_policy(AccountId("000000000000")).ljust(32_000)
    with running_keystead(data, "--metrics-port", str(port), "--cores", "2") as service:
        client = service.create_client()
        for _ in range(70):
            key = client.create_key(Policy=policy)["KeyMetadata"]["KeyId"]
            client.encrypt(KeyId=key, Plaintext=b"x")
        with urlopen(f"http://127.0.0.1:{port}/metrics") as response:
            page = response.read().decode()

    def total(metric: str, process: str) -> float:
        return sum(
            map(float, re.findall(rf'^keystead_cache_{metric}{{.*process="{process}".* (\S+)$', page, re.MULTILINE))
        )

    for name in names:
        assert total("bytes", name) <= total("budget_bytes", name) == 2**20
    for metric in ("hits_total", "misses_total", "evictions_total"):
        assert total(metric, "module-.") > 0
