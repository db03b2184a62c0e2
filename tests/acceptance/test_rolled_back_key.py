"""A real service in which the row of one key was replaced by an older one."""

import re
from urllib.request import urlopen

import pytest

from keystead.core.protocols.coordination import RotationAction
from tests.acceptance.domain_operator import DomainOperator
from tests.acceptance.probes import SINGLE_ATTEMPT_RETRIES, get_outcome, wait_until
from tests.acceptance.service import count_records_under, modify_repository, query_repository, running_keystead
from tests.acceptance.service_processes import find_free_port
from tests.acceptance.test_lost_changes import run_command
from tests.alerts import list_triggering_metrics

pytestmark = pytest.mark.slow


def is_alert_firing(port):
    with urlopen(f"http://127.0.0.1:{port}/metrics") as response:
        samples = re.findall(r"^(\w+)\S* (\S+)$", response.read().decode(), re.MULTILINE)
    triggers = list_triggering_metrics("KeysteadKeyRolledBack")
    assert triggers <= {name for name, _ in samples}, "increase() misses the first rise of a metric that was absent"
    return any(float(value) > 0 for name, value in samples if name in triggers)


def test_the_key_raises_the_alert_and_stays_blocked_while_it_is_rewrapped(tmp_path):
    data, port = tmp_path / "data", find_free_port()
    with running_keystead(data, "--metrics-port", str(port)) as service:
        kms = service.create_client()
        key = kms.create_key()["KeyMetadata"]["KeyId"]
        ciphertext = kms.encrypt(KeyId=key, Plaintext=b"payroll")["CiphertextBlob"]
        (old_row,) = query_repository(data, "SELECT head, head_hash FROM keys")
        kms.disable_key(KeyId=key)
        assert not is_alert_firing(port)
    modify_repository(data, ("UPDATE keys SET head = ?, head_hash = ?", old_row))

    with running_keystead(data, "--metrics-port", str(port)) as service:
        wait_until(lambda: is_alert_firing(port))
        operator = DomainOperator(service)
        (old_domain_key,) = operator.state.domain_keys
        assert count_records_under(data, old_domain_key.id)
        operator.send_command(RotationAction.BEGIN)
        wait_until(lambda: not count_records_under(data, old_domain_key.id))

    # The sweep at the start compares the rewrapped record, and must not take it for a repair.
    with running_keystead(data, "--metrics-port", str(port)) as service:
        kms = service.create_client(retries=SINGLE_ATTEMPT_RETRIES)
        wait_until(lambda: is_alert_firing(port))
        assert get_outcome(kms.decrypt, CiphertextBlob=ciphertext) == "KMSInternalException"
        assert run_command(data, "accept-loss", "--yes")["accepted"]["rolled_back_keys"] == [key]
        assert kms.decrypt(CiphertextBlob=ciphertext)["Plaintext"] == b"payroll"
        wait_until(lambda: not is_alert_firing(port))
