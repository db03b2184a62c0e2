"""A host with more cores has several front ends and authentication services, which clients take for one."""

import asyncio
import json
import signal
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import psutil
import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from keystead.core import metrics
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.transport.monitoring import read_reports_from_processes
from keystead.transport.unix import UnixNetwork, list_worker_addresses
from tests.acceptance.downtime import kill
from tests.acceptance.probes import wait_until
from tests.acceptance.service import Service, read_status_json, running_keystead

pytestmark = [pytest.mark.real_processes("cryptography"), pytest.mark.slow, pytest.mark.xdist_group("more_cores")]
CORE_COUNT = 8
FRONT_END_COUNT = 4
CREATE_ALIAS_QUOTA_OPTIONS = ("--request-quota", "all=inf", "--request-quota", "CreateAlias=0.001")


@pytest.fixture(scope="module")
def service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Service]:
    """Run a service for eight cores, however many there are."""
    with running_keystead(
        tmp_path_factory.mktemp("cores") / "data", "--cores", str(CORE_COUNT), quotas=CREATE_ALIAS_QUOTA_OPTIONS
    ) as service:
        yield service


class Clients:
    """Clients that keep their connections, so that each one stays with a front end."""

    def __init__(self, service: Service, count: int) -> None:
        self._service = service
        address = urlsplit(service.endpoint).netloc
        self.connections = [HTTPConnection(address, timeout=30) for _ in range(count)]

    def send(self, connection: HTTPConnection, operation: str, **members: Any) -> dict[str, Any]:
        """Return the answer to a signed request."""
        environment = self._service.environment
        headers = {"Content-Type": "application/x-amz-json-1.1", "X-Amz-Target": f"TrentService.{operation}"}
        request = AWSRequest("POST", f"{self._service.endpoint}/", headers, json.dumps(members).encode())
        keys = Credentials(environment["AWS_ACCESS_KEY_ID"], environment["AWS_SECRET_ACCESS_KEY"])
        SigV4Auth(keys, "kms", environment["AWS_DEFAULT_REGION"]).add_auth(request)
        connection.request("POST", "/", request.data, dict(request.headers))
        answer: dict[str, Any] = json.loads(connection.getresponse().read() or b"{}")
        return answer

    def send_on_all_connections(self, operation: str, **members: Any) -> list[dict[str, Any]]:
        """Return the answers to the same request over each connection."""
        return [self.send(connection, operation, **members) for connection in self.connections]


@contextmanager
def open_clients(service: Service, count: int) -> Iterator[Clients]:
    """Connect so many clients."""
    found = Clients(service, count)
    try:
        yield found
    finally:
        for connection in found.connections:
            connection.close()


def read_process_reports(service: Service, role: str) -> Mapping[str, MonitoringReport | None]:
    """Return what each process of a role reports."""
    addresses = list_worker_addresses(f"unix:{service.data}/run/{role}.monitoring.sock")
    return asyncio.run(read_reports_from_processes(UnixNetwork(), {address: address for address in addresses}))


def count_clients_per_front_end(service: Service) -> list[float]:
    """Return the number of clients of each front end."""
    return [
        sample.value
        for report in read_process_reports(service, "cryptography").values()
        for sample in ([] if report is None else report.samples)
        if sample.metric == metrics.HTTP_CONNECTIONS_METRIC.name
    ]


def test_all_front_ends_serve_and_count_as_one(service: Service) -> None:
    """They share clients out. An alias that one of them moves is at once moved for all, and a quota holds for all."""
    wait_until(lambda: len(read_process_reports(service, "authentication")) == 2)
    with open_clients(service, 4 * FRONT_END_COUNT) as asking:

        def are_shared_out() -> bool:
            """The service is ready as soon as one front end is, and the others take clients later."""
            for connection in asking.connections:
                connection.close()
            asking.send_on_all_connections("ListKeys")
            return sum(count > 1 for count in count_clients_per_front_end(service)) > 1

        wait_until(are_shared_out)
        first, second = (asking.send(asking.connections[0], "CreateKey")["KeyMetadata"]["KeyId"] for _ in range(2))
        created = asking.send_on_all_connections("CreateAlias", AliasName="alias/moving", TargetKeyId=first)
        assert [one.get("__type") for one in created] == [None, *["ThrottlingException"] * (4 * FRONT_END_COUNT - 1)]
        for key in (first, second, first):
            asking.send(asking.connections[0], "UpdateAlias", AliasName="alias/moving", TargetKeyId=key)
            answers = asking.send_on_all_connections("Encrypt", KeyId="alias/moving", Plaintext="a2V5")
            assert {answer["KeyId"].rpartition("/")[2] for answer in answers} == {key}


def test_a_front_end_that_is_killed_is_replaced(service: Service) -> None:
    """The others go on, and operators see all of them."""
    parent = service.find_process("cryptography")
    before = {process.pid for process in parent.children()}
    assert len(before) == FRONT_END_COUNT
    with open_clients(service, 1) as asking:
        psutil.Process(min(before)).send_signal(signal.SIGKILL)
        wait_until(lambda: min(before) not in {process.pid for process in parent.children()})
        assert "Keys" in asking.send(asking.connections[0], "ListKeys")
    wait_until(lambda: len(parent.children()) == FRONT_END_COUNT)
    # The replacement accepts connections before it has reached a module.
    wait_until(lambda: read_status_json(service.data)["healthy"])
    assert len(read_status_json(service.data)["modules"]) == FRONT_END_COUNT
    assert parent.is_running()


def test_the_address_stays_when_all_front_ends_are_replaced(tmp_path: Path) -> None:
    """The socket belongs to a process above them, so that clients wait instead of being refused."""
    with running_keystead(tmp_path / "data", "--cores", "4") as service:
        kill(service.find_process("cryptography"))
        with open_clients(service, 1) as asking:
            assert "Keys" in asking.send(asking.connections[0], "ListKeys")
