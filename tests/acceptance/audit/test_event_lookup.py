"""Accounts look up who used their keys, with boto3 and real processes."""

import json
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.config import Config

from keystead.client.client_model import write_model
from tests.acceptance.probes import wait_until
from tests.acceptance.production_hosts import retry_until_success
from tests.acceptance.service import Service, running_keystead

RETRY_CONFIG = Config(retries={"mode": "standard", "max_attempts": 10})
"""For requests that arrive while a process starts again."""
pytestmark = [
    pytest.mark.real_processes("events", "module-1"),
    pytest.mark.slow,
    pytest.mark.xdist_group("event lookup"),
]


@pytest.fixture(scope="module")
def service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Service]:
    """Return a service with an event reader."""
    with running_keystead(tmp_path_factory.mktemp("data") / "keystead", "--events") as service:
        yield service


@pytest.fixture
def keystead(service: Service, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Return a client for Keystead's own operations."""
    write_model(tmp_path)
    monkeypatch.setenv("AWS_DATA_PATH", str(tmp_path))
    environment = service.environment
    return boto3.Session(
        aws_access_key_id=environment["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=environment["AWS_SECRET_ACCESS_KEY"],
        region_name=environment["AWS_DEFAULT_REGION"],
    ).client("keystead", endpoint_url=service.endpoint, config=RETRY_CONFIG)


def wait_until_indexed(keystead: Any) -> None:
    """Return once the reader has caught up with every module, which on a busy machine may take several lookups."""
    wait_until(lambda: not keystead.lookup_events()["ModulesAway"])


def test_an_auditor_reads_every_page(service: Service, keystead: Any) -> None:
    """What was done a moment ago is there already."""
    wait_until_indexed(keystead)
    kms = service.create_client()
    arn = kms.create_key()["KeyMetadata"]["Arn"]
    for number in range(5):
        kms.encrypt(KeyId=arn, Plaintext=b"x", EncryptionContext={"number": str(number)})
    wanted = [{"AttributeKey": "ResourceName", "AttributeValue": arn}]
    pages = keystead.get_paginator("lookup_events").paginate(LookupAttributes=wanted, PaginationConfig={"PageSize": 2})
    found = pages.build_full_result()
    assert (found["ModulesAway"], found["CompleteUntil"].tzinfo is None) == ([], False)
    events = found["Events"]
    assert [event["EventName"] for event in events] == ["Encrypt"] * 5 + ["CreateKey"]
    contexts = [json.loads(event["CloudTrailEvent"])["requestParameters"]["encryptionContext"] for event in events[:5]]
    assert [context["number"] for context in contexts] == ["4", "3", "2", "1", "0"]


def test_a_killed_reader_misses_nothing(service: Service, keystead: Any) -> None:
    """Nor does it have an event twice, at whatever moment it was killed while it wrote the index."""
    kms = service.create_client()
    arn = kms.create_key()["KeyMetadata"]["Arn"]
    for _ in range(5):
        reader = retry_until_success(lambda: service.find_process("events"))
        for _ in range(30):
            kms.encrypt(KeyId=arn, Plaintext=b"x")
        reader.kill()
        reader.wait(30)
    wait_until_indexed(keystead)
    wanted = [{"AttributeKey": "ResourceName", "AttributeValue": arn}]
    pages = keystead.get_paginator("lookup_events").paginate(LookupAttributes=wanted)
    events = [event["EventId"] for page in pages for event in page["Events"]]
    assert (len(events), len(set(events))) == (151, 151)


def test_a_lookup_reports_an_unreachable_module(service: Service, keystead: Any) -> None:
    """And the answers are complete again once it is back, also if the reader had to build its index again."""
    kms = service.create_client()
    arn = kms.create_key()["KeyMetadata"]["Arn"]
    wait_until_indexed(keystead)
    module = service.find_process("module-1")
    module.send_signal(signal.SIGSTOP)
    try:
        answer = keystead.lookup_events()
    finally:
        module.send_signal(signal.SIGCONT)
    assert [away["CompleteUntil"] <= answer["CompleteUntil"] for away in answer["ModulesAway"]] == [True]
    reader = retry_until_success(lambda: service.find_process("events"))
    for path in (service.data / "events").iterdir():
        path.unlink()
    reader.kill()
    reader.wait(30)
    wait_until_indexed(keystead)
    answer = keystead.lookup_events(LookupAttributes=[{"AttributeKey": "ResourceName", "AttributeValue": arn}])
    assert [event["EventName"] for event in answer["Events"]] == ["CreateKey"]
